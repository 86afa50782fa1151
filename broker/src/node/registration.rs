//! A process life begins: the cluster gets its identity at the first start, the broker its epoch at every start. The epoch
//! is durable on disk before the broker acts on it. Where others decide too, a start waits for them, and says so.

use super::{StartError, stores::Opened};
use crate::{
    disk::{DataDirectory, DirectoryError, LastShutdown},
    ids::{BrokerEpoch, BrokerId, ClusterId, IncarnationId, LogId},
    metadata::{
        self, ClusterState, Endpoints, Handle, JoinError, Joined, ProposeError, Registration, Rejection,
    },
    service::{Phase, Readiness},
};
use std::{sync::Arc, time::Duration};
use uuid::Uuid;

/// A start that waits for the quorum says so this often.
pub(super) const SAY_EVERY: Duration = Duration::from_secs(5);

/// The broker is registered and may lead.
pub(super) struct Registered {
    pub(super) directory: DataDirectory,
    pub(super) epoch: BrokerEpoch,
    /// The image that says so.
    pub(super) image: Arc<ClusterState>,
}

/// What a broker says of itself, and what its directory says.
pub(super) struct Arrival {
    pub(super) directory: DataDirectory,
    pub(super) last: LastShutdown,
    pub(super) endpoints: Endpoints,
    pub(super) rack: Option<String>,
    /// A process that was this broker before, and has died, is missed after so long.
    pub(super) session_timeout: Duration,
}

/// Forms the cluster if need be, registers, makes the epoch durable, and leaves the fence.
pub(super) async fn register(
    opened: &Opened,
    arrival: Arrival,
    readiness: &Readiness,
) -> Result<Registered, StartError> {
    let Arrival { mut directory, last, endpoints, rack, session_timeout } = arrival;
    let broker = directory.meta().broker;
    let registration = Registration {
        broker,
        follows: None,
        incarnation: IncarnationId(Uuid::new_v4()),
        endpoints,
        rack,
        directories: vec![directory.meta().directory],
        clean_epoch: match last {
            LastShutdown::Clean(clean) => Some(clean.broker_epoch),
            LastShutdown::Unclean | LastShutdown::Damaged(_) => None,
        },
        disk_epoch: directory.broker_epoch().map_err(StartError::Directory)?,
        boot_id: opened.boot_id.clone(),
        suspect_logs: suspect_logs(opened),
        level_max: None,
    };
    let Joined { cluster, epoch } =
        join(&opened.metadata, &registration, &directory, readiness, session_timeout).await?;
    let replicas = opened.replicas.clone();
    let durable = tokio::task::spawn_blocking(move || {
        let written = replicas.with_reserve(|| match directory.write_registration(cluster, epoch) {
            Err(DirectoryError::Disk(error)) => Err(error),
            other => Ok(other),
        });
        written.map_err(DirectoryError::Disk)??;
        Ok(directory)
    });
    let directory = durable
        .await
        .map_err(|error| StartError::Process(error.to_string()))?
        .map_err(StartError::Directory)?;
    opened.replicas.set_epoch(epoch);
    loop {
        match metadata::enter(&opened.metadata, broker, epoch, SAY_EVERY).await {
            Err(error) if may_succeed_later(&error) => {
                tell_wait(&opened.metadata, readiness, &error).await;
            }
            entered => break entered?,
        }
    }
    Ok(Registered { directory, epoch, image: opened.metadata.image() })
}

/// Returns once another process has registered as this broker, or the broker was removed, with what to say of it.
pub(super) async fn replaced(metadata: &Handle, broker: BrokerId, epoch: BrokerEpoch) -> String {
    let is_replaced = |image: &Arc<ClusterState>| image.has_ended(broker, epoch);
    if metadata.watch().wait_for(is_replaced).await.is_err() {
        // The metadata is closed: whoever waits for its end hears of that.
        std::future::pending::<()>().await;
    }
    let image = metadata.image();
    if image.was_recovered_after(epoch) {
        return "the cluster was recovered while this broker ran, so this process ends: start it again"
            .into();
    }
    let Some(record) = image.broker(broker) else {
        return format!(
            "broker {broker} was removed from the cluster, so this process ends: start it again only if it is to join anew"
        );
    };
    let address = record.endpoints.internal.as_deref().unwrap_or("an unknown address");
    format!(
        "another process has started as broker {broker}, at {address}, and has taken its place, so this one ends: let only one run, or give each its own --broker-id"
    )
}

/// What recovery could not vouch for, and what is known to be damaged.
fn suspect_logs(opened: &Opened) -> Vec<LogId> {
    let damaged = opened.replicas.status().store.damaged;
    let mut logs = opened.suspect_logs.clone();
    logs.extend(damaged.into_iter().map(|(log, _)| log));
    logs.sort_unstable();
    logs.dedup();
    logs
}

/// As long as it takes: without the quorum there is nothing to serve. Only who has the broker's number already is waited for no longer
/// than until it would have been missed.
async fn join(
    metadata: &Handle,
    registration: &Registration,
    directory: &DataDirectory,
    readiness: &Readiness,
    session_timeout: Duration,
) -> Result<Joined, StartError> {
    let (known, new) = (directory.meta().cluster, ClusterId(Uuid::new_v4()));
    // One call takes so long where there is another process.
    let mut waited = SAY_EVERY * 2;
    loop {
        match metadata::join(metadata, registration.clone(), known, new, SAY_EVERY).await {
            Ok(joined) => return Ok(joined),
            Err(JoinError::Propose(error)) if may_succeed_later(&error) => {
                tell_wait(metadata, readiness, &error).await;
            }
            Err(JoinError::Propose(error @ ProposeError::Rejected(Rejection::SessionActive { .. })))
                if waited <= session_timeout =>
            {
                waited += SAY_EVERY * 2;
                tell_wait(metadata, readiness, &error).await;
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

/// Says what a start waits for, and what to do about it.
async fn tell_wait(metadata: &Handle, readiness: &Readiness, error: &ProposeError) {
    let why = match (metadata.quorum_loss().await, error) {
        (Some(loss), _) => format!("{}. {}", loss.reason(), loss.advice()),
        // A registration can be repeated: nobody has to look whether it was made.
        (None, ProposeError::Unanswered) => "it has not answered yet".into(),
        (None, error) => error.to_string(),
    };
    let what = format!("waiting for the quorum: {why}");
    tracing::info!("{what}");
    readiness.set(Phase::Starting(what.into()));
}

fn may_succeed_later(error: &ProposeError) -> bool {
    error.retryable() || matches!(error, ProposeError::Unanswered)
}
