//! Decides when to log that an offset stays unavailable. The consumer retries indefinitely, for example while the remote
//! store is down, so the application would otherwise see only silence.

use std::time::{Duration, Instant};

/// Longer than the unavailability after an election.
const WARNING_DELAY: Duration = Duration::from_secs(5);

/// The last offset that the partition's current leader reported as unavailable.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stall {
    None,
    Since(i64, Instant),
    Logged(i64),
}

impl Stall {
    /// Records that `offset` is unavailable. Returns whether to log a warning.
    pub(super) fn record(&mut self, offset: i64, now: Instant) -> bool {
        match *self {
            Self::Since(stalled, since) if stalled == offset => {
                if now >= since + WARNING_DELAY {
                    *self = Self::Logged(offset);
                    return true;
                }
            }
            Self::Logged(stalled) if stalled == offset => {}
            _ => *self = Self::Since(offset, now),
        }
        false
    }

    /// Whether `offset` has been unavailable for longer than an election explains.
    pub(super) fn is_lasting_at(self, offset: i64) -> bool {
        matches!(self, Self::Logged(stalled) if stalled == offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lasting_stall_is_logged_once_per_offset() {
        let mut stall = Stall::None;
        let start = crate::clock::now();
        let mut rejections = vec![(7, 0), (7, 4), (7, 5), (7, 60), (8, 61), (9, 70), (9, 75)];
        rejections.retain(|(offset, second)| stall.record(*offset, start + Duration::from_secs(*second)));
        assert_eq!(rejections, [(7, 5), (9, 75)]);
    }
}
