//! Adds a leader hint to errors that may mean that the client contacted the wrong broker, which saves it a `Metadata`
//! request (KIP-951).

use super::{
    error_code::ToErrorCode,
    names::{NONE, broker_number, host_and_port},
};
use cairn_base::ids::TopicPartition;
use cairn_proto::kafka::{
    ErrorCode,
    leader::{LeaderIdAndEpoch, NodeEndpoint},
};
use cairn_service::{Broker, CurrentLeader, NotLeader};

/// The distinct endpoints of the leaders that one response names.
#[derive(Debug)]
pub(super) struct LeaderHints<'a> {
    /// The name of the client's listener.
    listener: &'a str,
    pub(super) endpoints: Vec<NodeEndpoint>,
}

impl<'a> LeaderHints<'a> {
    pub(super) fn new(listener: &'a str) -> Self {
        Self { listener, endpoints: Vec::new() }
    }

    /// Returns a partition's error code, and its leader if that is known and has a Kafka address.
    pub(super) fn code_and_hint(
        &mut self,
        broker: &Broker,
        partition: TopicPartition,
        error: &(impl ToErrorCode + NotLeader),
    ) -> (ErrorCode, LeaderIdAndEpoch) {
        let leader = error.is_not_leader().then(|| broker.partitions().leader_hint(partition)).flatten();
        let code = match (error.code(), &leader) {
            // The partition exists, but not on this broker.
            (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, Some(_)) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            (code, _) => code,
        };
        (code, leader.and_then(|leader| self.add_leader(leader)).unwrap_or_default())
    }

    fn add_leader(&mut self, current: CurrentLeader) -> Option<LeaderIdAndEpoch> {
        let leader_id = current.leader.map(broker_number).filter(|number| *number != NONE)?;
        let (host, port) = host_and_port(current.endpoints.kafka_at(self.listener)?)?;
        if self.endpoints.iter().all(|endpoint| endpoint.node_id != leader_id) {
            self.endpoints.push(NodeEndpoint { node_id: leader_id, host, port, rack: current.rack });
        }
        Some(LeaderIdAndEpoch { leader_id, leader_epoch: current.leader_epoch.get() })
    }
}
