//! How a broker's process life begins and ends, as the cluster sees it: it registers until it is let in, and takes its leave
//! until others have taken over. What must be on disk in between is its caller's duty.

use super::{
    Command, Committed, Handle, Heartbeats, Outcome, ProposeError, Registration, Rejection,
    recovery::Generation,
};
use crate::ids::{BrokerEpoch, BrokerId, ClusterId};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Before the next attempt.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// A registration that was accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Joined {
    /// The cluster.
    pub cluster: ClusterId,
    /// This process life's. It must be durable on disk before the broker acts on it.
    pub epoch: BrokerEpoch,
}

/// Why a broker does not get in.
#[derive(Clone, Debug, thiserror::Error)]
pub enum JoinError {
    /// The directory belongs to a cluster of which the metadata knows nothing.
    #[error("this directory belongs to cluster {known}, but its metadata is empty")]
    MetadataLost {
        /// As the directory says.
        known: ClusterId,
    },
    /// The directory belongs to another cluster.
    #[error(
        "this directory belongs to cluster {known}, the quorum is that of cluster {found}: start with another --data-dir"
    )]
    OtherCluster {
        /// As the directory says.
        known: ClusterId,
        /// As the quorum says.
        found: ClusterId,
    },
    /// The voters that this broker reaches are from before a recovery that its directory has seen.
    #[error(
        "this directory belongs to generation {known} of the cluster, but the quorum is still in generation {found}: stop the voters that run on old directories (docs/recovery.md)"
    )]
    OlderQuorum {
        /// The generation of the directory's last registration.
        known: Generation,
        /// The generation of the quorum.
        found: Generation,
    },
    /// The metadata said no, or nothing.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// Registers, and forms the cluster if there is none; `known` is the cluster that the data directory belongs to, `new` a
/// random identity. Repeats what may succeed later until `patience` is over: the same incarnation keeps its epoch.
///
/// # Errors
/// See [`JoinError`].
pub async fn join(
    metadata: &Handle,
    registration: Registration,
    known: Option<ClusterId>,
    new: ClusterId,
    patience: Duration,
) -> Result<Joined, JoinError> {
    if let Some(known) = known {
        compare_cluster(metadata, known, patience).await?;
        compare_generation(metadata, registration.disk_epoch, patience).await?;
    }
    let attempt = || try_to_join(metadata, registration.clone(), known.is_none(), new);
    let registered = match repeat(attempt, patience).await {
        // The quorum may have come together a moment ago: it gets its time to see that the other process is gone.
        Err(ProposeError::Rejected(Rejection::SessionActive { .. })) => repeat(attempt, patience).await,
        registered => registered,
    };
    let committed = registered?;
    let Outcome::Registered { epoch } = committed.outcome else {
        unreachable!("a registration was answered with {:?}", committed.outcome)
    };
    Ok(Joined { cluster: metadata.image().cluster.unwrap_or(new), epoch })
}

/// Before anything is registered: the other cluster may have a broker with this number.
async fn compare_cluster(metadata: &Handle, known: ClusterId, patience: Duration) -> Result<(), JoinError> {
    if metadata.image().cluster.is_none() {
        // This broker may not have heard of it yet. Whatever the quorum answers, the image is there with it; this asks for nothing.
        let asked = repeat(|| metadata.propose(Command::AllocateProducerIds { count: 0 }), patience).await;
        match asked {
            Err(ProposeError::Rejected(Rejection::NotFormed)) => {
                return Err(JoinError::MetadataLost { known });
            }
            asked => asked?,
        };
    }
    match metadata.image().cluster.filter(|found| *found != known) {
        Some(found) => Err(JoinError::OtherCluster { known, found }),
        None => Ok(()),
    }
}

/// A broker of a recovered cluster must not register with old voters that have formed a quorum again.
async fn compare_generation(
    metadata: &Handle,
    disk_epoch: Option<BrokerEpoch>,
    patience: Duration,
) -> Result<(), JoinError> {
    let known = Generation::of(disk_epoch.map_or(0, BrokerEpoch::get));
    let mut images = metadata.watch();
    // The first image may come from a single stale voter. A timeout is handled below.
    let _ = timeout(patience, images.wait_for(|image| Generation::of(image.index.get()) >= known)).await;
    match Generation::of(metadata.image().index.get()) {
        found if found < known => Err(JoinError::OlderQuorum { known, found }),
        _ => Ok(()),
    }
}

