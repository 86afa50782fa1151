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
use cairn_replication::ProofRequest;
use parking_lot::Mutex;
use std::{collections::BTreeMap, ops::Range};

/// The most lost objects that one request replaces.
const OBJECTS_MAX: usize = 16;

/// The entries for which this broker has offered objects, by partition.
#[derive(Default)]
pub(super) struct Offers(Mutex<BTreeMap<TopicPartition, (LeaderEpoch, Vec<Entry>)>>);

impl Offers {
    /// Offers this replica's copy of the `lost` objects that end within the request. Returns whether it has any.
    pub(super) async fn upload(
        &self,
        context: &Context,
        request: &ProofRequest,
        lost: &OffsetSet,
    ) -> Result<bool, TierError> {
        let ProofRequest { partition, leader_epoch, .. } = *request;
        let image = context.host.image();
        let Some(pointer) = image.tier_pointer(partition) else { return Ok(false) };
        let Some((id, cluster)) = pointer.manifest.zip(image.cluster) else { return Ok(false) };
        let manifest = context.manifest(partition, id).await?;
        let local = request.offsets.start.max(pointer.start)..request.offsets.end;
        let mut entries = Vec::new();
        for offsets in lost.within(local.clone()) {
            entries.extend(entries_at(context, &manifest, offsets, OBJECTS_MAX).await?);
        }
        entries.dedup();
        entries.retain(|entry| entry.end <= local.end);
        let known = self.0.lock().get(&partition).filter(|(epoch, _)| *epoch == leader_epoch).cloned();
        let known = known.map(|(_, entries)| entries).unwrap_or_default();
        let mut offered = Vec::new();
        for entry in entries {
            let new_id = || {
                let (high, low) = context.host.random_id().as_u64_pair();
                ObjectId { cluster, epoch: leader_epoch, sequence: FIRST_OFFER | (high ^ low) }
            };
            let offsets = entry.start.max(local.start)..entry.end;
            if known.contains(&entry) || upload(context, &manifest, offsets, new_id).await? {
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

/// Uploads `offsets` from this broker's replica. Returns `false` if the replica does not have the manifest's records there.
async fn upload(
    context: &Context,
    manifest: &Manifest,
    mut offsets: Range<Offset>,
    new_id: impl Fn() -> ObjectId,
) -> Result<bool, TierError> {
    let partition = manifest.partition;
    let Some((log, status)) = context.replicas.log(partition).zip(context.replicas.describe(partition))
    else {
        return Ok(false);
    };
    // A follower that was offline does not know what is committed. Two logs with the same epoch at an offset are equal
    // up to there.
    let ends = [status.log_end.min(manifest.end), offsets.end].map(|end| (end, manifest.epoch_before(end)));
    while !offsets.is_empty() {
        let log = log.clone();
        let id = new_id();
        let rest = offsets.clone();
        let options = context.options.clone();
        let read = move || {
            let (shared_end, _) =
                ends.into_iter().find(|(end, epoch)| epoch.is_some() && log.epoch_before(*end) == *epoch)?;
            let is_decided = shared_end >= rest.end
                && log.stable_offset(shared_end.max(status.high_watermark)) >= rest.end;
            let range = is_decided.then(|| log.read_upload(rest.clone(), options.object_bytes).ok())??;
            LogObject::new(id, rest.start, range, options.chunk_bytes).ok()
        };
        let Some(LogObject { entry, runs, index, .. }) = context.blocking(read).await else {
            return Ok(false);
        };
        context.check_marker().await?;
        context.put_verified(&Kind::Log.name(partition, id), runs).await?;
        context.put_verified(&Kind::Index.name(partition, id), vec![index]).await?;
        offsets.start = entry.end;
    }
    Ok(true)
}
