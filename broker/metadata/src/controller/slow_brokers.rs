//! Finds brokers whose disk is persistently much slower than their peers'. Pure. The planner moves leadership away from them.
//!
//! Two rules prevent flapping: a broker must be slow for the whole timeout before it is demoted, and it must then be normal
//! for a probation period that doubles with each relapse.

use cairn_base::{clock::Monotonic, ids::BrokerId};
use cairn_pacing::Backoff;
use std::{collections::BTreeMap, time::Duration};

/// A disk is slow if its syncs take at least this long, and `SLOW_RATIO` times as long as the median of its peers.
const SLOW_SYNC_US: u64 = 50_000;
const SLOW_RATIO: u64 = 5;
/// The longest probation, in timeouts.
const PROBATION_TIMEOUTS_MAX: u32 = 32;
/// Earlier demotions no longer count after a broker has been normal for this long.
const RELAPSE_WINDOW: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, Debug, Default)]
struct History {
    is_slow: bool,
    /// When `is_slow` last changed.
    since: Monotonic,
    is_demoted: bool,
    demotions: u32,
}

/// A broker that was demoted, or has completed its probation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpeedChange {
    /// The affected broker.
    pub broker: BrokerId,
    /// Whether it now gives up its leaderships.
    pub is_demoted: bool,
    /// Its current time per sync, in microseconds.
    pub sync_us: Option<u64>,
}

/// The recent disk speed of each broker, as far as this controller has observed it.
#[derive(Clone, Debug, Default)]
pub(crate) struct SlowBrokers(BTreeMap<BrokerId, History>);

impl SlowBrokers {
    /// Records each live broker's time per sync, which is `None` for an idle broker.
    pub(crate) fn observe(
        &mut self,
        sync_us: &BTreeMap<BrokerId, Option<u64>>,
        timeout: Duration,
        now: Monotonic,
    ) -> Vec<SpeedChange> {
        self.0.retain(|broker, _| sync_us.contains_key(broker));
        let mut changes = Vec::new();
        for (&broker, &own) in sync_us {
            let peers = sync_us.iter().filter(|(peer, _)| **peer != broker).filter_map(|(_, time)| *time);
            let is_slow = own
                .zip(median(peers.collect()))
                .is_some_and(|(own, peers)| own >= SLOW_SYNC_US && own >= peers.saturating_mul(SLOW_RATIO));
            let history = self.0.entry(broker).or_default();
            if history.update(is_slow, timeout, now) {
                changes.push(SpeedChange { broker, is_demoted: history.is_demoted, sync_us: own });
            }
        }
        changes
    }

    /// Whether the broker must give up its leaderships.
    pub(crate) fn is_demoted(&self, broker: BrokerId) -> bool {
        self.0.get(&broker).is_some_and(|history| history.is_demoted)
    }

    /// Whether the broker may receive leaderships. A new controller therefore returns none to a broker that its predecessor
    /// demoted and that is still slow.
    pub(crate) fn may_lead(&self, broker: BrokerId) -> bool {
        self.0.get(&broker).is_none_or(|history| !history.is_slow && !history.is_demoted)
    }
}

impl History {
    /// Returns whether `is_demoted` changed.
    fn update(&mut self, is_slow: bool, timeout: Duration, now: Monotonic) -> bool {
        if !self.is_slow && !self.is_demoted && now.since(self.since) >= RELAPSE_WINDOW {
            self.demotions = 0;
        }
        if self.is_slow != is_slow {
            self.is_slow = is_slow;
            self.since = now;
        }
        let probation = Backoff::new(timeout, timeout.saturating_mul(PROBATION_TIMEOUTS_MAX));
        let wait = if is_slow { timeout } else { probation.delay(self.demotions) };
        let is_due = is_slow != self.is_demoted && now.since(self.since) >= wait;
        if is_due {
            self.is_demoted = is_slow;
            self.demotions += u32::from(is_slow);
        }
        is_due
    }
}

/// The upper median, so that a broker is slow only if it is slower than more than half of its peers.
fn median(mut values: Vec<u64>) -> Option<u64> {
    values.sort_unstable();
    values.get(values.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs for 1,000 s, and returns each change with its second. `sync_ms` gives the three brokers' times at a second.
    fn changes(sync_ms: impl Fn(u64) -> [u64; 3]) -> Vec<(u64, u32, bool)> {
        let mut brokers = SlowBrokers::default();
        let step = |second| {
            let times = (1..).map(BrokerId).zip(sync_ms(second).map(|ms| Some(ms * 1000))).collect();
            let now = Monotonic(Duration::from_secs(second));
            let found = brokers.observe(&times, Duration::from_secs(30), now);
            found.into_iter().map(move |change| (second, change.broker.get(), change.is_demoted))
        };
        (0..1000).flat_map(step).collect()
    }

    #[test]
    fn probation_doubles_after_a_relapse() {
        let is_slow = |second| (0..100).contains(&second) || (300..400).contains(&second);
        let found = changes(|second| [2, if is_slow(second) { 200 } else { 2 }, 3]);
        assert_eq!(found, [(30, 2, true), (160, 2, false), (330, 2, true), (520, 2, false)]);
    }

    #[test]
    fn spikes_shared_slowness_and_fast_outliers_demote_no_broker() {
        assert_eq!(changes(|second| [2, if second % 30 < 25 { 200 } else { 2 }, 3]), []);
        assert_eq!(changes(|_| [200, 300, 2]), [], "a majority is slow");
        assert_eq!(changes(|_| [1, 40, 1]), []);
    }
}
