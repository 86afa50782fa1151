//! Calls a partition's leader on behalf of a client. The leader applies its own limits and never forwards
//! the calls again.

use super::{
    channels::Purpose,
    delegation::Delegator,
    routed::{RoutedChannel, RoutedChannels},
    transport::failure,
};
use bytes::Bytes;
use cairn_base::ids::TopicPartition;
use cairn_proto::{
    internal_v1::{
        ConditionalBatch, ConditionalResult, DelegatedCall, conditional_log_client::ConditionalLogClient,
    },
    v1::{self, log_client::LogClient},
};
use cairn_quorum::{PeerAddress, TransportError};
use cairn_service::{
    Certificates, PeerRouter,
    leaders::{ForwardError, LeaderPeers},
};
use futures_util::{TryFutureExt as _, future::BoxFuture};
use std::time::Duration;
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

/// Connections to the other brokers' internal listeners. They open on first use.
#[derive(Debug)]
pub struct LeaderClient {
    records: RoutedChannels,
    delegator: Delegator,
}

impl LeaderClient {
    /// Connects with the internal ones of `certificates`, on the routes that `router` chooses.
    pub fn new(certificates: &Certificates, router: &PeerRouter) -> Self {
        let channels = || RoutedChannels::new(certificates.clone(), Some(router.clone()));
        Self { records: channels(), delegator: Delegator(channels()) }
    }

    fn connect(&self, peer: &PeerAddress) -> Result<LogClient<RoutedChannel>, ForwardError> {
        let channel = self.records.get(peer, Purpose::Records).map_err(ForwardError::Unreachable)?;
        // The leader bounds its responses, but always sends at least one batch of any size.
        Ok(LogClient::new(channel).max_decoding_message_size(usize::MAX))
    }
}

impl LeaderPeers for LeaderClient {
    fn produce<'a>(
        &'a self,
        peer: &'a PeerAddress,
        partition: TopicPartition,
        batch: Bytes,
        on_send: &'a (dyn Fn() + Sync),
    ) -> BoxFuture<'a, Result<v1::ProduceResponse, ForwardError>> {
        let request = v1::ProduceRequest {
            request_id: 0,
            topic_id: Bytes::copy_from_slice(partition.topic.as_bytes()),
            partition: partition.partition.get(),
            acks: v1::Acks::All.into(),
            leader_epoch: -1,
            batch,
        };
        Box::pin(async move {
            let mut log = self.connect(peer)?;
            // Open the stream before sending the batch, so that a dead leader is a definite failure.
            let (requests, stream) = mpsc::channel(1);
            let mut responses =
                log.produce(ReceiverStream::new(stream)).await.map_err(unreachable)?.into_inner();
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
        })
    }

    fn append_at<'a>(
        &'a self,
        peer: &'a PeerAddress,
        batch: ConditionalBatch,
    ) -> BoxFuture<'a, Result<ConditionalResult, ForwardError>> {
        Box::pin(async move {
            let channel = self.records.get(peer, Purpose::Records).map_err(ForwardError::Unreachable)?;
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
        })
    }

    fn fetch<'a>(
        &'a self,
        peer: &'a PeerAddress,
        subscribe: Vec<v1::Subscribe>,
        wait: Duration,
    ) -> BoxFuture<'a, Result<v1::FetchResponse, ForwardError>> {
        Box::pin(async move {
            let mut log = self.connect(peer)?;
            let add_credit_bytes = subscribe.first().map_or(0, |first| first.batch_bytes_max.into());
            let request = v1::FetchRequest { subscribe, unsubscribe: Vec::new(), add_credit_bytes };
            let mut responses =
                log.fetch(tokio_stream::once(request)).await.map_err(unreachable)?.into_inner();
            let ended = || ForwardError::Unreachable("the stream ended without a response".into());
            let first = responses.message().await.map_err(unreachable)?.ok_or_else(ended)?;
            let is_idle = |response: &v1::FetchResponse| {
                response.error() == v1::ErrorCode::None && response.batches.is_empty()
            };
            if !is_idle(&first) || wait.is_zero() {
                return Ok(first);
            }
            // Each subscription's first response may have only the partition's offsets.
            let next = async {
                loop {
                    let response = responses.message().await.map_err(unreachable)?.ok_or_else(ended)?;
                    if !is_idle(&response) {
                        return Ok(response);
                    }
                }
            };
            timeout(wait, next).await.unwrap_or(Ok(first))
        })
    }

    fn list_offset<'a>(
        &'a self,
        peer: &'a PeerAddress,
        query: v1::OffsetQuery,
    ) -> BoxFuture<'a, Result<v1::OffsetAnswer, ForwardError>> {
        Box::pin(async move {
            let mut log = self.connect(peer)?;
            let request = v1::ListOffsetsRequest { queries: vec![query] };
            let mut response = log.list_offsets(request).await.map_err(unreachable)?.into_inner();
            response.answers.pop().ok_or_else(|| ForwardError::Unreachable("the response is empty".into()))
        })
    }

    fn delegate<'a>(
        &'a self,
        peer: &'a PeerAddress,
        call: DelegatedCall,
    ) -> BoxFuture<'a, Result<Bytes, String>> {
        Box::pin(self.delegator.send_call(peer, call).map_err(|status| status.message().to_owned()))
    }
}

fn unreachable(status: Status) -> ForwardError {
    ForwardError::Unreachable(status.message().into())
}
