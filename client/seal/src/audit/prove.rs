//! Builds the proof for one record, from the record in the cluster and the tiles in the evidence.

use super::{AuditError, Proof, in_background, next_run, sync_routes};
use crate::{
    CHECKPOINT_FILE, COSIGNED_FILE, Checkpoint, EntryEncoder, Hash, SealError, SignedCheckpoint, TileReader,
    leaf_hash, list_trees,
};
use bytes::Bytes;
use cairn_client::{Client, ConsumeError, ConsumedRecord};
use std::path::Path;

/// Proves the record at `offset`. The proof has the cosigned checkpoint if that covers the record, and otherwise the latest one.
///
/// It verifies no signature; [`Proof::check`] does.
///
/// # Errors
/// Fails if the offset has no sealed record, if the record is no longer readable, or if it does not match its leaf.
pub async fn prove(
    client: &Client,
    dir: &Path,
    topic: &str,
    partition: u32,
    offset: i64,
) -> Result<Proof, AuditError> {
    let dir = dir.to_owned();
    let name = topic.to_owned();
    let mut encoder = EntryEncoder::default();
    let found = in_background(move || find_leaf(&dir, &name, partition, offset)).await?;
    let at = format!("{topic}/{partition}@{offset}");
    let Some((leaf, mut proof)) = found else {
        return Err(AuditError::NotSealed(format!("{at} is not sealed in this evidence")));
    };
    if leaf == leaf_hash(encoder.no_record(offset)) {
        return Err(AuditError::NotSealed(format!(
            "{at} was sealed as a transaction marker or an aborted record"
        )));
    }
    if leaf == leaf_hash(encoder.removed(offset)) {
        return Err(AuditError::NotSealed(format!("{at} was removed before it was sealed")));
    }
    let unconfirmed = sync_routes(client, topic).await;
    let mismatch = |message| unconfirmed.unwrap_or(AuditError::Mismatch(message));
    let Some(record) = Box::pin(read_record(client, topic, partition, offset)).await? else {
        return Err(mismatch(format!("the sealed record {at} is missing from the log")));
    };
    let entry = encoder.record(&record);
    if leaf != leaf_hash(entry) {
        return Err(mismatch(format!("the record {at} differs from the sealed one")));
    }
    if entry.len() > Proof::ENTRY_BYTES_MAX {
        return Err(SealError::Invalid(format!("the record {at} is too large for a proof")).into());
    }
    proof.entry = Bytes::copy_from_slice(entry);
    Ok(proof)
}

/// Returns the offset's leaf in the newest tree that may have it, and its proof without the entry.
pub(super) fn find_leaf(
    dir: &Path,
    topic: &str,
    partition: u32,
    offset: i64,
) -> Result<Option<(Hash, Proof)>, SealError> {
    dir.canonicalize().map_err(SealError::io("open", dir))?;
    let mut trees = list_trees(dir, topic)?.into_iter();
    let Some(tree) = trees.rfind(|dir| dir.partition == partition && dir.tree.first_offset <= offset) else {
        return Ok(None);
    };
    let covers = |signed: &SignedCheckpoint| offset < signed.unverified().end_offset();
    let signed = match tree.read(COSIGNED_FILE)?.filter(covers) {
        None => tree.read(CHECKPOINT_FILE)?.filter(covers),
        cosigned => cosigned,
    };
    let Some(checkpoint) = signed else { return Ok(None) };
    let Checkpoint { origin, size, root } = checkpoint.unverified();
    if (origin.topic.as_str(), origin.partition, origin.tree) != (topic, partition, tree.tree) {
        return Err(SealError::corrupt(&tree.path, format!("the checkpoint belongs to {origin}")));
    }
    let mut tiles = TileReader::open(&tree.path, *size, root)?;
    let index = offset.abs_diff(tree.tree.first_offset);
    let leaf = tiles.leaf(index)?;
    let path = tiles.inclusion_proof(index, *size)?;
    Ok(Some((leaf, Proof { entry: Bytes::new(), index, path, checkpoint })))
}

async fn read_record(
    client: &Client,
    topic: &str,
    partition: u32,
    offset: i64,
) -> Result<Option<ConsumedRecord>, AuditError> {
    let ends = client.admin().last_stable_offsets(topic, &[partition]).await?;
    if ends.first().and_then(|end| end.offset).is_none_or(|end| end <= offset) {
        return Ok(None);
    }
    let mut consumer =
        client.consumer().buffer_bytes(1).assign_at(topic, partition, offset, None).build().await?;
    let stalled = || AuditError::Stalled { topic: topic.to_owned(), partition, offset };
    let mut run = match next_run(&mut consumer).await.ok_or_else(stalled)? {
        Err(ConsumeError::OffsetOutOfRange { log_start, .. }) if offset < log_start => {
            let reason = format!("{topic}/{partition}@{offset} was removed: the log starts at {log_start}");
            return Err(AuditError::NotSealed(reason));
        }
        run => run?,
    };
    Ok(run.next().transpose()?.filter(|record| record.offset == offset))
}
