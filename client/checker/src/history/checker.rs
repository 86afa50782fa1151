//! Finds the anomalies in a recorded history. Deterministic, and does no I/O.
//!
//! The checker sorts all records by position once and then scans them, so millions of records take seconds. A log without
//! transactions or compaction has no gaps, so a consumer skipped any record that is known to lie between two offsets that
//! it received consecutively.

mod contents;
mod reads;

use super::{Anomaly, History, ObservedOffset, Outcome, Position, RecordId, Send};
use std::collections::HashMap;

/// Returns each anomaly in the history once. An empty result means that the history is valid.
///
/// # Panics
/// If two sends have the same ID, which means that the history was recorded incorrectly.
#[must_use]
pub fn check(history: &History) -> Vec<Anomaly> {
    let indexed = HistoryIndex::new(history);
    let mut anomalies = contents::lost_and_unseen(history, &indexed);
    anomalies.extend(contents::inconsistent_offsets(&indexed));
    anomalies.extend(contents::duplicates(&indexed));
    anomalies.extend(contents::nonmonotonic_sends(&indexed));
    anomalies.extend(contents::misrouted(&indexed));
    anomalies.extend(contents::phantom_and_aborted_reads(history, &indexed));
    for reading in &history.readings {
        anomalies.extend(reads::poll_order(reading, &indexed));
        anomalies.extend(reads::high_watermark_violations(reading));
    }
    anomalies.extend(reads::group_skips(history, &indexed));
    let regressed = |observed: &&ObservedOffset| observed.actual < observed.known;
    anomalies.extend(history.ends.iter().filter(regressed).map(|observed| {
        let ObservedOffset { partition, known, actual } = *observed;
        Anomaly::EndRegress { partition, known, actual }
    }));
    anomalies.extend(history.resumed.iter().filter(regressed).map(|observed| {
        let ObservedOffset { partition, known, actual } = *observed;
        Anomaly::CommitRegress { partition, known, actual }
    }));
    anomalies
}

/// Evidence that a record is at a position: an acknowledgement, a read, or both.
#[derive(Clone, Copy, Debug)]
struct Observation {
    position: Position,
    id: Option<RecordId>,
    is_acknowledged: bool,
    is_seen: bool,
}

/// The history, indexed by record and by position.
struct HistoryIndex {
    /// Sorted by ID.
    sends: Vec<Send>,
    /// Sorted by position, then ID, without duplicates.
    observations: Vec<Observation>,
}

impl HistoryIndex {
    fn new(history: &History) -> Self {
        let mut sends = history.sends.clone();
        sends.sort_by_key(|send| send.id);
        let duplicate =
            sends.windows(2).find(|pair| matches!(pair, [first, second] if first.id == second.id));
        assert!(duplicate.is_none(), "invalid history: two sends have the same ID: {duplicate:?}");
        let acknowledged = history.sends.iter().filter_map(|send| match send.outcome {
            Outcome::Acknowledged { partition, offset } => Some(Observation {
                position: (partition, offset),
                id: Some(send.id),
                is_acknowledged: true,
                is_seen: false,
            }),
            _ => None,
        });
        let seen = history.readings.iter().flat_map(|reading| {
            reading.seen.iter().map(|seen| Observation {
                position: (reading.partition, seen.offset),
                id: seen.id,
                is_acknowledged: false,
                is_seen: true,
            })
        });
        let mut observations: Vec<Observation> = acknowledged.chain(seen).collect();
        // The stable sort takes advantage of each consumer's records already being in order.
        observations.sort_by_key(|observation| (observation.position, observation.id));
        observations.dedup_by(|next, kept| {
            let same = (next.position, next.id) == (kept.position, kept.id);
            if same {
                kept.is_acknowledged |= next.is_acknowledged;
                kept.is_seen |= next.is_seen;
            }
            same
        });
        Self { sends, observations }
    }

    fn send(&self, id: RecordId) -> Option<&Send> {
        let index = self.sends.binary_search_by_key(&id, |send| send.id).ok()?;
        self.sends.get(index)
    }

    /// Returns whether the partition has a known record in `from..to`.
    fn any_between(&self, partition: u32, from: i64, to: i64) -> bool {
        let first = self.observations.partition_point(|observation| observation.position < (partition, from));
        self.observations.get(first).is_some_and(|observation| observation.position < (partition, to))
    }

    /// The highest position that any consumer reached in each partition.
    fn read_to(history: &History) -> HashMap<u32, i64> {
        let mut ends: HashMap<u32, i64> = HashMap::new();
        for reading in &history.readings {
            let end = ends.entry(reading.partition).or_default();
            *end = reading.read_to.max(*end);
        }
        ends
    }
}
