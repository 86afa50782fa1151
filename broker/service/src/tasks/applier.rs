//! Applies metadata images to the replicas. Each new image is applied on a blocking thread and only then published, so
//! a reader of a published image can rely on this broker acting on it. The exception is a partition that is blocked on disk
//! I/O: it gives up a lost leadership at once, and applies the rest later. The applier also reports the replicas' changes
//! to the metadata log, so that the loss of a log is detected later.

use crate::{AppliedImages, DefaultsReporter, LevelRecorder, offsets_topic};
use cairn_metadata::{ClusterState, Command};
use cairn_quorum::Handle;
use cairn_replication::Replicas;
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The delay before retrying commands that the metadata log did not accept.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before applying an image again for the partitions that were blocked on disk I/O.
const DEFERRED_INTERVAL: Duration = Duration::from_millis(50);
/// Commands proposed together, sharing one sync. An image is published only after all its commands are proposed.
const COMMANDS_PER_PROPOSAL: usize = 100;

/// Applies metadata images until the metadata log closes.
pub struct Applier {
    metadata: Handle,
    replicas: Replicas,
    level: LevelRecorder,
    defaults: DefaultsReporter,
    applied: watch::Sender<Arc<ClusterState>>,
    /// Some commands were not accepted and must be proposed again after a delay.
    proposal_failed: bool,
}

impl Applier {
    /// Applies the first image, in which the broker must be registered.
    pub async fn start(
        metadata: Handle,
        replicas: Replicas,
        level: LevelRecorder,
        defaults: DefaultsReporter,
        first: Arc<ClusterState>,
    ) -> (Self, AppliedImages) {
        let (applied, images) = watch::channel(Arc::clone(&first));
        let mut applier = Self { metadata, replicas, level, defaults, applied, proposal_failed: false };
        applier.apply(first).await;
        (applier, images)
    }

    /// Runs until `stop` is cancelled or the metadata log closes, finishing the current image first. Of the images that
    /// arrive during an apply, only the newest is applied.
    pub async fn run(mut self, stop: CancellationToken) {
        let mut updates = self.metadata.watch();
        // Pick up any change between the first image and this call.
        updates.mark_changed();
        let mut replica_events = self.replicas.report_events();
        loop {
            let mut has_event = false;
            let has_failed = self.proposal_failed || self.level.is_failing();
            let must_retry = has_failed || self.replicas.deferred_partitions() > 0;
            let retry_after = if has_failed { RETRY_INTERVAL } else { DEFERRED_INTERVAL };
            tokio::select! {
                () = stop.cancelled() => return,
                changed = updates.changed() => if changed.is_err() { return },
                Ok(()) = replica_events.changed() => has_event = true,
                () = tokio::time::sleep(retry_after), if must_retry => {}
            }
            let image = updates.borrow_and_update().clone();
            let newer = image.index > self.applied.borrow().index;
            if newer || has_event || must_retry {
                self.apply(image).await;
            }
        }
    }

    /// Applies images until the replicas have nothing more to report, then publishes the last one. A log accepts
    /// records only once the metadata records that it exists. Commands that were not accepted are retried later.
    async fn apply(&mut self, mut image: Arc<ClusterState>) {
        let deferred = self.replicas.deferred_partitions();
        loop {
            image = self.level.reconcile(&self.metadata, &self.replicas, image).await;
            let replicas = self.replicas.clone();
            let next = Arc::clone(&image);
            let Ok(mut commands) = tokio::task::spawn_blocking(move || replicas.apply_image(&next)).await
            else {
                // Happens only when the process exits.
                return;
            };
            commands.extend(offsets_topic::config_correction(&image));
            commands.extend(self.defaults.reconcile(&image));
            let has_commands = !commands.is_empty();
            self.proposal_failed = !self.propose(&commands).await;
            if self.proposal_failed || !has_commands {
                // A retry that found the same partitions blocked has changed nothing, so it must not wake every reader.
                let is_unchanged = deferred > 0
                    && deferred == self.replicas.deferred_partitions()
                    && Arc::ptr_eq(&image, &self.applied.borrow());
                if !is_unchanged {
                    self.applied.send_replace(image);
                }
                return;
            }
            image = self.metadata.image();
        }
    }

    /// Proposes the commands in order. Returns `false` if any is not accepted.
    async fn propose(&self, commands: &[Command]) -> bool {
        for chunk in commands.chunks(COMMANDS_PER_PROPOSAL) {
            let outcomes = self.metadata.propose_all(chunk).await;
            if let Some(error) = outcomes.into_iter().find_map(Result::err) {
                tracing::warn!(
                    "cannot commit this broker's replica state to the metadata log, retrying: {error}"
                );
                return false;
            }
        }
        true
    }
}

#[cfg(test)]
mod tests;
