//! Finds the pointers that an adoption moves to later uploads under the cluster's own id, and the logs that those replace.

use super::{AdoptOptions, accounting::Abandoned};
use crate::{
    context::Context,
    format::{Kind, ObjectName},
    restore::{
        call::{Counter, OnProgress, PARTITIONS_IN_FLIGHT, PartitionRange, RestoreError},
        search::Search,
    },
};
use cairn_base::ids::{ClusterId, LeaderEpoch, Offset, TopicPartition};
use cairn_coordinator::OFFSETS_TOPIC;
use cairn_metadata::{AdoptedPointer, ClusterState, LogState, LossEvent, TierCommit, TierKind, TierPointer};
use futures_util::{StreamExt, stream};
use std::{collections::BTreeSet, time::Duration};

/// How long the adoption of a deposed cluster waits for its leaders' reports.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the pointers to move, and updates the uploads that are `abandoned`. If the cluster `was_deposed`, that list has all
/// of the previous owner's later uploads.
pub(super) async fn newer(
    context: &Context,
    cluster: ClusterId,
    options: AdoptOptions,
    was_deposed: bool,
    abandoned: &mut Abandoned,
    on_progress: OnProgress<'_>,
) -> Result<Vec<AdoptedPointer>, RestoreError> {
    let unwritten = if was_deposed { Some(unwritten_logs(context, abandoned).await?) } else { None };
    let image = context.host.image();
    let mut searches = Vec::new();
    for topic in image.topics.values().filter(|_| was_deposed || image.tiering.is_recovered) {
        let Some(kind) = image.tier_kind(topic) else { continue };
        let cleanup = image.tiering.cleanups.get(&topic.id).copied();
        searches.extend(topic.numbered().map(|(partition, _)| {
            let partition = TopicPartition { topic: topic.id, partition };
            Search { cluster, partition, kind, known: image.tiering.pointer(partition).copied(), cleanup }
        }));
    }
    searches.retain(|search| unwritten.as_ref().is_none_or(|logs| logs.contains(&search.partition)));
    let counter = Counter::new(on_progress, "partitions examined", searches.len() as u64);
    let mut found = stream::iter(searches)
        .map(|search| newer_pointer(context, search, options))
        .buffered(PARTITIONS_IN_FLIGHT);
    let mut pointers = Vec::new();
    while let Some(commit) = found.next().await {
        counter.add(1);
        let Some(commit) = commit? else { continue };
        let TierCommit { partition, pointer, .. } = commit;
        let image = context.host.image();
        let is_ahead = was_deposed || is_ahead_of_log(&image, partition, &pointer);
        let moves = !is_ahead || may_replace_log(&image, partition, pointer.kind);
        // The pointer of a log with later records moves too, so that its leader keeps the diverged backup.
        let replaces_log = is_ahead && moves && !keeps_later_records(image.log_state(partition), &pointer);
        if moves {
            pointers.push(AdoptedPointer { commit, replaces_log });
        }
        if let Some(topic) = image.topic(partition.topic).filter(|_| is_ahead && !replaces_log) {
            abandoned.push((
                topic.name.clone(),
                PartitionRange { partition, offsets: pointer.start..pointer.end },
            ));
        }
    }
    if was_deposed {
        let taken: BTreeSet<_> = pointers
            .iter()
            .filter(|entry| entry.replaces_log)
            .map(|entry| (entry.commit.partition, entry.commit.pointer.end))
            .collect();
        abandoned.retain(|(_, range)| !taken.contains(&(range.partition, range.offsets.end)));
    }
    Ok(pointers)
}

/// Returns the partitions of a deposed cluster whose logs are behind the owner's `uploads`, and have no records of their own.
async fn unwritten_logs(
    context: &Context,
    uploads: &Abandoned,
) -> Result<BTreeSet<TopicPartition>, RestoreError> {
    let started = context.clock.now();
    loop {
        let image = context.host.image();
        let is_awaited = |id: TopicPartition| {
            image
                .partition(id)
                .and(image.topic(id.topic))
                .is_some_and(|topic| image.tier_kind(topic).is_some())
                && image.tiering.was_deposed
                && image.log_state(id).is_none()
        };
        let ranges = || uploads.iter().map(|(_, range)| range);
        if !ranges().any(|range| is_awaited(range.partition)) {
            let is_taken = |range: &&PartitionRange| {
                let known = image.tiering.pointer(range.partition);
                image
                    .log_state(range.partition)
                    .is_some_and(|log| is_unwritten(log, known, range.offsets.end))
            };
            return Ok(ranges().filter(is_taken).map(|range| range.partition).collect());
        }
        if context.clock.now().since(started) >= REPORT_TIMEOUT {
            return Err(RestoreError::Rejected(
                "some partitions with later uploads have no leader that has compared its log with the store: give each a \
                 leader that has remote-store set, and repeat the command".into(),
            ));
        }
        context.host.sleep(context.options.poll_interval).await;
    }
}

