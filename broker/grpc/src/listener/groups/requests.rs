//! Converts requests of the `Groups` service to the broker's types. Every number and name is validated before the
//! coordinator stores it.

use super::super::convert::{self, InvalidField, invalid};
use cairn_base::ids::TopicId;
use cairn_coordinator::{
    CommittedOffsets,
    group::Waiter,
    groups::PartitionKey,
    native::{NativeHeartbeat, Profile},
    record::CommittedOffset,
};
use cairn_proto::v1;
use cairn_service::ClusterView;
use std::time::Duration;

/// The maximum length of member ids, instance ids and topic names.
const NAME_BYTES_MAX: usize = 249;

fn name(field: &'static str, given: String) -> Result<String, InvalidField> {
    match given.len() {
        1..=NAME_BYTES_MAX => Ok(given),
        length => Err(invalid(field, format!("{length} bytes long"), "1 to 249 bytes long")),
    }
}

/// Member details that come from the call rather than the request message.
pub(super) struct Origin {
    pub(super) client_id: String,
    pub(super) client_host: String,
}

pub(super) fn heartbeat(
    request: v1::GroupHeartbeatRequest,
    origin: Origin,
) -> Result<NativeHeartbeat, InvalidField> {
    let instance_id = Some(request.instance_id).filter(|instance| !instance.is_empty());
    let instance_id = instance_id.map(|instance| name("instance_id", instance)).transpose()?;
    if request.topics.is_empty() && request.pattern.is_empty() {
        return Err(invalid("topics", "empty", "at least one name, unless there is a pattern"));
    }
    let topics = request.topics.into_iter().map(|topic| name("topics", topic)).collect::<Result<_, _>>()?;
    for (field, epoch) in [("member_epoch", request.member_epoch), ("known_epoch", request.known_epoch)] {
        if epoch < 0 {
            return Err(invalid(field, epoch, "0 to 2147483647"));
        }
    }
    let milliseconds = |ms: u32| Duration::from_millis(ms.into());
    Ok(NativeHeartbeat {
        // The coordinator assigns the waiter id.
        waiter: Waiter(0),
        member_id: name("member_id", request.member_id)?,
        epoch: request.member_epoch,
        known_epoch: request.known_epoch,
        profile: Profile {
            instance_id,
            client_id: origin.client_id,
            client_host: origin.client_host,
            session_timeout: milliseconds(request.session_timeout_ms),
            rebalance_timeout: milliseconds(request.rebalance_timeout_ms.max(request.session_timeout_ms)),
            topics,
        },
        wait: milliseconds(request.wait_ms),
    })
}

/// Returns the offsets to commit, and separately the partitions that do not exist.
pub(in crate::listener) fn offsets(
    given: Vec<v1::OffsetToCommit>,
    view: &ClusterView<'_>,
    now_ms: i64,
) -> Result<(CommittedOffsets, Vec<PartitionKey>), InvalidField> {
    let mut offsets = CommittedOffsets::new();
    let mut unknown = Vec::new();
    for entry in given {
        let key = (entry.topic, partition_index(entry.partition)?);
        let known = view.visible_topic(&key.0).filter(|topic| {
            let id_matches = entry.topic_id.is_empty() || entry.topic_id[..] == topic.id.as_bytes()[..];
            id_matches && topic.partition(cairn_base::ids::PartitionIndex(entry.partition)).is_some()
        });
        let Some(id) = known.map(|topic| topic.id) else {
            unknown.push(key);
            continue;
        };
        let committed = CommittedOffset {
            topic: TopicId(id.0),
            offset: convert::offset("offset", entry.offset)?.get(),
            leader_epoch: convert::epoch("leader_epoch", entry.leader_epoch)?.map(|epoch| epoch.get()),
            metadata: entry.metadata,
            committed_ms: now_ms,
        };
        offsets.insert(key, committed);
    }
    Ok((offsets, unknown))
}

/// Expands the topics into partitions, each with a copy of the topic name. The caller must check the count first,
/// because a short message can name very many.
pub(in crate::listener) fn partition_keys(
    topics: Vec<v1::TopicPartitions>,
) -> Result<Vec<PartitionKey>, InvalidField> {
    let mut keys = Vec::new();
    for v1::TopicPartitions { topic, partitions } in topics {
        let topic = name("topic", topic)?;
        for index in partitions {
            keys.push((topic.clone(), partition_index(index)?));
        }
    }
    Ok(keys)
}

fn partition_index(partition: u32) -> Result<i32, InvalidField> {
    i32::try_from(partition).map_err(|_large| invalid("partition", partition, "0 to 2147483647"))
}
