//! Holds startup while the cluster is below the lowest feature level at which a broker serves. That is the state of every
//! new cluster, and of one that last ran a release before 0.3.0.
//!
//! The level rises by the usual rule, once every broker has reported that it supports it. A waiting broker therefore sends
//! heartbeats. They report that it has applied no metadata, so no controller of any release unfences it.

use super::{
    NodeFailure, StartError,
    cluster_tasks::ClusterTasks,
    error::metadata_failure,
    registration::{self, Registered, WAIT_LOG_INTERVAL},
    stores::Stores,
};
use cairn_base::levels::FeatureLevel;
use cairn_metadata::{ClusterState, ProposeError};
use cairn_quorum::{Handle, Heartbeats};
use cairn_service::{AppliedImages, LevelRecorder, Phase, Readiness};
use std::sync::Arc;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{interval, timeout},
};
use tokio_util::sync::CancellationToken;

/// Whether the cluster's level keeps this broker from serving.
pub(super) fn is_too_low(metadata: &Handle) -> bool {
    metadata.image().feature_level < FeatureLevel::LOWEST_SERVING
}

/// Returns once the metadata is at a level at which this broker may serve.
pub(super) async fn wait(
    stores: &Stores,
    registered: &Registered,
    recorder: &LevelRecorder,
    cluster_tasks: &ClusterTasks,
    readiness: &Readiness,
) -> Result<(), StartError> {
    let Stores { metadata, replicas, .. } = stores;
    if !is_too_low(metadata) {
        return Ok(());
    }
    let (_, nothing_applied) = watch::channel(Arc::new(ClusterState::new()));
    let setup = cluster_tasks.heartbeats_setup(metadata, replicas, registered.epoch, nothing_applied);
    let (heartbeats, heartbeat_task) = Heartbeats::new(setup, CancellationToken::new());
    // Dropping the set ends these heartbeats.
    let mut tasks = JoinSet::new();
    tasks.spawn(heartbeat_task);

    let broker = registered.directory.meta().broker;
    let mut fatal = metadata.fatal();
    let failure = tokio::select! {
        () = wait_for_raise(metadata, recorder, &heartbeats, readiness) => return Ok(()),
        failure = fatal.wait_for(Option::is_some) => metadata_failure(failure.ok().and_then(|failure| failure.clone())),
        reason = registration::wait_until_replaced(metadata, broker, registered.epoch) => NodeFailure::Replaced(reason),
    };
    Err(StartError::Failed(failure))
}

/// Returns once the other brokers that waited for the raise are unfenced too. A fenced broker is the preferred leader of no new
/// partition, so the first topics of a new cluster would otherwise lack their share of leaders.
pub(super) async fn wait_for_peers(mut images: AppliedImages) {
    let unfenced = images.wait_for(|image| image.brokers.values().all(|record| !record.fenced));
    // All of them ran a moment ago. One that has failed since must not keep the others from serving.
    let _ = timeout(WAIT_LOG_INTERVAL, unfenced).await;
}

async fn wait_for_raise(
    metadata: &Handle,
    recorder: &LevelRecorder,
    heartbeats: &Heartbeats,
    readiness: &Readiness,
) {
    let mut images = metadata.watch();
    let mut reports = interval(WAIT_LOG_INTERVAL);
    // The first report is due after one interval.
    reports.reset();
    reports.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let mut image = Arc::clone(&images.borrow_and_update());
        let raised = recorder.raise_single_broker_level(metadata, &mut image).await;
        let level = image.feature_level;
        if level >= FeatureLevel::LOWEST_SERVING {
            return;
        }
        tokio::select! {
            Ok(()) = images.changed() => {}
            _ = reports.tick() => match raised {
                Err(error) => registration::report_wait(metadata, readiness, &error).await,
                Ok(()) if metadata.quorum_loss().await.is_some() => {
                    registration::report_wait(metadata, readiness, &ProposeError::NoLeader).await;
                }
                Ok(()) => {
                    let needed = FeatureLevel::LOWEST_SERVING;
                    let advice = heartbeats.level_holders().advice();
                    let message = format!("waiting for the feature level to rise from {level} to {needed}: {advice}");
                    tracing::info!("{message}");
                    readiness.set(Phase::Starting(message.into()));
                }
            },
        }
    }
}
