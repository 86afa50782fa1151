//! Reports the topic defaults of this broker's configuration to the metadata, and logs why any of them is not in force.

use cairn_base::ids::{BrokerEpoch, BrokerId};
use cairn_metadata::{ClusterState, Command, topic_config::Values};

/// Keeps the metadata's record of this broker's `topic-defaults` current. The [`Applier`](crate::Applier) calls
/// it for each image, so a single broker's defaults are in force before it serves clients.
pub struct DefaultsReporter {
    broker: BrokerId,
    epoch: BrokerEpoch,
    values: Values,
    /// The explanations that were last logged.
    pending: Vec<String>,
}

impl DefaultsReporter {
    /// For the broker with this registration and these configured defaults.
    pub fn new(broker: BrokerId, epoch: BrokerEpoch, values: Values) -> Self {
        Self { broker, epoch, values, pending: Vec::new() }
    }

    /// Returns the command to propose, if any.
    pub(crate) fn reconcile(&mut self, image: &ClusterState) -> Option<Command> {
        let report = image.defaults_report(self.broker, self.epoch, &self.values);
        if report.is_none() {
            let mut pending = image.pending_defaults();
            let held = image.held_defaults(&self.values);
            for reason in held.iter().filter(|reason| !self.pending.contains(reason)) {
                tracing::warn!("{reason}");
            }
            pending.retain(|reason| !held.contains(reason));
            // Not a warning: a difference is normal while a cluster forms, and during a rolling restart.
            for reason in pending.iter().filter(|reason| !self.pending.contains(reason)) {
                tracing::info!("{reason}");
            }
            self.pending = [held, pending].concat();
        }
        report
    }
}
