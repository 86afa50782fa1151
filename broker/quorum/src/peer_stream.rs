//! Long-lived peer streams between two brokers. The first byte of the first message selects the
//! stream's kind; everything after it is that kind's payload.

use crate::{BoxStream, transport::TransportError};
use bytes::{BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};
use tokio_stream::Stream;

/// The kind of a peer stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum PeerStreamKind {
    /// A broker outside the quorum follows the committed metadata.
    Follow = 1,
    /// A broker sends heartbeats to the controller.
    Heartbeats = 2,
    /// A broker reads another broker's clock once.
    Clock = 3,
}

impl PeerStreamKind {
    /// Builds the first message of a stream of this kind.
    pub(crate) fn first_message(self, body: &[u8]) -> Bytes {
        let mut message = BytesMut::with_capacity(1 + body.len());
        message.put_u8(self as u8);
        message.put_slice(body);
        message.freeze()
    }

    /// Splits a first message into its kind and its body.
    pub(crate) fn split(mut message: Bytes) -> Option<(Self, Bytes)> {
        let kind = match message.first()? {
            1 => Self::Follow,
            2 => Self::Heartbeats,
            3 => Self::Clock,
            _ => return None,
        };
        Some((kind, message.split_off(1)))
    }
}

/// Serves peer streams of one kind.
pub(crate) trait PeerStreamServer: Send + Sync + 'static {
    /// `first_message` is the first message without its kind byte, and `incoming` yields the later messages. The peer stream
    /// ends when either direction does; an `Err` ends it and sends the reason to the peer.
    fn serve_stream(
        &self,
        first_message: Bytes,
        incoming: BoxStream<Bytes>,
    ) -> BoxStream<Result<Bytes, String>>;
}

/// The registered server for each kind.
pub(crate) type Servers = Arc<Mutex<Vec<(PeerStreamKind, Arc<dyn PeerStreamServer>)>>>;
/// Creates the response stream once the first message has arrived.
type StartResponse = Box<dyn FnOnce(Bytes, BoxStream<Bytes>) -> BoxStream<Result<Bytes, String>> + Send>;

/// The server side of a peer stream: waits for the first message, then delegates to the server for its kind.
pub(crate) enum PeerStream {
    /// No message has arrived yet.
    AwaitingFirstMessage(Option<(BoxStream<Bytes>, StartResponse)>),
    /// A server is responding.
    Responding(BoxStream<Result<Bytes, String>>),
}

impl Stream for PeerStream {
    type Item = Result<Bytes, String>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            match &mut *self {
                Self::Responding(responses) => return responses.as_mut().poll_next(context),
                Self::AwaitingFirstMessage(waiting) => {
                    let Some((mut incoming, start)) = waiting.take() else { return Poll::Ready(None) };
                    match incoming.as_mut().poll_next(context) {
                        Poll::Pending => {
                            *waiting = Some((incoming, start));
                            return Poll::Pending;
                        }
                        Poll::Ready(None) => return Poll::Ready(None),
                        Poll::Ready(Some(first)) => *self = Self::Responding(start(first, incoming)),
                    }
                }
            }
        }
    }
}

/// The responses on a peer stream, as seen by the side that opened it.
pub(crate) type ResponseStream = BoxStream<Result<Bytes, TransportError>>;
