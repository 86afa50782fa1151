//! `OffsetCommit`: stores a group's offsets. Unknown partitions and oversized metadata are rejected individually. The
//! remaining offsets are stored atomically.

use super::Call;
use crate::{
    error_code::ToErrorCode as _,
    names::{TopicKey, partition},
};
use cairn_access::Operation;
use cairn_coordinator::{CommittedOffsets, METADATA_BYTES_MAX, groups::MemberRef, record::CommittedOffset};
use cairn_proto::kafka::{
    ErrorCode,
    offset_commit::{
        OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
        OffsetCommitResponsePartition, OffsetCommitResponseTopic,
    },
};
use cairn_service::{AdmissionError, ClusterView};

/// The first version whose clients know member epochs (KIP-848).
const MEMBER_EPOCH_SINCE: i16 = 9;

pub(super) async fn handle(
    call: &Call,
    request: OffsetCommitRequest,
) -> Result<OffsetCommitResponse, AdmissionError> {
    call.view()?;
    let (offsets, parsed) = ParsedOffsets::parse(call, request.topics.into_iter());
    let member = MemberRef {
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        generation: request.generation_id_or_member_epoch,
    };
    let committed =
        call.shared.broker.commit_offsets(&call.context, &request.group_id, &member, offsets).await;
    let group_code = match committed.map_err(|error| error.code()) {
        Ok(()) => ErrorCode::NONE,
        Err(ErrorCode::STALE_MEMBER_EPOCH) if call.version < MEMBER_EPOCH_SINCE => {
            ErrorCode::ILLEGAL_GENERATION
        }
        Err(code) => code,
    };
    Ok(OffsetCommitResponse { topics: parsed.results(group_code), ..Default::default() })
}

/// The partitions of a commit in request order, each with its own error, if it has one.
pub(super) struct ParsedOffsets(Vec<OffsetCommitResponseTopic>);

impl ParsedOffsets {
    /// Also returns the offsets of the partitions without an error.
    pub(super) fn parse(
        call: &Call,
        topics: impl Iterator<Item = OffsetCommitRequestTopic>,
    ) -> (CommittedOffsets, Self) {
        let (view, now_ms) =
            (call.view().or(Err(ErrorCode::COORDINATOR_NOT_AVAILABLE)), call.shared.broker.clock().wall_ms());
        let (mut offsets, mut results) = (CommittedOffsets::new(), Vec::new());
        for OffsetCommitRequestTopic { name, partitions } in topics {
            let collect = |requested: OffsetCommitRequestPartition| {
                let partition_index = requested.partition_index;
                let parsed = view
                    .as_ref()
                    .map_err(|code| *code)
                    .and_then(|view| parse_offset(view, &name, requested, now_ms));
                let added =
                    parsed.map(|committed| offsets.insert((name.clone(), partition_index), committed));
                OffsetCommitResponsePartition {
                    partition_index,
                    error_code: added.err().unwrap_or(ErrorCode::NONE),
                }
            };
            let partitions = partitions.into_iter().map(collect).collect();
            results.push(OffsetCommitResponseTopic { name, partitions });
        }
        (offsets, Self(results))
    }

    /// Returns each partition's own error, or else `code`, the result of the commit. A denial of the whole commit hides the former.
    pub(super) fn results(mut self, code: ErrorCode) -> Vec<OffsetCommitResponseTopic> {
        let is_denied =
            [ErrorCode::GROUP_AUTHORIZATION_FAILED, ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED]
                .contains(&code);
        let partitions = self.0.iter_mut().flat_map(|topic| &mut topic.partitions);
        partitions
            .filter(|partition| is_denied || partition.error_code.is_none())
            .for_each(|partition| partition.error_code = code);
        self.0
    }
}

fn parse_offset(
    view: &ClusterView<'_>,
    topic: &str,
    requested: OffsetCommitRequestPartition,
    now_ms: i64,
) -> Result<CommittedOffset, ErrorCode> {
    let topic = TopicKey::Name(topic).find(view, Operation::Read)?;
    partition(topic, requested.partition_index)?;
    let metadata = requested.committed_metadata.unwrap_or_default();
    if metadata.len() > METADATA_BYTES_MAX {
        return Err(ErrorCode::OFFSET_METADATA_TOO_LARGE);
    }
    Ok(CommittedOffset {
        topic: topic.id,
        offset: requested.committed_offset,
        leader_epoch: Some(requested.committed_leader_epoch).filter(|epoch| *epoch >= 0),
        metadata,
        committed_ms: now_ms,
    })
}
