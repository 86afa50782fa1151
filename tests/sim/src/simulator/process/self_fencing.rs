//! Runs the product's decision to fence a broker that cannot apply metadata, and checks I50: such a broker acknowledges nothing.

use super::Process;
use crate::simulator::env::Env;
use anyhow::{Result, ensure};
use cairn_service::StallDetector;
use std::time::Duration;

/// The product's 10 s, plus the wait for the first sample and the delay of each sample until a tick.
const BLOCKED_MAX: Duration = Duration::from_secs(12);

impl Process {
    /// Samples the reconciler when that is due, and cuts off or restores the replicas. The metadata log never blocks here.
    pub(super) fn detect_stall(&mut self, env: &mut Env) {
        if env.now() < self.stall_sample_at {
            return;
        }
        self.stall_sample_at = env.now() + StallDetector::SAMPLE_INTERVAL;
        if self.stall_detector.record(self.images.blocked.map(|round| round.step), None) {
            let is_stalled = self.stall_detector.is_stalled();
            env.log(format_args!("b{} {}", self.id, if is_stalled { "fences itself" } else { "resumes" }));
            self.replicas.set_stalled(is_stalled);
        }
    }

    /// Fails if the broker has acknowledged a batch after its reconciler had been blocked for longer than the limit.
    pub(in crate::simulator) fn check_self_fencing(&self) -> Result<()> {
        let Some(round) = self.images.blocked else { return Ok(()) };
        let blocked_for = self.acknowledged_at.saturating_sub(round.since);
        ensure!(
            blocked_for <= BLOCKED_MAX,
            "I50: b{} acknowledges a batch although it has been unable to apply metadata for {blocked_for:?}",
            self.id
        );
        Ok(())
    }
}
