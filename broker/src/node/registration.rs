//! Registers a new incarnation of the broker. The cluster gets its id at the first startup, and the broker gets a new
//! epoch at every startup. The epoch is durable before the broker uses it. With several voters, startup waits for the
//! quorum and logs why.
//!
//! The broker may crash again before it registers, so recovery's findings stay on disk: `clean-shutdown` until the new
//! epoch is durable, and a log's suspect mark until its replica is in the ISR.

use super::{StartError, stores::Stores};
use cairn_base::{
    clock::SharedClock,
    ids::{BrokerEpoch, BrokerId, IncarnationId, LogId},
};
use cairn_disk::{DataDirectory, LastShutdown, dir::ExtraDirectory};
use cairn_metadata::{ClusterState, Endpoints, ProposeError, Registration, Rejection};
use cairn_proto::v1::FailureCause;
use cairn_quorum::{Handle, JoinError, Joined, QuorumLoss};
use cairn_service::Readiness;
use std::{sync::Arc, time::Duration};
use uuid::Uuid;

/// The interval between log lines while startup waits for the quorum.
pub(super) const WAIT_LOG_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The broker is registered, and still fenced.
pub(super) struct Registered {
    pub(super) directory: DataDirectory,
    pub(super) extra: Vec<ExtraDirectory>,
    pub(super) epoch: BrokerEpoch,
}

/// The inputs of a registration, from the configuration and the data directory.
pub(super) struct RegistrationSetup {
    pub(super) directory: DataDirectory,
    pub(super) extra: Vec<ExtraDirectory>,
    pub(super) last_shutdown: LastShutdown,
    pub(super) endpoints: Endpoints,
    pub(super) rack: Option<String>,
    /// The controller detects after this long that the broker's previous process has died.
    pub(super) fencing_timeout: Duration,
    pub(super) clock: SharedClock,
}

/// Forms the cluster if necessary, registers, and makes the epoch durable.
pub(super) async fn register(
    opened: &Stores,
    setup: RegistrationSetup,
    readiness: &Readiness,
) -> Result<Registered, StartError> {
    let RegistrationSetup {
        mut directory,
        mut extra,
        last_shutdown,
        endpoints,
        rack,
        fencing_timeout,
        clock,
    } = setup;
    let broker = directory.meta().broker;
    let registration = Registration {
        broker,
        follows: None,
        incarnation: IncarnationId(Uuid::new_v4()),
        endpoints,
        rack,
        // Only the first. The loss of another one affects only its own logs, which the reconciler finds missing.
        directories: vec![directory.meta().directory],
        clean_epoch: match last_shutdown {
            LastShutdown::Clean(clean) => Some(clean.broker_epoch),
            LastShutdown::Unclean | LastShutdown::Damaged(_) => None,
        },
        disk_epoch: directory.broker_epoch().map_err(StartError::Directory)?,
        boot_id: opened.cache_id.clone(),
        suspect_logs: suspect_logs(opened),
        level_max: None,
    };
    let Joined { cluster, epoch } =
        join(&opened.metadata, &registration, &directory, readiness, fencing_timeout).await?;
    let replicas = opened.replicas.clone();
    let durable = tokio::task::spawn_blocking(move || {
        replicas.write_registration(&mut directory, &mut extra, cluster, epoch).map(|()| (directory, extra))
    });
    let (directory, extra) = durable
        .await
        .map_err(|error| StartError::Process(error.to_string()))?
        .map_err(StartError::Directory)?;
    // Only once the epoch is durable. Unfencing records it as being on disk, so after a crash a directory
    // with the old epoch would count as lost.
    opened.replicas.set_epoch(epoch);
    if registration.disk_epoch.is_some() {
        skip_producer_ids(&opened.metadata, &clock, readiness).await?;
    }
    Ok(Registered { directory, extra, epoch })
}

/// Unfences a broker that is alone in its cluster. The controller unfences all others.
pub(super) async fn unfence_if_alone(
    metadata: &Handle,
    registered: &Registered,
    readiness: &Readiness,
) -> Result<(), ProposeError> {
    let broker = registered.directory.meta().broker;
    loop {
        match cairn_quorum::unfence_if_single_broker(metadata, broker, registered.epoch, WAIT_LOG_INTERVAL)
            .await
        {
            Err(error) if may_succeed_later(&error) => report_wait(metadata, readiness, &error).await,
            result => return result,
        }
    }
}

