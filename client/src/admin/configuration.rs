//! Changes as values, which a caller can validate together before it makes any of them, and the rates of replication throttles.

use super::{
    AccessChange, Admin, NewTopic, TopicAlteration, alteration_request, call_error, check_code,
    creation_request, security::quota_request,
};
use crate::AdminError;
use cairn_access::{Acl, AclFilter, QuotaEntity, QuotaKey};
use cairn_proto::v1::{
    self, configuration_client::ConfigurationClient, group_settings_client::GroupSettingsClient,
    proposed_change::Kind,
};
use std::collections::{BTreeMap, BTreeSet};

/// A change of a topic, a user, ACLs, quotas or the settings of a group. It has no `Debug` output, because it may hold a password.
#[derive(Clone, PartialEq)]
#[non_exhaustive]
pub enum Change {
    /// Creates a topic.
    CreateTopic(NewTopic),
    /// Alters a topic.
    AlterTopic(TopicAlteration),
    /// Deletes the topic with this name.
    DeleteTopic(String),
    /// Creates a user with this name and password.
    CreateUser(String, String),
    /// Gives the user with this name a new password.
    SetPassword(String, String),
    /// Deletes the user with this name.
    DeleteUser(String),
    /// Adds ACLs.
    CreateAcls(Vec<Acl>),
    /// Deletes exactly this ACL.
    DeleteAcl(Acl),
    /// Sets the first list of an entity's quotas, and removes the second.
    AlterQuotas(QuotaEntity, Vec<(QuotaKey, f64)>, Vec<QuotaKey>),
    /// Sets the first list of settings of the queue or consumer group with this name, and resets the second.
    AlterGroup(String, Vec<(String, String)>, Vec<String>),
}

/// The result of [`Admin::validate_changes`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Validation {
    /// The reasons for the first 100 rejections, by the index of their change.
    pub rejected: BTreeMap<usize, String>,
    /// Whether [`Admin::list_topics`] omits topics that this client may not describe. Internal topics do not count.
    pub has_hidden_topics: bool,
}

/// The limits on one broker's throttled replicas. `None` is unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ThrottleRates {
    /// The broker id.
    pub broker_id: u32,
    /// What its throttled leaders send to replicas outside the ISR.
    pub leader_bytes_per_second: Option<u64>,
    /// What its throttled replicas receive while they are outside the ISR.
    pub follower_bytes_per_second: Option<u64>,
}

