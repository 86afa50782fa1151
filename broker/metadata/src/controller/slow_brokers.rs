//! Decides which brokers are demoted for being clearly slower than their peers. Pure.
//!
//! Each broker reports the delay of its own disk, and of each follower as it sees it. A broker is slow if its disk is, if most
//! leaders wait for it, or if all of its followers are late only for it. Each is compared with the delays in which that broker has
//! no part. The busier the peers are, the larger the difference must be, so that overload demotes no broker. A broker that stalls until it is fenced cannot be measured,
//! so one that is fenced and returns several times in a row counts as slow too.
//!
//! Three rules prevent flapping. Slow time must add up to the timeout. A demoted broker must then be well within the limits for a
//! probation that doubles with each relapse. And fewer than half of the brokers are demoted as slow at a time.
//!
//! A hung disk stops writes altogether, so its broker may exceed that limit. A broker that is merely slow then returns to replace it.

use crate::{BrokerRecord, ClusterState, Command, Demotion};
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerEpoch, BrokerId},
};
use cairn_pacing::Backoff;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, time::Duration};

/// A slow delay is at least this long, and `SLOW_RATIO` times as long as the median of the peers.
const SLOW_US: u64 = 25_000;
const SLOW_RATIO: u64 = 4;
/// Above this delay among the peers, the ratio grows in proportion. Under overload the whole backlog waits at one broker, even if
/// that is only slightly slower. A much slower broker throttles the producers instead, and its peers' delays stay short.
const BUSY_PEERS_US: u64 = 15_000;
/// The peers count as busy by their mean delay over about this time too, because under overload it varies tenfold between reports.
const BUSY_PEERS_WINDOW: Duration = Duration::from_secs(10);
/// A disk with this delay counts as hung, if it is also slow compared with the peers that are not demoted.
const HUNG_US: u64 = 2_000_000;
/// After a probation that ended in a relapse, idle time counts this many times less towards the next one. A broker that is slow
/// whenever there is load, such as one in a distant rack, then stays demoted between bursts.
const IDLE_DISCOUNT: u32 = 60;
/// The first probation and the longest one, in timeouts.
const PROBATION_TIMEOUTS_MIN: u32 = 10;
const PROBATION_TIMEOUTS_MAX: u32 = 320;
/// Earlier demotions no longer count after a broker has not been demoted for this long.
const RELAPSE_WINDOW: Duration = Duration::from_secs(3600);
/// A running broker is demoted at this return from fencing, if it stayed live for less than `RETURN_TIMEOUTS` timeouts each time.
const RETURNS_MAX: u32 = 3;
const RETURN_TIMEOUTS: u32 = 3;
/// A broker that was slowest as a leader cannot show that it has recovered without leading, for example if only its outgoing link is
/// slow. It returns to the ISRs after its probation, but regains its preferred leaderships only this much later.
const LEADERSHIP_DELAY: Duration = Duration::from_secs(600);
/// One check counts for at most this long. After a longer gap the controller was paused, and its reports are old.
const STEP_MAX: Duration = Duration::from_secs(1);

/// The delays that a broker measured in about the last second, in microseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Delays {
    /// From the queueing of an append until it is durable, on the worst disk. `None` while idle.
    pub disk_us: Option<u64>,
    /// From an append until a follower has replicated it. Idle followers are absent.
    pub followers_us: Vec<(BrokerId, u64)>,
}

/// What the latest reports show about a live broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Speed {
    Idle,
    Normal,
    Slow,
    Hung,
}

