//! [`ProducerStatistics`]: a producer's gauges and counters.

/// A snapshot of a producer's buffer and of its totals since it was built. Clones of a producer share them.
///
/// Every record that was queued counts in exactly one of `buffered_records`, `delivered_records` and `failed_records`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProducerStatistics {
    /// The records that are queued or in flight.
    pub buffered_records: u64,
    /// The part of [`buffer_bytes`](crate::ProducerBuilder::buffer_bytes) that pending batches use.
    pub buffered_bytes: usize,
    /// The records that were acknowledged, even if their transaction was then aborted. With
    /// [`Acks::None`](crate::Acks::None), the records that were sent.
    pub delivered_records: u64,
    /// The records that were queued and then failed, were discarded by an abort, or have an unknown outcome.
    pub failed_records: u64,
    /// The number of times that a batch was sent again.
    pub retries: u64,
}

impl ProducerStatistics {
    pub(super) fn on_queued(&mut self, bytes: usize) {
        self.buffered_records += 1;
        self.buffered_bytes += bytes;
    }

    pub(super) fn on_finished(&mut self, records: u64, bytes: usize, is_delivered: bool) {
        self.buffered_records = self.buffered_records.saturating_sub(records);
        self.buffered_bytes = self.buffered_bytes.saturating_sub(bytes);
        if is_delivered {
            self.delivered_records += records;
        } else {
            self.failed_records += records;
        }
    }
}
