//! Decides when a leader checks its partition's objects. Reads no clock and does no I/O.

use crate::{format::ObjectId, options::TierOptions};
use cairn_base::{clock::Monotonic, ids::MetadataIndex};
use cairn_metadata::TierLoss;
use cairn_pacing::Backoff;

/// The checks of one partition in one leader epoch.
#[derive(Debug, Default)]
pub(super) struct Checks {
    due_at: Monotonic,
    /// Whether no check of this store has ended yet.
    pub(super) is_first: bool,
    /// The report that the last check included.
    included: Option<MetadataIndex>,
    /// A manifest that repairs objects or has a gap. A check before its commit would describe the wrong objects.
    awaited: Option<ObjectId>,
    /// Consecutive checks that failed or found damage.
    repeats: u32,
}

impl Checks {
    /// `intact_at` is when the store last had all objects, if this process knows.
    pub(super) fn new(intact_at: Option<Monotonic>, options: &TierOptions) -> Self {
        let due_at = intact_at.map(|at| Monotonic(at.0 + options.check_interval)).unwrap_or_default();
        Self { due_at, is_first: intact_at.is_none(), ..Self::default() }
    }

    pub(super) fn is_due(
        &self,
        committed: Option<ObjectId>,
        loss: Option<&TierLoss>,
        now: Monotonic,
    ) -> bool {
        let is_reported = loss.is_some_and(|loss| Some(loss.reported_at) != self.included);
        self.awaited <= committed && (now >= self.due_at || is_reported)
    }

    /// Makes a check due, unless the checks already repeat.
    pub(super) fn request(&mut self) {
        if self.repeats == 0 {
            self.due_at = Monotonic::default();
        }
    }

    /// Makes a check due, because the store may have been replaced.
    pub(super) fn restart(&mut self) {
        self.due_at = Monotonic::default();
        self.is_first = true;
    }

    pub(super) fn on_started(&mut self, loss: Option<&TierLoss>) {
        self.included = loss.map(|loss| loss.reported_at);
    }

    /// Schedules the next check. Unless this one `is_intact`, it comes soon: an object may be put back, or a follower may
    /// offer one. The same applies if the check removed a record, since that proposal may be rejected as stale.
    pub(super) fn on_finished(&mut self, is_intact: bool, options: &TierOptions, now: Monotonic) {
        let delay = if is_intact && self.included.is_none() {
            self.repeats = 0;
            options.check_interval
        } else {
            self.repeats = self.repeats.saturating_add(1);
            Backoff::new(options.retry_min, options.recheck_max).delay(self.repeats)
        };
        self.due_at = Monotonic(now.0 + delay);
    }

    /// Makes a check due as soon as `manifest` is committed.
    pub(super) fn await_commit(&mut self, manifest: ObjectId) {
        self.awaited = Some(manifest);
        self.due_at = Monotonic::default();
    }
}
