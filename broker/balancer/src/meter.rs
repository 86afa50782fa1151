//! Turns one broker's byte counters into rates: exponentially weighted moving averages for each partition.
//!
//! A rate fades out instead of disappearing when the partition moves away. The sum over all brokers therefore stays constant
//! through a move, and the balancer does not mistake a partition that it has just moved for an idle one.

use std::{collections::HashMap, time::Duration};

/// The weight of a sample falls to 1/e in this time.
const TIME_CONSTANT: Duration = Duration::from_secs(60);

/// A partition's client traffic on one broker, as byte counts or as bytes per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// From producers.
    pub produced: u64,
    /// To consumers.
    pub fetched: u64,
}

/// The rates of one broker's partitions.
#[derive(Debug)]
pub struct TrafficMeter {
    sampled_at: Duration,
    totals: HashMap<u64, Counters>,
    /// The produced and fetched bytes per second. Idle partitions have no entry.
    rates: HashMap<u64, (f64, f64)>,
}

impl TrafficMeter {
    /// Creates a meter for counters that were zero at `started`.
    pub fn new(started: Duration) -> Self {
        Self { sampled_at: started, totals: HashMap::new(), rates: HashMap::new() }
    }

    /// Adds a sample of the byte counts of all replicas. A count that fell belongs to a new replica, and began at zero.
    pub fn sample(&mut self, totals: HashMap<u64, Counters>, now: Duration) {
        let seconds = now.saturating_sub(self.sampled_at).as_secs_f64();
        if seconds == 0.0 {
            return;
        }
        let kept = (-seconds / TIME_CONSTANT.as_secs_f64()).exp();
        self.rates.retain(|_, (produced, fetched)| {
            *produced *= kept;
            *fetched *= kept;
            *produced + *fetched >= 1.0
        });
        let gain =
            |now: u64, before: u64| now.checked_sub(before).unwrap_or(now) as f64 / seconds * (1.0 - kept);
        for (partition, total) in &totals {
            let before = self.totals.get(partition).copied().unwrap_or_default();
            if *total != before {
                let (produced, fetched) = self.rates.entry(*partition).or_default();
                *produced += gain(total.produced, before.produced);
                *fetched += gain(total.fetched, before.fetched);
            }
        }
        self.sampled_at = now;
        self.totals = totals;
    }

    /// Returns the bytes per second of each partition that is not idle.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "rates are positive, and `as` saturates"
    )]
    pub fn rates(&self) -> impl Iterator<Item = (u64, Counters)> {
        self.rates.iter().map(|(partition, (produced, fetched))| {
            (*partition, Counters { produced: produced.round() as u64, fetched: fetched.round() as u64 })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sum_over_brokers_is_constant_while_a_partition_moves() {
        let mut old = TrafficMeter::new(Duration::ZERO);
        let mut new = TrafficMeter::new(Duration::ZERO);
        let after = |seconds: u64| HashMap::from([(7, Counters { produced: seconds * 1000, fetched: 0 })]);
        let rate = |meter: &TrafficMeter| meter.rates().map(|(_, rate)| rate.produced).sum::<u64>();
        for second in (10..=1200).step_by(10) {
            let now = Duration::from_secs(second);
            old.sample(if second <= 600 { after(second) } else { HashMap::new() }, now);
            new.sample(after(second.saturating_sub(600)), now);
            let sum = rate(&old) + rate(&new);
            assert!(second < 600 || sum.abs_diff(1000) <= 2, "{sum} after {second} s");
        }
        assert_eq!((old.rates().count(), rate(&new)), (0, 1000));
    }
}
