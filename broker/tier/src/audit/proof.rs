//! Serves the replicas' requests for a proof that the store has the records which they are about to delete.

use super::offer::{Offers, first_unofferable};
use crate::{
    context::Context,
    error::TierError,
    format::{Entry, Kind, Manifest},
    restore::Inspection,
};
use cairn_base::{
    clock::Monotonic,
    ids::{Offset, TopicPartition},
};
use cairn_metadata::OffsetSet;
use cairn_replication::{ProofPurpose, ProofRequest};
use futures_util::{FutureExt, StreamExt, future::try_join_all, stream::FuturesUnordered};
use std::{collections::BTreeMap, ops::Range};

/// The most log objects in one proof.
const OBJECTS_MAX: usize = 32;

/// What a check of the store allows a replica to delete.
#[derive(Clone, Copy, Debug)]
enum Proof {
    /// The replica must keep its records.
    Absent,
    /// The replica may delete the requested offsets below this one.
    Below(Offset),
}

/// A partition whose request is in progress, or whose last one proved nothing.
struct Attempt {
    failures: u32,
    /// `None` while it is in progress.
    retry_at: Option<Monotonic>,
}

pub(super) async fn run(context: &Context) {
    let Context { host, clock, options, .. } = context;
    let offers = Offers::default();
    let mut attempts = BTreeMap::<TopicPartition, Attempt>::new();
    let mut waiting = Vec::<ProofRequest>::new();
    let mut events = FuturesUnordered::new();
    // A nearly full disk waits for this poll.
    let poll = || host.sleep(options.poll_interval / 4).map(|()| None).boxed();
    events.push(poll());
    while let Some(event) = events.next().await {
        let now = clock.now();
        match event {
            None => {
                events.push(poll());
                attempts
                    .retain(|_, attempt| attempt.retry_at.is_none_or(|at| now.since(at) < options.retry_max));
                // The replicas repeat their requests, so a partition at the end of a long list keeps its place.
                if waiting.is_empty() {
                    waiting = context.replicas.take_proof_requests();
                }
            }
            Some((partition, true)) => drop(attempts.remove(&partition)),
            Some((partition, false)) => {
                let failures =
                    attempts.get(&partition).map_or(1, |attempt| attempt.failures.saturating_add(1));
                let retry_at = Some(Monotonic(now.0 + options.backoff(failures)));
                attempts.insert(partition, Attempt { failures, retry_at });
            }
        }
        while events.len() <= options.uploads_max
            && let Some(request) = waiting.pop()
        {
            let attempt =
                attempts.entry(request.partition).or_insert(Attempt { failures: 0, retry_at: Some(now) });
            // A proof only reads, so a full disk need not wait for the check of ownership after a restart.
            if context.has_marker() && attempt.retry_at.take_if(|at| *at <= now).is_some() {
                events.push(serve(context, &offers, request).map(Some).boxed());
            }
        }
    }
}

/// Returns the partition, and whether its replica got a proof.
async fn serve(context: &Context, offers: &Offers, request: ProofRequest) -> (TopicPartition, bool) {
    let partition = request.partition;
    let began = context.clock.now();
    let is_discard = request.purpose == ProofPurpose::Discard;
    let proof = if is_discard {
        prove_whole(context, offers, &request).await
    } else {
        prove(context, offers, &request).await
    };
    let end = match proof {
        Ok(Proof::Below(end)) if end > request.offsets.start => end,
        Ok(_) => return (partition, false),
        Err(error) => {
            tracing::debug!(%partition, "cannot confirm that the store has the records: {error}");
            return (partition, false);
        }
    };
    // The listing of a large partition can take longer than a proof lasts.
    let proven_at = if is_discard { context.clock.now() } else { began };
    let expires = Monotonic(proven_at.0 + context.options.proof_lifetime);
    let offsets = request.offsets.start..end;
    context.replicas.grant_proof(&ProofRequest { offsets, ..request }, expires);
    (partition, true)
}

/// Proves all requested offsets if the replica has nothing that the store lacks, and otherwise none.
async fn prove_whole(context: &Context, offers: &Offers, request: &ProofRequest) -> Result<Proof, TierError> {
    let partition = request.partition;
    let Some(pointer) = context.host.image().tiering.pointer(partition).copied() else {
        return Ok(Proof::Absent);
    };
    let Some(id) = pointer.manifest else { return Ok(Proof::Below(request.offsets.end)) };
    let offsets = request.offsets.start.max(pointer.start)..request.offsets.end.min(pointer.end);
    let found = Inspection::of(context, partition, id, offsets.start..pointer.end).await?;
    // After the listing, because every object looks missing in a folder that was unmounted meanwhile.
    context.check_marker().await?;
    let image = context.host.image();
    let missing = found.lost_offsets().all();
    let is_current = image.tiering.pointer(partition).is_some_and(|now| now.manifest == Some(id));
    if !is_current && missing.first_within(offsets.clone()).is_some() {
        return Ok(Proof::Absent);
    }
    missing.within(offsets.clone()).for_each(|offsets| context.losses.suspect(&image, partition, offsets));
    let lost = context.losses.offsets(&image, partition);
    if lost.first_within(offsets).is_none() {
        return Ok(Proof::Below(request.offsets.end));
    }
    if offers.upload(context, request, &lost).await? {
        return Ok(Proof::Absent);
    }
    let Some(offset) = first_unofferable(context, request, &lost).await? else {
        return Ok(Proof::Below(request.offsets.end));
    };
    tracing::warn!(
        %partition,
        offset = offset.get(),
        "this replica has records that the store has lost, and cannot upload them: it keeps its log and stays out of sync \
         until you put their objects back, or give them up with `cairn topic delete-records`"
    );
    Ok(Proof::Absent)
}

