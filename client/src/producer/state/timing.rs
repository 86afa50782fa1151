//! The producer's timers: linger, retry backoff and delivery timeout.

use super::{Effects, State};
use crate::clock;
use std::time::{Duration, Instant};

impl State {
    /// Schedules the linger time of a newly opened batch.
    pub(super) fn on_batch_opened(&mut self, index: usize, number: u64, now: Instant, effects: &mut Effects) {
        self.pending_batches += 1;
        let is_immediate = match self.options.linger {
            None => self.slots.get(index).is_some_and(|slot| slot.window.is_empty()),
            Some(linger) => linger.is_zero(),
        };
        if is_immediate {
            if let Some(slot) = self.slots.get_mut(index) {
                slot.batcher.make_due(Some(number));
            }
            self.arm(now + self.tick(), effects);
        } else {
            let due = now + self.options.linger_max().min(clock::FOREVER);
            self.lingering.push_back((due, index, number));
            self.arm(due, effects);
        }
    }

    /// Returns the interval between checks of the delivery timeout.
    fn tick(&self) -> Duration {
        (self.options.delivery_timeout / 20).clamp(Duration::from_millis(5), Duration::from_secs(1))
    }

    /// Wakes the driver if `at` is earlier than its next wakeup.
    pub(super) fn arm(&mut self, at: Instant, effects: &mut Effects) {
        if self.next_wakeup.is_none_or(|armed| at < armed) {
            self.next_wakeup = Some(at);
            effects.driver = true;
        }
    }

    /// Runs all expired timers. Returns the time of the next wakeup.
    pub(crate) fn run_timers(&mut self, now: Instant, effects: &mut Effects) -> Option<Instant> {
        self.next_wakeup = None;
        while let Some((due, index, number)) = self.lingering.front().copied()
            && due <= now
        {
            self.lingering.pop_front();
            if let Some(slot) = self.slots.get_mut(index) {
                slot.batcher.make_due(Some(number));
            }
            self.enqueue(index, effects);
        }
        while let Some((retry_at, index)) = self.retries.first().copied()
            && retry_at <= now
        {
            self.retries.pop_first();
            if let Some(slot) = self.slots.get_mut(index) {
                slot.backing_off = false;
            }
            self.advance(index, effects);
        }
        effects.reroute |= self.check_silence(now);
        // The expiry check scans all partitions, so it runs once per tick instead of on every wakeup.
        if self.expire_at.is_some_and(|at| at <= now) {
            self.expire_at = None;
            self.expire(now, effects);
        }
        if self.pending_batches > 0 && self.expire_at.is_none() {
            self.expire_at = Some(now + self.tick());
        }
        let linger = self.lingering.front().map(|(due, ..)| *due);
        let retry = self.retries.first().map(|(retry_at, _)| *retry_at);
        let silence = self.next_silence_check();
        self.next_wakeup = [linger, retry, silence, self.expire_at].into_iter().flatten().min();
        self.next_wakeup
    }

    fn expire(&mut self, now: Instant, effects: &mut Effects) {
        let timeout = self.options.delivery_timeout;
        let Some(limit) = now.checked_sub(timeout) else { return };
        for index in 0..self.slots.len() {
            let Some(slot) = self.slots.get_mut(index) else { continue };
            let expired = slot.expire(limit, timeout);
            if !expired.is_empty() {
                self.finish(expired, effects);
                self.advance(index, effects);
            }
        }
    }

    /// Makes all lingering batches ready to send.
    pub(crate) fn end_linger(&mut self, effects: &mut Effects) {
        for (_, index, number) in std::mem::take(&mut self.lingering) {
            if let Some(slot) = self.slots.get_mut(index) {
                slot.batcher.make_due(Some(number));
            }
            self.enqueue(index, effects);
        }
    }
}