/// Whether a deposed cluster's log ends before `uploaded_end`, and has only records from before the copy was made. Starting a
/// copy raises its leader epochs, and it commits no manifest, so its own records have a higher epoch than its pointer's manifest.
fn is_unwritten(log: LogState, known: Option<&TierPointer>, uploaded_end: Offset) -> bool {
    let shared_epoch =
        known.and_then(|known| known.manifest).map_or(LeaderEpoch(0), |manifest| manifest.epoch);
    let known_end = known.map_or(Offset::ZERO, |known| known.end);
    match log {
        LogState::Behind => known_end < uploaded_end,
        LogState::Diverged => false,
        LogState::Continues { last_epoch, end } => {
            end < uploaded_end && (end <= known_end || last_epoch.is_some_and(|last| last <= shared_epoch))
        }
    }
}

/// Whether a backed-up log has accepted records since `pointer` was written. The report may be outdated, so the leader checks
/// that again before it truncates.
fn keeps_later_records(log: Option<LogState>, pointer: &TierPointer) -> bool {
    pointer.kind == TierKind::Backup
        && match log {
            Some(LogState::Continues { last_epoch, .. }) => {
                last_epoch > pointer.manifest.map(|manifest| manifest.epoch)
            }
            Some(LogState::Diverged) => true,
            Some(LogState::Behind) | None => false,
        }
}

/// Later group offsets may lie beyond the ends of logs that the store does not have, and their groups would skip new records.
/// They replace only a log that needs the store anyway, because the manifest that it waits for may be deleted.
fn may_replace_log(image: &ClusterState, partition: TopicPartition, kind: TierKind) -> bool {
    let holds_offsets = image.topic(partition.topic).is_some_and(|topic| topic.name == OFFSETS_TOPIC);
    let needs_store = image.waits_for_store(partition)
        || image.tiering.pointer(partition).is_some_and(|known| {
            let loss = image.partition(partition).and_then(|record| record.loss_events.last());
            loss.is_some_and(|loss| follows_upload(loss, known) && may_lack_end(loss, known))
        });
    kind == TierKind::Tier || !holds_offsets || needs_store
}

async fn newer_pointer(
    context: &Context,
    search: Search,
    options: AdoptOptions,
) -> Result<Option<TierCommit>, RestoreError> {
    let Some(found) = search.run(context).await? else { return Ok(None) };
    // The store's responses may be corrupt only for now, and the sweep would delete all that a skipped manifest lists.
    let lists_objects =
        |name| ObjectName::parse(name).is_some_and(|name| matches!(name.kind, Kind::Manifest | Kind::Page));
    if let Some(damage) =
        found.damaged.iter().find(|damage| !damage.is_missing && lists_objects(damage.object.as_str()))
    {
        return Err(RestoreError::Rejected(format!(
            "{} is corrupt: retry, put back an intact copy, or delete it to give up the records that it lists",
            damage.object
        )));
    }
    if let Some(damage) = found.damaged.first().filter(|_| !options.accept_data_loss) {
        return Err(RestoreError::Rejected(format!(
            "{} is missing or corrupt: put it back, or preview an adoption without it with --accept-data-loss --dry-run",
            damage.object
        )));
    }
    let Search { partition, known, .. } = search;
    let image = context.host.image();
    let Some((manifest, record)) = found.manifest.zip(image.partition(partition)) else { return Ok(None) };
    if Some(manifest.id) == known.and_then(|known| known.manifest) {
        return Ok(None);
    }
    let pointer = search.pointer_to(&manifest);
    let base = known.map(|known| known.base());
    Ok(Some(TierCommit { partition, leader_epoch: record.leader_epoch, base, pointer }))
}

/// Whether a pointer that is not committed yet has records that the recovered log may lack.
fn is_ahead_of_log(image: &ClusterState, partition: TopicPartition, pointer: &TierPointer) -> bool {
    let mut losses = image.partition(partition).into_iter().flat_map(|record| &record.loss_events);
    image.tiering.pointer(partition).is_none_or(|known| known.end < pointer.end)
        && losses.any(|loss| follows_upload(loss, pointer) && may_lack_end(loss, pointer))
}

fn follows_upload(loss: &LossEvent, pointer: &TierPointer) -> bool {
    pointer.manifest.is_some_and(|manifest| loss.leader_epoch > manifest.epoch)
}

/// Whether the log that an election chose may lack the pointer's last record. An empty log has the epoch -1.
fn may_lack_end(loss: &LossEvent, pointer: &TierPointer) -> bool {
    loss.log_end.is_none_or(|(epoch, end)| {
        end < pointer.end || (epoch >= LeaderEpoch(0) && Some(epoch) < pointer.last_epoch)
    })
}
