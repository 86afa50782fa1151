//! Compares the log's contents with what was sent, to find lost, duplicated, reordered, misrouted and unrecognized
//! records.

use super::{super::Route, Anomaly, Fact, History, Known, Outcome, Place, RecordId};
use std::collections::{BTreeSet, HashMap};

pub(super) fn lost_and_unseen(history: &History, known: &Known) -> Vec<Anomaly> {
    let read_to = Known::read_to(history);
    let missing = known.facts.iter().filter(|fact| fact.is_acknowledged && !fact.is_seen);
    let anomaly = |fact: &Fact| {
        let (id, acknowledged) = (fact.id?, fact.place);
        let was_passed = read_to.get(&acknowledged.0).is_some_and(|end| *end > acknowledged.1);
        Some(match was_passed {
            true => Anomaly::LostWrite { id, acknowledged },
            false => Anomaly::Unseen { id, acknowledged },
        })
    };
    missing.filter_map(anomaly).collect()
}

pub(super) fn inconsistent_offsets(known: &Known) -> Vec<Anomaly> {
    let pairs = known.facts.windows(2).filter_map(|pair| match pair {
        [one, other] if one.place == other.place => Some((one, other)),
        _ => None,
    });
    pairs
        .map(|(one, other)| Anomaly::InconsistentOffset { place: one.place, ids: [one.id, other.id] })
        .collect()
}

pub(super) fn duplicates(known: &Known) -> Vec<Anomaly> {
    let mut places: Vec<(RecordId, Place)> =
        known.facts.iter().filter_map(|fact| Some((fact.id?, fact.place))).collect();
    places.sort_unstable();
    let pairs = places.windows(2).filter_map(|pair| match pair {
        [one, other] if one.0 == other.0 => Some((one, other)),
        _ => None,
    });
    pairs.map(|(one, other)| Anomaly::Duplicate { id: one.0, first: one.1, second: other.1 }).collect()
}

/// Scans each partition in offset order and tracks the newest record of each producer.
pub(super) fn nonmonotonic_sends(known: &Known) -> Vec<Anomaly> {
    let mut newest: HashMap<(u32, u32), (RecordId, Place)> = HashMap::new();
    let mut anomalies = Vec::new();
    for fact in &known.facts {
        let Some(id) = fact.id else { continue };
        let before = newest.entry((fact.place.0, id.producer)).or_insert((id, fact.place));
        if id.number < before.0.number {
            anomalies.push(Anomaly::NonMonotonicSend { earlier: (id, fact.place), later: *before });
        } else {
            *before = (id, fact.place);
        }
    }
    anomalies
}

/// All records with one key must be in the same partition as the first of them.
pub(super) fn misrouted(known: &Known) -> Vec<Anomaly> {
    let mut homes: HashMap<u32, u32> = HashMap::new();
    let mut anomalies = Vec::new();
    for fact in &known.facts {
        let Some(send) = fact.id.and_then(|id| known.send(id)) else { continue };
        let wanted = match send.route {
            Route::Partition(partition) => partition,
            Route::Key(key) => *homes.entry(key).or_insert(fact.place.0),
        };
        if wanted != fact.place.0 {
            anomalies.push(Anomaly::Misrouted { id: send.id, place: fact.place, wanted });
        }
    }
    anomalies
}

pub(super) fn not_sent_like_this(history: &History, known: &Known) -> Vec<Anomaly> {
    let mut anomalies = Vec::new();
    let mut told = BTreeSet::new();
    for reading in &history.readings {
        for seen in &reading.seen {
            let place = (reading.partition, seen.offset);
            let send = seen.id.and_then(|id| known.send(id)).filter(|send| send.digest == seen.digest);
            let anomaly = match send {
                None => Anomaly::Phantom { place, id: seen.id },
                Some(send) if send.outcome == Outcome::Failed => Anomaly::AbortedRead { id: send.id, place },
                Some(_) => continue,
            };
            if told.insert((place, seen.id, seen.digest)) {
                anomalies.push(anomaly);
            }
        }
    }
    anomalies
}
