//! `OffsetFetch`: returns committed offsets, with -1 for a partition that has none. An error is set on the group and on
//! each requested partition, because some clients check only the partitions.

mod by_id;

use super::Call;
use crate::{
    error_code::ToErrorCode as _,
    names::{NONE, item_weight},
};
use cairn_access::Operation;
use cairn_coordinator::{
    StableOffsets,
    groups::{MemberRef, PartitionKey},
};
use cairn_proto::kafka::{
    ErrorCode,
    offset_fetch::{
        OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponse,
        OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
        OffsetFetchResponseTopic, OffsetFetchResponseTopics,
    },
};
use cairn_service::{Access, AdmissionError, Context};
use std::collections::{BTreeMap, BTreeSet};

/// The first version that fetches several groups at once.
const BATCHED_SINCE: i16 = 8;
/// The first version in which a request with too many partitions gets an error, instead of losing its connection.
const LIMIT_ERROR_SINCE: i16 = 9;
/// The first version that identifies topics by id.
const TOPIC_IDS_SINCE: i16 = 10;
/// The total wait for all groups of a request to load. Clients retry afterwards.
const READY_TIMEOUT_MS: i32 = 5_000;

pub(super) async fn handle(
    call: &Call,
    request: OffsetFetchRequest,
) -> Result<OffsetFetchResponse, AdmissionError> {
    let single =
        request.topics.iter().flatten().map(|topic| item_weight(&topic.name, topic.partition_indexes.len()));
    let weight = single.sum::<usize>() + request.groups.iter().map(group_weight).sum::<usize>();
    match call.shared.broker.admission().check_subscription_count(weight) {
        Err(_) if call.version >= LIMIT_ERROR_SINCE => return Ok(reject_all(request.groups)),
        checked => checked?,
    }
    if call.version >= BATCHED_SINCE {
        return fetch_groups(call, request.groups, request.require_stable).await;
    }
    let context = call.context_with_timeout(READY_TIMEOUT_MS);
    let topics = request.topics.map(|topics| {
        let topics = topics.into_iter().map(|topic| OffsetFetchRequestTopics {
            name: topic.name,
            partition_indexes: topic.partition_indexes,
            ..Default::default()
        });
        topics.collect()
    });
    let group = fetch_group(
        call,
        &context,
        OffsetFetchRequestGroup { group_id: request.group_id, topics, ..Default::default() },
        request.require_stable,
    )
    .await;
    let topics = group.topics.into_iter().map(|topic| OffsetFetchResponseTopic {
        name: topic.name,
        partitions: topic.partitions.into_iter().map(to_legacy).collect(),
    });
    Ok(OffsetFetchResponse { error_code: group.error_code, topics: topics.collect(), ..Default::default() })
}

/// How much a group counts against the limit on partitions per request.
fn group_weight(group: &OffsetFetchRequestGroup) -> usize {
    let topics = group.topics.iter().flatten();
    // A group without topics requests all its committed offsets, so it counts too.
    topics.map(|topic| item_weight(&topic.name, topic.partition_indexes.len())).sum::<usize>().max(1)
}

fn reject_all(groups: Vec<OffsetFetchRequestGroup>) -> OffsetFetchResponse {
    let reject = |group: OffsetFetchRequestGroup| OffsetFetchResponseGroup {
        group_id: group.group_id,
        error_code: ErrorCode::INVALID_REQUEST,
        topics: Vec::new(),
    };
    OffsetFetchResponse { groups: groups.into_iter().map(reject).collect(), ..Default::default() }
}

async fn fetch_groups(
    call: &Call,
    requested: Vec<OffsetFetchRequestGroup>,
    is_stable: bool,
) -> Result<OffsetFetchResponse, AdmissionError> {
    // All groups share one deadline.
    let context = call.context_with_timeout(READY_TIMEOUT_MS);
    // Skip duplicates, because a result may contain all of a group's offsets.
    let mut seen = BTreeSet::new();
    let mut groups = Vec::new();
    for group in requested {
        if !seen.insert(group.group_id.clone()) {
            continue;
        }
        groups.push(match call.version >= TOPIC_IDS_SINCE {
            true => by_id::fetch_group(call, &context, group, is_stable).await?,
            false => fetch_group(call, &context, group, is_stable).await,
        });
    }
    Ok(OffsetFetchResponse { groups, ..Default::default() })
}

/// Returns the KIP-848 member that sent the request, if it identifies itself.
fn member(request: &OffsetFetchRequestGroup) -> Option<MemberRef> {
    (request.member_epoch > 0).then(|| MemberRef {
        member_id: request.member_id.clone().unwrap_or_default(),
        instance_id: None,
        generation: request.member_epoch,
    })
}

/// Converts a partition's result to the single-group format of older versions.
fn to_legacy(partition: OffsetFetchResponsePartitions) -> OffsetFetchResponsePartition {
    OffsetFetchResponsePartition {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        metadata: partition.metadata,
        error_code: partition.error_code,
    }
}

