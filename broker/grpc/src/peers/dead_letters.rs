//! Sends the dead letters of queues to the leaders of their partitions.

use super::leaders::LeaderClient;
use bytes::Bytes;
use cairn_base::ids::TopicPartition;
use cairn_proto::v1;
use cairn_quorum::PeerAddress;
use cairn_service::{
    Broker,
    leaders::{ForwardError, LeaderPeers as _},
    queues::DeadLetterPeers,
};
use futures_util::future::BoxFuture;

/// Produces through the internal listeners of other brokers.
#[derive(Debug)]
pub struct DeadLetterClient(LeaderClient);

impl DeadLetterClient {
    /// Connects on first use, with the certificates and routes of `broker`.
    pub fn new(broker: &Broker) -> Self {
        Self(LeaderClient::new(broker.security().certificates(), broker.router()))
    }
}

impl DeadLetterPeers for DeadLetterClient {
    fn produce(
        &self,
        leader: PeerAddress,
        partition: TopicPartition,
        batch: Bytes,
    ) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            match self.0.produce(&leader, partition, batch, &|| ()).await {
                Ok(response) if response.error == i32::from(v1::ErrorCode::None) => Ok(()),
                Ok(response) => Err(response.message),
                Err(ForwardError::Unreachable(problem) | ForwardError::TooLarge(problem)) => Err(problem),
                Err(ForwardError::Interrupted) => Err(format!("broker {} did not respond", leader.broker)),
            }
        })
    }
}
