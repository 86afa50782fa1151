//! What the clients of a queue observed, and the search for anomalies in it. Does no I/O.
//!
//! A worker may see a prefetched record long after its lock has ended, so a repeated delivery alone proves nothing. The checks use
//! confirmed acknowledgements instead, which need a valid lock.

use std::collections::{BTreeMap, BTreeSet};

/// The queue's `share.delivery.count.limit`.
pub const DELIVERY_LIMIT: u32 = 5;

/// What a worker did with a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// It accepted the record.
    Accept,
    /// It released the record.
    Release,
    /// It rejected the record.
    Reject,
}

/// The result of an acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The broker confirmed it.
    Confirmed,
    /// It did not take effect.
    Failed,
    /// It may have taken effect.
    Unknown,
}

/// One delivery of an input.
#[derive(Clone, Copy, Debug)]
pub struct Delivery {
    /// The delivery count that the broker reported.
    pub count: u32,
    /// The worker's acknowledgement.
    pub action: Action,
    /// Its result.
    pub outcome: Outcome,
}

/// Everything that is known about one numbered record.
#[derive(Clone, Debug, Default)]
pub struct Input {
    /// Whether its producer got an acknowledgement.
    pub is_acknowledged: bool,
    /// Its deliveries, in no particular order.
    pub deliveries: Vec<Delivery>,
    /// The delivery count in its dead letter, if it has one.
    pub dead_letter: Option<u32>,
}

/// The observations of one run.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The inputs by number.
    pub inputs: BTreeMap<u64, Input>,
    /// Whether the queue became empty and all dead letters were read. Only then can a record count as lost.
    pub is_complete: bool,
    /// The errors that faults may cause, and how often each occurred.
    pub errors: BTreeMap<String, u64>,
    /// The problems that fail the run, and how often each occurred.
    pub failures: BTreeMap<String, u64>,
}

impl History {
    /// Counts the confirmed acknowledgements of one kind.
    #[must_use]
    pub fn confirmed(&self, action: Action) -> u64 {
        self.inputs.values().map(|input| input.confirmed(|delivery| delivery.action == action)).sum()
    }

    /// Counts the inputs with a dead letter.
    #[must_use]
    pub fn dead_letters(&self) -> u64 {
        self.inputs.values().map(|input| u64::from(input.dead_letter.is_some())).sum()
    }

    /// Returns descriptions of the anomalies, by kind.
    #[must_use]
    pub fn anomalies(&self) -> BTreeMap<&'static str, Vec<String>> {
        let mut found: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (number, input) in &self.inputs {
            if let Some(kind) = input.anomaly(self.is_complete) {
                found.entry(kind).or_default().push(format!("input {number}: {input:?}"));
            }
        }
        found
    }
}

impl Delivery {
    /// Whether the acknowledgement makes the record a dead letter.
    fn is_fatal(&self) -> bool {
        self.action == Action::Reject || (self.action == Action::Release && self.count >= DELIVERY_LIMIT)
    }
}

impl Input {
    fn confirmed(&self, matches: impl Fn(&Delivery) -> bool) -> u64 {
        let confirmed = self.deliveries.iter().filter(|delivery| delivery.outcome == Outcome::Confirmed);
        confirmed.map(|delivery| u64::from(matches(delivery))).sum()
    }

    fn is_possibly(&self, action: Action) -> bool {
        self.deliveries
            .iter()
            .any(|delivery| delivery.action == action && delivery.outcome != Outcome::Failed)
    }

    fn anomaly(&self, is_complete: bool) -> Option<&'static str> {
        let accepts = self.confirmed(|delivery| delivery.action == Action::Accept);
        let fatal = self.confirmed(Delivery::is_fatal);
        let is_dead = self.dead_letter.is_some();
        let mut confirmed = self.deliveries.iter().filter(|delivery| delivery.outcome == Outcome::Confirmed);
        let mut counts = BTreeSet::new();
        if accepts + fatal > 1 || (accepts > 0 && is_dead) {
            Some("finished-twice")
        } else if !confirmed.all(|delivery| counts.insert(delivery.count)) {
            Some("forgotten-release")
        } else if self.deliveries.iter().any(|delivery| !(1..=DELIVERY_LIMIT).contains(&delivery.count)) {
            Some("over-delivery-limit")
        } else if self.dead_letter.is_some_and(|count| count < DELIVERY_LIMIT)
            && !self.is_possibly(Action::Reject)
        {
            Some("early-dead-letter")
        } else if is_complete && fatal > 0 && !is_dead {
            Some("lost-dead-letter")
        } else if is_complete && self.is_acknowledged && !is_dead && !self.is_possibly(Action::Accept) {
            Some("lost-record")
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Action::*, Outcome::*, *};

    fn anomaly(deliveries: &[(u32, Action, Outcome)], dead_letter: Option<u32>) -> Option<&'static str> {
        let deliveries =
            deliveries.iter().map(|&(count, action, outcome)| Delivery { count, action, outcome });
        Input { is_acknowledged: true, deliveries: deliveries.collect(), dead_letter }.anomaly(true)
    }

    #[test]
    fn effects_of_faults_are_not_anomalies() {
        assert_eq!(anomaly(&[(1, Accept, Unknown)], None), None);
        assert_eq!(anomaly(&[(1, Accept, Unknown), (1, Accept, Failed), (1, Accept, Confirmed)], None), None);
        assert_eq!(anomaly(&[(1, Reject, Unknown)], Some(1)), None);
        assert_eq!(anomaly(&[], Some(DELIVERY_LIMIT)), None, "locks expired");
    }

    #[test]
    fn each_kind_of_anomaly_is_found() {
        assert_eq!(anomaly(&[(1, Accept, Confirmed), (2, Accept, Confirmed)], None), Some("finished-twice"));
        assert_eq!(anomaly(&[(1, Accept, Confirmed)], Some(DELIVERY_LIMIT)), Some("finished-twice"));
        assert_eq!(
            anomaly(&[(1, Release, Confirmed), (1, Accept, Confirmed)], None),
            Some("forgotten-release")
        );
        assert_eq!(anomaly(&[(DELIVERY_LIMIT + 1, Accept, Confirmed)], None), Some("over-delivery-limit"));
        assert_eq!(anomaly(&[(1, Release, Confirmed)], Some(1)), Some("early-dead-letter"));
        assert_eq!(anomaly(&[(DELIVERY_LIMIT, Release, Confirmed)], None), Some("lost-dead-letter"));
        assert_eq!(anomaly(&[(1, Accept, Failed)], None), Some("lost-record"));
    }
}
