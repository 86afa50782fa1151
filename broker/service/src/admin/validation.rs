//! Validates a sequence of changes by applying them to a copy of the metadata image. Each change sees the effects of the
//! earlier ones, including those on the caller's permissions.
//!
//! `cairn apply` plans in the client, but only the broker knows its limits and its feature level. Validation is a call of
//! its own, because an older broker would ignore a dry-run flag and make the change.

use super::{
    group_configs::group_command,
    security::{
        SecurityError, check_change, check_login, expect_user, may_revoke_administration, required_access,
    },
};
use crate::{
    Access, Admin, AdmissionError, ConfigChanges, Context, NewTopic, TopicChange, TopicError,
    topics::check_minimum, with_timeout,
};
use cairn_access::{Credential, Mechanism, Operation};
use cairn_coordinator::{OFFSETS_TOPIC, transaction::TRANSACTION_TOPIC};
use cairn_metadata::{ClusterState, Command, ProposeError, SecurityChange, Topic};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// Bounds the response.
const REJECTIONS_MAX: usize = 100;
/// How long a validation waits for an election.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(10);
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The result of a validation.
#[derive(Debug)]
pub struct Validation {
    /// The index and the error of each change that the cluster would reject.
    pub rejected: Vec<(usize, SecurityError)>,
    /// Whether the caller's list of topics lacks any that are not internal.
    pub has_hidden_topics: bool,
}

/// A change to validate. It has no `Debug` output, because it may hold a password.
pub enum ProposedChange {
    /// The creation of a topic.
    CreateTopic(NewTopic),
    /// A change of a topic.
    AlterTopic(TopicChange),
    /// The deletion of the named topic.
    DeleteTopic(String),
    /// A new user, or a user's new password.
    SetPassword {
        /// The user's name.
        name: String,
        /// The new password.
        password: String,
        /// Whether the change creates the user.
        is_new: bool,
    },
    /// The deletion of the named user.
    DeleteUser(String),
    /// A change of ACLs or quotas.
    Security(SecurityChange),
    /// A change of the named group's settings.
    AlterGroup(String, ConfigChanges),
}

impl ProposedChange {
    fn topic(&self) -> Option<&str> {
        match self {
            Self::CreateTopic(NewTopic { name, .. })
            | Self::AlterTopic(TopicChange { name, .. })
            | Self::DeleteTopic(name) => Some(name),
            _ => None,
        }
    }
}

impl Admin {
    /// Validates the changes. Fails without a quorum, because this broker's metadata may then be stale.
    pub async fn validate_changes(
        &self,
        context: &Context,
        changes: Vec<ProposedChange>,
    ) -> Result<Validation, SecurityError> {
        let timeout = self.base.admission.admit(context, Access::Authenticated)?;
        self.base.admission.check_item_count(changes.len())?;
        // With each topic named once, the cluster's partition limit bounds the work.
        let mut topics = BTreeSet::new();
        if !changes.iter().filter_map(ProposedChange::topic).all(|name| topics.insert(name)) {
            return Err(SecurityError::Invalid("the request names a topic twice".into()));
        }
        let quorum = async {
            while self.base.is_metadata_stale() || !self.metadata.quorum_health().await.has_quorum() {
                tokio::time::sleep(QUORUM_CHECK_INTERVAL).await;
            }
        };
        with_timeout(QUORUM_TIMEOUT.min(timeout / 2), quorum)
            .await
            .ok_or(TopicError::Propose(ProposeError::NoLeader))?;
        let image = ClusterState::clone(&self.metadata.image());
        let mut trial = Trial { admin: self.clone(), context: context.clone(), image };
        let validate = move || {
            let has_hidden_topics = trial.has_hidden_topics();
            let rejection = |(index, change)| Some((index, trial.apply(change).err()?));
            let rejected =
                changes.into_iter().enumerate().filter_map(rejection).take(REJECTIONS_MAX).collect();
            Validation { rejected, has_hidden_topics }
        };
        Ok(tokio::task::spawn_blocking(validate).await.map_err(|_cancelled| AdmissionError::ShuttingDown)?)
    }
}

struct Trial {
    admin: Admin,
    context: Context,
    /// The metadata after the changes that were valid so far.
    image: ClusterState,
}

impl Trial {
    fn has_hidden_topics(&self) -> bool {
        let permissions = self.admin.base.security().permissions(&self.context.principal);
        self.image
            .topics
            .values()
            .any(|topic| !topic.internal && !permissions.may_describe_topic(&topic.name))
    }

