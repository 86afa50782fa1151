//! A mirror's progress, for metrics: its totals, and its lag at the last sample of the source. Does no I/O.

use crate::state::{Checkpoints, PartitionKey};
use parking_lot::Mutex;
use serde::Serialize;
use std::{sync::Arc, time::Duration};

/// The last stable offsets of the source's partitions.
pub(crate) type Ends = Vec<(PartitionKey, i64)>;

/// The progress of one mirror. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Status(Arc<Mutex<Progress>>);

#[derive(Debug, Default)]
struct Progress {
    snapshot: Snapshot,
    /// `None` until the state is loaded.
    checkpoints: Option<Checkpoints>,
    /// The oldest sample that the mirror has not reached, with its time.
    pending: Option<(Duration, Ends)>,
}

/// Counts since the mirror started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Totals {
    /// Records in committed transactions.
    pub records: u64,
    /// Their size before compression.
    pub bytes: u64,
    /// Records that were not copied because they came from the target.
    pub returned_records: u64,
    /// Reported losses.
    pub losses: u64,
    /// Failures that were retried.
    pub retries: u64,
}

/// The progress at one moment. Times count from the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Snapshot {
    /// Counts since the mirror started.
    pub totals: Totals,
    /// Each partition's lag at the last sample of the source.
    pub lag: Vec<PartitionLag>,
    /// The mirror has copied, or reported as lost, all records that were readable on the source at this time.
    pub caught_up_at: Option<Duration>,
    /// When the last transaction committed.
    pub committed_at: Option<Duration>,
    /// When the offsets of all groups were last translated.
    pub groups_synced_at: Option<Duration>,
}

/// The lag of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionLag {
    /// The topic's name on the source.
    pub topic: Arc<str>,
    /// The partition number.
    pub partition: u32,
    /// The offsets from the mirror's position to the source's last stable offset.
    pub offsets: i64,
}

fn lag(checkpoints: &Checkpoints, (key, end): &(PartitionKey, i64)) -> i64 {
    (end - checkpoints.get(key).map_or(0, |checkpoint| checkpoint.position)).max(0)
}

impl Progress {
    fn check_pending(&mut self) {
        let Some(checkpoints) = &self.checkpoints else { return };
        if let Some((time, _)) =
            self.pending.take_if(|(_, ends)| ends.iter().all(|end| lag(checkpoints, end) == 0))
        {
            self.snapshot.caught_up_at = Some(time);
        }
    }
}

impl Status {
    /// Returns the current progress.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        self.0.lock().snapshot.clone()
    }

    pub(crate) fn count(&self, change: impl FnOnce(&mut Totals)) {
        change(&mut self.0.lock().snapshot.totals);
    }

    /// Returns the committed checkpoints, or `None` until they are loaded.
    pub(crate) fn checkpoints(&self) -> Option<Checkpoints> {
        self.0.lock().checkpoints.clone()
    }

    pub(crate) fn on_commit(&self, checkpoints: Checkpoints, time: Duration) {
        let mut progress = self.0.lock();
        (progress.checkpoints, progress.snapshot.committed_at) = (Some(checkpoints), Some(time));
        progress.check_pending();
    }

    pub(crate) fn on_groups_synced(&self, time: Duration) {
        self.0.lock().snapshot.groups_synced_at = Some(time);
    }

    /// Records the source's end offsets, which were requested at `time`.
    pub(crate) fn on_sample(&self, ends: Ends, time: Duration) {
        let progress = &mut *self.0.lock();
        let Some(checkpoints) = &progress.checkpoints else { return };
        let entry = |end: &(PartitionKey, i64)| {
            let (topic, partition) = end.0.clone();
            PartitionLag { topic, partition, offsets: lag(checkpoints, end) }
        };
        progress.snapshot.lag = ends.iter().map(entry).collect();
        // A pending sample cannot be reached if its topic has been deleted or its log truncated since.
        let is_reachable = |(key, end): &(PartitionKey, i64)| {
            let found =
                ends.binary_search_by(|(other, _)| other.cmp(key)).ok().and_then(|index| ends.get(index));
            found.is_some_and(|(_, current)| current >= end)
        };
        if !progress.pending.as_ref().is_some_and(|(_, pending)| pending.iter().all(is_reachable)) {
            progress.pending = Some((time, ends));
        }
        progress.check_pending();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint::Checkpoint;

    #[test]
    fn caught_up_time_advances_only_when_a_sample_is_reached() {
        let (status, key): (_, PartitionKey) = (Status::default(), ("t".into(), 0));
        let commit = |position| {
            let mut checkpoint = Checkpoint::default();
            checkpoint.position = position;
            status.on_commit([(key.clone(), Arc::new(checkpoint))].into(), Duration::ZERO);
        };
        let sample = |end, seconds| status.on_sample(vec![(key.clone(), end)], Duration::from_secs(seconds));
        let progress =
            || (status.snapshot().lag[0].offsets, status.snapshot().caught_up_at.map(|at| at.as_secs()));
        commit(0);
        sample(10, 1);
        sample(20, 2);
        assert_eq!(progress(), (20, None));
        commit(15);
        sample(30, 3);
        assert_eq!(progress(), (15, Some(1)));
        sample(5, 4);
        assert_eq!(progress(), (0, Some(4)), "a truncated source does not block later samples");
    }
}
