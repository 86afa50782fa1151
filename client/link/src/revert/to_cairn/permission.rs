//! Checks that the link's user may write on a Cairn source, before a revert changes anything.

use super::Reversal;
use crate::{
    error::LinkError,
    revert::{
        Promoted,
        access::{Access, covering, evaluate, write_access},
    },
    source::Source as _,
};
use cairn_client::{
    Acl, ErrorCode, Operation, ResourceType,
    link::{Import, Partition, PartitionError, SourceBatches},
};
use cairn_link_state::state_topic;
use std::collections::BTreeSet;

impl Reversal<'_> {
    /// Fails if the user may not write one of the topics, or the revert's state. Returns a note for each topic that it could not
    /// confirm.
    pub(super) async fn check_writes(&self, topics: &[Promoted]) -> Result<Vec<String>, LinkError> {
        let listed = self.source.acls().await?;
        if !listed.is_enforced {
            return Ok(Vec::new());
        }
        let acls = &listed.acls;
        Box::pin(self.check_state_access(acls)).await?;
        let login = self.source.principal();
        let mut notes = Vec::new();
        let mut denied = Vec::new();
        for Promoted { binding, cutover } in topics {
            let name = binding.topic.as_str();
            let decide = |reported| write_access(reported, name, acls, &cutover.fence, login.as_deref());
            // The source logs each denial, so send no import that only the fence would deny.
            if decide(Some(false)) == Access::Allowed {
                continue;
            }
            match decide(Box::pin(self.may_import(name)).await?) {
                Access::Allowed => {}
                Access::Denied => denied.push(name),
                Access::Unknown => {
                    notes.push(format!(
                        "the command cannot confirm that its user may write {name} on the source"
                    ));
                }
            }
        }
        if denied.is_empty() {
            return Ok(notes);
        }
        Err(LinkError::blocked(
            format!("the link's user may not write these topics on the source: {}", denied.join(", ")),
            "allow it to write and alter them, remove any denial other than the fence, and repeat the command",
        ))
    }

    /// Returns whether the source authorizes an import now, or `None` if that is unknown. Changes nothing.
    async fn may_import(&self, name: &str) -> Result<Option<bool>, LinkError> {
        let Some(topic) = self.source.description(name).await? else { return Ok(None) };
        // The broker checks the permissions before it rejects this end.
        let partition = Partition::new(name, topic.summary.topic_id, 0);
        let probe = [Import::new(partition, -1, 0, SourceBatches::default())];
        Ok(match Box::pin(self.back.link.import(&probe)).await.pop() {
            Some(Ok(_) | Err(PartitionError::Conflict { .. } | PartitionError::NotLinked(_))) => Some(true),
            Some(Err(PartitionError::Rejected { code: ErrorCode::NotAuthorized, .. })) => Some(false),
            // A broker of 0.3.0 denies with this code, which an internal topic also causes.
            Some(Err(PartitionError::Rejected { code: ErrorCode::InvalidRequest, .. }))
                if !topic.summary.internal =>
            {
                Some(false)
            }
            _ => None,
        })
    }

    /// The first revert creates its state topic, so no request can test the permissions on it.
    async fn check_state_access(&self, acls: &BTreeSet<Acl>) -> Result<(), LinkError> {
        let Some(principal) = self.source.principal() else { return Ok(()) };
        let topic = state_topic(&self.back.name);
        let on_topic = covering(acls, ResourceType::Topic, &topic);
        let is_denied = |operation| evaluate(&on_topic, &principal, operation) == Access::Denied;
        if !is_denied(Operation::Read) && !is_denied(Operation::Write) {
            return Ok(());
        }
        // ACLs do not restrict a superuser. Without the list, the revert's first write fails instead, which also changes no topic.
        let users = Box::pin(self.source.client.admin().list_users()).await.unwrap_or_default();
        if !users.iter().any(|user| !user.is_super_user && self.source.username.as_ref() == Some(&user.name))
        {
            return Ok(());
        }
        Err(LinkError::blocked(
            format!("the link's user may not read and write {topic} on the source"),
            "allow both, and repeat the command",
        ))
    }
}
