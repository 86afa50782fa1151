//! Makes many independent changes at once, so that their commands share the quorum's syncs. Each change takes the path of a
//! request of its own, which authorizes, charges and audits it.

use super::{
    mutation_quota::without_waits,
    security::{ChangeMode, Notes, SecurityError},
    validation::ProposedChange,
};
use crate::{Access, Admin, AdmissionError, Context, CreatedTopic};
use cairn_access::{Acl, AclFilter};
use cairn_metadata::SecurityChange;
use futures_util::{StreamExt as _, stream};

/// The most changes of one request that are in flight. With it, a request for thousands completes within the client's timeout.
pub const CONCURRENT_CHANGES: usize = 256;
/// The limit for a request with passwords, because each occupies a blocking thread for milliseconds.
const CONCURRENT_PASSWORDS: usize = 16;

/// What a successful change reports.
#[derive(Clone, Debug)]
pub enum ChangeReport {
    /// The topic that it created.
    Created(CreatedTopic),
    /// The notes of any other change.
    Notes(Notes),
}

/// The result of one change.
pub type ChangeResult = Result<ChangeReport, SecurityError>;

impl Admin {
    /// Makes the changes in no particular order, and returns their results in request order. All deletions of ACLs are one command.
    pub async fn make_changes(
        &self,
        context: &Context,
        changes: Vec<ProposedChange>,
    ) -> Result<Vec<ChangeResult>, AdmissionError> {
        self.base.admission.admit(context, Access::Authenticated)?;
        self.base.admission.check_item_count(changes.len())?;
        let filters = Vec::from_iter(changes.iter().flat_map(deleted_acls).cloned().map(AclFilter::from));
        let acl_deletion = &match filters.is_empty() {
            true => Ok(Notes::new()),
            false => self.delete_acls(context, &filters, ChangeMode::Guarded).await.map(|(_, notes)| notes),
        };
        let has_password = changes.iter().any(|change| matches!(change, ProposedChange::SetPassword { .. }));
        let concurrency = if has_password { CONCURRENT_PASSWORDS } else { CONCURRENT_CHANGES };
        let results = stream::iter(changes).map(|change| self.make_change(context, change, acl_deletion));
        Ok(without_waits(results.buffered(concurrency).collect()).await)
    }

    async fn make_change(
        &self,
        context: &Context,
        change: ProposedChange,
        acl_deletion: &Result<Notes, SecurityError>,
    ) -> ChangeResult {
        let mut notes = Notes::new();
        match change {
            ProposedChange::CreateTopic(new) => {
                return Ok(ChangeReport::Created(self.create_topic(context, new).await?));
            }
            ProposedChange::AlterTopic(change) => drop(self.alter_topic(context, change).await?),
            ProposedChange::DeleteTopic(name) => self.delete_topic(context, &name).await?,
            ProposedChange::AlterGroup(group, changes) => {
                self.alter_group_configs(context, &group, changes, false).await?;
            }
            ProposedChange::SetPassword { name, password, is_new } => {
                notes = self.set_password(context, name, password, is_new).await?;
            }
            ProposedChange::DeleteUser(name) => {
                notes = self.delete_user(context, name, ChangeMode::Guarded).await?;
            }
            ProposedChange::Security(SecurityChange::DeleteAcls(_)) => notes = acl_deletion.clone()?,
            ProposedChange::Security(change) => {
                notes = self.alter_security(context, change, ChangeMode::Guarded).await?;
            }
        }
        Ok(ChangeReport::Notes(notes))
    }
}

fn deleted_acls(change: &ProposedChange) -> &[Acl] {
    match change {
        ProposedChange::Security(SecurityChange::DeleteAcls(acls)) => acls,
        _ => &[],
    }
}