async fn fetch_group(
    call: &Call,
    context: &Context,
    request: OffsetFetchRequestGroup,
    is_stable: bool,
) -> OffsetFetchResponseGroup {
    let member = member(&request);
    let OffsetFetchRequestGroup { group_id, mut topics, .. } = request;
    dedup_partitions(topics.iter_mut().flatten());
    let is_denied = |name: &&String| call.authorize(Access::topic(Operation::Describe, name)).is_err();
    let denied: BTreeSet<String> =
        topics.iter().flatten().map(|topic| &topic.name).filter(is_denied).cloned().collect();
    let requested: Option<Vec<PartitionKey>> = topics.as_ref().map(|topics| {
        let keys = |topic: &OffsetFetchRequestTopics| {
            let name = topic.name.clone();
            topic.partition_indexes.clone().into_iter().map(move |index| (name.clone(), index))
        };
        topics.iter().filter(|topic| !denied.contains(&topic.name)).flat_map(keys).collect()
    });
    let (found, error_code) =
        look_up(call, context, &group_id, requested.as_deref(), is_stable, member).await;
    let topics = topics.unwrap_or_else(|| topics_of(&found));
    let topics = topics.into_iter().map(|topic| {
        let error_code = if error_code.is_none() && denied.contains(&topic.name) {
            ErrorCode::TOPIC_AUTHORIZATION_FAILED
        } else {
            partition_error(error_code, is_stable)
        };
        let encode = |index: i32| partition(&found, (topic.name.clone(), index), error_code);
        let partitions = topic.partition_indexes.iter().map(|index| encode(*index)).collect();
        OffsetFetchResponseTopics { name: topic.name.clone(), partitions, ..Default::default() }
    });
    OffsetFetchResponseGroup { topics: topics.collect(), group_id, error_code }
}

/// Returns a group's offsets, or none and the group's error.
async fn look_up(
    call: &Call,
    context: &Context,
    group: &str,
    requested: Option<&[PartitionKey]>,
    is_stable: bool,
    member: Option<MemberRef>,
) -> (StableOffsets, ErrorCode) {
    let broker = &call.shared.broker;
    let proved = broker.groups().wait_for_group(context, group).await;
    let check = |member| broker.groups().check_offset_fetch(context, group, &member);
    let found = match proved.and_then(|()| member.map_or(Ok(()), check)) {
        Err(error) => Err(error),
        Ok(()) if is_stable => broker.groups().stable_offsets(context, group, requested).await,
        Ok(()) => {
            let offsets = broker.groups().committed_offsets(context, group, requested);
            offsets.map(|offsets| StableOffsets { offsets, ..Default::default() })
        }
    };
    match found.map_err(|error| error.code()) {
        Ok(found) => (found, ErrorCode::NONE),
        // Some clients treat the first code as fatal. On the second they look up the coordinator again.
        Err(ErrorCode::COORDINATOR_NOT_AVAILABLE) => (StableOffsets::default(), ErrorCode::NOT_COORDINATOR),
        Err(error_code) => (StableOffsets::default(), error_code),
    }
}

/// Returns the code that each partition gets for its group's error.
///
/// After `NOT_COORDINATOR`, librdkafka looks up the coordinator but does not repeat the request, and never reads the partition.
/// It does repeat a request with an unstable partition.
fn partition_error(group_error: ErrorCode, is_stable: bool) -> ErrorCode {
    if is_stable && group_error == ErrorCode::NOT_COORDINATOR {
        ErrorCode::UNSTABLE_OFFSET_COMMIT
    } else {
        group_error
    }
}

/// Keeps only the first occurrence of each partition, because a result can be much larger than its request.
fn dedup_partitions<'a>(topics: impl Iterator<Item = &'a mut OffsetFetchRequestTopics>) {
    let mut seen = BTreeSet::new();
    for OffsetFetchRequestTopics { name, partition_indexes, .. } in topics {
        partition_indexes.retain(|index| seen.insert((name.clone(), *index)));
    }
}

/// Lists the partitions that were found, in the request's format.
fn topics_of(found: &StableOffsets) -> Vec<OffsetFetchRequestTopics> {
    let mut topics: BTreeMap<&String, Vec<i32>> = BTreeMap::new();
    for (name, index) in found.offsets.keys().chain(&found.unstable) {
        topics.entry(name).or_default().push(*index);
    }
    let topic = |(name, partition_indexes): (&String, Vec<i32>)| OffsetFetchRequestTopics {
        name: name.clone(),
        partition_indexes,
        ..Default::default()
    };
    topics.into_iter().map(topic).collect()
}

fn partition(
    found: &StableOffsets,
    key: PartitionKey,
    error_code: ErrorCode,
) -> OffsetFetchResponsePartitions {
    let committed = found.offsets.get(&key);
    OffsetFetchResponsePartitions {
        partition_index: key.1,
        committed_offset: committed.map_or(-1, |committed| committed.offset),
        committed_leader_epoch: committed.and_then(|committed| committed.leader_epoch).unwrap_or(NONE),
        metadata: Some(committed.map(|committed| committed.metadata.clone()).unwrap_or_default()),
        error_code: if found.unstable.contains(&key) {
            ErrorCode::UNSTABLE_OFFSET_COMMIT
        } else {
            error_code
        },
    }
}
