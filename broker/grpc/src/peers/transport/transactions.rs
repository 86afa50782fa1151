//! Sends the calls between partition leaders and transaction coordinators.

use super::{GrpcTransport, Purpose};
use crate::peers::transactions::{decode_result, encode_call};
use cairn_proto::internal_v1::{TransactionCalls, transaction_peer_client::TransactionPeerClient};
use cairn_quorum::PeerAddress;
use cairn_replication::PeerCall;
use cairn_service::{Exchanged, TransactionPeers};
use std::time::Duration;

/// Longer than the receiver waits for its partitions.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

impl TransactionPeers for GrpcTransport {
    fn exchange(&self, peer: &PeerAddress, calls: Vec<PeerCall>) -> Exchanged {
        let request = TransactionCalls { calls: calls.into_iter().map(encode_call).collect() };
        let channels = self.channels.clone();
        let peer = peer.clone();
        Box::pin(async move {
            let Ok(channel) = channels.get(&peer, Purpose::Metadata) else { return Vec::new() };
            let mut client = TransactionPeerClient::new(channel.clone());
            let error = match tokio::time::timeout(REQUEST_TIMEOUT, client.exchange(request)).await {
                Ok(Ok(response)) => {
                    return response.into_inner().results.into_iter().map_while(decode_result).collect();
                }
                Ok(Err(status)) => status.message().to_owned(),
                Err(elapsed) => {
                    channel.abandon();
                    elapsed.to_string()
                }
            };
            tracing::debug!(address = peer.address, error, "cannot send transaction calls");
            Vec::new()
        })
    }
}
