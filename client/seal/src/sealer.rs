//! The sealer: reads a topic as a `read_committed` consumer, and publishes a checkpoint of each partition that has grown.
//!
//! ```text
//! session ─┬─ reader: records ─► appender: leaves ─► store ─► checkpoints ─► witnesses (a task that outlives the session)
//!          ├─ group: membership and commits of the sealed offsets
//!          └─ topic: polls for added partitions and for a new topic id
//! ```
//!
//! A session starts from what is on disk. The sealer starts another one after a failure of the cluster or the group that affects all
//! partitions.
//!
//! Brokers never hold the key. The sealer starts a new tree rather than sign a fork, but not on a witness's word, because a
//! lying witness could force that. It cannot detect a truncation of offsets that retention or compaction has removed since.
//!
//! The sealer reads with a plain consumer, because a group consumer stops while its coordinator is unavailable. The group's
//! member only commits.
//!
//! A deposed leader looks like a truncation, and an outdated broker like a recreated topic. The sealer updates its routes
//! before it starts a tree for either.

mod appender;
mod group;
mod plan;
mod reader;
mod restored;
mod session;

use crate::{
    Event, SealError, SigningKey, Witness,
    disk::FileSystem,
    event::Reporter,
    store::Store,
    witness::{Checkpoints, Cosigner},
};
use appender::Appender;
use cairn_client::{AdminError, Client, ConsumeError, GroupError};
use std::{path::PathBuf, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    task::{JoinSet, block_in_place},
    time::sleep,
};

/// The pause after a failure that affects all partitions.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How long a sealer that has reached the end waits for its last cosignatures.
const END_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a sealer that was told to stop waits for its last commit, and then for its last cosignatures.
const STOP_TIMEOUT: Duration = Duration::from_secs(4);
/// The subject of a problem that ends a session.
const SEALING: &str = "sealing";

/// What to seal, and where to store the evidence.
#[derive(Debug)]
pub struct SealerOptions {
    /// The topic's name.
    pub topic: String,
    /// The evidence directory. Several topics can share one.
    pub dir: PathBuf,
    /// The key that signs the checkpoints.
    pub key: SigningKey,
    /// The witnesses that cosign them.
    pub witnesses: Vec<Witness>,
    /// The time between two checkpoints of a busy partition.
    pub interval: Duration,
    /// Whether to stop at the end offsets that the topic has at startup. Such a sealer fails instead of retrying.
    pub until_end: bool,
}

/// A sealer that holds the lock of its directory.
pub struct Sealer {
    topic: String,
    interval: Duration,
    until_end: bool,
    appender: Appender,
    cosigner: Option<Cosigner>,
    reporter: Arc<Reporter>,
    /// Whether a session has begun to read. From then on the sealer retries rejections too.
    has_started: bool,
}

/// Why a session ended early.
#[derive(Debug)]
enum Interruption {
    /// The cause may go away by itself.
    Retry(SealError),
    /// The cluster rejected a request, which is a mistake of the user if it happens at startup.
    Rejected(SealError),
    Fatal(SealError),
}

impl Sealer {
    /// Locks the topic's evidence and checks that it belongs to the key. `report` receives the sealer's events. Blocks.
    ///
    /// # Errors
    /// Fails if the directory is in use, is not writable or belongs to another key.
    pub fn open(
        options: SealerOptions,
        report: impl Fn(Event) + Send + Sync + 'static,
    ) -> Result<Self, SealError> {
        let SealerOptions { topic, dir, key, witnesses, interval, until_end } = options;
        let reporter = Reporter::new(report);
        let public_key = key.public_key().clone();
        let (checkpoints, latest) = watch::channel(Checkpoints::new());
        let cosigner =
            (!witnesses.is_empty()).then(|| Cosigner::new(witnesses, latest, Arc::clone(&reporter)));
        let cosigner = cosigner.transpose()?;
        let store = Store::open(Arc::new(FileSystem), Arc::new(key), &dir, &topic)?;
        let appender = Appender::new(store, public_key, checkpoints, Arc::clone(&reporter));
        Ok(Self { topic, interval, until_end, appender, cosigner, reporter, has_started: false })
    }

