//! Times the Raft core's writes, so that the election timer does not count them as silence. Does no I/O.

use cairn_base::clock::Monotonic;
use std::time::Duration;

/// A candidate syncs its vote twice and its first entry once before it contacts the voters as their leader.
const ELECTION_WRITES: u32 = 3;
/// The longest extension, in election timeouts.
const EXTENSION_TIMEOUTS_MAX: u32 = 10;

/// The latest write of a vote or of entries.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WriteTimer {
    started: Monotonic,
    ended: Monotonic,
    is_writing: bool,
    /// The duration of the last write that has ended.
    duration: Duration,
}

impl WriteTimer {
    pub(super) fn start(&mut self, now: Monotonic) {
        self.started = now;
        self.is_writing = true;
    }

    pub(super) fn end(&mut self, now: Monotonic) {
        self.ended = now;
        self.duration = now.since(self.started);
        self.is_writing = false;
    }

    /// When the Raft core last waited for the disk.
    pub(crate) fn last_busy(&self, now: Monotonic) -> Monotonic {
        if self.is_writing { now } else { self.ended }
    }

    /// When this voter's election timer may start. After a slow write, it leaves the time that an election takes on such a disk.
    /// That also lets a voter with a faster disk go first.
    pub(crate) fn timer_start(&self, now: Monotonic, election_timeout: Duration) -> Monotonic {
        Monotonic(self.last_busy(now).0 + self.extension(election_timeout))
    }

    /// The time that a slow disk adds to an election or a commit. A write that hangs does not lengthen it.
    pub(crate) fn extension(&self, election_timeout: Duration) -> Duration {
        // The shortest timer is a quarter of the timeout, and covers an election on a healthy disk.
        let extension = (self.duration * ELECTION_WRITES).saturating_sub(election_timeout / 4);
        extension.min(election_timeout * EXTENSION_TIMEOUTS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_slow_writes_delay_the_election_timer() {
        let at = |ms| Monotonic(Duration::from_millis(ms));
        let timeout = Duration::from_secs(1);
        for (write_ms, timer_start_ms) in [(80, 80), (600, 2_150), (60_000, 70_000)] {
            let mut timer = WriteTimer::default();
            timer.start(at(0));
            assert_eq!(timer.timer_start(at(50), timeout), at(50), "the write is in flight");
            timer.end(at(write_ms));
            assert_eq!(timer.timer_start(at(100_000), timeout), at(timer_start_ms));
        }
    }
}
