//! A follower's upload of lost records that its leader has deleted locally.
//!
//! Only the leader writes manifests, so the follower *offers* objects: it writes them under ids of a reserved range, and
//! reports the loss again. The leader's check finds them in its listing. Their ids are above every manifest of the leader
//! epoch, so no sweep deletes them before the epoch has ended.

use super::proof::entries_at;
use crate::{
    context::Context,
    error::TierError,
    format::{Entry, FIRST_OFFER, Kind, Manifest, ObjectId},
    upload::LogObject,
};
use cairn_base::ids::{LeaderEpoch, Offset, TopicPartition};
use cairn_metadata::{LossReport, LostOffsets, OffsetSet};
use cairn_replication::{ProofPurpose, ProofRequest};
use parking_lot::Mutex;
use std::{collections::BTreeMap, ops::Range};

/// The most lost objects that one request replaces.
const OBJECTS_MAX: usize = 16;

/// The entries for which this broker has offered objects, by partition.
#[derive(Default)]
pub(super) struct Offers(Mutex<BTreeMap<TopicPartition, (LeaderEpoch, Vec<Entry>)>>);

impl Offers {
    /// Offers this replica's copy of the `lost` objects within the request. Returns whether it has any.
    pub(super) async fn upload(
        &self,
        context: &Context,
        request: &ProofRequest,
        lost: &OffsetSet,
    ) -> Result<bool, TierError> {
        let ProofRequest { partition, leader_epoch, .. } = *request;
        let image = context.host.image();
        let Some(pointer) = image.tiering.pointer(partition) else { return Ok(false) };
        let Some((id, cluster)) = pointer.manifest.zip(image.cluster) else { return Ok(false) };
        let manifest = context.manifest(partition, id).await?;
        let local = request.offsets.start.max(pointer.start)..request.offsets.end;
        let mut entries = Vec::new();
        for offsets in lost.within(local.clone()) {
            entries.extend(entries_at(context, &manifest, offsets, OBJECTS_MAX).await?);
        }
        entries.dedup();
        // The leader replaces the part that it has first.
        entries.retain(|entry| entry.end <= local.end || request.purpose == ProofPurpose::Discard);
        let known = self.0.lock().get(&partition).filter(|(epoch, _)| *epoch == leader_epoch).cloned();
        let known = known.map(|(_, entries)| entries).unwrap_or_default();
        let stable_end = shared(context, &manifest).await.unwrap_or_default().stable_end;
        let mut offered = Vec::new();
        for entry in entries {
            let new_id = || {
                let (high, low) = context.host.random_id().as_u64_pair();
                ObjectId { cluster, epoch: leader_epoch, sequence: FIRST_OFFER | (high ^ low) }
            };
            let offsets = entry.start.max(local.start)..entry.end.min(stable_end);
            let readable = context.readable_locally(partition, offsets).await;
            let useful = readable.into_iter().find(|part| lost.first_within(part.clone()).is_some());
            let Some(offsets) = useful else { continue };
            if known.contains(&entry) || upload(context, partition, offsets, new_id).await? {
                offered.push(entry);
            }
        }
        if offered != known {
            context.losses.report(LossReport { partition, offsets: LostOffsets::default(), check: None });
        }
        let has_any = !offered.is_empty();
        self.0.lock().insert(partition, (leader_epoch, offered));
        Ok(has_any)
    }
}

/// Returns the first `lost` offset within the request that this replica has, but cannot offer. An offer's index needs the
/// outcome of each transaction.
pub(super) async fn first_unofferable(
    context: &Context,
    request: &ProofRequest,
    lost: &OffsetSet,
) -> Result<Option<Offset>, TierError> {
    let partition = request.partition;
    let image = context.host.image();
    let Some(pointer) = image.tiering.pointer(partition) else { return Ok(None) };
    let Some(id) = pointer.manifest else { return Ok(None) };
    let shared = shared(context, &context.manifest(partition, id).await?).await.unwrap_or_default();
    let start = request.offsets.start.max(pointer.start).max(shared.stable_end);
    let readable = context.readable_locally(partition, start..shared.end).await;
    Ok(readable.into_iter().find_map(|part| lost.first_within(part)))
}

/// The records that a replica shares with a manifest.
#[derive(Default)]
struct Shared {
    end: Offset,
    /// The replica has seen the end of every transaction below this offset.
    stable_end: Offset,
}

/// A follower that was offline does not know what is committed, but two logs with the same epoch at an offset are equal up to
/// there. Returns `None` if they share no epoch, or if this broker no longer has the log: it then has nothing to offer or keep.
async fn shared(context: &Context, manifest: &Manifest) -> Option<Shared> {
    let log = context.replicas.log(manifest.partition)?;
    let high_watermark = context.replicas.describe(manifest.partition)?.high_watermark;
    let ends = manifest.epochs.iter().skip(1).map(|next| next.start).chain([manifest.end]);
    let epochs: Vec<_> = manifest.epochs.iter().copied().zip(ends).collect();
    let search = move || {
        let shared = epochs.into_iter().rev().find_map(|(uploaded, end)| {
            let (epoch, local_end) = log.end_offset_for(uploaded.epoch)?;
            let end = end.min(local_end);
            (epoch == uploaded.epoch && log.epoch_before(end) == Some(epoch)).then_some(end)
        })?;
        Some(Shared { end: shared, stable_end: log.stable_offset(shared.max(high_watermark)).min(shared) })
    };
    context.blocking(search).await
}

/// Uploads `offsets` from this broker's replica. Returns `false` if it cannot read the first of them.
async fn upload(
    context: &Context,
    partition: TopicPartition,
    mut offsets: Range<Offset>,
    new_id: impl Fn() -> ObjectId,
) -> Result<bool, TierError> {
    let Some(log) = context.replicas.log(partition) else { return Ok(false) };
    let first = offsets.start;
    while !offsets.is_empty() {
        let log = log.clone();
        let id = new_id();
        let rest = offsets.clone();
        let options = context.options.clone();
        let read = move || {
            let range = log.read_upload(rest.clone(), options.object_bytes).ok()?;
            LogObject::new(id, rest.start, range, options.chunk_bytes).ok()
        };
        let Some(LogObject { entry, runs, index, .. }) = context.blocking(read).await else { break };
        context.check_marker().await?;
        context.put_verified(&Kind::Log.name(partition, id), runs).await?;
        context.put_verified(&Kind::Index.name(partition, id), vec![index]).await?;
        offsets.start = entry.end;
    }
    Ok(offsets.start > first)
}