impl Admin {
    /// Checks whether the cluster would accept these changes from this client, in this order. Changes nothing. Only a
    /// broker that reaches the quorum responds, and later requests try that broker first. Also rejects a replication
    /// factor below `replication-factor-min`, which a creation would raise.
    ///
    /// # Errors
    /// A topic appears twice, the changes exceed 1 MiB, or see [`AdminError`].
    ///
    /// # Examples
    /// ```no_run
    /// use cairn_client::{Change, NewTopic, TopicAlteration};
    ///
    /// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
    /// let changes = [
    ///     Change::CreateTopic(NewTopic::named("refunds")),
    ///     Change::AlterTopic(TopicAlteration::of("orders").partitions(8)),
    /// ];
    /// let validation = admin.validate_changes(&changes).await?;
    /// if validation.rejected.is_empty() {
    ///     for change in &changes {
    ///         admin.make_change(change).await?;
    ///     }
    /// } else {
    ///     println!("the cluster would reject {:?}", validation.rejected);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn validate_changes(&self, changes: &[Change]) -> Result<Validation, AdminError> {
        let changes: Vec<_> = changes.iter().cloned().map(proposed).collect::<Result<_, _>>()?;
        let call = self.request_with_quorum(true, |channel| {
            let request = v1::ValidateWithGroupSettingsRequest { changes: changes.clone() };
            async move { GroupSettingsClient::new(channel).validate_with_group_settings(request).await }
        });
        let reply = call.await?;
        check_code("", reply.error, reply.message)?;
        let rejected =
            reply.rejected.into_iter().map(|change| (change.index as usize, change.message)).collect();
        Ok(Validation { rejected, has_hidden_topics: reply.has_hidden_topics })
    }

    /// Makes one change, and returns the broker's notes for the operator.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn make_change(&self, change: &Change) -> Result<BTreeSet<String>, AdminError> {
        let none = BTreeSet::new();
        let filter;
        let access = match change {
            Change::CreateTopic(topic) => return self.create_topic(topic.clone()).await.map(|_| none),
            Change::AlterTopic(alteration) => {
                return self.alter_topic(alteration.clone()).await.map(|()| none);
            }
            Change::DeleteTopic(name) => return self.delete_topic(name).await.map(|()| none),
            Change::AlterQuotas(entity, set, remove) => {
                return self.alter_quotas(entity, set, remove).await.map(|()| none);
            }
            Change::AlterGroup(name, set, reset) => {
                let set: Vec<_> = set.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
                let reset: Vec<_> = reset.iter().map(String::as_str).collect();
                return self.alter_queue_settings(name, &set, &reset).await.map(|()| none);
            }
            Change::CreateUser(name, password) => AccessChange::CreateUser(name, password),
            Change::SetPassword(name, password) => AccessChange::SetPassword(name, password),
            Change::DeleteUser(name) => AccessChange::DeleteUser(name),
            Change::CreateAcls(acls) => AccessChange::CreateAcls(acls),
            Change::DeleteAcl(acl) => {
                filter = AclFilter::from(acl.clone());
                AccessChange::DeleteAcls(&filter)
            }
        };
        Ok(self.change_access(access, false).await?.notes)
    }

    /// Returns the rates of each broker's replication throttles.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn throttle_rates(&self) -> Result<Vec<ThrottleRates>, AdminError> {
        let core = &self.handle.core;
        let call = core.request_any(true, |channel| async move {
            ConfigurationClient::new(channel).describe_throttles(v1::DescribeThrottlesRequest {}).await
        });
        let reply = core.stop.run_until_cancelled(Box::pin(call)).await.ok_or(AdminError::Closed)?;
        let reply = reply.map_err(|error| call_error(&error))?;
        check_code("", reply.error, reply.message)?;
        let convert = |rates: v1::ThrottleRates| ThrottleRates {
            broker_id: rates.broker_id,
            leader_bytes_per_second: rates.leader_bytes_per_second,
            follower_bytes_per_second: rates.follower_bytes_per_second,
        };
        Ok(reply.brokers.into_iter().map(convert).collect())
    }
}

pub(super) fn proposed(change: Change) -> Result<v1::GroupOrOtherChange, AdminError> {
    let is_new = matches!(change, Change::CreateUser(..));
    let kind = match change {
        Change::CreateTopic(topic) => Kind::CreateTopic(creation_request(topic)?),
        Change::AlterTopic(alteration) => Kind::AlterTopic(alteration_request(alteration)?),
        Change::DeleteTopic(name) => Kind::DeleteTopic(v1::DeleteTopicRequest { name }),
        Change::CreateUser(name, password) | Change::SetPassword(name, password) => {
            Kind::SetPassword(v1::SetPasswordRequest { name, password, is_new })
        }
        Change::DeleteUser(name) => Kind::DeleteUser(v1::DeleteUserRequest { name }),
        Change::CreateAcls(acls) => {
            Kind::CreateAcls(v1::CreateAclsRequest { acls: acls.into_iter().map(Into::into).collect() })
        }
        Change::DeleteAcl(acl) => Kind::DeleteAcl(acl.into()),
        Change::AlterQuotas(entity, set, remove) => Kind::AlterQuotas(quota_request(&entity, &set, &remove)),
        Change::AlterGroup(group, set, reset) => {
            let request = v1::AlterQueueSettingsRequest { group, set: set.into_iter().collect(), reset };
            return Ok(v1::GroupOrOtherChange { group: Some(request), other: None });
        }
    };
    Ok(v1::GroupOrOtherChange { group: None, other: Some(v1::ProposedChange { kind: Some(kind) }) })
}
