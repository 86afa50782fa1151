//! The body of a call, which keeps received bytes within the memory budget. A chunk counts against its stream's window until the
//! reader polls for the next one. If the reader then holds part of a message, the body first reserves memory for all of it, so a
//! message that has memory never waits for more.

use super::boundaries::Boundaries;
use bytes::Bytes;
use cairn_service::connection_memory::{CallKind, ConnectionMemory, Reservation};
use futures_util::future::{BoxFuture, MaybeDone, maybe_done};
use h2::{FlowControl, Reason, RecvStream};
use http_body::Frame;
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
};
use tonic::Status;

/// A message up to this size needs no reservation, so heartbeats and commits never wait for memory.
pub(in crate::listener) const UNRESERVED_BYTES_MAX: usize = 8 << 10;
/// While other clients wait for a message's memory, its connection must deliver this many bytes in [`CONNECTION_CHECKS_MAX`] checks.
const PROGRESS_BYTES: usize = 32 << 10;
const CONNECTION_CHECKS_MAX: u32 = 10;
/// The same for the message itself. It gets longer, because it advances only by whole frames and shares its connection.
const MESSAGE_CHECKS_MAX: u32 = 60;

/// Counts the checks since the last [`PROGRESS_BYTES`] arrived.
#[derive(Default)]
struct Progress {
    bytes: usize,
    checks: u32,
}

impl Progress {
    fn record(&mut self, bytes: usize) {
        self.bytes += bytes;
        if self.bytes >= PROGRESS_BYTES {
            *self = Self::default();
        }
    }
}

/// A message that waits for memory or holds it.
struct Message {
    kind: CallKind,
    length: usize,
    reservation: MaybeDone<BoxFuture<'static, Option<Reservation>>>,
    reader: Waker,
    /// `None` once the message is complete.
    progress: Option<Progress>,
}

impl Message {
    fn poll_reserved(&mut self) -> Poll<()> {
        Pin::new(&mut self.reservation).poll(&mut Context::from_waker(&self.reader))
    }
}

/// The open request bodies of one connection, by stream id. The connection's task shares this with their readers.
pub(super) struct Inbound {
    memory: Arc<ConnectionMemory>,
    pub(super) streams: HashMap<u32, FlowControl>,
    messages: HashMap<u32, Message>,
    /// Bytes passed to readers since the connection's task last reset this.
    pub(super) bytes_read: usize,
    progress: Progress,
    connection: Option<Waker>,
}

impl Inbound {
    pub(super) fn new(memory: Arc<ConnectionMemory>) -> Self {
        Self {
            memory,
            streams: HashMap::new(),
            messages: HashMap::new(),
            bytes_read: 0,
            progress: Progress::default(),
            connection: None,
        }
    }

    /// Wakes the connection's task when a body is next polled or dropped.
    pub(super) fn wake_on_poll(&mut self, connection: &Waker) {
        self.connection.get_or_insert_with(|| connection.clone());
    }

    fn wake_connection(&mut self) {
        if let Some(connection) = self.connection.take() {
            connection.wake();
        }
    }

    pub(super) fn has_reservations(&self) -> bool {
        !self.messages.is_empty()
    }

    /// Whether a message that has stopped arriving keeps other clients waiting. `socket_bytes` arrived since the last check.
    pub(super) fn check_for_stall(&mut self, socket_bytes: usize) -> bool {
        self.progress.record(socket_bytes);
        let mut checks = 0;
        for message in self.messages.values_mut() {
            // A reader that is blocked elsewhere may not have noticed its reservation.
            if message.poll_reserved().is_ready()
                && let Some(progress) = &mut message.progress
            {
                progress.checks = progress.checks.saturating_add(1);
                if self.memory.messages(message.kind, message.length).is_contended() {
                    checks = checks.max(progress.checks);
                }
            }
        }
        self.progress.checks = self.progress.checks.saturating_add(1);
        checks > MESSAGE_CHECKS_MAX || checks.min(self.progress.checks) > CONNECTION_CHECKS_MAX
    }
}

