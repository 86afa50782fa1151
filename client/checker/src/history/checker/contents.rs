//! Compares the log's contents with what was sent, to find lost, duplicated, reordered, misrouted and unrecognized
//! records.

use super::{super::Route, Anomaly, History, HistoryIndex, Observation, Outcome, Position, RecordId};
use std::collections::{BTreeSet, HashMap};

pub(super) fn lost_and_unseen(history: &History, indexed: &HistoryIndex) -> Vec<Anomaly> {
    let read_to = HistoryIndex::read_to(history);
    let missing =
        indexed.observations.iter().filter(|observation| observation.is_acknowledged && !observation.is_seen);
    let anomaly = |observation: &Observation| {
        let id = observation.id?;
        let acknowledged = observation.position;
        let was_passed = read_to.get(&acknowledged.0).is_some_and(|end| *end > acknowledged.1);
        Some(match was_passed {
            true => Anomaly::LostWrite { id, acknowledged },
            false => Anomaly::Unseen { id, acknowledged },
        })
    };
    missing.filter_map(anomaly).collect()
}

pub(super) fn inconsistent_offsets(indexed: &HistoryIndex) -> Vec<Anomaly> {
    let pairs = indexed.observations.windows(2).filter_map(|pair| match pair {
        [first, second] if first.position == second.position => Some((first, second)),
        _ => None,
    });
    pairs
        .map(|(first, second)| Anomaly::InconsistentOffset {
            position: first.position,
            ids: [first.id, second.id],
        })
        .collect()
}

pub(super) fn duplicates(indexed: &HistoryIndex) -> Vec<Anomaly> {
    let mut positions: Vec<(RecordId, Position)> = indexed
        .observations
        .iter()
        .filter_map(|observation| Some((observation.id?, observation.position)))
        .collect();
    positions.sort_unstable();
    let pairs = positions.windows(2).filter_map(|pair| match pair {
        [first, second] if first.0 == second.0 => Some((first, second)),
        _ => None,
    });
    pairs
        .map(|(first, second)| Anomaly::Duplicate { id: first.0, first: first.1, second: second.1 })
        .collect()
}

/// Scans each partition in offset order and tracks the newest record of each producer.
pub(super) fn nonmonotonic_sends(indexed: &HistoryIndex) -> Vec<Anomaly> {
    let mut newest: HashMap<(u32, u32), (RecordId, Position)> = HashMap::new();
    let mut anomalies = Vec::new();
    for observation in &indexed.observations {
        let Some(id) = observation.id else { continue };
        let before =
            newest.entry((observation.position.0, id.producer)).or_insert((id, observation.position));
        if id.number < before.0.number {
            anomalies.push(Anomaly::NonMonotonicSend { earlier: (id, observation.position), later: *before });
        } else {
            *before = (id, observation.position);
        }
    }
    anomalies
}

/// All records with one key must be in the same partition as the first of them.
pub(super) fn misrouted(indexed: &HistoryIndex) -> Vec<Anomaly> {
    let mut key_partitions: HashMap<u32, u32> = HashMap::new();
    let mut anomalies = Vec::new();
    for observation in &indexed.observations {
        let Some(send) = observation.id.and_then(|id| indexed.send(id)) else { continue };
        let expected = match send.route {
            Route::Partition(partition) => partition,
            Route::Key(key) => *key_partitions.entry(key).or_insert(observation.position.0),
        };
        if expected != observation.position.0 {
            anomalies.push(Anomaly::Misrouted { id: send.id, position: observation.position, expected });
        }
    }
    anomalies
}

pub(super) fn phantom_and_aborted_reads(history: &History, indexed: &HistoryIndex) -> Vec<Anomaly> {
    let mut anomalies = Vec::new();
    let mut reported = BTreeSet::new();
    for reading in &history.readings {
        for seen in &reading.seen {
            let position = (reading.partition, seen.offset);
            let send = seen.id.and_then(|id| indexed.send(id)).filter(|send| send.digest == seen.digest);
            let anomaly = match send {
                None => Anomaly::Phantom { position, id: seen.id },
                Some(send) if send.outcome == Outcome::Failed => {
                    Anomaly::AbortedRead { id: send.id, position }
                }
                Some(_) => continue,
            };
            if reported.insert((position, seen.id, seen.digest)) {
                anomalies.push(anomaly);
            }
        }
    }
    anomalies
}
