//! Reads request frames from a socket. Before admission a connection holds only a small buffer. A larger frame gets one
//! allocation of exactly its length, after it passes the size limit and admission. One timeout applies within a
//! frame, and the idle timeout before each.

use super::timer::LazyTimer;
use bytes::{Buf as _, Bytes, BytesMut};
use cairn_proto::kafka::ApiKey;
use cairn_service::{
    Admission, AdmissionError, MemoryPermit, MemoryPool,
    security::Client,
    socket::{Socket, poll_readable, set_receive_buffer},
};
use std::{
    cell::Cell,
    future::poll_fn,
    io,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    io::AsyncReadExt as _,
    net::TcpStream,
    time::{Sleep, sleep},
};

/// The size of the length prefix of a frame.
const LENGTH_BYTES: usize = 4;
/// API, version and correlation id: no request is shorter.
const FRAME_BYTES_MIN: usize = 8;
/// Bytes read ahead before admission. Frames that fit are copied out of this buffer.
const READ_AHEAD_BYTES: usize = 16 << 10;
/// A larger length means that the peer does not speak the Kafka protocol. No configuration allows such a request.
const LENGTH_MAX: usize = 1 << 30;
/// The frame timeout restarts each time this many bytes arrive. With the default of 30 s a client needs 35 kbit/s, and
/// one that stops sending holds its memory for at most one timeout.
const PROGRESS_BYTES: usize = 128 << 10;
/// While other clients wait for a frame's memory, its client may send nothing for this many checks. A pause of this process counts
/// as one check, however long it lasts.
const SILENT_CHECKS_MAX: u32 = 8;
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The first bytes of a TLS connection.
const TLS_HELLO: &[u8] = &[0x16, 3];
/// The largest request that carries no batches.
pub(super) const CALL_BYTES_MAX: usize = 4 << 20;

thread_local! {
    /// An empty read-ahead buffer. Most connections need one only while they are polled, so they share memory that is in the CPU's cache.
    static SPARE_BUFFER: Cell<BytesMut> = Cell::default();
}

/// A complete request, without its length prefix.
#[derive(Debug)]
pub(super) struct ReceivedFrame {
    pub(super) bytes: Bytes,
    /// The permit for `bytes`. `None` for a produce request, whose batches hold the permit until they are in their
    /// logs.
    pub(super) memory: Option<MemoryPermit>,
}

/// Why no more frames can be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum FrameError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("invalid frame length of {length} bytes; expected {FRAME_BYTES_MIN} to {length_max}")]
    Length { length: i32, length_max: usize },
    #[error(
        "rejected a produce request of {given} bytes: {limit} is {max}, raise it or make producers send smaller requests"
    )]
    TooLarge { given: usize, max: usize, limit: &'static str },
    #[error(
        "the client sent {0}, but must first log in with requests of at most 16 KiB, or 80 KiB where tokens are accepted"
    )]
    BeforeLogin(&'static str),
    #[error("the connection closed in the middle of a frame")]
    Truncated,
    #[error("timed out waiting for a complete request")]
    TimedOut,
    #[error("its request has stopped arriving, and other clients wait for its memory")]
    Stalled,
    #[error("the connection was idle for {0:?}")]
    Idle(Duration),
    #[error(transparent)]
    Rejected(#[from] AdmissionError),
}

/// Size limits and timeouts for reading frames.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadLimits {
    /// The maximum frame size.
    pub(super) frame_bytes_max: usize,
    /// The maximum time between frames.
    pub(super) idle_timeout: Duration,
    /// The maximum time to receive a frame, or each [`PROGRESS_BYTES`] of a large one, excluding the wait for memory.
    pub(super) frame_timeout: Duration,
}

/// The frame at the front of the buffer.
struct FrameHead {
    /// The frame's size, without its length prefix.
    bytes: usize,
    pool: MemoryPool,
}

/// Reads one connection.
pub(super) struct FrameReader {
    limits: ReadLimits,
    buffer: BytesMut,
    /// The permit for the frame at the front.
    memory: Option<MemoryPermit>,
    /// The deadline for the frame at the front.
    deadline: Option<Pin<Box<Sleep>>>,
    idle_timer: LazyTimer,
    /// The next stall check of an admitted frame.
    next_check: Option<Pin<Box<Sleep>>>,
    /// The checks since the socket was last readable.
    silent_checks: u32,
    /// The size of the socket's receive buffer, once the broker has set it.
    socket_buffer_bytes: Option<u32>,
}

impl FrameReader {
    pub(super) fn new(limits: ReadLimits, idle_timer: LazyTimer) -> Self {
        Self {
            limits,
            buffer: BytesMut::new(),
            memory: None,
            deadline: None,
            idle_timer,
            next_check: None,
            silent_checks: 0,
            socket_buffer_bytes: None,
        }
    }

    /// Waits until a new connection's client sends something or disconnects, at most for the idle timeout.
    pub(super) async fn await_bytes(&mut self, stream: &mut Socket<TcpStream>) -> Result<(), FrameError> {
        self.receive(stream, None, None, false).await.map(drop)
    }

