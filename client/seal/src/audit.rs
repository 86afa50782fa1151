//! What an auditor does: [`verify`] a topic, [`prove`] one record, and [check](Proof::check) a proof.
//!
//! The auditor trusts the sealer's public key, the witnesses' keys and its own saved checkpoints. It does not trust the brokers or the
//! evidence directory: it takes a tree's topic, partition, first offset and generation from the signed origin, authenticates every
//! tile, and computes every leaf from the record.
//!
//! Invariant: an audit reports a difference only if it has read the topic by current metadata. A cut-off broker may lack a topic or
//! a partition, or still serve a topic that was recreated. The leaders prove their log ends themselves.

mod compare;
mod proof;
mod prove;
mod quorum;
mod report;
mod scan;
#[cfg(test)]
mod tests;
mod trees;

pub use proof::{Proof, ProvenRecord};
pub use prove::prove;
pub use quorum::Quorum;
pub use report::{Finding, Kind, PartitionReport, Report, TreeReport};
pub use scan::verify;

use crate::{PublicKey, SealError};
use cairn_client::{AdminError, Client, ConsumeError, Consumer, RecordRun};
use std::{path::PathBuf, time::Duration};

/// A consumer retries indefinitely, and a broker can report offsets that it never serves.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// What to verify, and whom to trust.
#[derive(Clone, Debug)]
pub struct VerifyOptions {
    /// The topic name.
    pub topic: String,
    /// The evidence directory.
    pub dir: PathBuf,
    /// The sealer's public key.
    pub key: PublicKey,
    /// The cosignatures that every tree needs.
    pub quorum: Quorum,
    /// A directory of saved checkpoints, which the evidence must extend.
    pub since: Option<PathBuf>,
    /// Where to save the checkpoints if the topic passes. The evidence must extend those that are already there.
    pub save: Option<PathBuf>,
    /// Which findings pass.
    pub policy: Policy,
}

/// Which findings pass, and how many a report lists.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// Records may be missing where the log is compacted.
    pub compacted: bool,
    /// The sealer may have replaced trees up to this time, in Unix milliseconds.
    pub accept_loss_until_ms: Option<u64>,
    /// No offset may have been removed, even by retention.
    pub forbid_removal: bool,
    /// The most ranges that a report lists for each partition and kind. It counts the others.
    pub ranges_max: usize,
}

/// An audit could not be completed, or a record cannot be proved.
#[derive(Debug, thiserror::Error)]
pub enum AuditError {
    /// A file cannot be read or written, or an argument is invalid.
    #[error(transparent)]
    Seal(#[from] SealError),
    /// The topic's partitions or offsets are not available.
    #[error(transparent)]
    Admin(#[from] AdminError),
    /// The topic cannot be read.
    #[error(transparent)]
    Consume(#[from] ConsumeError),
    /// The brokers stopped sending records.
    #[error("received no records of {topic}/{partition} at offset {offset} for {} s", READ_TIMEOUT.as_secs())]
    Stalled {
        /// The topic name.
        topic: String,
        /// One of the partitions that have records left to read.
        partition: u32,
        /// Its next offset.
        offset: i64,
    },
    /// The evidence has no record at the offset to prove, or the log starts after it.
    #[error("{0}")]
    NotSealed(String),
    /// The record to prove is not the sealed one.
    #[error("{0}")]
    Mismatch(String),
    /// The audit has found a difference, which outdated metadata could explain.
    #[error("cannot decide: the audit found a difference, but the brokers' metadata may be outdated ({0})")]
    Unconfirmed(String),
}

/// Updates the client's routes. Returns the error that must replace a difference, if they may still be outdated.
async fn sync_routes(client: &Client, topic: &str) -> Option<AuditError> {
    let reason = match Box::pin(client.admin().sync_routes(topic)).await {
        Ok(true) => return None,
        Ok(false) => "no reachable broker has a quorum".to_owned(),
        Err(error) => error.to_string(),
    };
    Some(AuditError::Unconfirmed(reason))
}

/// Returns the consumer's next run, or `None` after [`READ_TIMEOUT`].
async fn next_run(consumer: &mut Consumer) -> Option<Result<RecordRun, ConsumeError>> {
    let next = tokio::time::timeout(READ_TIMEOUT, consumer.next_batch()).await.ok()?;
    Some(next.unwrap_or(Err(ConsumeError::Closed)))
}

/// Starts `work` on the blocking pool at once, and returns its result.
fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SealError> + Send + 'static,
) -> impl Future<Output = Result<T, SealError>> {
    let task = tokio::task::spawn_blocking(work);
    async { task.await.map_err(|error| SealError::Invalid(format!("the audit was aborted: {error}")))? }
}
