//! Charges producer state to its budget, and expires it.
//!
//! A log does not know which client a producer belongs to. The leader therefore charges a client for each producer that it adds
//! to a partition, until that producer can have expired. A periodic count of all replicas charges the rest without an owner:
//! loaded, replicated and long-lived producers.

use crate::Partitions;
use cairn_base::{
    ages::Ages,
    budget::{Budget, Charge, Client},
    clock::Monotonic,
};
use std::{cmp::Reverse, collections::BTreeMap, sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

/// The estimated size of one producer in one replica, between that with one cached batch and that with five.
pub(super) const PRODUCER_BYTES: usize = 256;
const COUNT_INTERVAL: Duration = Duration::from_secs(10);
/// Expiry visits every producer, so it runs only this many times in each `producer-expiry-ms`.
const PERIODS_PER_EXPIRY: i64 = 64;

/// The charges for all producer state of this broker.
pub(in crate::partitions) struct ProducerCharges {
    /// For the producers that clients added in the current period.
    current: BTreeMap<Option<Arc<Client>>, Charge>,
    /// For earlier periods, each with the wall time at its end.
    earlier: Vec<(i64, Charge)>,
    unowned: Charge,
}

impl ProducerCharges {
    pub(in crate::partitions) fn new(budget: &Budget) -> Self {
        Self { current: BTreeMap::new(), earlier: Vec::new(), unowned: budget.charge(0) }
    }

    /// Keeps the charge of a producer whose first batch was appended.
    pub(super) fn keep(&mut self, charge: Charge) {
        let bytes = charge.bytes();
        self.current
            .entry(charge.owner().cloned())
            .and_modify(|sum| sum.resize(sum.bytes() + bytes))
            .or_insert(charge);
    }

    fn owned(&mut self) -> impl Iterator<Item = &mut Charge> {
        self.current.values_mut().chain(self.earlier.iter_mut().map(|(_, charge)| charge))
    }

    fn owned_bytes(&mut self) -> usize {
        self.owned().map(|charge| charge.bytes()).sum()
    }

    /// Ends the current period, and removes the owners of the periods that have expired.
    fn end_period(&mut self, now_ms: i64, is_expired: impl Fn(i64) -> bool) {
        for (_, charge) in self.earlier.extract_if(.., |(ended_ms, _)| is_expired(*ended_ms)) {
            self.unowned.resize(self.unowned.bytes() + charge.bytes());
        }
        self.earlier.extend(std::mem::take(&mut self.current).into_values().map(|charge| (now_ms, charge)));
    }

    /// Adjusts the charges to a count of the replicas. `owned_before` is from before the count, which may miss later producers.
    fn reconcile(&mut self, counted_bytes: usize, owned_before: usize) {
        // Producers also disappear with their replicas. Their clients are not known, and the largest are the most likely.
        let mut excess = owned_before.saturating_sub(counted_bytes);
        let mut charges: Vec<_> = self.owned().collect();
        charges.sort_by_key(|charge| Reverse(charge.bytes()));
        for charge in charges {
            let released = excess.min(charge.bytes());
            charge.resize(charge.bytes() - released);
            excess -= released;
        }
        let unowned = counted_bytes.saturating_sub(self.owned_bytes());
        self.unowned.resize(unowned);
    }
}

/// Decides when expiry runs. The cluster's downtime counts one period late, so that producers can first retry their last batches.
struct ExpirySchedule {
    period_ms: i64,
    /// When the current period began, and the deletion time then.
    began: Option<(Monotonic, i64)>,
}

impl ExpirySchedule {
    /// Returns the ages for expiry, if a period has ended.
    fn poll(&mut self, now: Monotonic, ages: Ages) -> Option<Ages> {
        let (began, began_ms) = *self.began.get_or_insert((now, ages.now_ms));
        let elapsed_ms = i64::try_from(now.since(began).as_millis()).unwrap_or(i64::MAX);
        if elapsed_ms < self.period_ms {
            return None;
        }
        self.began = Some((now, ages.now_ms));
        // The deletion time jumps when a majority of the brokers returns, which can be long after startup.
        Some(Ages { now_ms: ages.now_ms.min(began_ms.saturating_add(elapsed_ms)), ..ages })
    }
}

impl Partitions {
    /// Counts the producers of all replicas and expires the idle ones, until `stop` is cancelled.
    pub async fn sweep_producers(self, expiry_ms: i64, stop: CancellationToken) {
        let clock = &self.base.clock;
        let charges = &self.completions.producers;
        let mut schedule = ExpirySchedule { period_ms: expiry_ms / PERIODS_PER_EXPIRY, began: None };
        while !stop.is_cancelled() {
            let ages = clock.ages().and_then(|ages| schedule.poll(clock.now(), ages));
            if let Some(ages) = &ages {
                charges.lock().end_period(clock.wall_ms(), |ended_ms| ages.age_ms(ended_ms) > expiry_ms);
            }
            let owned_before = charges.lock().owned_bytes();
            let replicas = self.replicas.clone();
            let sweep = self.base.host.run_blocking(move || replicas.sweep_producers(ages.as_ref()));
            if let Some(Ok(count)) = stop.run_until_cancelled(sweep).await {
                charges.lock().reconcile(count * PRODUCER_BYTES, owned_before);
            }
            stop.run_until_cancelled(self.base.sleep(COUNT_INTERVAL)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn downtime_counts_one_period_late() {
        let mut schedule = ExpirySchedule { period_ms: 10, began: None };
        let mut poll = |uptime_ms: u64, now_ms: i64| {
            let uptime = Duration::from_millis(uptime_ms);
            let ages = Ages { now_ms, unconfirmed_ms: 0, steady_for: uptime, corrections: Vec::new() };
            schedule.poll(Monotonic(uptime), ages).map(|ages| ages.now_ms)
        };
        assert_eq!(poll(0, 100), None, "startup");
        assert_eq!(poll(10, 110), Some(110));
        assert_eq!(poll(20, 5020), Some(120), "a majority has just confirmed the downtime");
        assert_eq!(poll(29, 5029), None);
        assert_eq!(poll(30, 5030), Some(5030));
        assert_eq!(poll(40, 140), Some(140), "the clock went back");
    }

    #[test]
    fn charges_follow_the_count_and_lose_their_owner_at_expiry() {
        let budget = Budget::default();
        let usage = || (budget.usage().bytes, budget.usage().largest.map_or(0, |(_, bytes)| bytes));
        let mut charges = ProducerCharges::new(&budget);
        for _ in 0..3 {
            charges.keep(budget.admit(&Client::default(), 10).unwrap());
        }
        charges.reconcile(0, 0);
        assert_eq!(usage(), (30, 30), "producers arrived during the count");
        charges.end_period(1, |_| true);
        charges.reconcile(100, 30);
        assert_eq!(usage(), (100, 30), "the broker also follows partitions");
        charges.reconcile(20, 30);
        assert_eq!(usage(), (20, 20), "a topic was deleted");
        charges.end_period(2, |ended_ms| ended_ms == 1);
        assert_eq!(usage(), (20, 0), "the producers are still active");
    }
}
