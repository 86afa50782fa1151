//! One client connection. Produce batches are queued immediately, so many can be in flight. As in Kafka, any other
//! request completes before the next is processed. Responses are sent in request order.

use super::{
    Shared,
    answering::{AnsweringError, Call, Reply},
    frame_reader::{FrameError, FrameReader, ReadLimits, ReceivedFrame},
    handlers::produce::PendingProduce,
};
use crate::service::Refusal;
use bytes::{BufMut as _, BytesMut};
use std::{collections::VecDeque, io, net::SocketAddr, sync::Arc};
use tokio::{io::AsyncWriteExt as _, net::TcpStream, sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;

/// Maximum produce requests in flight. Reading pauses at this limit.
const PENDING_MAX: usize = 256;
/// Responses that are ready together are written together, up to about this size.
const REPLY_BYTES: usize = 64 << 10;

/// Why a connection ended other than by an orderly close.
#[derive(Debug, thiserror::Error)]
enum End {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Answering(#[from] AnsweringError),
    #[error("write failed: {0}")]
    Write(#[from] io::Error),
    #[error("the client is not reading responses")]
    Stuck,
    #[error("the client disconnected")]
    Gone,
}

impl End {
    /// Whether a request exceeded a configurable size or count limit.
    fn is_beyond_limit(&self) -> bool {
        matches!(
            self,
            Self::Frame(FrameError::TooLarge { .. } | FrameError::Refused(Refusal::TooMuch { .. }))
                | Self::Answering(AnsweringError::Refused(Refusal::TooMuch { .. }))
        )
    }
}

/// The state of one client connection.
pub(super) struct Connection {
    shared: Arc<Shared>,
    stream: TcpStream,
    peer: Option<SocketAddr>,
    frames: FrameReader,
    pending: VecDeque<PendingProduce>,
    draining: CancellationToken,
    /// Set once the client has acted as a consumer, which makes a controlled shutdown wait for it.
    consumer: Option<watch::Receiver<()>>,
}

/// The next event on the connection.
enum Event {
    Answered,
    Received(Option<ReceivedFrame>),
    Draining,
}

impl Connection {
    pub(super) fn new(shared: Arc<Shared>, stream: TcpStream) -> Self {
        let options = &shared.options;
        let limits = ReadLimits {
            frame_bytes_max: options.request_bytes_max,
            idle_timeout: options.idle_timeout,
            frame_timeout: options.request_timeout,
        };
        let frames = FrameReader::new(limits, options.connections.handshake_timeout);
        let draining = shared.broker.admission().draining().clone();
        let peer = stream.peer_addr().ok();
        Self { shared, stream, peer, frames, pending: VecDeque::new(), draining, consumer: None }
    }

    /// Serves the client until the connection ends.
    pub(super) async fn run(mut self) {
        match self.serve().await {
            // The client receives no error and retries indefinitely, so warn the operator.
            Err(end) if end.is_beyond_limit() && self.shared.is_time_to_tell() => {
                tracing::warn!(peer = ?self.peer, "Kafka connection closed: {end}");
            }
            Err(end) => tracing::debug!(peer = ?self.peer, "Kafka connection closed: {end}"),
            Ok(()) => {}
        }
    }

    async fn serve(&mut self) -> Result<(), End> {
        loop {
            match self.event().await? {
                Event::Answered => self.reply_in_turn().await?,
                // Boxed to keep an idle connection's future small.
                Event::Received(Some(frame)) => Box::pin(self.handle(frame)).await?,
                // A half-closed client still receives the responses to its in-flight requests.
                Event::Received(None) | Event::Draining => return self.reply_to_all().await,
            }
        }
    }

    /// Waits until the oldest request completes, a new one arrives, or draining starts.
    async fn event(&mut self) -> Result<Event, End> {
        let Self { shared, stream, frames, pending, draining, .. } = self;
        let (room, busy) = (pending.len() < PENDING_MAX, !pending.is_empty());
        let answered = async {
            match pending.front_mut() {
                Some(oldest) => oldest.wait(&shared.broker).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = answered => Ok(Event::Answered),
            () = draining.cancelled() => Ok(Event::Draining),
            frame = frames.next(stream, shared.broker.admission(), busy), if room => Ok(Event::Received(frame?)),
        }
    }

    async fn handle(&mut self, frame: ReceivedFrame) -> Result<(), End> {
        match Call::decode(&self.shared, self.peer, frame)? {
            Reply::Now(frame) => {
                self.reply_to_all().await?;
                self.write(frame).await
            }
            Reply::Pending(pending) => {
                self.pending.push_back(pending);
                Ok(())
            }
            Reply::Asked(call) => {
                if self.consumer.is_none() && call.is_from_consumer() {
                    self.consumer = Some(self.shared.broker.admission().track_consumer());
                }
                self.reply_to_all().await?;
                let reply = tokio::select! {
                    biased;
                    reply = call.answer() => reply?,
                    () = self.frames.gone(&self.stream) => return Err(End::Gone),
                };
                self.write(reply).await
            }
        }
    }

    /// Writes the response to the oldest request, and to the completed requests that follow it.
    async fn reply_in_turn(&mut self) -> Result<(), End> {
        let mut replies = BytesMut::new();
        let mut oldest = self.pending.pop_front();
        while let Some(complete) = oldest {
            if let Some(frame) = complete.reply(&self.shared.broker)? {
                replies.put(frame);
            }
            let more = replies.len() < REPLY_BYTES;
            oldest = self.pending.pop_front_if(|next| more && next.is_complete());
        }
        self.write(replies).await
    }

    /// Waits for all in-flight requests and writes their responses.
    async fn reply_to_all(&mut self) -> Result<(), End> {
        while let Some(oldest) = self.pending.front_mut() {
            oldest.wait(&self.shared.broker).await;
            self.reply_in_turn().await?;
        }
        Ok(())
    }

    /// Writes all of `bytes`, without copying slices of a log's memory map. Fails if the client reads nothing for the
    /// idle timeout.
    async fn write(&mut self, mut bytes: impl bytes::Buf) -> Result<(), End> {
        while bytes.has_remaining() {
            let written = timeout(self.shared.options.idle_timeout, self.stream.write_buf(&mut bytes)).await;
            let count = written.map_err(|_elapsed| End::Stuck)??;
            if count == 0 {
                return Err(io::Error::from(io::ErrorKind::WriteZero).into());
            }
        }
        Ok(())
    }
}
