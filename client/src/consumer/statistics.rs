//! [`ConsumerStatistics`]: a snapshot of a consumer's buffer, connections and lag.

use super::{Consumer, Progress};
use std::sync::Arc;

/// A snapshot of a consumer's state, for metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerStatistics {
    /// The size of the batches that wait for the application, including those of paused partitions.
    pub buffered_bytes: usize,
    /// The size of all batches that brokers have pushed to this consumer.
    pub received_bytes: u64,
    /// How often a fetch stream has ended or failed to open. The consumer reconnects each time.
    pub reconnects: u64,
    /// The assigned partitions.
    pub partitions: Vec<PartitionStatistics>,
}

/// The state of one assigned partition, in [`ConsumerStatistics`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionStatistics {
    /// The topic name.
    pub topic: Arc<str>,
    /// The partition number.
    pub partition: u32,
    /// The number of offsets from the position to the [end offset](Consumer::end_offset), or `None` if either is
    /// unknown.
    ///
    /// The end offset arrives with the records, so it grows stale while the partition is paused or the buffer is full.
    /// [`Admin::group_lag`](crate::Admin::group_lag) requests the current one.
    pub lag: Option<u64>,
    /// Whether the partition is paused.
    pub is_paused: bool,
}

impl Consumer {
    /// Returns a snapshot of the buffer, the connections and the lag. Sends no request.
    #[must_use]
    pub fn statistics(&self) -> ConsumerStatistics {
        let state = self.shared.state.lock();
        let assigned = state.partitions.iter().enumerate().filter(|(_, entry)| !entry.removed);
        let partitions = assigned.map(|(index, entry)| {
            let end = entry.end.readable(state.isolation);
            let position = self.positions.get(index).and_then(Progress::position).filter(|_| end >= 0);
            PartitionStatistics {
                topic: Arc::clone(&entry.topic),
                partition: entry.partition,
                lag: position.map(|position| u64::try_from(end.saturating_sub(position.offset)).unwrap_or(0)),
                is_paused: state.is_paused(index),
            }
        });
        ConsumerStatistics {
            buffered_bytes: state.buffered_bytes(),
            received_bytes: state.received_bytes,
            reconnects: state.reconnects,
            partitions: partitions.collect(),
        }
    }
}
