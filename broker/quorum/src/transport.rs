//! The transport for metadata messages between brokers. The metadata module encodes and decodes every payload. A
//! [`PeerTransport`] only carries bytes between internal addresses, and delivers each message completely or not at all.

use bytes::Bytes;
use cairn_base::ids::{BrokerId, ClusterId};
use cairn_metadata::ClusterState;
use std::{future::Future, pin::Pin, time::Duration};
use tokio::sync::mpsc;
use tokio_stream::Stream;

/// A boxed `Send + 'static` future.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send + 'static>>;
/// A boxed `Send + 'static` stream.
pub type BoxStream<T> = Pin<Box<dyn Stream<Item = T> + Send + 'static>>;

/// An address, and the broker that the caller expects there. Any other broker rejects the call without effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerAddress {
    /// The host and port.
    pub address: String,
    /// The expected broker.
    pub broker: BrokerId,
    /// The expected cluster, or `None` while the caller has no metadata.
    pub cluster: Option<ClusterId>,
}

impl PeerAddress {
    /// Returns the internal address that `broker` has registered.
    pub fn of(image: &ClusterState, broker: BrokerId) -> Option<Self> {
        Some(Self {
            address: image.broker(broker)?.endpoints.internal.clone()?,
            broker,
            cluster: image.cluster,
        })
    }
}

/// Carries messages to another broker's internal address. Its futures may be polled on the metadata's own runtime,
/// which drives timers and sockets.
pub trait PeerTransport: Send + Sync + 'static {
    /// Sends a request and returns the response from the peer's [`Handle::serve`](crate::Handle::serve). Fails if that
    /// takes longer than `timeout`.
    fn call(
        &self,
        peer: &PeerAddress,
        message: Bytes,
        timeout: Duration,
    ) -> BoxFuture<Result<Bytes, TransportError>>;

    /// Opens a stream to the peer's [`Handle::serve_peer_stream`](crate::Handle::serve_peer_stream). It ends when
    /// `outgoing` is closed or the returned stream is dropped, and with an error when the connection is lost.
    fn open_peer_stream(
        &self,
        peer: &PeerAddress,
        outgoing: mpsc::Receiver<Bytes>,
    ) -> BoxStream<Result<Bytes, TransportError>>;

    /// Like [`PeerTransport::open_peer_stream`], for bulk data that must not delay heartbeats and votes.
    fn open_bulk_stream(
        &self,
        peer: &PeerAddress,
        outgoing: mpsc::Receiver<Bytes>,
    ) -> BoxStream<Result<Bytes, TransportError>> {
        self.open_peer_stream(peer, outgoing)
    }

    /// Whether the host refuses connections to this address, which proves that the listening process has exited. No
    /// response counts as `false`.
    fn is_port_closed(&self, address: &str) -> BoxFuture<bool>;
}

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransportError {
    /// No connection, or one to the wrong broker: the message was certainly not delivered.
    #[error("cannot reach {address}: {detail}")]
    Unreachable {
        /// The peer's address.
        address: String,
        /// The connection error.
        detail: String,
    },
    /// The connection was lost or the response timed out: the message may have been delivered.
    #[error("no answer from {address}: {detail}")]
    NoResponse {
        /// The peer's address.
        address: String,
        /// The connection error.
        detail: String,
    },
    /// The peer rejected the request, with this reason.
    #[error("refused: {0}")]
    Rejected(String),
}