    /// Reads the next frame, or `None` if the client closed the connection between frames. The idle timeout applies
    /// only when `may_idle` is false. Cancel-safe.
    ///
    /// # Errors
    /// See [`FrameError`]. The connection is unusable afterwards.
    pub(super) async fn next(
        &mut self,
        stream: &mut Socket<TcpStream>,
        admission: &Admission,
        may_idle: bool,
    ) -> Result<Option<ReceivedFrame>, FrameError> {
        loop {
            let head = self.peek_head()?;
            if let Some(head) = &head {
                if let Some(bytes) = admission.resize_socket_buffer(self.socket_buffer_bytes)
                    && set_receive_buffer(stream, bytes).is_ok()
                {
                    self.socket_buffer_bytes = Some(bytes);
                }
                self.admit(head, admission).await?;
                if let Some(frame) = self.take(head) {
                    return Ok(Some(frame));
                }
            }
            if !self.receive(stream, head.as_ref(), Some(admission), may_idle).await? {
                return if self.buffer.is_empty() { Ok(None) } else { Err(FrameError::Truncated) };
            }
        }
    }

    /// Like `next`, for a client that is logging in. Its frames are small and need no admission, and a SASL token has no minimum
    /// length.
    pub(super) async fn next_of_login(
        &mut self,
        stream: &mut Socket<TcpStream>,
        client: &Client,
    ) -> Result<Option<Bytes>, FrameError> {
        loop {
            if let Some((length, rest)) = self.buffer.split_first_chunk::<LENGTH_BYTES>() {
                let bytes = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
                if bytes > client.listener.login_bytes_max() - LENGTH_BYTES {
                    return Err(FrameError::BeforeLogin(if length.starts_with(TLS_HELLO) {
                        "a TLS handshake"
                    } else {
                        "a large request"
                    }));
                }
                client.set_login_request_bytes(bytes);
                if let Some(frame) = rest.get(..bytes).map(Bytes::copy_from_slice) {
                    self.buffer.advance(LENGTH_BYTES + bytes);
                    self.deadline = None;
                    self.release_buffer();
                    return Ok(Some(frame));
                }
                self.grow_to(LENGTH_BYTES + bytes);
            }
            if !self.receive(stream, None, None, false).await? {
                return Ok(None);
            }
        }
    }

    /// Returns when the client disconnects, which it detects by reading ahead until the buffer is full. Cancel-safe.
    pub(super) async fn disconnected(&mut self, stream: &mut Socket<TcpStream>) {
        while self.buffer.len() < READ_AHEAD_BYTES {
            if let Ok(0) | Err(_) = poll_fn(|context| self.poll_read(stream, None, context)).await {
                return;
            }
        }
        std::future::pending().await
    }

    /// Whether a partly received frame holds request memory.
    pub(super) fn holds_memory(&self) -> bool {
        self.memory.is_some()
    }

