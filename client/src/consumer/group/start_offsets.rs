//! Finds the start position of newly assigned partitions: the committed offset, or else the offset reset policy.
//! Retries until the position is known or the partition is revoked.

use super::{
    Inbound, ResolvedPartition, Shared,
    membership::{AssignmentId, PartitionKey},
    subscription::Subscription,
};
use crate::{
    Admin, AdminError, ConsumeError, GroupError, OffsetAt, OffsetReset,
    admin::{Lookup, query_topics},
    client_core::Handle,
    clock,
    connection::transactions_client,
    consumer::{
        position::{LogEnd, Position},
        start::{COMBINED_LOOKUP_TIMEOUT, routes},
        state::AssignedPartition,
    },
    coordinator::Coordinator,
    retry::RETRY_BACKOFF,
    routing::TopicRoute,
};
use bytes::Bytes;
use cairn_proto::v1::{FetchOffsetsRequest, FetchedOffset, TopicPartitions};
use futures_util::future::join_all;
use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
};

pub(super) type Added = Vec<(PartitionKey, AssignmentId)>;

/// Returns the partition counts, by topic id, of the topics whose records `from(StartAt::End)` skips.
pub(super) async fn existing_topics(
    client: &Arc<Handle>,
    coordinator: &Coordinator,
    subscription: &Subscription,
) -> Result<HashMap<String, u32>, GroupError> {
    let mut topics = Admin::new(Arc::clone(client)).list_topics().await.map_err(|error| match error {
        AdminError::Closed => GroupError::Closed,
        AdminError::Rejected { code, reason, .. } => coordinator.rejection(code, reason),
        error => GroupError::Unreachable(error.to_string()),
    })?;
    if subscription.pattern.is_some() {
        let deadline = clock::after(client.core.options.request_timeout);
        let response = coordinator.request(deadline, |mut groups| {
            let request = FetchOffsetsRequest { group: coordinator.name.clone(), topics: Vec::new() };
            async move { groups.fetch_offsets(request).await }
        });
        let committed: HashSet<String> =
            response.await?.offsets.into_iter().map(|entry| entry.topic).collect();
        // If the group has run before, a match without offsets has appeared since then.
        if !committed.is_empty() {
            topics
                .retain(|topic| committed.contains(&topic.name) || !subscription.is_by_pattern(&topic.name));
        }
    }
    Ok(topics.into_iter().map(|topic| (topic.topic_id, topic.partitions)).collect())
}

pub(super) async fn run(shared: Arc<Shared>, added: Added) {
    tokio::select! {
        () = shared.stop.cancelled() => {}
        () = resolve(&shared, added) => {}
    }
}

async fn resolve(shared: &Shared, mut added: Added) {
    // Try all topics in the same requests first. If one of them is slow or fails, the others must not wait for it.
    if topics_of(&added).len() > 1
        && let Ok(Ok(ready)) =
            tokio::time::timeout(COMBINED_LOOKUP_TIMEOUT, try_resolve(shared, &mut added)).await
    {
        shared.push(Inbound::Assigned(ready));
    }
    let mut by_topic: BTreeMap<Arc<str>, Added> = BTreeMap::new();
    for (key, assignment) in added {
        by_topic.entry(Arc::clone(&key.partition.topic)).or_default().push((key, assignment));
    }
    join_all(by_topic.into_iter().map(|(topic, added)| resolve_topic(shared, topic, added))).await;
}

/// Returns the partition numbers by topic.
fn topics_of(added: &Added) -> BTreeMap<&str, Vec<u32>> {
    let mut topics: BTreeMap<&str, Vec<u32>> = BTreeMap::new();
    for (key, _) in added {
        topics.entry(&key.partition.topic).or_default().push(key.partition.partition);
    }
    topics
}

async fn resolve_topic(shared: &Shared, topic: Arc<str>, mut added: Added) {
    let mut backoff = RETRY_BACKOFF;
    loop {
        added.retain(|(key, assignment)| shared.state.lock().membership.holds(key, *assignment));
        if added.is_empty() {
            return;
        }
        match try_resolve(shared, &mut added).await {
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
async fn try_resolve(shared: &Shared, added: &mut Added) -> Result<Vec<ResolvedPartition>, ConsumeError> {
    let core = shared.core();
    let committed = fetch_positions(shared, added).await?;
    let names: Vec<&str> = topics_of(added).into_keys().collect();
    let routes = routes(core, &names).await?;
    let routes: BTreeMap<&Bytes, &TopicRoute> =
        routes.iter().map(|route| (&route.topic_id, &**route)).collect();
    let mut queries = Vec::new();
    for (key, _) in &*added {
        let Some(route) = routes.get(&key.topic_id) else {
            return Err(ConsumeError::Unreachable("the topic was deleted and recreated".to_owned()));
        };
        let bounds = [OffsetAt::Earliest.into(), Lookup::LastStable, OffsetAt::Latest.into()];
        queries.extend(bounds.map(|lookup| (*route, key.partition.partition, lookup)));
    }
    let mut results = query_topics(core, &queries).await.into_iter();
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
        let Some(route) = routes.get(&key.topic_id) else { return true };
        let known = committed.get(&(key.topic_id.clone(), number)).copied();
        let position = known.unwrap_or(match shared.options.reset_of(key) {
            OffsetReset::Earliest => Position { offset: start, last_epoch: -1 },
            OffsetReset::Latest => Position { offset: end.readable(shared.isolation), last_epoch: -1 },
            // The application must seek.
            OffsetReset::None => Position::UNSET,
        });
        ready.push(ResolvedPartition {
            key: key.clone(),
            assignment: *assignment,
            assigned: AssignedPartition::new(route, number, position.offset, end).with_last_epoch(position.last_epoch),
            is_committed: known.is_some(),
            needs_seek: position == Position::UNSET,
        });
        false
    });
    Ok(ready)
}

/// Fetches the group's committed positions, by topic id and partition. Waits while a transaction may still change one of
/// them.
pub(super) async fn fetch_positions(
    shared: &Shared,
    added: &Added,
) -> Result<BTreeMap<(Bytes, u32), Position>, GroupError> {
    let topics = topics_of(added).into_iter();
    let request = FetchOffsetsRequest {
        group: shared.coordinator.name.clone(),
        topics: topics
            .map(|(topic, partitions)| TopicPartitions { topic: topic.to_owned(), partitions })
            .collect(),
    };
    let deadline = clock::after(shared.core().options.request_timeout);
    let call = shared.coordinator.call(deadline, |channel| {
        let request = request.clone();
        async move { transactions_client(channel).fetch_stable_offsets(request).await }
    });
    let response = call.await.map_err(|error| shared.coordinator.group_error(error))?;
    let position = |entry: FetchedOffset| {
        ((entry.topic_id, entry.partition), Position { offset: entry.offset, last_epoch: entry.leader_epoch })
    };
    Ok(response.offsets.into_iter().map(position).collect())
}
