//! Keeps the deletion of a queue from discarding dead jobs without consent.

use crate::{Access, Admin, Consent, Context, GroupCallError};
use cairn_access::Operation;
use cairn_coordinator::{CoordinatorError, groups::DeleteGroupError};

impl Admin {
    /// Deletes an empty group of any type. A queue with dead jobs needs consent, which Kafka's requests cannot state: they use
    /// [`Groups::delete_group`](crate::Groups::delete_group).
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn delete_group(
        &self,
        context: &Context,
        group: &str,
        consent: Consent,
    ) -> Result<(), GroupCallError> {
        if consent == Consent::Withheld {
            Box::pin(self.check_no_dead_jobs(context, group)).await?;
        }
        self.groups.delete_group(context, group).await
    }

    /// Also counts the jobs in topics that the caller may not describe, but none whose records are deleted.
    async fn check_no_dead_jobs(&self, context: &Context, group: &str) -> Result<(), GroupCallError> {
        let coordinator = &self.groups.coordinator;
        self.base.admission.admit(context, Access::group(Operation::Delete, group))?;
        if !coordinator.is_share_group(group)? {
            return Ok(());
        }
        let Some(summary) = coordinator.share_summary(group)? else { return Ok(()) };
        if !summary.queue.iter().flatten().any(|(_, snapshot)| snapshot.has_dead_jobs()) {
            return Ok(());
        }
        coordinator.prove(group).await?;
        if summary.members > 0 {
            return Err(CoordinatorError::from(DeleteGroupError::NotEmpty).into());
        }
        let measured = self.status.measure_groups(vec![summary]).await;
        let image = self.base.image();
        let progress = measured.iter().flat_map(|stats| &stats.progress);
        let existing = progress.filter(|(partition, _)| image.topics.contains_key(&partition.topic));
        match existing.map(|(_, progress)| progress.dead_jobs).sum() {
            0 => Ok(()),
            jobs => Err(GroupCallError::HasDeadJobs(jobs)),
        }
    }
}