    fn apply(&mut self, change: ProposedChange) -> Result<(), SecurityError> {
        let command = self.command(change)?;
        let applied = self.image.apply(self.image.index.next(), &command);
        let permissions = self.admin.base.security().permissions(&self.context.principal);
        applied.map_err(|rejection| {
            TopicError::Propose(ProposeError::Rejected(rejection)).redacted(&permissions)
        })?;
        Ok(())
    }

    fn command(&self, change: ProposedChange) -> Result<Command, SecurityError> {
        match change {
            ProposedChange::CreateTopic(new) => {
                self.authorize(Access::CreateTopic(&new.name))?;
                reject_internal(&new.name)?;
                // The creation would raise a lower factor, and the topic could then never match its declaration.
                if let Some(factor) = new.replication_factor {
                    check_minimum(self.admin.base.limits().replication_factor_min, factor as usize)?;
                }
                Ok(self.admin.topics.creation_command(&self.image, new, false)?)
            }
            ProposedChange::AlterTopic(change) => {
                let changes_settings = !(change.set.is_empty() && change.reset.is_empty());
                if changes_settings {
                    self.authorize(Access::topic(Operation::AlterConfigs, &change.name))?;
                }
                if change.partitions.is_some() {
                    self.authorize(Access::topic(Operation::Alter, &change.name))?;
                } else if !changes_settings {
                    return Err(TopicError::NothingToChange.into());
                }
                let topic = self.topic(&change.name)?;
                Ok(self.admin.alteration_command(&self.image, topic, change)?)
            }
            ProposedChange::DeleteTopic(name) => {
                self.authorize(Access::DeleteTopic(&name))?;
                Ok(Command::DeleteTopic { topic: self.topic(&name)?.id })
            }
            ProposedChange::SetPassword { name, password, is_new } => {
                self.authorize(Access::cluster(Operation::Alter))?;
                check_login(&name, &password, is_new)?;
                expect_user(&self.image.security, &name, !is_new)?;
                self.security_command(SecurityChange::AlterUser {
                    name,
                    set: vec![placeholder()],
                    remove: Vec::new(),
                })
            }
            ProposedChange::DeleteUser(name) => {
                self.authorize(Access::cluster(Operation::Alter))?;
                expect_user(&self.image.security, &name, true)?;
                self.security_command(SecurityChange::AlterUser {
                    name,
                    set: Vec::new(),
                    remove: Mechanism::ALL.to_vec(),
                })
            }
            ProposedChange::AlterGroup(group, changes) => {
                self.authorize(Access::group(Operation::AlterConfigs, &group))?;
                Ok(group_command(&self.image, &group, changes, self.context.listener, |access| {
                    self.authorize(access)
                })?)
            }
            ProposedChange::Security(change) => {
                self.authorize(required_access(&change))?;
                check_change(&self.image.security, &change, self.context.listener)?;
                self.security_command(change)
            }
        }
    }

    fn security_command(&self, change: SecurityChange) -> Result<Command, SecurityError> {
        let may_revoke = may_revoke_administration(&change);
        let command = Command::AlterSecurity(change);
        if may_revoke {
            self.admin.keep_an_administrator(&self.context, &self.image, &command)?;
        }
        Ok(command)
    }

    fn authorize(&self, access: Access<'_>) -> Result<(), AdmissionError> {
        let state = Arc::clone(&self.image.security);
        Ok(self.admin.base.security().permissions_in(state, &self.context.principal).check(access)?)
    }

    fn topic(&self, name: &str) -> Result<&Arc<Topic>, TopicError> {
        reject_internal(name)?;
        match self.image.topic_by_name(name) {
            Some(topic) if topic.internal => Err(TopicError::Internal { name: name.to_owned() }),
            topic => topic.ok_or_else(|| TopicError::Unknown { name: name.chars().take(260).collect() }),
        }
    }
}

fn reject_internal(name: &str) -> Result<(), TopicError> {
    match [OFFSETS_TOPIC, TRANSACTION_TOPIC].contains(&name) {
        true => Err(TopicError::Internal { name: name.to_owned() }),
        false => Ok(()),
    }
}

/// A verifier that matches no password. Deriving a real one is slow by design.
fn placeholder() -> Credential {
    Credential {
        mechanism: Mechanism::ScramSha256,
        iterations: *Credential::ITERATIONS.start(),
        salt: vec![0],
        stored_key: Vec::new(),
        server_key: Vec::new(),
    }
}
