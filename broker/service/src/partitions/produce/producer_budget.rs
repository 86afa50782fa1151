//! Charges producer state to its budget, and expires it.
//!
//! A log does not know which client a producer belongs to. The leader therefore charges a client for each producer that it adds
//! to a partition, until that producer can have expired. A periodic count of all replicas charges the rest without an owner:
//! loaded, replicated and long-lived producers.

use crate::Partitions;
use cairn_base::budget::{Budget, Charge, Client};
use std::{cmp::Reverse, collections::BTreeMap, sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

/// The estimated size of one producer in one replica, between that with one cached batch and that with five.
pub(super) const PRODUCER_BYTES: usize = 256;
const COUNT_INTERVAL: Duration = Duration::from_secs(10);
/// Lets producers retry their last batches after an outage that was longer than their expiry.
const STARTUP_GRACE: Duration = Duration::from_secs(30);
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

impl Partitions {
    /// Counts the producers of all replicas and expires the idle ones, until `stop` is cancelled.
    #[doc(hidden)]
    pub async fn sweep_producers(self, expiry_ms: i64, stop: CancellationToken) {
        let clock = &self.base.clock;
        let charges = &self.completions.producers;
        let started = clock.now();
        let mut period = None;
        while !stop.is_cancelled() {
            let ages = clock.ages().filter(|_| clock.now().since(started) >= STARTUP_GRACE);
            let period_of = |now_ms: i64| now_ms.checked_div(expiry_ms / PERIODS_PER_EXPIRY);
            let ages = ages.filter(|ages| period != period_of(ages.now_ms));
            if let Some(ages) = &ages {
                period = period_of(ages.now_ms);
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
