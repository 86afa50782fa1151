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

/// The result of one round, in which a broker records an image's feature level, applies the image to its replicas, and proposes
/// the commands that they return.
#[derive(Clone, Copy, Debug)]
pub struct ApplyRound {
    /// Whether the data directory has the image's feature level.
    pub is_level_recorded: bool,
    /// Whether there were commands to propose.
    pub has_commands: bool,
    /// Whether the metadata log has accepted all of them.
    pub are_commands_accepted: bool,
}

/// Decides when an image is applied and when it is published. Does no I/O, so the [`Applier`] and the simulator both drive it.
#[derive(Debug)]
pub struct ApplyState {
    published: watch::Sender<Arc<ClusterState>>,
    /// The number of partitions that have not applied the published image, because they are blocked on disk I/O.
    deferred: usize,
    /// The last round could not record the level or commit its commands.
    has_failed: bool,
}

impl ApplyState {
    /// Readers see `first` until a round publishes an image.
    pub fn new(first: Arc<ClusterState>) -> Self {
        Self { published: watch::Sender::new(first), deferred: 0, has_failed: false }
    }

    /// Returns a reader of the published images.
    pub fn subscribe(&self) -> AppliedImages {
        self.published.subscribe()
    }

    /// Whether `image` needs a round. `has_event` means that [`Replicas::report_events`] has changed.
    pub fn is_due(&self, image: &ClusterState, has_event: bool) -> bool {
        has_event || self.retry_delay().is_some() || image.index > self.published.borrow().index
    }

    /// The delay before the next round, if one is needed even without a new image.
    fn retry_delay(&self) -> Option<Duration> {
        if self.has_failed { Some(RETRY_INTERVAL) } else { (self.deferred > 0).then_some(DEFERRED_INTERVAL) }
    }

    /// Ends a round after which `deferred` partitions are blocked. Publishes `image` and returns `true`, unless the round has
    /// committed commands. The caller must then apply the image that has their results, because a log accepts records only once the
    /// metadata records that it exists.
    pub fn finish_round(&mut self, image: Arc<ClusterState>, round: ApplyRound, deferred: usize) -> bool {
        if round.has_commands && round.are_commands_accepted {
            return false;
        }
        self.has_failed = round.has_commands || !round.is_level_recorded;
        // A retry that found the same partitions blocked has changed nothing, so it must not wake every reader.
        let is_unchanged =
            deferred > 0 && deferred == self.deferred && Arc::ptr_eq(&image, &self.published.borrow());
        self.deferred = deferred;
        if !is_unchanged {
            self.published.send_replace(image);
        }
        true
    }
}

/// Applies metadata images until the metadata log closes.
pub struct Applier {
    metadata: Handle,
    replicas: Replicas,
    level: LevelRecorder,
    defaults: DefaultsReporter,
    state: ApplyState,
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
        let state = ApplyState::new(Arc::clone(&first));
        let images = state.subscribe();
        let mut applier = Self { metadata, replicas, level, defaults, state };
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
            let retry_delay = self.state.retry_delay();
            tokio::select! {
                () = stop.cancelled() => return,
                changed = updates.changed() => if changed.is_err() { return },
                Ok(()) = replica_events.changed() => has_event = true,
                () = tokio::time::sleep(retry_delay.unwrap_or_default()), if retry_delay.is_some() => {}
            }
            let image = updates.borrow_and_update().clone();
            if self.state.is_due(&image, has_event) {
                self.apply(image).await;
            }
        }
    }

    /// Runs rounds until one publishes its image.
    async fn apply(&mut self, mut image: Arc<ClusterState>) {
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
            let round = ApplyRound {
                is_level_recorded: !self.level.is_failing(),
                has_commands: !commands.is_empty(),
                are_commands_accepted: self.propose(&commands).await,
            };
            if self.state.finish_round(image, round, self.replicas.deferred_partitions()) {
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
