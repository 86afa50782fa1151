//! Builds the requests of a group member, in any version.

use super::{clamp_version, transaction_requests::Partition};
use crate::kafka_oracle::side::Side;
use anyhow::{Context as _, Result};
use bytes::Bytes;
use cairn_proto::kafka::{
    ApiKey, ErrorCode,
    heartbeat::HeartbeatRequest,
    join_group::{JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse},
    leave_group::{LeaveGroupRequest, MemberIdentity},
    offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    offset_fetch::{
        OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
    },
    sync_group::{SyncGroupRequest, SyncGroupRequestAssignment},
};
use cairn_tests::kafka::metadata_request;

/// A member id and its generation.
pub(super) type Member<'a> = (&'a str, i32);

/// The topic that classic members subscribe to.
pub(super) const SUBSCRIBED: &str = "subscribed";

/// Creates `SUBSCRIBED` with two partitions, unless another scenario has done so.
pub(super) async fn create_subscribed_topic(side: &mut Side) -> Result<()> {
    let metadata = side.kafka.call(12, &metadata_request(SUBSCRIBED, false)).await?;
    if !metadata.topics[0].error_code.is_none() {
        side.create_topic(SUBSCRIBED, 2, &[]).await?;
    }
    Ok(())
}

/// Encodes a consumer's subscription to one topic.
pub(super) fn subscription(topic: &str) -> Bytes {
    let mut bytes = b"\0\0\0\0\0\x01".to_vec();
    bytes.extend(u16::try_from(topic.len()).unwrap_or(0).to_be_bytes());
    bytes.extend(topic.as_bytes());
    bytes.extend(b"\xff\xff\xff\xff");
    bytes.into()
}

pub(super) fn join(version: i16, group: &str, member_id: &str) -> JoinGroupRequest {
    JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms: 30_000,
        // Version 0 has no rebalance timeout.
        rebalance_timeout_ms: if version == 0 { -1 } else { 30_000 },
        member_id: member_id.into(),
        protocol_type: "consumer".into(),
        protocols: protocols(&["range", "roundrobin"]),
        ..Default::default()
    }
}

pub(super) fn protocols(names: &[&str]) -> Vec<JoinGroupRequestProtocol> {
    let entry =
        |name: &&str| JoinGroupRequestProtocol { name: (*name).into(), metadata: subscription(SUBSCRIBED) };
    names.iter().map(entry).collect()
}

pub(super) fn sync(version: i16, group: &str, member: Member<'_>) -> SyncGroupRequest {
    let (member_id, generation_id) = member;
    let named = |name: &str| (version >= 5).then(|| name.to_owned());
    SyncGroupRequest {
        group_id: group.into(),
        generation_id,
        member_id: member_id.into(),
        protocol_type: named("consumer"),
        protocol_name: named("range"),
        ..Default::default()
    }
}

pub(super) fn assignments(member_ids: &[&str]) -> Vec<SyncGroupRequestAssignment> {
    let entry = |member_id: &&str| SyncGroupRequestAssignment {
        member_id: (*member_id).into(),
        assignment: Bytes::from_static(b"share"),
    };
    member_ids.iter().map(entry).collect()
}

pub(super) fn heartbeat(group: &str, member: Member<'_>) -> HeartbeatRequest {
    let (member_id, generation_id) = member;
    HeartbeatRequest {
        group_id: group.into(),
        generation_id,
        member_id: member_id.into(),
        group_instance_id: None,
    }
}

/// Builds a request that removes members by member id or instance id. Before version 3, it names only one member, by
/// member id.
pub(super) fn leave(version: i16, group: &str, members: &[(&str, Option<&str>)]) -> LeaveGroupRequest {
    let identity = |(member_id, instance_id): &(&str, Option<&str>)| MemberIdentity {
        member_id: (*member_id).into(),
        group_instance_id: instance_id.map(Into::into),
        reason: None,
    };
    let group_id = group.into();
    match version {
        3.. => LeaveGroupRequest {
            group_id,
            members: members.iter().map(identity).collect(),
            ..Default::default()
        },
        _ => {
            let member_id = members.first().map(|(id, _)| (*id).into()).unwrap_or_default();
            LeaveGroupRequest { group_id, member_id, ..Default::default() }
        }
    }
}

