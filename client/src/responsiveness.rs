//! Records which addresses respond, so that an address that drops packets delays one request and not every one.

use crate::clock;
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

/// An attempt that ends after this long without a response has stalled. It is below the hedge delay, so that an attempt that
/// another one overtakes counts.
const STALL_MIN: Duration = Duration::from_millis(200);

/// The results of requests that any broker could have served.
#[derive(Debug, Default)]
pub(crate) struct Responsiveness {
    last_responsive: Mutex<Option<String>>,
    stalled_at: Mutex<HashMap<String, Instant>>,
}

impl Responsiveness {
    /// Returns the address that responded last, unless it has failed since.
    pub(crate) fn last_responsive(&self) -> Option<String> {
        self.last_responsive.lock().clone()
    }

    /// Returns when an attempt at this address last stalled, unless it has responded since.
    pub(crate) fn stalled_at(&self, address: &str) -> Option<Instant> {
        self.stalled_at.lock().get(address).copied()
    }

    /// Stops preferring this address.
    pub(crate) fn record_failure(&self, address: &str) {
        self.last_responsive.lock().take_if(|known| known == address);
    }

    /// Starts timing a request.
    pub(crate) fn attempt<'a>(&'a self, address: &'a str) -> Attempt<'a> {
        Attempt { owner: self, address, waiting_since: Some(clock::now()) }
    }
}

/// A request in flight. Dropping it without a response may record a stall.
pub(crate) struct Attempt<'a> {
    owner: &'a Responsiveness,
    address: &'a str,
    waiting_since: Option<Instant>,
}

impl Attempt<'_> {
    /// Records whether the broker responded.
    pub(crate) fn finish(mut self, has_response: bool) {
        if has_response {
            self.waiting_since = None;
            self.owner.stalled_at.lock().remove(self.address);
            *self.owner.last_responsive.lock() = Some(self.address.to_owned());
        } else {
            self.owner.record_failure(self.address);
        }
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let now = clock::now();
        if self.waiting_since.is_some_and(|since| since + STALL_MIN <= now) {
            self.owner.stalled_at.lock().insert(self.address.to_owned(), now);
        }
    }
}