    /// Whether a part of the next request has arrived.
    pub(super) fn has_unread_bytes(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Parses the frame at the front, once its length and API key have arrived.
    fn peek_head(&self) -> Result<Option<FrameHead>, FrameError> {
        let Some((length, rest)) = self.buffer.split_first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
        let length = i32::from_be_bytes(*length);
        let invalid_length = |length_max| FrameError::Length { length, length_max };
        let frame_bytes_max = self.limits.frame_bytes_max;
        let bytes = usize::try_from(length).map_err(|_negative| invalid_length(frame_bytes_max))?;
        if !(FRAME_BYTES_MIN..=LENGTH_MAX).contains(&bytes) {
            return Err(invalid_length(frame_bytes_max));
        }
        let Some(api) = rest.first_chunk::<2>() else { return Ok(None) };
        let pool = match i16::from_be_bytes(*api) == ApiKey::Produce.number() {
            true => MemoryPool::Batches,
            false => MemoryPool::Calls,
        };
        if pool == MemoryPool::Calls && bytes > CALL_BYTES_MAX.min(frame_bytes_max) {
            return Err(invalid_length(CALL_BYTES_MAX.min(frame_bytes_max)));
        }
        if bytes > frame_bytes_max {
            let limit = "kafka-request-bytes-max";
            return Err(FrameError::TooLarge { given: bytes, max: frame_bytes_max, limit });
        }
        Ok(Some(FrameHead { bytes, pool }))
    }

    /// Reserves memory for the frame at the front once it is complete or fills the read-ahead buffer. A client that
    /// sends only a length reserves nothing.
    async fn admit(&mut self, head: &FrameHead, admission: &Admission) -> Result<(), FrameError> {
        let enough = (LENGTH_BYTES + head.bytes).min(READ_AHEAD_BYTES);
        if self.memory.is_none() && self.buffer.len() >= enough {
            self.memory = Some(admission.reserve_memory(head.pool, head.bytes).await?);
            self.deadline = None;
        }
        Ok(())
    }

    fn take(&mut self, head: &FrameHead) -> Option<ReceivedFrame> {
        let total_bytes = LENGTH_BYTES + head.bytes;
        if self.buffer.len() < total_bytes {
            return None;
        }
        let memory = self.memory.take()?;
        self.deadline = None;
        self.next_check = None;
        self.buffer.advance(LENGTH_BYTES);
        let bytes = if total_bytes <= READ_AHEAD_BYTES {
            // Copy, because a slice would keep the whole buffer alive while the batch is in flight.
            let copy = Bytes::copy_from_slice(self.buffer.get(..head.bytes).unwrap_or_default());
            self.buffer.advance(head.bytes);
            copy
        } else {
            self.buffer.split_to(head.bytes).freeze()
        };
        self.release_buffer();
        Some(match head.pool {
            MemoryPool::Batches => ReceivedFrame { bytes: memory.attach(bytes), memory: None },
            MemoryPool::Calls => ReceivedFrame { bytes, memory: Some(memory) },
        })
    }

    /// Makes room for the rest of an admitted frame, or else for the read-ahead.
    fn reserve(&mut self, head: Option<&FrameHead>) {
        let capacity = match head {
            Some(head) if self.memory.is_some() => LENGTH_BYTES + head.bytes,
            _ => READ_AHEAD_BYTES,
        };
        self.grow_to(capacity);
    }

    fn grow_to(&mut self, capacity: usize) {
        if self.buffer.capacity() >= capacity {
            return;
        }
        // Allocate the exact size, because growing in place would double it.
        let spare = (capacity == READ_AHEAD_BYTES).then(|| SPARE_BUFFER.take());
        let mut larger = spare
            .filter(|spare| spare.capacity() == capacity)
            .unwrap_or_else(|| BytesMut::with_capacity(capacity));
        larger.extend_from_slice(&self.buffer);
        recycle(std::mem::replace(&mut self.buffer, larger));
    }

    /// Reads the available bytes. Returns `false` at the end of the stream.
    async fn receive(
        &mut self,
        stream: &mut Socket<TcpStream>,
        head: Option<&FrameHead>,
        admission: Option<&Admission>,
        may_idle: bool,
    ) -> Result<bool, FrameError> {
        if self.deadline.is_none() && !self.buffer.is_empty() {
            self.deadline = Some(Box::pin(sleep(self.limits.frame_timeout)));
        }
        let idle_timeout = self.limits.idle_timeout;
        let idle_end =
            (self.deadline.is_none() && !may_idle).then(|| self.idle_timer.deadline_after(idle_timeout));
        let count = poll_fn(|context| match self.poll_read(stream, head, context) {
            Poll::Ready(count) => Poll::Ready(count.map_err(FrameError::Io)),
            Poll::Pending if admission.is_some_and(|admission| self.check_for_stall(admission, context)) => {
                Poll::Ready(Err(FrameError::Stalled))
            }
            Poll::Pending => match (&mut self.deadline, idle_end) {
                (Some(end), _) => end.as_mut().poll(context).map(|()| Err(FrameError::TimedOut)),
                (None, Some(end)) => pin!(self.idle_timer.until(end))
                    .poll(context)
                    .map(|()| Err(FrameError::Idle(idle_timeout))),
                (None, None) => Poll::Pending,
            },
        })
        .await?;
        if (self.buffer.len() - count) / PROGRESS_BYTES < self.buffer.len() / PROGRESS_BYTES {
            self.deadline = None;
        }
        Ok(count > 0)
    }

    /// Whether an admitted frame has stopped arriving and keeps other clients waiting.
    fn check_for_stall(&mut self, admission: &Admission, context: &mut Context<'_>) -> bool {
        let Some(memory) = &self.memory else { return false };
        let timer = self.next_check.get_or_insert_with(|| Box::pin(sleep(CHECK_INTERVAL)));
        while timer.as_mut().poll(context).is_ready() {
            timer.set(sleep(CHECK_INTERVAL));
            self.silent_checks += 1;
        }
        self.silent_checks > SILENT_CHECKS_MAX && admission.is_contended(memory)
    }

    fn poll_read(
        &mut self,
        stream: &mut Socket<TcpStream>,
        head: Option<&FrameHead>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        ready!(poll_readable(stream, context))?;
        // Part of a TLS record also counts, although the read returns nothing yet.
        self.silent_checks = 0;
        // Allocate only now, so that a silent client holds no buffer.
        self.reserve(head);
        let polled = pin!(stream.read_buf(&mut self.buffer)).poll(context);
        self.release_buffer();
        match ready!(polled) {
            // Many clients close a TLS connection without announcing it. Frames carry their length, so nothing is cut unnoticed.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(0)),
            count => Poll::Ready(count),
        }
    }

    /// An idle connection holds no buffer.
    fn release_buffer(&mut self) {
        if self.buffer.is_empty() {
            recycle(std::mem::take(&mut self.buffer));
        }
    }
}

/// Keeps a read-ahead buffer for this thread's next read, and frees any other buffer.
fn recycle(mut buffer: BytesMut) {
    buffer.clear();
    if buffer.try_reclaim(READ_AHEAD_BYTES) && buffer.capacity() == READ_AHEAD_BYTES {
        SPARE_BUFFER.set(buffer);
    }
}