/// Builds a request that commits one offset for one partition.
pub(super) fn commit(
    group: &str,
    member: Member<'_>,
    partition: Partition<'_>,
    committed_offset: i64,
    metadata: Option<&str>,
) -> OffsetCommitRequest {
    let (member_id, generation) = member;
    let (topic, partition_index) = partition;
    let partition = OffsetCommitRequestPartition {
        partition_index,
        committed_offset,
        committed_metadata: metadata.map(Into::into),
        ..Default::default()
    };
    OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: generation,
        member_id: member_id.into(),
        topics: vec![OffsetCommitRequestTopic {
            name: topic.into(),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// Builds a request for the committed offsets of the given partitions, or of all partitions if `topics` is `None`.
pub(super) fn offset_fetch(
    version: i16,
    groups: &[&str],
    topics: Option<&[(&str, &[i32])]>,
) -> OffsetFetchRequest {
    match version {
        8.. => {
            let topic = |(name, indexes): &(&str, &[i32])| OffsetFetchRequestTopics {
                name: (*name).into(),
                partition_indexes: indexes.to_vec(),
                ..Default::default()
            };
            let entry = |group: &&str| OffsetFetchRequestGroup {
                group_id: (*group).into(),
                topics: topics.map(|topics| topics.iter().map(topic).collect()),
                ..Default::default()
            };
            OffsetFetchRequest { groups: groups.iter().map(entry).collect(), ..Default::default() }
        }
        _ => {
            let topic = |(name, indexes): &(&str, &[i32])| OffsetFetchRequestTopic {
                name: (*name).into(),
                partition_indexes: indexes.to_vec(),
            };
            OffsetFetchRequest {
                group_id: groups.first().map(|group| (*group).into()).unwrap_or_default(),
                topics: topics.map(|topics| topics.iter().map(topic).collect()),
                ..Default::default()
            }
        }
    }
}

/// Joins an empty group as a new member and syncs as its leader, without recording the responses. Returns the member id
/// and generation.
pub(super) async fn join_as_leader(side: &mut Side, group: &str) -> Result<(String, i32)> {
    let joined = join_without_sync(side, group).await?;
    let member = (joined.member_id, joined.generation_id);
    let mut request = sync(5, group, (&member.0, member.1));
    request.assignments = assignments(&[&member.0]);
    let synced = side.kafka.call(5, &request).await?;
    anyhow::ensure!(synced.error_code.is_none(), "{synced:?}");
    Ok(member)
}

/// Like `join_as_leader`, but does not send the leader's assignment.
pub(super) async fn join_without_sync(side: &mut Side, group: &str) -> Result<JoinGroupResponse> {
    let version = *ApiKey::JoinGroup.served().end();
    let first = side.kafka.call(version, &join(version, group, "")).await?;
    anyhow::ensure!(first.error_code == ErrorCode::MEMBER_ID_REQUIRED, "{first:?}");
    let joined = side.kafka.call(version, &join(version, group, &first.member_id)).await?;
    anyhow::ensure!(joined.error_code.is_none(), "{joined:?}");
    Ok(joined)
}

/// Joins as a client of this version does, with a second request if the broker requires a member id. Records the
/// responses.
pub(super) async fn join_twice(
    side: &mut Side,
    case: &str,
    version: i16,
    group: &str,
) -> Result<JoinGroupResponse> {
    let version = clamp_version(ApiKey::JoinGroup, version);
    let first = side.call(case, version, &join(version, group, "")).await?.context("an answer")?;
    if first.error_code != ErrorCode::MEMBER_ID_REQUIRED {
        return Ok(first);
    }
    let again = join(version, group, &first.member_id);
    side.call(&format!("{case}, with its id"), version, &again).await?.context("an answer")
}
