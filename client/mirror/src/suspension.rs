//! The topics that the copy leaves out after a failure, and when it retries them. Does no I/O.
//!
//! A retry interrupts the other topics. All suspended topics therefore share one timer, and each failure restarts it, so that the
//! others get time however many topics fail.
//!
//! A rejected record suspends its topic, because a skipped record could not be copied later in its order.

use cairn_pacing::Backoff;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// The suspended topics.
#[derive(Debug, Default)]
pub(crate) struct Suspensions {
    /// Whether each topic's failure is permanent.
    topics: BTreeMap<Arc<str>, bool>,
    retries: u32,
}

impl Suspensions {
    pub(crate) fn add(&mut self, topic: Arc<str>, is_permanent: bool) {
        self.topics.insert(topic, is_permanent);
    }

    pub(crate) fn contains(&self, topic: &str) -> bool {
        self.topics.contains_key(topic)
    }

    /// Returns whether a topic may recover without an operator.
    pub(crate) fn has_transient(&self) -> bool {
        self.topics.values().any(|is_permanent| !is_permanent)
    }

    /// Returns how long the copy runs before it retries, or `None` if no topic is suspended.
    pub(crate) fn delay(&self) -> Option<Duration> {
        (!self.topics.is_empty()).then_some(BACKOFF.delay(self.retries))
    }

    /// Lets the copy retry all topics, and doubles the delay after their next failure.
    pub(crate) fn release(&mut self) {
        self.retries = self.retries.saturating_add((!self.topics.is_empty()).into());
        self.topics.clear();
    }

    /// Resets the delay if no topic has failed again.
    pub(crate) fn on_steady_copy(&mut self) {
        if self.topics.is_empty() {
            self.retries = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_doubles_until_a_retry_succeeds() {
        let mut suspensions = Suspensions::default();
        let delays = [false, false, false, false, false, true, false].map(|succeeds| {
            suspensions.add("t".into(), true);
            suspensions.on_steady_copy();
            let delay = suspensions.delay().unwrap();
            suspensions.release();
            if succeeds {
                suspensions.on_steady_copy();
            }
            delay.as_secs()
        });
        assert_eq!(delays, [1, 2, 4, 8, 16, 30, 1]);
    }
}
