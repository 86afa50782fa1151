//! Compares wall-clock times with `offsets-retention-ms`.

use std::time::Duration;

/// The coordinator must see state unused for the retention divided by this number, which is a day by default. That outlasts a
/// member's restart. The observation is not stored, so with the whole retention, weekly restarts would prevent any expiry.
const OBSERVATION_DIVISOR: u32 = 7;

/// The retention, with the wall-clock time and trusted ages.
pub(crate) struct Retention<'a> {
    pub(crate) duration: Duration,
    pub(crate) now_ms: i64,
    /// Converts a wall-clock time to its age in ms.
    pub(crate) age_ms: &'a dyn Fn(i64) -> i64,
}

impl Retention<'_> {
    /// Whether the retention has passed since this time.
    pub(crate) fn has_passed(&self, since_ms: i64) -> bool {
        self.age(since_ms) >= self.duration
    }

    /// Updates the time since which each check has found some state unused. Returns whether that is long enough to delete it.
    pub(crate) fn observe(&self, unused_since_ms: &mut Option<i64>, is_unused: bool) -> bool {
        if !is_unused {
            *unused_since_ms = None;
            return false;
        }
        self.age(*unused_since_ms.get_or_insert(self.now_ms)) >= self.duration / OBSERVATION_DIVISOR
    }

    fn age(&self, since_ms: i64) -> Duration {
        Duration::from_millis(u64::try_from((self.age_ms)(since_ms)).unwrap_or(0))
    }
}
