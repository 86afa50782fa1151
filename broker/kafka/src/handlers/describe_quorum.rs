//! `DescribeQuorum`: describes the metadata quorum, which Kafka's tools address as partition 0 of `__cluster_metadata`.

use super::Call;
use crate::{
    error_code::ToErrorCode as _,
    names::{NONE, broker_number, host_and_port},
};
use cairn_base::ids::BrokerId;
use cairn_proto::kafka::{
    ErrorCode,
    describe_quorum::{
        DescribeQuorumRequest, DescribeQuorumResponse, Listener, Node, PartitionData, PartitionQuorum,
        ReplicaState, TopicQuorum,
    },
};
use cairn_service::{AdmissionError, QuorumDescription};

const METADATA_TOPIC: &str = "__cluster_metadata";
/// The listener name reported for voters.
const LISTENER: &str = "INTERNAL";

#[expect(clippy::unused_async, reason = "handlers are called alike")]
pub(super) async fn handle(
    call: &Call,
    request: DescribeQuorumRequest,
) -> Result<DescribeQuorumResponse, AdmissionError> {
    let quorum = match call.shared.broker.admin().quorum(&call.context) {
        Err(AdmissionError::Denied(denial)) => {
            return Ok(DescribeQuorumResponse {
                error_code: denial.code(),
                error_message: Some(denial.to_string()),
                ..Default::default()
            });
        }
        quorum => quorum?,
    };
    let now_ms = call.shared.broker.clock().wall_ms();
    let topics = request.topics.into_iter().map(|topic| {
        let describe = |partition: &PartitionData| match (&*topic.topic_name, partition.partition_index) {
            (METADATA_TOPIC, 0) => encode_quorum(&quorum, now_ms),
            (_, partition_index) => PartitionQuorum {
                partition_index,
                error_code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                error_message: Some(format!("only partition 0 of {METADATA_TOPIC} has a quorum")),
                ..Default::default()
            },
        };
        TopicQuorum {
            partitions: topic.partitions.iter().map(describe).collect(),
            topic_name: topic.topic_name,
        }
    });
    let nodes = quorum.view.voters.iter().filter_map(|voter| {
        let (host, port) = host_and_port(&voter.address)?;
        let listener = Listener { name: LISTENER.into(), host, port: u16::try_from(port).ok()? };
        Some(Node { node_id: broker_number(voter.broker), listeners: vec![listener] })
    });
    Ok(DescribeQuorumResponse { topics: topics.collect(), nodes: nodes.collect(), ..Default::default() })
}

fn encode_quorum(quorum: &QuorumDescription, now_ms: i64) -> PartitionQuorum {
    let end = i64::try_from(quorum.index.get()).unwrap_or(i64::MAX);
    // The leader is always caught up. Only the leader knows the progress of the others, and it does not publish it.
    let state = |broker: BrokerId| {
        let (log_end_offset, caught_up_ms) = match quorum.view.leader == Some(broker) {
            true => (end, now_ms),
            false => (NONE.into(), NONE.into()),
        };
        ReplicaState {
            replica_id: broker_number(broker),
            log_end_offset,
            last_fetch_timestamp: caught_up_ms,
            last_caught_up_timestamp: caught_up_ms,
            ..Default::default()
        }
    };
    PartitionQuorum {
        leader_id: quorum.view.leader.map_or(NONE, broker_number),
        leader_epoch: i32::try_from(quorum.view.term).unwrap_or(i32::MAX),
        high_watermark: end,
        current_voters: quorum.view.voters.iter().map(|voter| state(voter.broker)).collect(),
        observers: quorum.observers.iter().copied().map(state).collect(),
        ..Default::default()
    }
}
