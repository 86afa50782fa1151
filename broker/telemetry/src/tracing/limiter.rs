//! A token bucket for each kind of log line, so that a fault that affects every partition cannot flood the log or
//! push all other events out of the timeline.

use super::Line;
use cairn_base::clock::Monotonic;
use cairn_pacing::TokenBucket;
use std::{borrow::Cow, collections::HashMap};
use tracing::{Level, Metadata};

/// The lines of one kind that may follow each other without a pause.
const BURST: f64 = 100.0;
/// The rate of lines after a burst.
const LINES_PER_SECOND: f64 = 1.0;

/// Identifies a kind of line: an event kind, or a place in the code. Neither comes from clients, so keys are few.
pub(super) type Key = Cow<'static, str>;

/// Returns the line's bucket, or `None` if it is never dropped: an operator asked for debug output, and the record of
/// administrative changes must be complete.
pub(super) fn key(line: &Line, metadata: &'static Metadata<'static>) -> Option<Key> {
    match line.kind() {
        _ if line.level > Level::INFO => None,
        Some("admin_request" | "topic_created" | "topic_altered" | "topic_deleted") => None,
        Some(kind) => Some(kind.to_owned().into()),
        None => Some(metadata.name().into()),
    }
}

#[derive(Debug)]
struct Bucket {
    tokens: TokenBucket,
    suppressed: u64,
}

/// The buckets of one output.
#[derive(Debug, Default)]
pub(super) struct Limiter(HashMap<Key, Bucket>);

impl Limiter {
    /// Returns `None` to drop a line, or the number of lines that were dropped since the last admitted one.
    pub(super) fn admit(&mut self, key: Key, now: Monotonic) -> Option<u64> {
        let tokens = TokenBucket::full(LINES_PER_SECOND, BURST, now.0);
        let bucket = self.0.entry(key).or_insert(Bucket { tokens, suppressed: 0 });
        if bucket.tokens.refill(now.0).available() < 1.0 {
            bucket.suppressed += 1;
            return None;
        }
        bucket.tokens.take(1.0);
        Some(std::mem::take(&mut bucket.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn flood_is_limited_counted_and_does_not_affect_other_lines() {
        let mut limiter = Limiter::default();
        let mut admit =
            |key: &'static str, seconds| limiter.admit(key.into(), Monotonic(Duration::from_secs(seconds)));
        assert_eq!((0..100_000).filter_map(|_| admit("flood", 7)).count(), 100);
        assert_eq!(admit("other", 7), Some(0));
        assert_eq!([admit("flood", 8), admit("flood", 8)], [Some(99_900), None]);
        assert_eq!((0..1000).filter_map(|_| admit("flood", 5000)).count(), 100);
    }
}
