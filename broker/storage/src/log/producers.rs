//! Counts and expires a log's producers.

use super::{BLOCKED_AFTER, Log};
use cairn_base::ages::Ages;

impl Log {
    /// The number of producers that the log has state for, or 0 while it is blocked on its disk. May block briefly.
    pub fn producer_count(&self) -> usize {
        self.core.state.try_lock_for(BLOCKED_AFTER).map_or(0, |state| state.producers.len())
    }

    /// Whether the log has state for this producer. Returns `None` instead of waiting for the disk.
    pub fn knows_producer(&self, producer_id: i64) -> Option<bool> {
        Some(self.core.try_lock_state()?.producers.contains(producer_id))
    }

    /// Forgets the producers that have been idle for `producer-expiry-ms`. Visits every producer, and may block briefly.
    /// Skips a log that is blocked on its disk.
    pub fn expire_producers(&self, ages: &Ages) {
        let expiry_ms = self.engine.options.producer_expiry_ms;
        let Some(mut state) = self.core.state.try_lock_for(BLOCKED_AFTER) else { return };
        if state.producers.expire_if(|recorded_ms| ages.age_ms(recorded_ms) > expiry_ms) == 0 {
            return;
        }
        state.producers.limit_to(self.engine.level.get());
        // A delta cannot remove producers from its snapshot, so the next checkpoint stores the complete state.
        state.snapshot_base = None;
        self.engine.mark_dirty(self.core.id, &mut state);
    }
}
