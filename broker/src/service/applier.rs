//! Lets the replicas follow the cluster's image: each new one is applied on a thread that may block, and only then shown
//! to everybody else. Whoever sees an image here can rely on this broker acting on it. What the replicas have done is told
//! to the metadata, so that a log that vanishes later is missed.

use super::{LevelFollower, offsets_topic};
use crate::{
    metadata::{ClusterState, Command, Handle},
    replication::Replicas,
};
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// What the metadata did not take is offered again after this long.
const TELL_AGAIN_AFTER: Duration = Duration::from_secs(1);
/// So many commands share a sync: nobody is shown an image before all are told.
const TOLD_TOGETHER: usize = 100;

/// The images that this broker acts on.
pub type AppliedImages = watch::Receiver<Arc<ClusterState>>;

/// Follows the metadata until that ends.
pub struct Applier {
    metadata: Handle,
    replicas: Replicas,
    level: LevelFollower,
    applied: watch::Sender<Arc<ClusterState>>,
    /// The metadata did not take all that it was told: it is told again after a while.
    untold: bool,
}

impl Applier {
    /// Applies the first image: one in which the broker is registered.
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

    /// Runs until it is stopped, or the metadata is closed; what is being applied is finished first. What arrives while
    /// one image is applied is skipped for the newest.
    pub async fn run(mut self, stop: CancellationToken) {
        let mut news = self.metadata.watch();
        // What changed between the first image and this call counts as news.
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

    /// Until the metadata has nothing more to be told: a topic's log takes records once the metadata knows that it exists,
    /// and only then is the image shown. What the metadata does not take is offered again later.
    async fn apply(&mut self, mut image: Arc<ClusterState>) {
        loop {
            image = self.level.follow(&self.metadata, &self.replicas, image).await;
            let (replicas, next) = (self.replicas.clone(), Arc::clone(&image));
            let Ok(mut news) = tokio::task::spawn_blocking(move || replicas.apply_image(&next)).await else {
                // Only when the process ends.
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

    /// In their order; `false` if some are not taken.
    async fn tell(&self, news: &[Command]) -> bool {
        for together in news.chunks(TOLD_TOGETHER) {
            let outcomes = self.metadata.propose_all(together).await;
            if let Some(error) = outcomes.into_iter().find_map(Result::err) {
                tracing::warn!("the metadata does not take what this broker has done, trying again: {error}");
                return false;
            }
        }
        true
    }
}

#[cfg(test)]
mod tests;
