//! Reading and changing a consumer's positions: seek, pause and resume.

use super::{Consumer, LogEnd, Position, Progress, start};
use crate::{ConsumeError, StartAt};
use std::sync::Arc;

impl Consumer {
    /// Moves the position in one partition. Records buffered from the old position are discarded.
    ///
    /// If the topic was deleted and recreated, the consumer continues in the new topic.
    ///
    /// # Errors
    /// Fails if the partition is not assigned or the offset lookup fails.
    ///
    /// # Examples
    /// ```no_run
    /// use cairn_client::StartAt;
    ///
    /// # async fn example(
    /// #     mut consumer: cairn_client::Consumer,
    /// #     outage_start_ms: i64,
    /// # ) -> Result<(), cairn_client::Error> {
    /// // Read every assigned partition again from the start of an outage.
    /// for (topic, partition) in consumer.assignment() {
    ///     consumer.seek(&topic, partition, StartAt::Timestamp(outage_start_ms)).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn seek(&mut self, topic: &str, partition: u32, at: StartAt) -> Result<(), ConsumeError> {
        let index = self.assigned_index(topic, partition)?;
        let starts = self.resolve_start(topic, partition, at).await?;
        let Some((offset, end)) = starts.first().copied() else { return Ok(()) };
        let table = self.shared.core.routing.table();
        let is_recreated =
            table.topic(topic).is_some_and(|route| self.shared.state.lock().adopt(index, route));
        self.seek_to(index, Position { offset, last_epoch: -1 }, Some(end));
        if is_recreated {
            // Its broker may have no fetch task yet.
            self.shared.installed.notify_one();
        }
        Ok(())
    }

    pub(super) async fn resolve_start(
        &self,
        topic: &str,
        partition: u32,
        at: StartAt,
    ) -> Result<Vec<(i64, LogEnd)>, ConsumeError> {
        let isolation = self.shared.state.lock().isolation;
        start::resolve_start(&self.shared.core, &[(topic, &[partition])], at, isolation).await
    }

    pub(super) fn seek_to(&mut self, index: usize, position: Position, end: Option<LogEnd>) {
        self.drop_current_run(index);
        self.reset_progress(index, position);
        {
            let mut state = self.shared.state.lock();
            state.seek(index, position);
            if let Some((entry, end)) = state.partitions.get_mut(index).zip(end) {
                entry.end = end;
            }
        }
        self.shared.notify_all();
    }

    /// Restarts a partition that an error has stopped, at its position and after a backoff.
    pub(super) fn retry_later(&self, topic: &str, partition: u32) {
        if let Some(index) = self.find(topic, partition)
            && let Some(position) = self.positions.get(index).and_then(Progress::position)
        {
            self.shared.state.lock().retry_later(index, position, crate::clock::now());
            self.shared.notify_all();
        }
    }

    /// Stops returning records from this partition until [`resume`](Self::resume) is called. The position is unchanged.
    ///
    /// Buffered records are kept for the resumption, and do not block other partitions. All paused partitions together
    /// keep up to twice the [buffer size](crate::ConsumerBuilder::buffer_bytes); the excess is fetched again.
    ///
    /// # Errors
    /// Fails if the partition is not assigned.
    pub fn pause(&mut self, topic: &str, partition: u32) -> Result<(), ConsumeError> {
        let index = self.assigned_index(topic, partition)?;
        let run = self.current.take_if(|run| run.index == index);
        let rest = run.filter(|run| run.next_position() < run.next_offset());
        let position = self.positions.get(index).and_then(Progress::position);
        self.shared.state.lock().pause(index, position.unwrap_or(Position::UNSET), rest);
        self.shared.notify_all();
        Ok(())
    }

    /// Resumes a partition after [`pause`](Self::pause).
    ///
    /// # Errors
    /// Fails if the partition is not assigned.
    pub fn resume(&mut self, topic: &str, partition: u32) -> Result<(), ConsumeError> {
        let index = self.assigned_index(topic, partition)?;
        self.shared.state.lock().resume(index);
        self.shared.notify_all();
        Ok(())
    }

    /// Returns the offset of the next record to be returned, or `None` if the partition is not assigned.
    #[must_use]
    pub fn position(&self, topic: &str, partition: u32) -> Option<i64> {
        self.progress(topic, partition)?.position().map(|position| position.offset)
    }

    pub(super) fn progress(&self, topic: &str, partition: u32) -> Option<&Progress> {
        self.positions.get(self.find(topic, partition)?)
    }

    /// Returns the last known high watermark, or `None` if the partition is not assigned. The value is set by `build`
    /// and updated with every push from the broker.
    #[must_use]
    pub fn high_watermark(&self, topic: &str, partition: u32) -> Option<i64> {
        let index = self.find(topic, partition)?;
        self.shared.state.lock().partitions.get(index).map(|entry| entry.end.high_watermark)
    }

    /// Returns the last known offset up to which this consumer can read, or `None` if the partition is not assigned.
    ///
    /// With [`Isolation::ReadCommitted`](crate::Isolation::ReadCommitted) this is the last stable offset, and otherwise the high watermark.
    #[must_use]
    pub fn end_offset(&self, topic: &str, partition: u32) -> Option<i64> {
        let index = self.find(topic, partition)?;
        let state = self.shared.state.lock();
        state.partitions.get(index).map(|entry| entry.end.readable(state.isolation))
    }

    /// Returns the partitions whose leader has reported the next record as unavailable for at least 5 s, for example because it
    /// waits for a repair or for the remote store, or lacks the memory to read it. The consumer keeps retrying them.
    #[must_use]
    pub fn stalled_partitions(&self) -> Vec<(Arc<str>, u32)> {
        let state = self.shared.state.lock();
        let stalled = state.partitions.iter().filter(|entry| entry.is_stalled());
        stalled.map(|entry| (Arc::clone(&entry.topic), entry.partition)).collect()
    }

    /// Returns all assigned partitions, by topic and partition number.
    #[must_use]
    pub fn assignment(&self) -> Vec<(Arc<str>, u32)> {
        let state = self.shared.state.lock();
        let present = state.partitions.iter().filter(|entry| !entry.removed);
        present.map(|entry| (Arc::clone(&entry.topic), entry.partition)).collect()
    }
}
