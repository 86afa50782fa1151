//! Sends a group coordinator's lag queries, and the queries for a count of deletions, to partition leaders.

use super::{GrpcTransport, Purpose};
use bytes::Bytes;
use cairn_base::ids::Offset;
use cairn_proto::internal_v1::{self as wire, lag_client::LagClient};
use cairn_quorum::PeerAddress;
use cairn_replication::{Unread, UnreadQuery};
use cairn_service::{LagSource, UnreadResults};
use futures_util::future::BoxFuture;
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MESSAGE_BYTES_MAX: usize = 16 << 20;

impl LagSource for GrpcTransport {
    fn unread(&self, peer: &PeerAddress, queries: &[UnreadQuery]) -> UnreadResults {
        let request = wire::UnreadRequest { queries: queries.iter().map(encode_query).collect() };
        let channels = self.channels.clone();
        let peer = peer.clone();
        Box::pin(async move {
            let channel = channels.get(&peer, Purpose::BulkMetadata).ok()?;
            let mut client = LagClient::new(channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
            let response = tokio::time::timeout(REQUEST_TIMEOUT, client.get_unread(request)).await;
            let response = response.unwrap_or_else(|elapsed| {
                channel.abandon();
                Err(tonic::Status::deadline_exceeded(elapsed.to_string()))
            });
            match response {
                Ok(response) => Some(response.into_inner().results.into_iter().map(decode_unread).collect()),
                Err(status) => {
                    tracing::debug!(
                        address = peer.address,
                        error = status.message(),
                        "cannot measure group lag at a leader"
                    );
                    None
                }
            }
        })
    }

    fn count_deletions(
        &self,
        peer: &PeerAddress,
        queries: wire::DeletionQueries,
    ) -> BoxFuture<'static, Option<wire::DeletionCounts>> {
        let channel = self.channels.get(peer, Purpose::BulkMetadata).ok();
        Box::pin(
            async move { Some(LagClient::new(channel?).count_deletions(queries).await.ok()?.into_inner()) },
        )
    }
}

fn encode_query(query: &UnreadQuery) -> wire::UnreadQuery {
    wire::UnreadQuery {
        topic_id: Bytes::copy_from_slice(query.partition.topic.as_bytes()),
        partition: query.partition.partition.get(),
        offset: query.offset.get(),
        known: query.known.map(Offset::get),
    }
}

fn decode_unread(unread: wire::Unread) -> Option<Unread> {
    let wire::Unread { is_leader, log_start, high_watermark, timestamp_ms, arrived_ms } = unread;
    let is_valid = is_leader && log_start >= 0 && high_watermark >= 0;
    is_valid.then_some(Unread {
        log_start: Offset(log_start),
        high_watermark: Offset(high_watermark),
        timestamp_ms,
        arrived_ms,
    })
}
