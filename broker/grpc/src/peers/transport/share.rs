//! Sends the calls from partition leaders to the coordinators of share groups.

use super::{GrpcTransport, Purpose};
use crate::peers::share::{decode_result, encode_call};
use cairn_coordinator::share::StateCall;
use cairn_proto::internal_v1::{ShareCalls, share_peer_client::SharePeerClient};
use cairn_quorum::PeerAddress;
use cairn_service::{SharePeers, ShareResults};
use std::time::Duration;

/// Longer than the receiver waits for its shards.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: usize = 64 << 20;

impl SharePeers for GrpcTransport {
    fn exchange(&self, peer: &PeerAddress, calls: Vec<StateCall>) -> ShareResults {
        let channels = self.channels.clone();
        let peer = peer.clone();
        Box::pin(async move {
            let request = ShareCalls { calls: calls.into_iter().map(encode_call).collect() };
            let channel = channels.get(&peer, Purpose::Metadata)?;
            let mut client =
                SharePeerClient::new(channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX);
            match tokio::time::timeout(REQUEST_TIMEOUT, client.exchange(request)).await {
                Ok(Ok(response)) => {
                    Ok(response.into_inner().results.into_iter().map_while(decode_result).collect())
                }
                Ok(Err(status)) => Err(status.message().to_owned()),
                Err(elapsed) => {
                    channel.abandon();
                    Err(elapsed.to_string())
                }
            }
        })
    }
}
