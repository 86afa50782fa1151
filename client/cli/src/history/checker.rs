//! Finds the anomalies in a recorded history. Deterministic, and does no I/O.
//!
//! The checker sorts all records by position once and then scans them, so millions of records take seconds. A log without
//! transactions or compaction has no gaps, so a consumer skipped any record that is known to lie between two offsets that
//! it received consecutively.

mod contents;
mod reads;

use super::{Anomaly, Answer, History, Outcome, Place, RecordId, Send};
use std::collections::HashMap;

/// Returns each anomaly in the history once. An empty result means that the history is valid.
///
/// # Panics
/// If two sends have the same ID, which means that the history was recorded incorrectly.
#[must_use]
pub fn check(history: &History) -> Vec<Anomaly> {
    let known = Known::of(history);
    let mut anomalies = contents::lost_and_unseen(history, &known);
    anomalies.extend(contents::inconsistent_offsets(&known));
    anomalies.extend(contents::duplicates(&known));
    anomalies.extend(contents::nonmonotonic_sends(&known));
    anomalies.extend(contents::misrouted(&known));
    anomalies.extend(contents::not_sent_like_this(history, &known));
    for reading in &history.readings {
        anomalies.extend(reads::in_disorder(reading, &known));
        anomalies.extend(reads::beyond_the_end(reading));
    }
    anomalies.extend(reads::skipped_by_the_group(history, &known));
    let fell = |answer: &&Answer| answer.told < answer.known;
    anomalies.extend(history.ends.iter().filter(fell).map(|answer| {
        let Answer { partition, known, told } = *answer;
        Anomaly::EndRegress { partition, known, told }
    }));
    anomalies.extend(history.resumed.iter().filter(fell).map(|answer| {
        let Answer { partition, known, told } = *answer;
        Anomaly::CommitRegress { partition, known, told }
    }));
    anomalies
}

/// Evidence that a record is at a position: an acknowledgement, a read, or both.
#[derive(Clone, Copy, Debug)]
struct Fact {
    place: Place,
    id: Option<RecordId>,
    is_acknowledged: bool,
    is_seen: bool,
}

/// The history, indexed by record and by position.
struct Known {
    /// Sorted by ID.
    sends: Vec<Send>,
    /// Sorted by position, then ID, without duplicates.
    facts: Vec<Fact>,
}

impl Known {
    fn of(history: &History) -> Self {
        let mut sends = history.sends.clone();
        sends.sort_by_key(|send| send.id);
        let twice = sends.windows(2).find(|pair| matches!(pair, [one, other] if one.id == other.id));
        assert!(twice.is_none(), "invalid history: two sends have the same ID: {twice:?}");
        let acknowledged = history.sends.iter().filter_map(|send| match send.outcome {
            Outcome::Acknowledged { partition, offset } => Some(Fact {
                place: (partition, offset),
                id: Some(send.id),
                is_acknowledged: true,
                is_seen: false,
            }),
            _ => None,
        });
        let seen = history.readings.iter().flat_map(|reading| {
            reading.seen.iter().map(|seen| Fact {
                place: (reading.partition, seen.offset),
                id: seen.id,
                is_acknowledged: false,
                is_seen: true,
            })
        });
        let mut facts: Vec<Fact> = acknowledged.chain(seen).collect();
        // The stable sort takes advantage of each consumer's records already being in order.
        facts.sort_by_key(|fact| (fact.place, fact.id));
        facts.dedup_by(|next, kept| {
            let same = (next.place, next.id) == (kept.place, kept.id);
            if same {
                kept.is_acknowledged |= next.is_acknowledged;
                kept.is_seen |= next.is_seen;
            }
            same
        });
        Self { sends, facts }
    }

    fn send(&self, id: RecordId) -> Option<&Send> {
        let index = self.sends.binary_search_by_key(&id, |send| send.id).ok()?;
        self.sends.get(index)
    }

    /// Returns whether the partition has a known record in `from..to`.
    fn any_between(&self, partition: u32, from: i64, to: i64) -> bool {
        let first = self.facts.partition_point(|fact| fact.place < (partition, from));
        self.facts.get(first).is_some_and(|fact| fact.place < (partition, to))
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
