//! Fetches those offsets of a group that no open transaction can change.

use crate::{Context, GroupCallError, Groups, ServiceBug};
use cairn_coordinator::{StableOffsets, groups::PartitionKey};
use std::time::Duration;

/// How long a fetch waits for the marker of a transaction that holds a requested offset.
const STABLE_WAIT: Duration = Duration::from_millis(500);

impl Groups {
    /// Like [`Groups::committed_offsets`], but separates the partitions whose offsets an open transaction may change. Waits
    /// briefly for such transactions to end.
    ///
    /// # Errors
    /// See [`GroupCallError`].
    pub async fn stable_offsets(
        &self,
        context: &Context,
        group: &str,
        partitions: Option<&[PartitionKey]>,
    ) -> Result<StableOffsets, GroupCallError> {
        self.admit_offset_fetch(context, group, partitions)?;
        let wait = context
            .deadline
            .map_or(STABLE_WAIT, |deadline| deadline.since(self.base.clock.now()).min(STABLE_WAIT));
        self.base.with_timeout(wait, self.coordinator.wait_until_stable(group, partitions)).await;
        let mut found = self.coordinator.stable_offsets(group, partitions)?;
        let view = self.base.view(context)?;
        found.unstable.retain(|(topic, _)| view.visible_topic(topic).is_some());
        if self.base.planted.is(ServiceBug::UnstableOffsetsOmitted) {
            found.unstable.clear();
        }
        Ok(StableOffsets { offsets: self.visible_offsets(context, found.offsets)?, ..found })
    }
}
