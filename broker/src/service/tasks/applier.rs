//! Applies metadata images to the replicas. Each new image is applied on a blocking thread and only then published, so
//! a reader of a published image can rely on this broker acting on it. The applier also reports the replicas' changes
//! to the metadata log, so that the loss of a log is detected later.

use crate::service::{LevelFollower, offsets_topic};
use cairn_metadata::{ClusterState, Command};
use cairn_quorum::Handle;
use cairn_replication::Replicas;
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The delay before retrying commands that the metadata log did not accept.
const TELL_AGAIN_AFTER: Duration = Duration::from_secs(1);
/// Commands proposed together, sharing one sync. An image is published only after all its commands are proposed.
const TOLD_TOGETHER: usize = 100;

/// The images that this broker has applied.
pub type AppliedImages = watch::Receiver<Arc<ClusterState>>;

/// Applies metadata images until the metadata log closes.
pub struct Applier {
    metadata: Handle,
    replicas: Replicas,
    level: LevelFollower,
    applied: watch::Sender<Arc<ClusterState>>,
    /// Some commands were not accepted and must be proposed again after a delay.
    untold: bool,
}

impl Applier {
    /// Applies the first image, in which the broker must be registered.
    pub async fn start(
        metadata: Handle,
        replicas: Replicas,
        level: LevelFollower,
        first: Arc<ClusterState>,
    ) -> (Self, AppliedImages) {
        let (applied, images) = watch::channel(Arc::clone(&first));
        let mut applier = Self { metadata, replicas, level, applied, untold: false };
        applier.apply(first).await;
        (applier, images)
    }

    /// Runs until `stop` is cancelled or the metadata log closes, finishing the current image first. Of the images that
    /// arrive during an apply, only the newest is applied.
    pub async fn run(mut self, stop: CancellationToken) {
        let mut news = self.metadata.watch();
        // Pick up any change between the first image and this call.
        news.mark_changed();
        let mut own_news = self.replicas.news();
        loop {
            let (mut has_own, must_retry) = (false, self.untold || self.level.is_failing());
            tokio::select! {
                () = stop.cancelled() => return,
                changed = news.changed() => if changed.is_err() { return },
                Ok(()) = own_news.changed() => has_own = true,
                () = tokio::time::sleep(TELL_AGAIN_AFTER), if must_retry => {}
            }
            let image = news.borrow_and_update().clone();
            let newer = image.index > self.applied.borrow().index;
            if newer || has_own || must_retry {
                self.apply(image).await;
            }
        }
    }

    /// Applies images until the replicas have nothing more to report, then publishes the last one. A log accepts
    /// records only once the metadata records that it exists. Commands that were not accepted are retried later.
    async fn apply(&mut self, mut image: Arc<ClusterState>) {
        loop {
            image = self.level.follow(&self.metadata, &self.replicas, image).await;
            let (replicas, next) = (self.replicas.clone(), Arc::clone(&image));
            let Ok(mut news) = tokio::task::spawn_blocking(move || replicas.apply_image(&next)).await else {
                // Happens only when the process exits.
                return;
            };
            news.extend(offsets_topic::correction(&image));
            let something = !news.is_empty();
            self.untold = !self.tell(&news).await;
            if self.untold || !something {
                self.applied.send_replace(image);
                return;
            }
            image = self.metadata.image();
        }
    }

    /// Proposes the commands in order. Returns `false` if any is not accepted.
    async fn tell(&self, news: &[Command]) -> bool {
        for together in news.chunks(TOLD_TOGETHER) {
            let outcomes = self.metadata.propose_all(together).await;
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
