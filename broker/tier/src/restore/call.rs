//! What the operator's calls share: errors, progress, parts of their reports, and retries.

use crate::{context::Context, error::TierError, health::Fault};
use cairn_base::ids::{ClusterId, Offset, TopicPartition};
use cairn_metadata::{Command, ProposeError};
use cairn_objects::{Error, ErrorKind};
use std::{
    ops::Range,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// How many partitions a call works on at once.
pub(super) const PARTITIONS_IN_FLIGHT: usize = 8;
/// The most partitions in one command.
pub(super) const PARTITIONS_PER_COMMAND: usize = 1000;
/// How often a call tries a step before it fails.
pub(super) const ATTEMPTS: u32 = 4;
/// How long a call waits for a new cluster to create its marker.
const MARKER_TIMEOUT: Duration = Duration::from_secs(10);
const IMAGE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Why a call failed. No message names a topic.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The store cannot be used.
    #[error(transparent)]
    Store(#[from] TierError),
    /// The metadata cannot be changed.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The call does not apply to this cluster or store.
    #[error("{0}")]
    Rejected(String),
}

/// The progress of a call's current step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// What is being counted.
    pub step: &'static str,
    /// The count so far.
    pub done: u64,
    /// The count at which the step ends.
    pub total: u64,
}

/// Receives the progress of a call.
pub type OnProgress<'a> = &'a (dyn Fn(Progress) + Sync);

/// Offsets of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionRange {
    /// The partition.
    pub partition: TopicPartition,
    /// The offsets.
    pub offsets: Range<Offset>,
}

/// A missing, archived or corrupt object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The object's name.
    pub object: String,
    /// Whether it is missing or archived. Otherwise it is corrupt.
    pub is_missing: bool,
    /// Whether it is in an archive storage class, from which the operator can restore it.
    pub is_archived: bool,
    /// The records that it makes unreadable; `None` for a backup of the metadata.
    pub range: Option<PartitionRange>,
}

/// Fails if any of the objects is archived.
pub(super) fn check_none_archived(damaged: &[Damage]) -> Result<(), TierError> {
    let archived = || damaged.iter().filter(|damage| damage.is_archived);
    let Some(first) = archived().next() else { return Ok(()) };
    let count = archived().count();
    let message = format!(
        "{} is archived (archived objects: {count}, missing or corrupt ones: {}): restore the objects from their archive \
         storage class, remove the bucket's rule that archives them, and repeat the command",
        first.object,
        damaged.len() - count
    );
    Err(Error::new(ErrorKind::Archived, message).into())
}

/// Counts the progress of one step.
pub(super) struct Counter<'a> {
    on_progress: OnProgress<'a>,
    step: &'static str,
    done: AtomicU64,
    total: u64,
}

impl<'a> Counter<'a> {
    pub(super) fn new(on_progress: OnProgress<'a>, step: &'static str, total: u64) -> Self {
        on_progress(Progress { step, done: 0, total });
        Self { on_progress, step, done: AtomicU64::new(0), total }
    }

    pub(super) fn add(&self, count: u64) {
        let done = self.done.fetch_add(count, Ordering::Relaxed) + count;
        (self.on_progress)(Progress { step: self.step, done, total: self.total.max(done) });
    }
}

/// Repeats a request that the store fails, a few times. A missing, archived or corrupt object is final.
pub(super) async fn retry<T, E, F>(context: &Context, request: impl Fn() -> F) -> Result<T, TierError>
where
    E: Into<TierError>,
    F: Future<Output = Result<T, E>>,
{
    for failures in 1..ATTEMPTS {
        match request().await.map_err(Into::into) {
            Err(TierError::Store(error)) if error.kind() != ErrorKind::Archived => {}
            result => return result,
        }
        context.host.sleep(context.options.backoff(failures)).await;
    }
    request().await.map_err(Into::into)
}

/// Turns the error of a missing or corrupt object into `None`.
pub(super) fn if_intact<T>(result: Result<T, TierError>) -> Result<Option<T>, TierError> {
    match result {
        Err(TierError::Corrupt { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// Downloads an object, unless it does not exist.
pub(super) async fn get(context: &Context, name: &str) -> Result<Option<bytes::Bytes>, TierError> {
    let request =
        || async { context.store.get(name).await.map_err(|error| TierError::of_download(name, error)) };
    if_intact(retry(context, request).await)
}

/// Checks that this broker's store is the cluster's, and returns the cluster's id.
pub(super) async fn check_store(context: &Context) -> Result<ClusterId, TierError> {
    wait_for_marker(context).await;
    retry(context, || context.check_marker()).await?;
    context.host.image().cluster.ok_or(TierError::NoStore)
}

/// Like [`check_store`], but a cluster that cannot write its marker passes.
pub(super) async fn check_readable(context: &Context) -> Result<ClusterId, TierError> {
    if !matches!(context.health.snapshot().fault, Some((Fault::Denied, _))) {
        wait_for_marker(context).await;
    }
    recheck_store(context).await?;
    context.host.image().cluster.ok_or(TierError::NoStore)
}

async fn wait_for_marker(context: &Context) {
    let started = context.clock.now();
    while !context.host.image().tiering.has_store() && context.clock.now().since(started) < MARKER_TIMEOUT {
        context.host.sleep(context.options.poll_interval).await;
    }
}

/// Checks the marker after a search, because a folder that was unmounted meanwhile looks empty. A copy from before the
/// cluster had a store knows no marker, and passes.
pub(super) async fn recheck_store(context: &Context) -> Result<(), TierError> {
    if context.host.image().tiering.store.is_none() {
        return Ok(());
    }
    retry(context, || context.check_marker()).await
}

/// Proposes a command that may apply twice, and waits until this broker's image has it.
pub(crate) async fn commit(context: &Context, command: Command) -> Result<(), ProposeError> {
    let mut failures = 0;
    let index = loop {
        failures += 1;
        match context.host.propose(command.clone()).await {
            Ok(committed) => break committed.index,
            Err(error) if failures == ATTEMPTS || matches!(error, ProposeError::Rejected(_)) => {
                return Err(error);
            }
            Err(_) => context.host.sleep(context.options.backoff(failures)).await,
        }
    };
    while context.host.image().index < index {
        context.host.sleep(IMAGE_POLL_INTERVAL).await;
    }
    Ok(())
}
