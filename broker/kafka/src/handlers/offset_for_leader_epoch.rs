//! `OffsetForLeaderEpoch`: returns an epoch's end offset, so that a consumer can detect truncation (KIP-101, KIP-320).

use super::Call;
use crate::{
    error_code::ToErrorCode as _,
    names::{TopicKey, known_epoch, partition},
};
use cairn_access::Operation;
use cairn_base::ids::LeaderEpoch;
use cairn_proto::kafka::{
    ErrorCode,
    offset_for_leader_epoch::{
        EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition,
        OffsetForLeaderTopicResult,
    },
};
use cairn_service::{AdmissionError, ClusterView, EpochEnd, EpochRequest};
use futures_util::future::join_all;

/// Maximum partitions that are looked up concurrently, so that their leadership proofs share a round trip.
const CONCURRENCY: usize = 64;

pub(super) async fn handle(
    call: &Call,
    request: OffsetForLeaderEpochRequest,
) -> Result<OffsetForLeaderEpochResponse, AdmissionError> {
    let broker = &call.shared.broker;
    let view = call.view()?;
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for chunk in topic.partitions.chunks(CONCURRENCY) {
            let mut lookups = Vec::with_capacity(chunk.len());
            for requested in chunk {
                let query = epoch_request(&view, &topic.topic, requested);
                let result =
                    async move { broker.partitions().epoch_end(query?).await.map_err(|error| error.code()) };
                lookups.push(async move { encode_result(requested.partition, result.await) });
            }
            partitions.extend(join_all(lookups).await);
        }
        topics.push(OffsetForLeaderTopicResult { partitions, topic: topic.topic });
    }
    Ok(OffsetForLeaderEpochResponse { topics, ..Default::default() })
}

fn epoch_request(
    view: &ClusterView<'_>,
    topic: &str,
    requested: &OffsetForLeaderPartition,
) -> Result<EpochRequest, ErrorCode> {
    let topic = TopicKey::Name(topic).find(view, Operation::Describe)?;
    Ok(EpochRequest {
        partition: partition(topic, requested.partition)?,
        leader_epoch: known_epoch(requested.current_leader_epoch),
        epoch: LeaderEpoch(requested.leader_epoch),
    })
}

fn encode_result(partition: i32, result: Result<EpochEnd, ErrorCode>) -> EpochEndOffset {
    match result {
        Ok(Some((epoch, end))) if epoch.get() >= 0 => EpochEndOffset {
            error_code: ErrorCode::NONE,
            partition,
            leader_epoch: epoch.get(),
            end_offset: end.get(),
        },
        // The epoch had no leader: the client's epoch is newer than this broker's, or unset.
        Ok(_) => EpochEndOffset { partition, ..Default::default() },
        Err(error_code) => EpochEndOffset { error_code, partition, ..Default::default() },
    }
}
