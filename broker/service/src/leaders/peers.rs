//! The connection to the other brokers that lead partitions.

use super::failure::Failure;
use bytes::Bytes;
use cairn_base::ids::TopicPartition;
use cairn_proto::{
    internal_v1::{ConditionalBatch, ConditionalResult, DelegatedCall},
    v1::{self, ErrorCode},
};
use cairn_quorum::PeerAddress;
use futures_util::future::BoxFuture;
use std::time::Duration;

/// Why a forwarded call has no response.
#[derive(Debug)]
pub enum ForwardError {
    /// The call had no effect.
    Unreachable(String),
    /// The request exceeds the leader's `request-bytes-max`, and the leader did not decode it.
    TooLarge(String),
    /// The leader may have received the batch.
    Interrupted,
}

impl ForwardError {
    pub(super) fn into_failure(self, leader: &PeerAddress) -> Failure {
        match self {
            Self::Unreachable(reason) => {
                let address = &leader.address;
                let message =
                    format!("cannot reach the leader at its advertised address {address}: {reason}");
                Failure::new(ErrorCode::NotLeader, message)
            }
            Self::TooLarge(reason) => Failure::new(ErrorCode::BatchTooLarge, reason),
            Self::Interrupted => Failure::outcome_unknown("the connection to the leader broke"),
        }
    }
}

/// Carries requests to other leaders. Each method sends its request at most once, and the leader never forwards it again.
pub trait LeaderPeers: Send + Sync {
    /// Sends one batch with `acks=all`, and calls `on_send` just before the leader can receive it.
    fn produce<'a>(
        &'a self,
        leader: &'a PeerAddress,
        partition: TopicPartition,
        batch: Bytes,
        on_send: &'a (dyn Fn() + Sync),
    ) -> BoxFuture<'a, Result<v1::ProduceResponse, ForwardError>>;

    /// Sends one conditional batch.
    fn append_at<'a>(
        &'a self,
        leader: &'a PeerAddress,
        batch: ConditionalBatch,
    ) -> BoxFuture<'a, Result<ConditionalResult, ForwardError>>;

    /// Reads one run of batches from any of the partitions. If they have none, waits up to `wait` for some.
    fn fetch<'a>(
        &'a self,
        leader: &'a PeerAddress,
        subscribe: Vec<v1::Subscribe>,
        wait: Duration,
    ) -> BoxFuture<'a, Result<v1::FetchResponse, ForwardError>>;

    /// Looks up one offset.
    fn list_offset<'a>(
        &'a self,
        leader: &'a PeerAddress,
        query: v1::OffsetQuery,
    ) -> BoxFuture<'a, Result<v1::OffsetAnswer, ForwardError>>;

    /// Runs a client's call with that client's permissions and quotas, and returns the encoded response. Fails after the
    /// call's timeout. After any failure, the outcome is unknown.
    fn delegate<'a>(
        &'a self,
        leader: &'a PeerAddress,
        call: DelegatedCall,
    ) -> BoxFuture<'a, Result<Bytes, String>>;
}

/// The topic's id as requests carry it.
pub(super) fn topic_id(partition: TopicPartition) -> Bytes {
    Bytes::copy_from_slice(partition.topic.as_bytes())
}
