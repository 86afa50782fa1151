//! Measures how long a partition's oldest uncommitted upload has been due.

use cairn_base::{clock::Monotonic, ids::Offset};
use std::{collections::VecDeque, time::Duration};

/// With more samples than this, later records count as due since the last sample.
const SAMPLES_MAX: usize = 64;

/// Each sample says that the records below an offset have been due since a time.
#[derive(Debug, Default)]
pub(super) struct Lag(VecDeque<(Offset, Monotonic)>);

impl Lag {
    /// Records that the offsets from `committed` to `due` should be committed by now.
    pub(super) fn update(&mut self, committed: Offset, due: Offset, now: Monotonic) {
        self.0.retain(|(end, _)| committed < due.min(*end));
        let is_full = self.0.len() >= SAMPLES_MAX;
        match self.0.back_mut() {
            Some((end, _)) if is_full || due <= *end => *end = due,
            _ if committed < due => self.0.push_back((due, now)),
            _ => {}
        }
    }

    pub(super) fn due_for(&self, now: Monotonic) -> Option<Duration> {
        self.0.front().map(|(_, since)| now.since(*since))
    }
}
