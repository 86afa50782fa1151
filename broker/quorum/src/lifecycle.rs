//! A broker's registration and controlled shutdown. At startup it retries registering until it is accepted; at shutdown
//! it waits until other brokers have taken over. The caller is responsible for the disk writes between these steps.

use crate::{Handle, Heartbeats};
use cairn_base::ids::{BrokerEpoch, BrokerId, ClusterId};
use cairn_metadata::ProposeError;
use cairn_metadata::{Command, Committed, Generation, Outcome, Registration, Rejection};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The delay between attempts.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// A registration that was accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Joined {
    /// The cluster id.
    pub cluster: ClusterId,
    /// This incarnation's broker epoch. It must be durable on disk before the broker acts on it.
    pub epoch: BrokerEpoch,
}

/// Why a broker could not join the cluster.
#[derive(Clone, Debug, thiserror::Error)]
pub enum JoinError {
    /// The directory belongs to a cluster, but the metadata is empty.
    #[error("this directory belongs to cluster {known}, but its metadata is empty")]
    MetadataLost {
        /// The cluster id in the directory.
        known: ClusterId,
    },
    /// The directory belongs to another cluster.
    #[error(
        "this directory belongs to cluster {known}, the quorum is that of cluster {found}: start with another --data-dir"
    )]
    OtherCluster {
        /// The cluster id in the directory.
        known: ClusterId,
        /// The quorum's cluster id.
        found: ClusterId,
    },
    /// The voters that this broker reaches are from before a recovery that its directory has seen.
    #[error(
        "this directory belongs to generation {known} of the cluster, but the quorum is still in generation {found}: stop the voters that run on old directories (docs/operate/lost-quorum.md)"
    )]
    OlderQuorum {
        /// The generation of the directory's last registration.
        known: Generation,
        /// The generation of the quorum.
        found: Generation,
    },
    /// The proposal was rejected or failed.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// Registers the broker, and forms the cluster if none exists. `known` is the data directory's cluster id, and `new_cluster` is
/// a random id for a new cluster. Retries transient errors until `max_wait` expires; a retry keeps the same epoch.
///
/// # Errors
/// See [`JoinError`].
pub async fn join(
    metadata: &Handle,
    registration: Registration,
    known: Option<ClusterId>,
    new_cluster: ClusterId,
    max_wait: Duration,
) -> Result<Joined, JoinError> {
    if let Some(known) = known {
        check_cluster_id(metadata, known, max_wait).await?;
        check_generation(metadata, registration.disk_epoch, max_wait).await?;
    }
    let attempt = || try_to_join(metadata, registration.clone(), known.is_none(), new_cluster);
    let registered = match retry(attempt, max_wait).await {
        // The quorum may have only just formed. Give it a full timeout to detect that the other process has exited.
        Err(ProposeError::Rejected(Rejection::SessionActive { .. })) => retry(attempt, max_wait).await,
        registered => registered,
    };
    let committed = registered?;
    let Outcome::Registered { epoch } = committed.outcome else {
        unreachable!("a registration was answered with {:?}", committed.outcome)
    };
    Ok(Joined { cluster: metadata.image().cluster.unwrap_or(new_cluster), epoch })
}

/// Checks the cluster id before registering, because a different cluster may have a broker with the same id.
async fn check_cluster_id(metadata: &Handle, known: ClusterId, max_wait: Duration) -> Result<(), JoinError> {
    if metadata.image().cluster.is_none() {
        // The image may just be stale. Propose a no-op: whatever the response, the image has caught up by then.
        let probed = retry(|| metadata.propose(Command::AllocateProducerIds { count: 0 }), max_wait).await;
        match probed {
            Err(ProposeError::Rejected(Rejection::NotFormed)) => {
                return Err(JoinError::MetadataLost { known });
            }
            probed => probed?,
        };
    }
    match metadata.image().cluster.filter(|found| *found != known) {
        Some(found) => Err(JoinError::OtherCluster { known, found }),
        None => Ok(()),
    }
}

/// A broker of a recovered cluster must not register with old voters that have formed a quorum again.
async fn check_generation(
    metadata: &Handle,
    disk_epoch: Option<BrokerEpoch>,
    max_wait: Duration,
) -> Result<(), JoinError> {
    let known = Generation::of(disk_epoch.map_or(0, BrokerEpoch::get));
    let mut images = metadata.watch();
    // The first image may come from a single stale voter. A timeout is handled below.
    let _ = timeout(max_wait, images.wait_for(|image| Generation::of(image.index.get()) >= known)).await;
    match Generation::of(metadata.image().index.get()) {
        found if found < known => Err(JoinError::OlderQuorum { known, found }),
        _ => Ok(()),
    }
}