/// Skips the producer ids that the quorum may have forgotten if this broker's disk went back.
async fn skip_producer_ids(
    metadata: &Handle,
    clock: &SharedClock,
    readiness: &Readiness,
) -> Result<(), ProposeError> {
    let (random, ..) = Uuid::new_v4().as_fields();
    loop {
        let skip = metadata.image().producer_id_skip(clock.machine_ms(), random);
        match metadata.propose(skip).await {
            Err(error) if may_succeed_later(&error) => report_wait(metadata, readiness, &error).await,
            result => return result.map(drop),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Waits until another process registers as this broker or the broker is removed, and returns the message for the
/// operator.
pub(super) async fn wait_until_replaced(metadata: &Handle, broker: BrokerId, epoch: BrokerEpoch) -> String {
    let is_replaced = |image: &Arc<ClusterState>| image.has_ended(broker, epoch);
    if metadata.watch().wait_for(is_replaced).await.is_err() {
        // The metadata is closed. `Node::failed` reports that through another branch.
        std::future::pending::<()>().await;
    }
    let image = metadata.image();
    if image.was_recovered_after(epoch) {
        return "the cluster was recovered while this broker ran, so this process is exiting: start it again"
            .into();
    }
    let Some(record) = image.broker(broker) else {
        return format!(
            "broker {broker} was removed from the cluster, so this process is exiting: start it again only if it \
             should rejoin"
        );
    };
    let address = record.endpoints.internal.as_deref().unwrap_or("an unknown address");
    format!(
        "another process has started as broker {broker}, at {address}, and replaced this one, which is exiting: run \
         only one, or give each its own --broker-id"
    )
}

/// The logs that recovery could not verify, and those known to be damaged.
fn suspect_logs(opened: &Stores) -> Vec<LogId> {
    let damaged = opened.replicas.status().store.damaged;
    let mut logs = opened.suspect_logs.clone();
    logs.extend(damaged.into_iter().map(|(log, _)| log));
    logs.sort_unstable();
    logs.dedup();
    logs
}

/// Joins the cluster. Waits indefinitely for the quorum, because the broker cannot serve without it. Waits for another
/// process with the same broker id only until that process's session would have expired.
async fn join(
    metadata: &Handle,
    registration: &Registration,
    directory: &DataDirectory,
    readiness: &Readiness,
    fencing_timeout: Duration,
) -> Result<Joined, StartError> {
    let known = directory.meta().cluster;
    let new = cairn_metadata::new_cluster_id(Uuid::new_v4());
    // One call takes this long if another process holds the broker id.
    let mut waited = WAIT_LOG_INTERVAL * 2;
    loop {
        match cairn_quorum::join(metadata, registration.clone(), known, new, WAIT_LOG_INTERVAL).await {
            Ok(joined) => return Ok(joined),
            Err(JoinError::Propose(error)) if may_succeed_later(&error) => {
                report_wait(metadata, readiness, &error).await;
            }
            Err(JoinError::Propose(error @ ProposeError::Rejected(Rejection::SessionActive { .. })))
                if waited <= fencing_timeout =>
            {
                waited += WAIT_LOG_INTERVAL * 2;
                report_wait(metadata, readiness, &error).await;
            }
            Err(JoinError::Propose(error)) => return Err(error.into()),
            Err(error @ JoinError::MetadataLost { .. }) => {
                return Err(StartError::Cluster(format!(
                    "{}: {error}: restore its directory \"metadata\" from a copy, or start with another --data-dir",
                    directory.path().display()
                )));
            }
            Err(error) => {
                return Err(StartError::Cluster(format!("{}: {error}", directory.path().display())));
            }
        }
    }
}

/// Logs what startup is waiting for, with advice, and sets it as the readiness phase.
pub(super) async fn report_wait(metadata: &Handle, readiness: &Readiness, error: &ProposeError) {
    let loss = metadata.quorum_loss().await;
    let is_forming = loss.as_ref().is_some_and(|loss| loss.formation_blocker.is_some());
    let cause = if is_forming { FailureCause::ClusterForming } else { FailureCause::WaitingForQuorum };
    let message = wait_message(loss, error);
    tracing::info!("{message}");
    readiness.set_waiting(message, cause);
}

fn wait_message(loss: Option<QuorumLoss>, error: &ProposeError) -> String {
    let cause = match (loss, error) {
        (Some(loss), _) => format!("{}. {}", loss.reason(), loss.advice()),
        // Registration is idempotent, so the operator need not check whether it was applied.
        (None, ProposeError::Unanswered) => "it has not responded yet".into(),
        (None, error) => error.to_string(),
    };
    format!("waiting for the quorum: {cause}")
}

fn may_succeed_later(error: &ProposeError) -> bool {
    error.retryable() || matches!(error, ProposeError::Unanswered)
}
