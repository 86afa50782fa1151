//! Keeps the function's health current: finds input that does not arrive, and ends a failure that blocks nothing.

use super::Session;
use crate::worker::{
    failure::{Cause, Failure},
    probe::Probe,
    progress::BLOCKED_AFTER,
};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// A new session has this long to fail again before it ends a failure without a commit.
const RECOVERY_TIME: Duration = Duration::from_secs(4);

impl Session<'_, '_> {
    /// Applies the latest probe.
    pub(super) fn check_progress(&mut self, probe: &Probe) {
        let offsets = match &probe.offsets {
            Ok(offsets) => offsets,
            Err(failure) => return self.health.set_outage(Some(failure.clone())),
        };
        let now = Instant::now();
        let mut positions = BTreeMap::new();
        // Slow code fills the window, which stops the positions too.
        if !std::mem::take(&mut self.has_paused_reading) {
            for entry in self.consumer.assignment() {
                if let Some(position) = self.consumer.position(&entry.topic, entry.partition) {
                    positions.insert(entry.partition, position);
                }
            }
        }
        let outage = self.stalls.observe(&positions, &offsets.ends, now).map(|(partition, offset)| {
            let reason = format!(
                "offset {offset} of partition {partition} has not arrived for {BLOCKED_AFTER:?}; find the cause with `cairn doctor`"
            );
            Failure::cannot("read the input topic", &reason)
        });
        self.health.set_outage(outage);
        if now >= self.started_at + RECOVERY_TIME {
            self.health.on_offsets(offsets, probe.started_at);
        }
    }

    /// Handles the failure that ends the session.
    pub(super) fn on_failure(&mut self, failure: &Failure) {
        if failure.position.is_none() {
            self.block_window();
        }
        // The runner reports a failure after the session has closed, which an outage can delay.
        if failure.cause == Cause::Environment {
            self.health.report(failure.clone());
        }
    }

    /// Keeps a failure visible until the records that can have caused it are committed: the finished ones, and the one in the sandbox.
    pub(super) fn block_window(&mut self) {
        let records = self.inputs.records();
        self.health.block(records.get(..=self.outcomes.list().len()).unwrap_or(records));
    }
}