async fn try_to_join(
    metadata: &Handle,
    mut registration: Registration,
    may_form: bool,
    new_cluster: ClusterId,
) -> Result<Committed, ProposeError> {
    let known = metadata.image().broker(registration.broker).map(|record| record.epoch);
    registration.follows = Some(known.unwrap_or(BrokerEpoch(0)));
    if metadata.image().cluster.is_some() || !may_form {
        return register(metadata, registration).await;
    }
    let form = metadata.propose(Command::FormCluster { cluster: new_cluster });
    // Propose both in this order without waiting in between, so that they share a sync.
    let (formed, registered) = tokio::join!(biased; form, register(metadata, registration.clone()));
    match (formed, registered) {
        // The registration overtook `FormCluster` on the way to the quorum.
        (Ok(_), Err(ProposeError::Rejected(Rejection::NotFormed))) => register(metadata, registration).await,
        // `AlreadyFormed` means that another broker formed the cluster first.
        (Ok(_) | Err(ProposeError::Rejected(Rejection::AlreadyFormed)), registered) => registered,
        (Err(error), _) => Err(error),
    }
}

/// Registers as the successor of whichever incarnation is registered. That is safe because this process is alive.
async fn register(metadata: &Handle, mut registration: Registration) -> Result<Committed, ProposeError> {
    let level_max = || metadata.image().level_to_register(metadata.level_limit());
    loop {
        registration.level_max = level_max();
        match metadata.propose(Command::RegisterBroker(registration.clone())).await {
            Err(ProposeError::Rejected(Rejection::RegisteredMeanwhile { epoch, .. })) => {
                registration.follows = Some(epoch);
            }
            // The cluster's level is higher than this broker's image showed. The image has caught up with the rejection.
            Err(ProposeError::Rejected(_)) if registration.level_max != level_max() => {}
            result => return result,
        }
    }
}

/// Unfences a single broker once its epoch is durable on disk. In a multi-broker cluster it returns at once: the
/// controller unfences the broker when its heartbeats show that it has applied its registration.
///
/// # Errors
/// The proposal was rejected, or did not succeed within `max_wait`.
pub async fn unfence_if_single_broker(
    metadata: &Handle,
    broker: BrokerId,
    epoch: BrokerEpoch,
    max_wait: Duration,
) -> Result<(), ProposeError> {
    if metadata.image().brokers.len() > 1 {
        return Ok(());
    }
    retry(|| metadata.propose(Command::UnfenceBroker { broker, epoch }), max_wait).await.map(|_| ())
}

/// Performs a controlled shutdown: returns once other brokers lead this broker's partitions and all brokers know it.
/// Clients can then be redirected and the process may exit. Does nothing for a single broker.
///
/// # Errors
/// The handover was rejected or did not finish within `max_wait`. Clients will see the exit as a crash.
pub async fn controlled_shutdown(
    metadata: &Handle,
    heartbeats: &Heartbeats,
    broker: BrokerId,
    epoch: BrokerEpoch,
    max_wait: Duration,
) -> Result<(), ControlledShutdownError> {
    if metadata.image().brokers.len() < 2 {
        return Ok(());
    }
    let handover = async {
        let committed =
            retry(|| metadata.propose(Command::BeginShutdown { broker, epoch }), max_wait).await?;
        let mut applied = heartbeats.applied_everywhere();
        match applied.wait_for(|applied| *applied >= committed.index).await {
            Ok(_) => Ok(()),
            Err(_) => Err(ControlledShutdownError::Unconfirmed),
        }
    };
    timeout(max_wait, handover).await.unwrap_or(Err(ControlledShutdownError::Unconfirmed))
}

/// Why a controlled shutdown did not complete.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ControlledShutdownError {
    /// The shutdown could not be started.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// Leadership has moved, but not every broker has confirmed that it applied the change.
    #[error("not every broker confirmed the new leaders in time")]
    Unconfirmed,
}

/// Retries until the attempt succeeds, fails permanently, or `max_wait` expires.
async fn retry<F: Future<Output = Result<Committed, ProposeError>>>(
    attempt: impl Fn() -> F,
    max_wait: Duration,
) -> Result<Committed, ProposeError> {
    let mut last = ProposeError::Unanswered;
    let attempts = async {
        loop {
            match attempt().await {
                Err(error) if is_retryable(&error) => {
                    tracing::debug!("proposing again: {error}");
                    last = error;
                }
                result => return result,
            }
            sleep(RETRY_DELAY).await;
        }
    };
    let result = timeout(max_wait, attempts).await;
    result.unwrap_or(Err(last))
}

/// Includes unknown outcomes, because these commands are idempotent.
fn is_retryable(error: &ProposeError) -> bool {
    match error {
        ProposeError::Rejected(rejection) => matches!(rejection, Rejection::SessionActive { .. }),
        ProposeError::Unanswered => true,
        other => other.retryable(),
    }
}
