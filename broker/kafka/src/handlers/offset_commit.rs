//! `OffsetCommit`: stores a group's offsets. Unknown partitions and oversized metadata are rejected individually. The
//! remaining offsets are stored atomically. The commit time of version 1 is ignored, so that the broker's clock decides when an
//! offset expires.

use super::Call;
use crate::{
    error_code::ToErrorCode as _,
    names::{RequestedTopic, TopicKey, partition},
};
use cairn_access::Operation;
use cairn_coordinator::{CommittedOffsets, METADATA_BYTES_MAX, groups::MemberRef, record::CommittedOffset};
use cairn_proto::kafka::{
    ErrorCode,
    offset_commit::{
        OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitResponse,
        OffsetCommitResponsePartition, OffsetCommitResponseTopic,
    },
};
use cairn_service::{AdmissionError, ClusterView};

/// The first version that identifies topics by id.
const TOPIC_IDS_SINCE: i16 = 10;

pub(super) async fn handle(
    call: &Call,
    request: OffsetCommitRequest,
) -> Result<OffsetCommitResponse, AdmissionError> {
    call.view()?;
    let has_ids = call.version >= TOPIC_IDS_SINCE;
    let topics = request
        .topics
        .into_iter()
        .map(|topic| (RequestedTopic::new(has_ids, topic.name, topic.topic_id), topic.partitions));
    let (offsets, parsed) = ParsedOffsets::parse(call, topics);
    let member = MemberRef {
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        generation: request.generation_id_or_member_epoch,
    };
    let code = commit(call, &request.group_id, &member, offsets).await;
    let topics = parsed.results(code).map(|(topic, partitions)| {
        let (name, topic_id) = topic.into_name_and_id();
        OffsetCommitResponseTopic { name, topic_id, partitions }
    });
    Ok(OffsetCommitResponse { topics: topics.collect(), ..Default::default() })
}

async fn commit(call: &Call, group: &str, member: &MemberRef, offsets: CommittedOffsets) -> ErrorCode {
    let committed = async {
        let durable =
            call.shared.broker.groups().submit_offsets(&call.context, group, member, offsets).await?;
        call.report_submitted();
        durable.await
    };
    committed.await.map_or_else(|error| error.code(), |()| ErrorCode::NONE)
}

/// The partitions of a commit in request order, each with its own error, if it has one.
pub(super) struct ParsedOffsets(Vec<(RequestedTopic, Vec<OffsetCommitResponsePartition>)>);

impl ParsedOffsets {
    /// Also returns the offsets of the partitions without an error.
    pub(super) fn parse(
        call: &Call,
        topics: impl Iterator<Item = (RequestedTopic, Vec<OffsetCommitRequestPartition>)>,
    ) -> (CommittedOffsets, Self) {
        let view = call.view().or(Err(ErrorCode::COORDINATOR_NOT_AVAILABLE));
        let now_ms = call.shared.broker.clock().wall_ms();
        let mut offsets = CommittedOffsets::new();
        let mut results = Vec::new();
        for (topic, partitions) in topics {
            let collect = |requested: OffsetCommitRequestPartition| {
                let partition_index = requested.partition_index;
                let parsed = view
                    .as_ref()
                    .map_err(|code| *code)
                    .and_then(|view| parse_offset(view, topic.key(), requested, now_ms));
                let added =
                    parsed.map(|(name, committed)| offsets.insert((name, partition_index), committed));
                OffsetCommitResponsePartition {
                    partition_index,
                    error_code: added.err().unwrap_or(ErrorCode::NONE),
                }
            };
            let partitions = partitions.into_iter().map(collect).collect();
            results.push((topic, partitions));
        }
        (offsets, Self(results))
    }

    /// Returns each partition's own error, or else `code`, the result of the commit. A denial of the whole commit hides the former.
    pub(super) fn results(
        mut self,
        code: ErrorCode,
    ) -> impl Iterator<Item = (RequestedTopic, Vec<OffsetCommitResponsePartition>)> {
        let is_denied =
            [ErrorCode::GROUP_AUTHORIZATION_FAILED, ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED]
                .contains(&code);
        let partitions = self.0.iter_mut().flat_map(|(_, partitions)| partitions);
        partitions
            .filter(|partition| is_denied || partition.error_code.is_none())
            .for_each(|partition| partition.error_code = code);
        self.0.into_iter()
    }
}

/// Returns the topic's name and the offset to store.
fn parse_offset(
    view: &ClusterView<'_>,
    topic: TopicKey<'_>,
    requested: OffsetCommitRequestPartition,
    now_ms: i64,
) -> Result<(String, CommittedOffset), ErrorCode> {
    let topic = topic.find(view, Operation::Read)?;
    partition(topic, requested.partition_index)?;
    let metadata = requested.committed_metadata.unwrap_or_default();
    if metadata.len() > METADATA_BYTES_MAX {
        return Err(ErrorCode::OFFSET_METADATA_TOO_LARGE);
    }
    let offset = CommittedOffset {
        topic: topic.id,
        offset: requested.committed_offset,
        leader_epoch: Some(requested.committed_leader_epoch).filter(|epoch| *epoch >= 0),
        metadata,
        committed_ms: now_ms,
    };
    Ok((topic.name.clone(), offset))
}
