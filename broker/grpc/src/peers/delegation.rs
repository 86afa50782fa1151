//! Sends calls to other brokers on behalf of clients, with their permissions and quotas.

use super::{channels::Purpose, routed::RoutedChannels};
use bytes::Bytes;
use cairn_proto::internal_v1::{DelegatedCall, delegation_client::DelegationClient};
use cairn_quorum::PeerAddress;
use cairn_service::Broker;
use futures_util::future::BoxFuture;
use std::{error::Error, time::Duration};
use tokio::time::timeout;
use tonic::Status;

const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// One connection to each other broker, opened on first use.
#[derive(Debug)]
pub struct Delegator(pub(super) RoutedChannels);

impl Delegator {
    /// Creates a delegator without connections.
    pub fn new(broker: &Broker) -> Self {
        Self(RoutedChannels::of(broker))
    }

    /// Calls another broker. Without a response, the status is `UNAVAILABLE`.
    pub fn call<'a>(
        &'a self,
        peer: &'a PeerAddress,
        call: DelegatedCall,
    ) -> BoxFuture<'a, Result<Bytes, Status>> {
        Box::pin(self.send_call(peer, call))
    }

    pub(super) async fn send_call(&self, peer: &PeerAddress, call: DelegatedCall) -> Result<Bytes, Status> {
        let address = &peer.address;
        let channel = self.0.get(peer, Purpose::Records).map_err(Status::unavailable)?;
        let mut client = DelegationClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
        let limit = Duration::from_millis(call.timeout_ms.into());
        match timeout(limit, client.call(call)).await {
            Ok(Ok(response)) => Ok(response.into_inner().payload),
            // Only a status that the transport created has a source.
            Ok(Err(status)) => match std::iter::successors(status.source(), |&error| error.source()).last() {
                Some(cause) => Err(Status::unavailable(format!("{address}: {cause}"))),
                None => Err(status),
            },
            Err(_elapsed) => Err(Status::unavailable(format!("{address}: no response within {limit:?}"))),
        }
    }
}
