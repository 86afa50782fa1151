//! Calls the `Log` service of a partition's leader on behalf of a client. The leader applies its own limits and never forwards
//! the calls again.

use super::{
    channels::Purpose,
    routed::{RoutedChannel, RoutedChannels},
    transport::failure,
};
use cairn_proto::{
    internal_v1::{ConditionalBatch, ConditionalResult, conditional_log_client::ConditionalLogClient},
    v1::{self, log_client::LogClient},
};
use cairn_quorum::{PeerAddress, TransportError};
use cairn_service::Broker;
use std::time::Duration;
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

/// Why a forwarded call has no response.
#[derive(Debug)]
pub(crate) enum ForwardError {
    /// The call had no effect.
    Unreachable(String),
    /// The request exceeds the leader's `request-bytes-max`, and the leader did not decode it.
    TooLarge(String),
    /// The leader may have received the batch.
    Interrupted,
}

/// Connections to the other brokers' internal listeners, one for each broker. They open on first use.
#[derive(Debug)]
pub(crate) struct LeaderClient(RoutedChannels);

impl LeaderClient {
    pub(crate) fn new(broker: &Broker) -> Self {
        Self(RoutedChannels::of(broker))
    }

    /// Sends one batch, and calls `on_send` just before the leader can receive it.
    pub(crate) async fn produce(
        &self,
        peer: &PeerAddress,
        request: v1::ProduceRequest,
        on_send: impl FnOnce(),
    ) -> Result<v1::ProduceResponse, ForwardError> {
        let mut log = self.connect(peer)?;
        // Open the stream before sending the batch, so that a dead leader is a definite failure.
        let (requests, stream) = mpsc::channel(1);
        let mut responses = log.produce(ReceiverStream::new(stream)).await.map_err(unreachable)?.into_inner();
        on_send();
        let sent = requests.try_send(request);
        sent.map_err(|_closed| ForwardError::Unreachable("the leader closed the stream".into()))?;
        drop(requests);
        match responses.message().await {
            Ok(Some(response)) => Ok(response),
            Err(status) if status.code() == Code::OutOfRange => {
                Err(ForwardError::TooLarge(status.message().into()))
            }
            Ok(None) | Err(_) => Err(ForwardError::Interrupted),
        }
    }

    /// Sends one conditional batch.
    pub(crate) async fn append_at(
        &self,
        peer: &PeerAddress,
        batch: ConditionalBatch,
    ) -> Result<ConditionalResult, ForwardError> {
        let channel = self.0.get(peer, Purpose::Records).map_err(ForwardError::Unreachable)?;
        match ConditionalLogClient::new(channel).append(batch).await {
            Ok(response) => Ok(response.into_inner()),
            Err(status) if status.code() == Code::OutOfRange => {
                Err(ForwardError::TooLarge(status.message().into()))
            }
            Err(status) => Err(match failure(&peer.address, &status) {
                TransportError::NoResponse { .. } => ForwardError::Interrupted,
                error => ForwardError::Unreachable(error.to_string()),
            }),
        }
    }

    /// Reads one run of batches. If the partition has none, waits up to `wait` for some.
    pub(crate) async fn fetch(
        &self,
        peer: &PeerAddress,
        subscribe: v1::Subscribe,
        wait: Duration,
    ) -> Result<v1::FetchResponse, ForwardError> {
        let mut log = self.connect(peer)?;
        let add_credit_bytes = subscribe.batch_bytes_max.into();
        let request =
            v1::FetchRequest { subscribe: vec![subscribe], unsubscribe: Vec::new(), add_credit_bytes };
        let mut responses = log.fetch(tokio_stream::once(request)).await.map_err(unreachable)?.into_inner();
        let ended = || ForwardError::Unreachable("the stream ended without a response".into());
        let first = responses.message().await.map_err(unreachable)?.ok_or_else(ended)?;
        if first.error() != v1::ErrorCode::None || !first.batches.is_empty() || wait.is_zero() {
            return Ok(first);
        }
        match timeout(wait, responses.message()).await {
            Ok(next) => next.map_err(unreachable)?.ok_or_else(ended),
            Err(_elapsed) => Ok(first),
        }
    }

    /// Looks up one offset.
    pub(crate) async fn list_offset(
        &self,
        peer: &PeerAddress,
        query: v1::OffsetQuery,
    ) -> Result<v1::OffsetAnswer, ForwardError> {
        let mut log = self.connect(peer)?;
        let request = v1::ListOffsetsRequest { queries: vec![query] };
        let mut response = log.list_offsets(request).await.map_err(unreachable)?.into_inner();
        response.answers.pop().ok_or_else(|| ForwardError::Unreachable("the response is empty".into()))
    }

    fn connect(&self, peer: &PeerAddress) -> Result<LogClient<RoutedChannel>, ForwardError> {
        let channel = self.0.get(peer, Purpose::Records).map_err(ForwardError::Unreachable)?;
        // The leader bounds its responses, but always sends at least one batch of any size.
        Ok(LogClient::new(channel).max_decoding_message_size(usize::MAX))
    }
}

fn unreachable(status: Status) -> ForwardError {
    ForwardError::Unreachable(status.message().into())
}
