//! This broker's part in raising the feature level: it records the cluster's level in its data directory, and proposes the
//! raise itself when there is no other broker.

use cairn_base::ids::{BrokerEpoch, BrokerId};
use cairn_disk::LevelFile;
use cairn_metadata::{ClusterState, ProposeError, plan::plan_level_alone};
use cairn_quorum::Handle;
use cairn_replication::{Replicas, record_level};
use std::sync::Arc;

/// Keeps a registered broker at the cluster's level. The [`Applier`](crate::Applier) calls it before each image.
pub struct LevelRecorder {
    registration: (BrokerId, BrokerEpoch),
    file: LevelFile,
    /// The last attempt failed, and that was logged.
    is_failing: bool,
}

impl LevelRecorder {
    /// For the broker with this registration and data directory.
    pub fn new(broker: BrokerId, epoch: BrokerEpoch, file: LevelFile) -> Self {
        Self { registration: (broker, epoch), file, is_failing: false }
    }

    /// Whether [`Self::reconcile`] failed and must be called again, even without a new image.
    pub(crate) fn is_failing(&self) -> bool {
        self.is_failing
    }

    /// Raises the level if this broker is alone, and records it. Returns `image`, or a later one that has the raised level.
    /// After a failure the broker keeps writing the formats of its previous level.
    pub(crate) async fn reconcile(
        &mut self,
        metadata: &Handle,
        replicas: &Replicas,
        mut image: Arc<ClusterState>,
    ) -> Arc<ClusterState> {
        let result = match self.raise_single_broker_level(metadata, &mut image).await {
            Ok(()) => self.record(replicas, &image).await,
            Err(error) => Err(error.to_string()),
        };
        if let Err(error) = &result
            && !self.is_failing
        {
            tracing::warn!(
                "this broker stays at feature level {} and keeps trying: {error}",
                replicas.level()
            );
        }
        self.is_failing = result.is_err();
        image
    }

    /// Proposes the raise if this broker is alone, and so has no controller. Replaces `image` with one that has the result.
    ///
    /// # Errors
    /// The proposal failed.
    pub async fn raise_single_broker_level(
        &self,
        metadata: &Handle,
        image: &mut Arc<ClusterState>,
    ) -> Result<(), ProposeError> {
        let level_max = image.level_to_report(metadata.level_limit());
        if image.brokers.len() > 1 || level_max == image.feature_level {
            return Ok(());
        }
        let voters = metadata.voter_ids();
        let (own_id, own_epoch) = self.registration;
        let Some(command) = plan_level_alone(image, &voters, own_id, own_epoch, level_max) else {
            return Ok(());
        };
        match metadata.propose(command).await {
            // If another broker has registered meanwhile, the controller raises the level.
            Ok(_) | Err(ProposeError::Rejected(_)) => *image = metadata.image(),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn record(&self, replicas: &Replicas, image: &Arc<ClusterState>) -> Result<(), String> {
        let level = image.feature_level;
        if level <= replicas.level() {
            return Ok(());
        }
        let file = self.file.clone();
        let replicas = replicas.clone();
        let image = Arc::clone(image);
        let recorded = tokio::task::spawn_blocking(move || record_level(&file, &replicas, &image)).await;
        recorded.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        tracing::info!(
            "the data directory is at feature level {level}: versions below that level cannot open it"
        );
        Ok(())
    }
}
