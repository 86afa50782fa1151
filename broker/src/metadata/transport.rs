//! How the metadata's own messages reach other brokers. The metadata makes and reads every payload; whoever implements
//! [`PeerTransport`] only carries bytes between internal addresses, each message whole or not at all.

use bytes::Bytes;
use std::{future::Future, pin::Pin, time::Duration};
use tokio::sync::mpsc;
use tokio_stream::Stream;

/// A future that owns what it needs.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send + 'static>>;
/// A stream that owns what it needs.
pub type BoxStream<T> = Pin<Box<dyn Stream<Item = T> + Send + 'static>>;

/// Carries messages to another broker's internal address. Its futures may be polled on a runtime of the metadata's own,
/// which drives timers and sockets.
pub trait PeerTransport: Send + Sync + 'static {
    /// One question, one answer: what the other side's [`Handle::serve`](super::Handle::serve) says. It is an error when
    /// that takes longer than `patience`.
    fn call(
        &self,
        address: &str,
        message: Bytes,
        patience: Duration,
    ) -> BoxFuture<Result<Bytes, TransportError>>;

    /// A conversation with the other side's [`Handle::serve_conversation`](super::Handle::serve_conversation). It ends when
    /// `outgoing` is closed, with an error when the connection is lost, and when the returned stream is dropped.
    fn converse(
        &self,
        address: &str,
        outgoing: mpsc::Receiver<Bytes>,
    ) -> BoxStream<Result<Bytes, TransportError>>;

    /// Like [`PeerTransport::converse`], for a conversation that carries so much data that it must not delay heartbeats and votes.
    fn converse_bulk(
        &self,
        address: &str,
        outgoing: mpsc::Receiver<Bytes>,
    ) -> BoxStream<Result<Bytes, TransportError>> {
        self.converse(address, outgoing)
    }

    /// Whether the host answers that nobody listens at this address: the process that did has ended. Silence is no answer.
    fn is_closed(&self, address: &str) -> BoxFuture<bool>;
}

/// Why a message was not answered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransportError {
    /// No connection: the message was certainly not delivered.
    #[error("cannot reach {address}: {detail}")]
    Unreachable {
        /// Where.
        address: String,
        /// Why, as the connection says.
        detail: String,
    },
    /// The connection was lost, or the answer did not come in time: the message may have been delivered.
    #[error("no answer from {address}: {detail}")]
    Unanswered {
        /// Where.
        address: String,
        /// Why, as the connection says.
        detail: String,
    },
    /// The other side answered that it does not do that, with its reason.
    #[error("refused: {0}")]
    Refused(String),
}
