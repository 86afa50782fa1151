//! Sends the dead letters of queues to the leaders of their partitions.

use super::leaders::{ForwardError, LeaderClient};
use bytes::Bytes;
use cairn_base::ids::TopicPartition;
use cairn_proto::v1;
use cairn_quorum::PeerAddress;
use cairn_service::{Broker, queues::DeadLetterPeers};
use futures_util::future::BoxFuture;

/// Produces through the internal listeners of other brokers.
#[derive(Debug)]
pub struct DeadLetterClient(LeaderClient);

impl DeadLetterClient {
    /// Connects on first use, with the certificates and routes of `broker`.
    pub fn new(broker: &Broker) -> Self {
        Self(LeaderClient::new(broker))
    }
}

impl DeadLetterPeers for DeadLetterClient {
    fn produce(
        &self,
        leader: PeerAddress,
        partition: TopicPartition,
        batch: Bytes,
    ) -> BoxFuture<'_, Result<(), String>> {
        let request = v1::ProduceRequest {
            request_id: 0,
            topic_id: Bytes::copy_from_slice(partition.topic.as_bytes()),
            partition: partition.partition.get(),
            acks: v1::Acks::All.into(),
            leader_epoch: -1,
            batch,
        };
        Box::pin(async move {
            match self.0.produce(&leader, request, || ()).await {
                Ok(response) if response.error == i32::from(v1::ErrorCode::None) => Ok(()),
                Ok(response) => Err(response.message),
                Err(ForwardError::Unreachable(problem) | ForwardError::TooLarge(problem)) => Err(problem),
                Err(ForwardError::Interrupted) => Err(format!("broker {} did not respond", leader.broker)),
            }
        })
    }
}
