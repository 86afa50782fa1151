//! Finds the start position of newly assigned partitions: the committed offset, or else the offset reset policy.
//! Retries until the position is known or the partition is revoked.

use super::{
    Inbound, ResolvedPartition, Shared,
    membership::{AssignmentId, PartitionKey},
};
use crate::{
    ConsumeError, GroupError, OffsetAt, OffsetReset,
    admin::{Lookup, query_offsets},
    clock,
    connection::transactions_client,
    consumer::{
        position::{LogEnd, Position},
        start::route_error,
        state::AssignedPartition,
    },
    retry::RETRY_BACKOFF,
};
use cairn_proto::v1::{FetchOffsetsRequest, FetchedOffset, TopicPartitions};
use futures_util::future::join_all;
use std::{collections::BTreeMap, sync::Arc};

pub(super) type Added = Vec<(PartitionKey, AssignmentId)>;

pub(super) async fn run(shared: Arc<Shared>, added: Added) {
    let mut by_topic: BTreeMap<Arc<str>, Added> = BTreeMap::new();
    for (key, assignment) in added {
        by_topic.entry(Arc::clone(&key.partition.topic)).or_default().push((key, assignment));
    }
    let topics = by_topic.into_iter().map(|(topic, added)| resolve_topic(&shared, topic, added));
    tokio::select! {
        () = shared.stop.cancelled() => {}
        _ = join_all(topics) => {}
    }
}

async fn resolve_topic(shared: &Shared, topic: Arc<str>, mut added: Added) {
    let mut backoff = RETRY_BACKOFF;
    loop {
        added.retain(|(key, assignment)| shared.state.lock().membership.holds(key, *assignment));
        if added.is_empty() {
            return;
        }
        match try_resolve(shared, &topic, &mut added).await {
            Ok(ready) if ready.is_empty() => {}
            Ok(ready) => shared.push(Inbound::Assigned(ready)),
            Err(error) => tracing::debug!(%topic, "cannot determine the start offset yet: {error}"),
        }
        if added.is_empty() {
            return;
        }
        shared.core().routing.refresh(Some(&*topic));
        tokio::time::sleep(backoff.next_jittered(rand::random())).await;
    }
}

/// Removes and returns the partitions in `added` whose start position is known. They do not wait for the others, which
/// may be leaderless for a long time.
async fn try_resolve(
    shared: &Shared,
    topic: &Arc<str>,
    added: &mut Added,
) -> Result<Vec<ResolvedPartition>, ConsumeError> {
    let core = shared.core();
    let committed = fetch_committed(shared, topic, added).await?;
    let route = core.route(topic).await.map_err(|error| route_error(topic, error))?;
    if added.iter().any(|(key, _)| key.topic_id != route.topic_id) {
        return Err(ConsumeError::Unreachable("the topic was deleted and recreated".to_owned()));
    }
    let bounds = |(key, _): &(PartitionKey, AssignmentId)| {
        [OffsetAt::Earliest.into(), Lookup::LastStable, OffsetAt::Latest.into()]
            .map(|at| (key.partition.partition, at))
    };
    let queries: Vec<(u32, Lookup)> = added.iter().flat_map(bounds).collect();
    let mut results = query_offsets(core, &route, &queries).await.into_iter();
    let mut ready = Vec::with_capacity(added.len());
    added.retain(|(key, assignment)| {
        let (start, end) = match (results.next(), results.next(), results.next()) {
            (Some(Ok(start)), Some(Ok(stable)), Some(Ok(end))) => {
                let [start, last_stable, high_watermark] = [start, stable, end].map(|at| at.offset.unwrap_or(0));
                (start, LogEnd { high_watermark, last_stable })
            }
            failure => {
                tracing::debug!(partition = %key.partition, ?failure, "cannot determine the start offset yet");
                return true;
            }
        };
        let number = key.partition.partition;
        let known = committed.get(&number).copied();
        let position = known.unwrap_or(match shared.options.reset {
            OffsetReset::Earliest => Position { offset: start, last_epoch: -1 },
            OffsetReset::Latest => Position { offset: end.readable(shared.isolation), last_epoch: -1 },
            // The application must seek.
            OffsetReset::None => Position::UNSET,
        });
        ready.push(ResolvedPartition {
            key: key.clone(),
            assignment: *assignment,
            assigned: AssignedPartition::new(&route, number, position.offset, end).with_last_epoch(position.last_epoch),
            is_committed: known.is_some(),
            needs_seek: position == Position::UNSET,
        });
        false
    });
    Ok(ready)
}

/// Fetches the group's committed positions, by partition. Waits while a transaction may still change one of them.
pub(super) async fn fetch_committed(
    shared: &Shared,
    topic: &Arc<str>,
    added: &Added,
) -> Result<BTreeMap<u32, Position>, GroupError> {
    let partitions = added.iter().map(|(key, _)| key.partition.partition).collect();
    let request = FetchOffsetsRequest {
        group: shared.coordinator.name.clone(),
        topics: vec![TopicPartitions { topic: topic.to_string(), partitions }],
    };
    let deadline = clock::after(shared.core().options.request_timeout);
    let call = shared.coordinator.call(deadline, |channel| {
        let request = request.clone();
        async move { transactions_client(channel).fetch_stable_offsets(request).await }
    });
    let response = call.await.map_err(|error| shared.coordinator.group_error(error))?;
    let is_added = |topic_id: &bytes::Bytes| added.iter().any(|(key, _)| key.topic_id == *topic_id);
    let offsets = response.offsets.into_iter().filter(|entry| is_added(&entry.topic_id));
    let position = |entry: &FetchedOffset| Position { offset: entry.offset, last_epoch: entry.leader_epoch };
    Ok(offsets.map(|entry| (entry.partition, position(&entry))).collect())
}