/// The memory of a call's latest message. A message with records keeps it while it waits for admission: until its reader calls
/// [`Self::release`], polls the body again or drops it.
#[derive(Clone)]
pub(in crate::listener) struct MessageMemory {
    inbound: Arc<Mutex<Inbound>>,
    stream_id: u32,
}

impl MessageMemory {
    pub(in crate::listener) fn release(&self) {
        self.inbound.lock().messages.remove(&self.stream_id);
    }
}

/// The request body of one call.
pub(super) struct RequestBody {
    stream: RecvStream,
    kind: CallKind,
    memory: MessageMemory,
    boundaries: Boundaries,
    /// The part of a frame that follows a reserved message.
    rest: Bytes,
    /// The length of the chunk that the reader received last.
    unreleased_bytes: usize,
    _window: Reservation,
}

impl RequestBody {
    pub(super) fn new(
        mut stream: RecvStream,
        kind: CallKind,
        window: Reservation,
        inbound: &Arc<Mutex<Inbound>>,
    ) -> Self {
        let stream_id = stream.stream_id().as_u32();
        inbound.lock().streams.insert(stream_id, stream.flow_control().clone());
        let memory = MessageMemory { inbound: Arc::clone(inbound), stream_id };
        let boundaries = Boundaries::default();
        Self { stream, kind, memory, boundaries, rest: Bytes::new(), unreleased_bytes: 0, _window: window }
    }

    pub(super) fn memory(&self) -> MessageMemory {
        self.memory.clone()
    }

    fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
        let inbound = &mut *self.memory.inbound.lock();
        let id = self.memory.stream_id;
        let kind = self.kind;
        inbound.wake_connection();
        if let Some(length) =
            self.boundaries.incomplete_length().filter(|length| *length > UNRESERVED_BYTES_MAX)
        {
            let message = inbound.messages.entry(id).or_insert_with(|| Message {
                kind,
                length,
                reservation: maybe_done(inbound.memory.messages(kind, length).reserve(length)),
                reader: context.waker().clone(),
                progress: Some(Progress::default()),
            });
            message.reader.clone_from(context.waker());
            ready!(message.poll_reserved());
        } else {
            inbound.messages.remove(&id);
        }
        if self.unreleased_bytes > 0 {
            // This fails only if `h2` has already released the window of a closed stream.
            let _ = self.stream.flow_control().release_capacity(std::mem::take(&mut self.unreleased_bytes));
        }
        let mut chunk = std::mem::take(&mut self.rest);
        if chunk.is_empty() {
            let Some(frame) = ready!(self.stream.poll_data(context)?) else { return Poll::Ready(None) };
            chunk = frame;
        }
        if let Some(message) = inbound.messages.get_mut(&id) {
            if chunk.len() >= self.boundaries.missing {
                self.rest = chunk.split_off(self.boundaries.missing);
                message.progress = None;
                if !matches!(kind, CallKind::Produce | CallKind::Send) {
                    inbound.messages.remove(&id);
                }
            } else if let Some(progress) = &mut message.progress {
                progress.record(chunk.len());
            }
        }
        self.boundaries.advance(&chunk);
        self.unreleased_bytes = chunk.len();
        inbound.bytes_read += chunk.len();
        Poll::Ready(Some(Ok(chunk)))
    }
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Poll::Ready(match ready!(self.poll_chunk(context)) {
            Some(Ok(chunk)) => Some(Ok(Frame::data(chunk))),
            Some(Err(error)) if error.reason() != Some(Reason::NO_ERROR) => Some(Err(error.into())),
            _ => None,
        })
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        // A response stream may outlive its request, and must not keep a part of the connection's window.
        let _ = self.stream.flow_control().release_capacity(self.unreleased_bytes + self.rest.len());
        let mut inbound = self.memory.inbound.lock();
        inbound.streams.remove(&self.memory.stream_id);
        inbound.messages.remove(&self.memory.stream_id);
        inbound.wake_connection();
    }
}