    /// Seals until `stop` becomes true, or until the end. Returns the number of records that it has sealed.
    ///
    /// The future blocks its thread while it writes, so it needs a multi-threaded runtime.
    ///
    /// # Errors
    /// Fails if the evidence is corrupt, a sync fails, another sealer takes over, or the cluster rejects the sealer at startup.
    pub async fn run(mut self, client: &Client, stop: watch::Receiver<bool>) -> Result<u64, SealError> {
        let mut tasks = JoinSet::new();
        if let Some(cosigner) = self.cosigner.take() {
            tasks.spawn(cosigner.run());
        }
        loop {
            let outcome = match block_in_place(|| self.appender.load()) {
                Ok(()) => Box::pin(self.session(client, &stop)).await,
                Err(error) => Err(error.into()),
            };
            match outcome {
                Ok(()) => break,
                Err(Interruption::Fatal(error)) => return Err(error),
                Err(Interruption::Rejected(error)) if !self.has_started => return Err(error),
                Err(Interruption::Retry(error) | Interruption::Rejected(error)) if self.until_end => {
                    return Err(error);
                }
                Err(Interruption::Retry(error) | Interruption::Rejected(error)) => {
                    self.reporter.problem(SEALING, error)
                }
            }
            tokio::select! {
                () = sleep(RETRY_INTERVAL) => {}
                () = stopped(&stop) => break,
            }
        }
        let records = self.appender.records();
        self.appender.close();
        if finish(tasks.join_next(), &stop).await.is_none() {
            let reason = "the witnesses did not cosign the last checkpoints in time".to_owned();
            self.reporter.report(Event::Warning { reason });
        }
        Ok(records)
    }
}

/// Waits for the sealer's last work. Returns `None` after [`END_TIMEOUT`], or [`STOP_TIMEOUT`] after a request to stop.
async fn finish<T>(work: impl Future<Output = T>, stop: &watch::Receiver<bool>) -> Option<T> {
    tokio::select! {
        done = work => Some(done),
        () = sleep(END_TIMEOUT) => None,
        () = async { stopped(stop).await; sleep(STOP_TIMEOUT).await } => None,
    }
}

async fn stopped(stop: &watch::Receiver<bool>) {
    if stop.clone().wait_for(|stop| *stop).await.is_err() {
        std::future::pending().await
    }
}

impl Interruption {
    fn retry(reason: impl Into<String>) -> Self {
        Self::Retry(SealError::Cluster(reason.into()))
    }
}

impl From<SealError> for Interruption {
    fn from(error: SealError) -> Self {
        if matches!(error, SealError::Io { .. }) { Self::Retry(error) } else { Self::Fatal(error) }
    }
}

impl From<AdminError> for Interruption {
    fn from(error: AdminError) -> Self {
        match error {
            AdminError::UnknownTopic { .. } | AdminError::Rejected { retryable: false, .. } => {
                Self::Rejected(error.into())
            }
            _ => Self::Retry(error.into()),
        }
    }
}

impl From<ConsumeError> for Interruption {
    fn from(error: ConsumeError) -> Self {
        match error {
            ConsumeError::Group(GroupError::Fenced { group }) => Self::Fatal(SealError::Replaced { group }),
            ConsumeError::Closed | ConsumeError::Group(GroupError::Closed) => Self::Fatal(error.into()),
            _ if error.retryable() => Self::Retry(error.into()),
            _ => Self::Rejected(error.into()),
        }
    }
}

impl From<GroupError> for Interruption {
    fn from(error: GroupError) -> Self {
        ConsumeError::Group(error).into()
    }
}
