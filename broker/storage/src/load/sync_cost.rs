//! Estimates the duration of a commit that writes almost nothing and finds the disk idle. Does no I/O.
//!
//! Under a steady load, a disk with a long latency looks like one with little bandwidth: both make commit groups large and
//! slow. Only a small write tells them apart. After a period in which every commit was slow, a few groups are therefore
//! *probes* of one frame. If those are slow too, the disk's latency has risen.

use super::Commit;
use std::time::Duration;

/// A journal write up to this size measures the cost of a sync, and a larger one the cost of its bytes.
pub(super) const SMALL_BYTES: usize = 32 << 10;
/// A disk that has once synced this quickly is local.
const LOCAL_SYNC: Duration = Duration::from_micros(300);
/// Probes begin after this many slow commits, which took this long and as long as this many syncs. A single stall therefore
/// starts none, and they take a small share of a saturated disk's time.
const SLOW_COMMITS: u32 = 3;
const SLOW_TIME: Duration = Duration::from_secs(1);
const SLOW_SYNCS: u32 = 16;
/// The most probes in a row, and the slow small writes that raise the estimate. The first probe may wait for the write-back of
/// the large group before it.
const PROBES: u32 = 3;

/// The commits since the last quick journal write.
#[derive(Debug, Default)]
struct SlowPeriod {
    commits: u32,
    time: Duration,
    probes: u32,
    small_writes: u32,
    shortest_write: Option<Duration>,
}

/// The estimate for one disk.
#[derive(Debug, Default)]
pub(super) struct SyncCost {
    estimate: Option<Duration>,
    is_local: bool,
    slow: SlowPeriod,
}

impl SyncCost {
    /// Returns the estimate, or zero before the first small commit.
    pub(super) fn time(&self) -> Duration {
        self.estimate.unwrap_or_default()
    }

    pub(super) fn is_local(&self) -> bool {
        self.is_local
    }

    /// Whether `time` is clearly longer than the estimate, if there is one.
    pub(super) fn is_exceeded_by(&self, time: Duration) -> bool {
        self.estimate.is_some() && time > self.quick_time_max()
    }

    fn quick_time_max(&self) -> Duration {
        2 * self.time() + Duration::from_millis(1)
    }

    /// Whether the next group should have only one frame.
    pub(super) fn wants_probe(&self) -> bool {
        self.slow.commits >= SLOW_COMMITS && self.slow.time >= SLOW_TIME.max(self.time() * SLOW_SYNCS)
    }

    /// Records a commit. Returns whether it showed that the disk's latency has risen.
    pub(super) fn record(&mut self, commit: &Commit) -> bool {
        let time = commit.journal_time;
        let is_write = commit.journal_bytes > 0;
        let is_small = is_write && commit.journal_bytes <= SMALL_BYTES;
        let is_slow = is_write && time > self.quick_time_max();
        // The write of an async group is not followed by a sync, so it only shows that a sync takes at least as long.
        if is_write && commit.durable_bytes > 0 {
            self.record_synced_write(time, is_small);
            if !is_slow {
                self.slow = SlowPeriod::default();
                return false;
            }
        }
        self.slow.probes += u32::from(is_write && self.wants_probe());
        self.slow.time += commit.time();
        if is_slow {
            self.slow.commits += 1;
            self.slow.small_writes += u32::from(is_small);
            self.slow.shortest_write = Some(time.min(self.slow.shortest_write.unwrap_or(time)));
        }
        let has_risen = self.wants_probe() && self.slow.small_writes >= PROBES;
        if has_risen {
            self.estimate = self.slow.shortest_write;
        }
        if has_risen || self.slow.probes >= PROBES {
            self.slow = SlowPeriod::default();
        }
        has_risen
    }

    /// Follows a shorter write at once and a longer one slowly, because other I/O only ever adds to a write's duration.
    fn record_synced_write(&mut self, time: Duration, is_small: bool) {
        self.is_local |= is_small && time < LOCAL_SYNC;
        self.estimate = match self.estimate {
            Some(sync) if time < sync => Some(time),
            Some(sync) if is_small => Some(sync + (time - sync).min(sync + Duration::from_millis(1)) / 128),
            None if is_small => Some(time),
            unchanged => unchanged,
        };
    }
}
