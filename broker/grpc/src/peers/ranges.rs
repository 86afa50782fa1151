//! Requests from other brokers the records that a corrupt local replica lacks. Called from a thread that may block. The
//! RPC itself runs on the async runtime.

use super::channels::{Channels, Purpose};
use bytes::Bytes;
use cairn_base::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use cairn_metadata::ClusterState;
use cairn_proto::internal_v1::{self as wire, peer_client::PeerClient};
use cairn_quorum::PeerAddress;
use cairn_replication::{Range, RangeRequest, RangeSource};
use cairn_service::Certificates;
use std::{sync::Arc, time::Duration};
use tokio::{runtime::Handle, sync::watch};

/// Request timeout. Reading a range from a cold disk can be slow.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Room for the requested bytes plus one batch of maximum size.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// A [`RangeSource`] over gRPC.
#[derive(Clone, Debug)]
pub struct GrpcRangeSource {
    images: watch::Receiver<Arc<ClusterState>>,
    channels: Channels,
    runtime: Handle,
}

impl GrpcRangeSource {
    /// Looks up broker addresses in `images`. Must be called within the async runtime.
    pub fn new(images: watch::Receiver<Arc<ClusterState>>, certificates: Certificates) -> Self {
        Self { images, channels: Channels::new(certificates), runtime: Handle::current() }
    }
}

impl RangeSource for GrpcRangeSource {
    fn range(&self, broker: BrokerId, request: RangeRequest) -> Result<Range, String> {
        let peer = {
            let image = self.images.borrow();
            let record = image.broker(broker).filter(|record| !record.fenced);
            record
                .and_then(|_| PeerAddress::of(&image, broker))
                .ok_or("the broker is fenced or has no known address")?
        };
        let channel = self.channels.get(&peer, Purpose::Records)?;
        let mut client = PeerClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let call = client.read_range(encode_range_request(&request));
        let response = self.runtime.block_on(async { tokio::time::timeout(REQUEST_TIMEOUT, call).await });
        let response = response.map_err(|_late| format!("no response within {REQUEST_TIMEOUT:?}"))?;
        let range = response.map_err(|status| status.message().to_owned())?.into_inner();
        if range.next_offset < request.from.get() {
            return Err("the response ends before the requested offset".into());
        }
        let next_offset = Offset(range.next_offset);
        let compacted_to = Offset(range.compacted_to);
        Ok(Range { batches: range.batches, next_offset, compacted_to })
    }
}

fn encode_range_request(request: &RangeRequest) -> wire::RangeRequest {
    wire::RangeRequest {
        topic_id: Bytes::copy_from_slice(request.partition.topic.as_bytes()),
        partition: request.partition.partition.get(),
        leader_epoch: request.leader_epoch.get(),
        from: request.from.get(),
        to: request.to.get(),
        bytes_max: u32::try_from(request.bytes_max).unwrap_or(u32::MAX),
    }
}

/// Decodes another broker's range request. Returns `None` if it is invalid.
pub(crate) fn decode_range_request(message: &wire::RangeRequest) -> Option<RangeRequest> {
    let wire::RangeRequest { topic_id, partition, leader_epoch, from, to, bytes_max } = message;
    let topic = TopicId::from_slice(topic_id)?;
    let bytes_max = usize::try_from(*bytes_max).ok()?.min(MESSAGE_BYTES_MAX / 2);
    (*from >= 0 && from < to && *leader_epoch >= 0).then_some(RangeRequest {
        partition: TopicPartition { topic, partition: PartitionIndex(*partition) },
        leader_epoch: LeaderEpoch(*leader_epoch),
        from: Offset(*from),
        to: Offset(*to),
        bytes_max,
    })
}
