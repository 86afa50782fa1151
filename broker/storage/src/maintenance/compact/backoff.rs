//! Back-off after a compaction round runs out of space. The next round over that log rereads all of it, so it waits
//! until it has a chance to get further.

use cairn_base::clock::Monotonic;
use std::time::Duration;

/// Retry after this time regardless of free space: the limit may be a quota, which cannot be queried.
const RETRY_AFTER: Duration = Duration::from_secs(60 * 60);

/// When a round ran out of space, and how much was free then.
#[derive(Clone, Copy, Debug)]
pub(super) struct Backoff {
    pub(super) at: Monotonic,
    pub(super) free_bytes: u64,
}

impl Backoff {
    /// Returns whether to retry. Each retry requires twice the free space of the last failure, which keeps retries few.
    pub(super) fn may_retry(&self, now: Monotonic, free_bytes: u64) -> bool {
        free_bytes / 2 > self.free_bytes || now.since(self.at) >= RETRY_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_requires_twice_the_space_or_an_hour() {
        let at = |seconds| Monotonic(Duration::from_secs(seconds));
        let backoff = Backoff { at: at(100), free_bytes: 1_000 };
        assert!(!backoff.may_retry(at(101), 1_000) && !backoff.may_retry(at(3_000), 2_000));
        assert!(backoff.may_retry(at(101), 2_002) && backoff.may_retry(at(3_700), 0));
    }
}