impl Speed {
    fn is_slow(self) -> bool {
        matches!(self, Self::Slow | Self::Hung)
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct History {
    /// Slow time adds to this, and other time subtracts half as much. At most the timeout.
    slow_for: Duration,
    /// The exponentially weighted mean of its peers' delay, in microseconds.
    peers_us: u64,
    /// For how long a demoted broker has been live and normal.
    normal_for: Duration,
    /// The number of recent demotions, and when the broker was last seen demoted.
    demotions: u32,
    demoted_at: Monotonic,
    is_demoted: bool,
    /// Whether one of the recent demotions has ended by its probation.
    has_passed_probation: bool,
    /// Whether its followers' delays were the worst evidence for its last demotion.
    was_slow_leader: bool,
    /// The incarnation that was last seen live, whether it still is, and since when.
    epoch: Option<BrokerEpoch>,
    is_live: bool,
    live_since: Monotonic,
    /// Its consecutive returns from fencing.
    returns: u32,
}

/// The recent speed of each broker, as far as this controller has observed it.
#[derive(Clone, Debug, Default)]
pub(crate) struct SlowBrokers {
    reports: BTreeMap<BrokerId, Delays>,
    histories: BTreeMap<BrokerId, History>,
    checked_at: Option<Monotonic>,
}

impl SlowBrokers {
    pub(crate) fn record(&mut self, broker: BrokerId, delays: Delays) {
        self.reports.insert(broker, delays);
    }

    /// Judges the latest reports, and returns at most one command.
    pub(crate) fn plan(
        &mut self,
        state: &ClusterState,
        timeout: Duration,
        now: Monotonic,
    ) -> Option<Command> {
        let step = self.checked_at.replace(now).map_or(Duration::ZERO, |last| now.since(last).min(STEP_MAX));
        self.histories.retain(|broker, _| state.brokers.contains_key(broker));
        self.reports.retain(|broker, _| state.is_live(*broker));
        for report in self.reports.values_mut() {
            report.followers_us.retain(|(follower, _)| state.is_live(*follower));
        }
        let demoted = state.brokers.values().filter(|record| record.demotion.is_some()).count();
        let is_within_limit = |count: usize| count * 2 < state.brokers.len();
        // An operator's demotion does not count, because that broker returns to the ISRs that a slow one leaves.
        let slow = state.brokers.values().filter(|record| record.demotion == Some(Demotion::Slow)).count();
        let is_exceeded_by_hung_disk = !is_within_limit(slow)
            && state
                .brokers
                .iter()
                .any(|(&broker, record)| record.demotion.is_some() && is_hung(&self.reports, state, broker));
        let mut command = None;
        for (&broker, record) in &state.brokers {
            let is_demoted = record.demotion == Some(Demotion::Slow);
            let history = self.histories.entry(broker).or_default();
            history.record_state(is_demoted, now);
            history.record_peers(compare(&self.reports, broker).map_or(0, |(_, peers)| peers), step);
            let speed = record.is_live().then(|| speed(&self.reports, state, broker, history));
            history.record_speed(speed, step, timeout);
            history.record_liveness(record, timeout, now);
            let Some(speed) = speed else { continue };
            let is_due = (speed.is_slow() && history.slow_for >= timeout) || history.returns >= RETURNS_MAX;
            let may_demote =
                demoted + 1 < state.brokers.len() && (is_within_limit(slow + 1) || speed == Speed::Hung);
            let to = match record.demotion {
                None if may_demote && is_due => {
                    let worst = compare(&self.reports, broker).map(|(own, _)| own);
                    history.was_slow_leader =
                        worst.is_some() && worst == delay_as_leader(&self.reports, broker);
                    Some(Demotion::Slow)
                }
                Some(Demotion::Slow) if history.normal_for >= history.probation(timeout) => {
                    history.has_passed_probation = true;
                    None
                }
                Some(Demotion::Slow) if is_exceeded_by_hung_disk && speed != Speed::Hung => None,
                _ => continue,
            };
            command.get_or_insert(Command::SetDemotion { broker, from: record.demotion, to });
        }
        command
    }

    /// Whether a preferred leader election may choose the broker, which is not demoted.
    pub(crate) fn may_regain_leadership(&self, broker: BrokerId, now: Monotonic) -> bool {
        let history = self.histories.get(&broker);
        history.is_none_or(|history| {
            !history.was_slow_leader || now.since(history.demoted_at) >= LEADERSHIP_DELAY
        })
    }

    /// The broker's own delay and that of its peers, for operators.
    pub(crate) fn delays(&self, broker: BrokerId) -> Option<(Duration, Duration)> {
        let (own, peers) = compare(&self.reports, broker)?;
        Some((Duration::from_micros(own), Duration::from_micros(peers)))
    }
}

impl History {
    fn record_state(&mut self, is_demoted: bool, now: Monotonic) {
        if is_demoted != self.is_demoted {
            let is_relapse = now.since(self.demoted_at) < RELAPSE_WINDOW;
            let demotions = if is_relapse { self.demotions } else { 0 } + u32::from(is_demoted);
            let has_passed_probation = is_relapse && self.has_passed_probation;
            *self = Self {
                demotions,
                demoted_at: now,
                is_demoted,
                has_passed_probation,
                was_slow_leader: self.was_slow_leader,
                ..Self::default()
            };
        }
        if is_demoted {
            self.demoted_at = now;
        }
    }

    fn record_peers(&mut self, peers_us: u64, step: Duration) {
        let weight = step.div_duration_f64(BUSY_PEERS_WINDOW);
        let mean = Duration::from_micros(self.peers_us).mul_f64(1.0 - weight)
            + Duration::from_micros(peers_us).mul_f64(weight);
        self.peers_us = u64::try_from(mean.as_micros()).unwrap_or(u64::MAX);
    }

    /// `speed` is `None` for a broker that is not live. That drains its slow time, because an outage looks slow until the broker is
    /// fenced, and a single one must not demote it when it returns.
    fn record_speed(&mut self, speed: Option<Speed>, step: Duration, timeout: Duration) {
        self.normal_for = match speed {
            Some(Speed::Idle) if self.has_passed_probation => self.normal_for + step / IDLE_DISCOUNT,
            Some(Speed::Idle | Speed::Normal) => self.normal_for + step,
            Some(Speed::Slow | Speed::Hung) | None => Duration::ZERO,
        };
        self.slow_for = if speed.is_some_and(Speed::is_slow) {
            (self.slow_for + step).min(timeout)
        } else {
            self.slow_for.saturating_sub(step / 2)
        };
    }

    fn record_liveness(&mut self, record: &BrokerRecord, timeout: Duration, now: Monotonic) {
        let was_live = std::mem::replace(&mut self.is_live, record.is_live());
        if !self.is_live {
            return;
        }
        if self.epoch.replace(record.epoch) != Some(record.epoch) {
            self.returns = 0;
            self.live_since = now;
        } else if !was_live {
            self.returns += 1;
            self.live_since = now;
        } else if now.since(self.live_since) >= timeout * RETURN_TIMEOUTS {
            self.returns = 0;
        }
    }

    fn probation(&self, timeout: Duration) -> Duration {
        let shortest = timeout.saturating_mul(PROBATION_TIMEOUTS_MIN);
        let longest = timeout.saturating_mul(PROBATION_TIMEOUTS_MAX);
        Backoff::new(shortest, longest).delay(self.demotions.saturating_sub(1))
    }
}

/// A demoted broker counts as slow at two thirds of the limits, so that one that is near them stays demoted. Its peers are busy
/// because it no longer throttles them, so that does not raise its limit.
fn speed(
    reports: &BTreeMap<BrokerId, Delays>,
    state: &ClusterState,
    broker: BrokerId,
    history: &History,
) -> Speed {
    if is_hung(reports, state, broker) {
        return Speed::Hung;
    }
    let Some((own, peers)) = compare(reports, broker) else { return Speed::Idle };
    let limit =
        if history.is_demoted { base_limit(peers) / 3 * 2 } else { limit(peers.max(history.peers_us)) };
    if own >= limit { Speed::Slow } else { Speed::Normal }
}

fn base_limit(peers_us: u64) -> u64 {
    peers_us.saturating_mul(SLOW_RATIO).max(SLOW_US)
}

/// The delay from which a broker is slow, given that of its peers.
fn limit(peers_us: u64) -> u64 {
    let base = base_limit(peers_us);
    base.max(base.saturating_mul(peers_us) / BUSY_PEERS_US)
}

/// Demoted peers are left out, because their own delays would hide the hang. Busy peers do not excuse a broker that is demoted.
fn is_hung(reports: &BTreeMap<BrokerId, Delays>, state: &ClusterState, broker: BrokerId) -> bool {
    let Some(own) = reports.get(&broker).and_then(|report| report.disk_us).filter(|us| *us >= HUNG_US) else {
        return false;
    };
    if state.broker(broker).is_some_and(|record| record.demotion.is_some()) {
        return true;
    }
    let is_peer =
        |peer: BrokerId| peer != broker && state.broker(peer).is_some_and(|record| record.demotion.is_none());
    let peers = || reports.iter().filter(|(peer, _)| is_peer(**peer)).map(|(_, report)| report);
    let disks = upper_median(peers().filter_map(|report| report.disk_us));
    let links = peers().flat_map(|report| &report.followers_us).filter(|(follower, _)| is_peer(*follower));
    disks.max(upper_median(links.map(|(_, us)| *us))).is_none_or(|peers_us| own >= limit(peers_us))
}

/// Returns the worst delay that points at `broker`, and the delay among its peers. `None` if it or they are idle.
fn compare(reports: &BTreeMap<BrokerId, Delays>, broker: BrokerId) -> Option<(u64, u64)> {
    let peers = || reports.iter().filter(|(peer, _)| **peer != broker).map(|(_, report)| report);
    let links = || peers().flat_map(|report| report.followers_us.iter().copied());
    let own = reports.get(&broker);
    let disk = own.and_then(|report| report.disk_us);
    let peer_disks = upper_median(peers().filter_map(|report| report.disk_us));
    let peer_links = upper_median(links().filter(|(follower, _)| *follower != broker).map(|(_, us)| us));
    // Without a link between two peers, nothing shows which end of a slow link is at fault.
    if peer_links.is_none() {
        return Some((disk?, peer_disks?));
    }
    let as_follower = lower_median(links().filter(|(follower, _)| *follower == broker).map(|(_, us)| us));
    disk.max(as_follower).max(delay_as_leader(reports, broker)).zip(peer_disks.max(peer_links))
}

/// The delay of the broker's fastest follower. `None` with a single one, which may be the slow broker itself.
fn delay_as_leader(reports: &BTreeMap<BrokerId, Delays>, broker: BrokerId) -> Option<u64> {
    let followers =
        reports.get(&broker).map(|report| &report.followers_us).filter(|followers| followers.len() > 1)?;
    followers.iter().map(|(_, us)| *us).min()
}

/// More than half of the values are at most this.
fn upper_median(values: impl Iterator<Item = u64>) -> Option<u64> {
    let values = sorted(values);
    values.get(values.len() / 2).copied()
}

/// More than half of the values are at least this.
fn lower_median(values: impl Iterator<Item = u64>) -> Option<u64> {
    let values = sorted(values);
    values.get(values.len().checked_sub(1)? / 2).copied()
}

fn sorted(values: impl Iterator<Item = u64>) -> Vec<u64> {
    let mut values: Vec<u64> = values.collect();
    values.sort_unstable();
    values
}

#[cfg(test)]
mod tests;
