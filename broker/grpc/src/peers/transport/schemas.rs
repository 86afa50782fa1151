//! Forwards requests to the schema registry's leader.

use super::{GrpcTransport, Purpose, failure, unreachable};
use cairn_proto::internal_v1::{SchemaCall, SchemaResult, schema_leader_client::SchemaLeaderClient};
use cairn_quorum::{PeerAddress, TransportError};
use cairn_service::{SCHEMA_RESPONSE_BYTES_MAX, SchemaPeers};
use futures_util::future::BoxFuture;

impl SchemaPeers for GrpcTransport {
    fn forward(
        &self,
        peer: PeerAddress,
        call: SchemaCall,
    ) -> BoxFuture<'_, Result<SchemaResult, TransportError>> {
        Box::pin(async move {
            let channel = self
                .channels
                .get(&peer, Purpose::BulkMetadata)
                .map_err(|detail| unreachable(&peer.address, detail))?;
            let mut client =
                SchemaLeaderClient::new(channel).max_decoding_message_size(SCHEMA_RESPONSE_BYTES_MAX);
            client.forward(call).await.map(tonic::Response::into_inner).map_err(|status| {
                tracing::debug!(
                    address = peer.address,
                    error = status.message(),
                    "cannot forward a request to the schema registry"
                );
                failure(&peer.address, &status)
            })
        })
    }
}
