//! Finds the start position of newly assigned partitions: the committed offset, or else the offset reset policy.
//! Retries until the position is known or the partition is revoked.

use super::{
    Inbound, Ready, Shared,
    membership::{Place, Stay},
};
use crate::{
    ConsumeError, OffsetAt, OffsetReset,
    admin::offsets_now,
    clock,
    consumer::{builder::no_route, position::Position, state::Assigned},
    hedge::all,
    retry::Backoff,
};
use cairn_proto::v1::{FetchOffsetsRequest, FetchOffsetsResponse, FetchedOffset, TopicPartitions};
use std::{collections::BTreeMap, sync::Arc};

type Added = Vec<(Place, Stay)>;

pub(super) async fn run(shared: Arc<Shared>, added: Added) {
    let mut by_topic: BTreeMap<Arc<str>, Added> = BTreeMap::new();
    for (place, stay) in added {
        by_topic.entry(Arc::clone(&place.partition.topic)).or_default().push((place, stay));
    }
    let topics = by_topic.into_iter().map(|(topic, added)| until_known(&shared, topic, added));
    tokio::select! {
        () = shared.stop.cancelled() => {}
        _ = all(topics) => {}
    }
}

async fn until_known(shared: &Shared, topic: Arc<str>, mut added: Added) {
    let mut backoff = Backoff::retrying();
    loop {
        added.retain(|(place, stay)| shared.state.lock().membership.holds(place, *stay));
        if added.is_empty() {
            return;
        }
        match attempt(shared, &topic, &mut added).await {
            Ok(ready) if ready.is_empty() => {}
            Ok(ready) => shared.push(Inbound::Assigned(ready)),
            Err(error) => tracing::debug!(%topic, "cannot determine the start offset yet: {error}"),
        }
        if added.is_empty() {
            return;
        }
        shared.core().routing.refresh(Some(&*topic));
        tokio::time::sleep(backoff.wait(rand::random())).await;
    }
}

/// Removes and returns the partitions in `added` whose start position is known. They do not wait for the others, which
/// may be leaderless for a long time.
async fn attempt(shared: &Shared, topic: &Arc<str>, added: &mut Added) -> Result<Vec<Ready>, ConsumeError> {
    let core = shared.core();
    let committed = committed(shared, topic, added).await?;
    let route = core.route(topic).await.map_err(|error| no_route(topic, error))?;
    if added.iter().any(|(place, _)| place.topic_id != route.topic_id) {
        return Err(ConsumeError::Unreachable("the topic was deleted and recreated".to_owned()));
    }
    let bounds = |(place, _): &(Place, Stay)| {
        [OffsetAt::Earliest, OffsetAt::Latest].map(|at| (place.partition.partition, at))
    };
    let queries: Vec<(u32, OffsetAt)> = added.iter().flat_map(bounds).collect();
    let mut answers = offsets_now(core, &route, &queries).await.into_iter();
    let mut ready = Vec::with_capacity(added.len());
    added.retain(|(place, stay)| {
        let (start, end) = match (answers.next(), answers.next()) {
            (Some(Ok(start)), Some(Ok(end))) => (start.offset.unwrap_or(0), end.offset.unwrap_or(0)),
            unanswered => {
                tracing::debug!(partition = %place.partition, ?unanswered, "cannot determine the start offset yet");
                return true;
            }
        };
        let number = place.partition.partition;
        let known = committed.get(&number).copied();
        let position = known.unwrap_or(match shared.options.reset {
            OffsetReset::Earliest => Position { offset: start, last_epoch: -1 },
            OffsetReset::Latest => Position { offset: end, last_epoch: -1 },
            // The application must seek.
            OffsetReset::None => Position::NOWHERE,
        });
        ready.push(Ready {
            place: place.clone(),
            stay: *stay,
            assigned: Assigned::new(&route, number, position.offset, end).behind(position.last_epoch),
            is_committed: known.is_some(),
            is_refused: position == Position::NOWHERE,
        });
        false
    });
    Ok(ready)
}

/// Fetches the group's committed positions, by partition.
async fn committed(
    shared: &Shared,
    topic: &Arc<str>,
    added: &Added,
) -> Result<BTreeMap<u32, Position>, ConsumeError> {
    let partitions = added.iter().map(|(place, _)| place.partition.partition).collect();
    let request = FetchOffsetsRequest {
        group: shared.coordinator.group.clone(),
        topics: vec![TopicPartitions { topic: topic.to_string(), partitions }],
    };
    let give_up = clock::after(shared.core().options.request_timeout);
    let answer: FetchOffsetsResponse = shared
        .coordinator
        .ask(give_up, |mut client| {
            let request = request.clone();
            async move { client.fetch_offsets(request).await }
        })
        .await?;
    let is_ours = |topic_id: &bytes::Bytes| added.iter().any(|(place, _)| place.topic_id == *topic_id);
    let offsets = answer.offsets.into_iter().filter(|one| is_ours(&one.topic_id));
    let position = |one: &FetchedOffset| Position { offset: one.offset, last_epoch: one.leader_epoch };
    Ok(offsets.map(|one| (one.partition, position(&one))).collect())
}
