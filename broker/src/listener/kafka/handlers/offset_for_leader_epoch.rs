//! `OffsetForLeaderEpoch`: returns an epoch's end offset, so that a consumer can detect truncation (KIP-101, KIP-320).

use super::Call;
use crate::{
    ids::LeaderEpoch,
    listener::kafka::{
        error_code::Coded as _,
        names::{TopicKey, known_epoch, partition},
    },
    metadata::ClusterState,
    service::{EpochEnd, EpochRequest, Refusal},
};
use cairn_proto::kafka::{
    ErrorCode,
    offset_for_leader_epoch::{
        EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition,
        OffsetForLeaderTopicResult,
    },
};

pub(super) async fn handle(
    call: &Call,
    request: OffsetForLeaderEpochRequest,
) -> Result<OffsetForLeaderEpochResponse, Refusal> {
    let broker = &call.shared.broker;
    let image = broker.cluster(&call.context)?;
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for wanted in &topic.partitions {
            let answer = match question(&image, &topic.topic, wanted) {
                Ok(question) => broker.epoch_end(question).await.map_err(|error| error.code()),
                Err(error_code) => Err(error_code),
            };
            partitions.push(answered(wanted.partition, answer));
        }
        topics.push(OffsetForLeaderTopicResult { partitions, topic: topic.topic });
    }
    Ok(OffsetForLeaderEpochResponse { topics, ..Default::default() })
}

fn question(
    image: &ClusterState,
    topic: &str,
    wanted: &OffsetForLeaderPartition,
) -> Result<EpochRequest, ErrorCode> {
    let topic = TopicKey::Name(topic).find(image)?;
    Ok(EpochRequest {
        partition: partition(topic, wanted.partition)?,
        leader_epoch: known_epoch(wanted.current_leader_epoch),
        epoch: LeaderEpoch(wanted.leader_epoch),
    })
}

fn answered(partition: i32, answer: Result<EpochEnd, ErrorCode>) -> EpochEndOffset {
    match answer {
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
