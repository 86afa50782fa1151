//! Counts what happens in runs with queues, so that a test fails if its seeds stop reaching a case.

/// What happened to the records of the queues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueCounts {
    /// Accepts that a worker saw confirmed.
    pub accepted: u64,
    /// Locks that a leader granted on a record whose previous lock had expired.
    pub expired: u64,
    /// Delayed records that a leader loaded from the coordinator.
    pub delays_resumed: u64,
    /// Committed dead letters.
    pub dead_letters: u64,
    /// Records that were waiting for their dead letter when a leader loaded them.
    pub archiving_resumed: u64,
    /// Listed dead jobs that a leader loaded from the coordinator.
    pub dead_jobs_resumed: u64,
    /// Dead jobs that a leader redrove.
    pub redriven: u64,
    /// Dead jobs that a leader discarded.
    pub discarded: u64,
    /// Aborted records that a leader skipped.
    pub aborted: u64,
    /// Records that a leader skipped because compaction had removed them.
    pub compacted: u64,
    /// Records that were deleted before they were finished.
    pub lost: u64,
    /// Resets and deletions of the group's offsets.
    pub resets: u64,
    /// Writes of other brokers that the coordinator rejected for their token.
    pub fenced_writes: u64,
    /// Acquisitions that a leader undid because it could not prove its leadership.
    pub unproved: u64,
    /// New queues whose start was checked.
    pub starts: u64,
    /// Partitions that were added after a queue had started, and whose start was checked.
    pub added_partitions: u64,
}

impl QueueCounts {
    #[must_use]
    pub(in crate::simulator) fn plus(self, other: Self) -> Self {
        Self {
            accepted: self.accepted + other.accepted,
            expired: self.expired + other.expired,
            delays_resumed: self.delays_resumed + other.delays_resumed,
            dead_letters: self.dead_letters + other.dead_letters,
            archiving_resumed: self.archiving_resumed + other.archiving_resumed,
            dead_jobs_resumed: self.dead_jobs_resumed + other.dead_jobs_resumed,
            redriven: self.redriven + other.redriven,
            discarded: self.discarded + other.discarded,
            aborted: self.aborted + other.aborted,
            compacted: self.compacted + other.compacted,
            lost: self.lost + other.lost,
            resets: self.resets + other.resets,
            fenced_writes: self.fenced_writes + other.fenced_writes,
            unproved: self.unproved + other.unproved,
            starts: self.starts + other.starts,
            added_partitions: self.added_partitions + other.added_partitions,
        }
    }
}