/// Proves as many of the requested offsets as the replica may delete.
async fn prove(context: &Context, offers: &Offers, request: &ProofRequest) -> Result<Proof, TierError> {
    let partition = request.partition;
    let image = context.host.image();
    let Some(pointer) = image.tiering.pointer(partition) else { return Ok(Proof::Absent) };
    let offsets = request.offsets.start.max(pointer.start)..request.offsets.end.min(pointer.end);
    let lost = context.losses.offsets(&image, partition);
    let has_lost = lost.first_within(offsets.clone()).is_some();
    if request.purpose == ProofPurpose::Follow && has_lost {
        offers.upload(context, request, &lost).await?;
    }
    // The replica loses nothing by deleting offsets that it cannot read either.
    let readable = if has_lost {
        context.readable_locally(partition, offsets.clone()).await
    } else {
        vec![offsets.clone()]
    };
    let offsets = offsets.start..first_last_copy(&lost, &readable, offsets.end);
    let Some(id) = pointer.manifest.filter(|_| !offsets.is_empty()) else {
        // The offsets below the pointer's start are deleted, and need no objects.
        return Ok(Proof::Below(offsets.start));
    };
    let confirmation = async {
        let manifest = context.manifest(partition, id).await?;
        let entries = entries_at(context, &manifest, offsets.clone(), OBJECTS_MAX).await?;
        // Whatever is lost among these offsets is unreadable here too.
        let is_excused =
            |entry: &Entry| lost.covers(&(entry.start.max(offsets.start)..entry.end.min(offsets.end)));
        let checks = entries.iter().map(async |entry| {
            Ok::<_, TierError>(is_excused(entry) || exists(context, partition, entry).await?)
        });
        let found = try_join_all(checks).await?;
        let missing = entries.iter().zip(found).find(|(_, exists)| !exists);
        Ok((
            entries.last().map_or(offsets.start, |last| last.end),
            missing.map(|(entry, _)| entry.start..entry.end),
        ))
    };
    let (end, missing) = match confirmation.await {
        Err(TierError::Corrupt { .. }) => (offsets.start, Some(offsets.clone())),
        Err(error) if error.is_archived() => (offsets.start, Some(offsets.clone())),
        result => result?,
    };
    // The marker comes last, because every object looks missing in a folder that was unmounted meanwhile.
    context.check_marker().await?;
    let image = context.host.image();
    // The objects of a replaced manifest may rightly be gone.
    if let Some(missing) = missing
        .clone()
        .filter(|_| image.tiering.pointer(partition).is_some_and(|now| now.manifest == Some(id)))
    {
        context.losses.suspect(&image, partition, missing);
    }
    // Another broker may have reported corruption meanwhile, which these requests do not show.
    let end = missing.map_or(end, |missing| missing.start).min(offsets.end);
    Ok(Proof::Below(first_last_copy(&context.losses.offsets(&image, partition), &readable, end)))
}

/// Returns the first offset that the store has lost and the replica can read, if it is below `end`, and otherwise `end`.
fn first_last_copy(lost: &OffsetSet, readable: &[Range<Offset>], end: Offset) -> Offset {
    readable.iter().find_map(|part| lost.first_within(part.clone())).map_or(end, |first| first.min(end))
}

/// Returns the first `count_max` log objects that overlap `offsets`.
pub(super) async fn entries_at(
    context: &Context,
    manifest: &Manifest,
    offsets: Range<Offset>,
    count_max: usize,
) -> Result<Vec<Entry>, TierError> {
    let overlaps = |entry: &Entry| offsets.start < entry.end && entry.start < offsets.end;
    let mut entries = Vec::new();
    for page in &manifest.pages {
        if overlaps(page) && entries.len() < count_max {
            entries
                .extend(context.page(manifest.partition, page).await?.objects.into_iter().filter(overlaps));
        }
    }
    entries.extend(manifest.objects.iter().copied().filter(overlaps));
    entries.truncate(count_max);
    Ok(entries)
}

/// Whether the index is intact, and the log object has its full length.
async fn exists(context: &Context, partition: TopicPartition, entry: &Entry) -> Result<bool, TierError> {
    let name = Kind::Log.name(partition, entry.id);
    let last_byte = async {
        let bytes = context.store.get_range(&name, entry.bytes.saturating_sub(1)..entry.bytes).await;
        bytes.map_err(|error| TierError::of_download(&name, error))
    };
    match futures_util::future::try_join(context.index(partition, entry), last_byte).await {
        Ok(_) => Ok(true),
        Err(TierError::Corrupt { .. }) => Ok(false),
        Err(error) if error.is_archived() => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletion_stops_at_the_first_lost_offset_that_is_readable_locally() {
        let lost = OffsetSet::from_iter([Offset(10)..Offset(20), Offset(30)..Offset(40)]);
        let stop = |readable: &[(i64, i64)], end| {
            let readable: Vec<_> = readable.iter().map(|(from, to)| Offset(*from)..Offset(*to)).collect();
            first_last_copy(&lost, &readable, Offset(end)).get()
        };
        assert_eq!([stop(&[(0, 50)], 8), stop(&[(0, 50)], 50), stop(&[(20, 30)], 30)], [8, 10, 30]);
        assert_eq!(stop(&[(0, 10), (15, 50)], 50), 15);
        assert_eq!(stop(&[(0, 10), (22, 50)], 50), 30);
    }
}