async fn try_to_join(
    metadata: &Handle,
    mut registration: Registration,
    may_form: bool,
    new: ClusterId,
) -> Result<Committed, ProposeError> {
    let known = metadata.image().broker(registration.broker).map(|record| record.epoch);
    registration.follows = Some(known.unwrap_or(BrokerEpoch(0)));
    if metadata.image().cluster.is_some() || !may_form {
        return register(metadata, registration).await;
    }
    let form = metadata.propose(Command::FormCluster { cluster: new });
    // In this order, and without waiting in between: they share a sync.
    let (formed, registered) = tokio::join!(biased; form, register(metadata, registration.clone()));
    match (formed, registered) {
        // Overtaken on the way to the quorum.
        (Ok(_), Err(ProposeError::Rejected(Rejection::NotFormed))) => register(metadata, registration).await,
        // Another broker was first.
        (Ok(_) | Err(ProposeError::Rejected(Rejection::AlreadyFormed)), registered) => registered,
        (Err(error), _) => Err(error),
    }
}

/// Follows the life before, whichever that was: who asks is alive.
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
            answer => return answer,
        }
    }
}

/// Lets a registered broker lead, once its epoch is durable on its disk. Where there are others, the controller does that: as soon
/// as the broker's heartbeats say that it acts on its registration. Nothing is waited for then.
///
/// # Errors
/// The metadata said no, or nothing until `patience` was over.
pub async fn enter(
    metadata: &Handle,
    broker: BrokerId,
    epoch: BrokerEpoch,
    patience: Duration,
) -> Result<(), ProposeError> {
    if metadata.image().brokers.len() > 1 {
        return Ok(());
    }
    repeat(|| metadata.propose(Command::UnfenceBroker { broker, epoch }), patience).await.map(|_| ())
}

/// Takes this broker's leave: others lead what it led, and all of them know it. Then its clients have somewhere to go, and the
/// process may end. Does nothing for a broker alone.
///
/// # Errors
/// The metadata said no, or nothing, until `patience` was over: clients will notice the end as they notice a crash.
pub async fn drain(
    metadata: &Handle,
    heartbeats: &Heartbeats,
    broker: BrokerId,
    epoch: BrokerEpoch,
    patience: Duration,
) -> Result<(), DrainError> {
    if metadata.image().brokers.len() < 2 {
        return Ok(());
    }
    let leave = async {
        let begun = repeat(|| metadata.propose(Command::BeginShutdown { broker, epoch }), patience).await?;
        let mut applied = heartbeats.applied_everywhere();
        match applied.wait_for(|applied| *applied >= begun.index).await {
            Ok(_) => Ok(()),
            Err(_) => Err(DrainError::NotEverywhere),
        }
    };
    timeout(patience, leave).await.unwrap_or(Err(DrainError::NotEverywhere))
}

/// Why a leave was not taken in good order.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DrainError {
    /// It did not begin.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// Others lead, but not every broker has said that it knows.
    #[error("not every broker has said in time that it knows the new leaders")]
    NotEverywhere,
}

/// Until it succeeds, cannot succeed, or `patience` is over.
async fn repeat<F: Future<Output = Result<Committed, ProposeError>>>(
    attempt: impl Fn() -> F,
    patience: Duration,
) -> Result<Committed, ProposeError> {
    let mut last = ProposeError::Unanswered;
    let attempts = async {
        loop {
            match attempt().await {
                Err(error) if may_succeed_later(&error) => {
                    tracing::debug!("proposing again: {error}");
                    last = error;
                }
                result => return result,
            }
            sleep(RETRY_AFTER).await;
        }
    };
    let result = timeout(patience, attempts).await;
    result.unwrap_or(Err(last))
}

/// Also what may have succeeded: these commands can be repeated.
fn may_succeed_later(error: &ProposeError) -> bool {
    match error {
        ProposeError::Rejected(rejection) => matches!(rejection, Rejection::SessionActive { .. }),
        ProposeError::Unanswered => true,
        other => other.retryable(),
    }
}
