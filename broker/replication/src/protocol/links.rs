//! Detects peers whose replication stream to this broker is down. Does no I/O. Every live peer keeps such a stream open,
//! whether or not this broker leads a partition.

use cairn_base::{clock::Monotonic, ids::BrokerId};
use cairn_metadata::InboundLinks;
use std::{collections::BTreeMap, time::Duration};

/// One check counts for at most this long. After a longer gap this broker was paused, and reports may still be queued.
const STEP_MAX: Duration = Duration::from_millis(250);
/// The upper bound of the keepalive interval, so that a peer with a shorter timeout still gets enough reports.
const KEEPALIVE_INTERVAL_MAX: Duration = Duration::from_millis(500);

/// How often a follower reports on an idle stream.
pub(crate) fn keepalive_interval(timeout: Duration) -> Duration {
    (timeout / 5).min(KEEPALIVE_INTERVAL_MAX)
}

/// The state of a peer's stream since the last check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    /// A report has arrived.
    Active,
    /// The stream is open, but no report has arrived.
    Silent,
    /// There is no stream.
    Closed,
}

#[derive(Clone, Copy, Debug, Default)]
struct Link {
    silent_for: Duration,
    closed_for: Option<Duration>,
}

/// The links from all live peers.
#[derive(Debug)]
pub(crate) struct LinkMonitor {
    /// A silent stream is down after this long, and a closed one after half as long.
    pub(crate) timeout: Duration,
    checked_at: Option<Monotonic>,
    links: BTreeMap<BrokerId, Link>,
}

impl LinkMonitor {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self { timeout, checked_at: None, links: BTreeMap::new() }
    }

    /// Records the activity of every live peer. Peers do not connect to a fenced broker, so no timeout runs unless `is_live`.
    pub(crate) fn observe(&mut self, peers: &[(BrokerId, Activity)], is_live: bool, now: Monotonic) {
        let step = self.checked_at.replace(now).map_or(Duration::ZERO, |last| now.since(last).min(STEP_MAX));
        let update = |&(peer, activity): &(BrokerId, Activity)| {
            let known = self.links.get(&peer).filter(|_| is_live && activity != Activity::Active);
            let silent_for = known.map_or(Duration::ZERO, |link| link.silent_for + step);
            let closed_for =
                known.and_then(|link| link.closed_for).map_or(Duration::ZERO, |time| time + step);
            (peer, Link { silent_for, closed_for: (activity == Activity::Closed).then_some(closed_for) })
        };
        self.links = peers.iter().map(update).collect();
    }

    /// How long ago the peer's link timed out, or `None` if it has not.
    pub(crate) fn down_for(&self, peer: BrokerId) -> Option<Duration> {
        let link = self.links.get(&peer)?;
        let closed = link.closed_for.and_then(|time| time.checked_sub(self.timeout / 2));
        link.silent_for.checked_sub(self.timeout).max(closed)
    }

    /// Returns the report for the controller. A link is unproven well before it is down, so that the controller does not
    /// move leadership to the other end of a cut link.
    pub(crate) fn report(&self) -> InboundLinks {
        let is_unproven = |link: &Link| link.closed_for.is_some() || link.silent_for >= self.timeout / 2;
        InboundLinks {
            unproven: self
                .links
                .iter()
                .filter(|(_, link)| is_unproven(link))
                .map(|(peer, _)| *peer)
                .collect(),
            down: self.links.keys().copied().filter(|peer| self.down_for(*peer).is_some()).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks 100 times, and returns the number of the check at which the link is down.
    fn down_at(activity: Activity, is_live: bool, interval_ms: u64) -> Option<u64> {
        let mut monitor = LinkMonitor::new(Duration::from_secs(2));
        (0..100).find(|check| {
            monitor.observe(
                &[(BrokerId(2), activity)],
                is_live,
                Monotonic(Duration::from_millis(check * interval_ms)),
            );
            !monitor.report().down.is_empty()
        })
    }

    #[test]
    fn closed_stream_times_out_before_a_silent_one() {
        assert_eq!(down_at(Activity::Closed, true, 100), Some(10));
        assert_eq!(down_at(Activity::Silent, true, 100), Some(20));
        assert_eq!(down_at(Activity::Active, true, 100), None);
    }

    #[test]
    fn fenced_or_paused_broker_does_not_blame_its_peers() {
        assert_eq!(down_at(Activity::Closed, false, 100), None);
        assert_eq!(down_at(Activity::Silent, true, 60_000), Some(8));
    }
}
