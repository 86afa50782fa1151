//! Reading and changing a group consumer's positions: seek, pause and resume.

use super::{GroupConsumer, GroupPartition, group_partitions, membership::PartitionKey};
use crate::{ConsumeError, ConsumerStatistics, StartAt, consumer::position::Position};

impl GroupConsumer {
    /// Moves the position in one partition. Records buffered from the old position are discarded.
    ///
    /// # Errors
    /// Fails if the partition is not assigned or the offset lookup fails.
    pub async fn seek(&mut self, topic: &str, partition: u32, at: StartAt) -> Result<(), ConsumeError> {
        let index = self.consumer.assigned_index(topic, partition)?;
        let starts = self.consumer.resolve_start(topic, partition, at).await?;
        // Unlike `Consumer::seek`, do not switch to a recreated topic: the group assigns its partitions separately.
        if let Some((offset, end)) = starts.first().copied() {
            let position = Position { offset, last_epoch: -1 };
            self.consumer.seek_to(index, position, Some(end));
            // These records will be returned again.
            self.commits.unfinished.forget(index, |unfinished| unfinished >= offset);
            self.shared.reads.lock().on_seek(topic, partition, position);
        }
        Ok(())
    }

    /// Stops returning records from this partition until [`resume`](Self::resume) is called or the partition is
    /// revoked.
    ///
    /// # Errors
    /// Fails if the partition is not assigned.
    pub fn pause(&mut self, topic: &str, partition: u32) -> Result<(), ConsumeError> {
        self.consumer.pause(topic, partition)
    }

    /// Resumes a partition after [`pause`](Self::pause).
    ///
    /// # Errors
    /// Fails if the partition is not assigned.
    pub fn resume(&mut self, topic: &str, partition: u32) -> Result<(), ConsumeError> {
        let compare =
            |key: &PartitionKey| (&*key.partition.topic, key.partition.partition).cmp(&(topic, partition));
        if self.revoking.iter().any(|(keys, _)| keys.binary_search_by(compare).is_ok()) {
            let text = format!("{topic}/{partition} is no longer assigned to this consumer");
            return Err(ConsumeError::InvalidOptions(text));
        }
        self.consumer.resume(topic, partition)
    }

    /// Returns the offset of the next record to be returned.
    ///
    /// Returns `None` if the partition is not assigned, or if it has no committed offset and is waiting for a
    /// [`seek`](Self::seek) ([`OffsetReset::None`](crate::OffsetReset::None)).
    #[must_use]
    pub fn position(&self, topic: &str, partition: u32) -> Option<i64> {
        self.consumer.position(topic, partition)
    }

    /// Returns the last known high watermark, or `None` if the partition is not assigned.
    #[must_use]
    pub fn high_watermark(&self, topic: &str, partition: u32) -> Option<i64> {
        self.consumer.high_watermark(topic, partition)
    }

    /// Returns the last known offset up to which this consumer can read; see [`Consumer::end_offset`](crate::Consumer::end_offset).
    #[must_use]
    pub fn end_offset(&self, topic: &str, partition: u32) -> Option<i64> {
        self.consumer.end_offset(topic, partition)
    }

    /// Returns a snapshot of the buffer, the connections and the lag. Sends no request.
    #[must_use]
    pub fn statistics(&self) -> ConsumerStatistics {
        self.consumer.statistics()
    }

    /// Returns this member's id, as in [`GroupMember`](crate::GroupMember). It changes when the member rejoins.
    #[must_use]
    pub fn member_id(&self) -> String {
        self.shared.state.lock().membership.member_id().to_owned()
    }

    /// Returns the currently assigned partitions.
    #[must_use]
    pub fn assignment(&self) -> Vec<GroupPartition> {
        group_partitions(self.installed.keys())
    }
}
