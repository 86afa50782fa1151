//! Sets the flow-control windows of one connection. Its calls have the base window until the connection gets a lease of
//! `connection-window-bytes`, and `stream-window-bytes` while it holds one. HTTP/2 cannot shrink a connection's window, but a
//! SETTINGS frame shrinks those of all its streams.
//!
//! Invariant: without a lease, the connection's window covers those of all its streams, so a call that waits blocks no other.
//!
//! A window is a promise to buffer, and windows that fill a long link would take gigabytes for a thousand connections.
//! Leases give that memory to the busy ones. Pausing the socket instead would stop heartbeats too, and only move the bytes
//! to the kernel.

use super::{Http2, request_body::Inbound};
use crate::listener::GrpcOptions;
use cairn_service::connection_memory::Reservation;
use futures_util::future::BoxFuture;
use h2::FlowControl;
use std::task::{Context, Poll};

/// HTTP/2's initial and largest windows.
const DEFAULT_WINDOW_BYTES: u32 = 65_535;
const WINDOW_BYTES_MAX: u32 = u32::MAX >> 1;

/// A connection passes through these in a cycle.
enum State {
    /// The streams have the base window.
    Narrow,
    /// The connection waits for a lease.
    Queued(BoxFuture<'static, Option<Reservation>>),
    /// The server must send the configured window.
    Widening,
    /// The streams have the configured window.
    Wide,
    /// The server must send the base window.
    Narrowing,
    /// The client has not acknowledged the base window.
    Unacknowledged,
    /// A stream still buffers more than the base window.
    Draining,
}

/// The windows of a connection whose client has logged in.
pub(super) struct Windows {
    state: State,
    lease: Option<Reservation>,
    connection_window_bytes: u32,
}

impl Windows {
    pub(super) fn new(options: &GrpcOptions) -> Self {
        let is_default = options.memory.base_window_bytes == DEFAULT_WINDOW_BYTES;
        let state = if is_default { State::Narrow } else { State::Unacknowledged };
        Self { state, lease: None, connection_window_bytes: DEFAULT_WINDOW_BYTES }
    }

    pub(super) fn is_wide(&self) -> bool {
        matches!(self.state, State::Wide)
    }

    /// Starts to return the lease if another connection waits for one, or if waiting calls have used up the connection's window.
    /// They may be waiting for the memory of a message that needs this window.
    pub(super) fn check(&mut self, inbound: &mut Inbound, options: &GrpcOptions) {
        if !self.is_wide() {
            return;
        }
        let buffered: usize = inbound.streams.values().map(FlowControl::used_capacity).sum();
        // A few free bytes do not help: the message would advance by only that much in each round trip.
        let base = options.memory.base_window_bytes as usize;
        let is_blocked = std::mem::take(&mut inbound.bytes_read) < base
            && buffered + base > self.connection_window_bytes as usize;
        if is_blocked || options.memory.windows.is_contended() {
            self.state = State::Narrowing;
        }
    }

    /// Moves to the next state if it can. It then wakes the connection's task, which sends the resulting frames.
    pub(super) fn advance(
        &mut self,
        http2: &mut Http2,
        inbound: &mut Inbound,
        options: &GrpcOptions,
        context: &mut Context<'_>,
    ) {
        if let Some(next) = self.next_state(http2, inbound, options, context) {
            self.state = next;
            context.waker().wake_by_ref();
        }
        let base = options.memory.base_window_bytes as usize;
        let needed = match self.state {
            State::Narrow | State::Queued(_) => inbound.streams.len() * base,
            State::Draining => inbound.streams.values().map(|stream| stream.used_capacity().max(base)).sum(),
            State::Wide => 0,
            State::Widening | State::Narrowing | State::Unacknowledged => return,
        };
        let bytes = u32::try_from(needed)
            .unwrap_or(u32::MAX)
            .max(options.connection_window_bytes)
            .min(WINDOW_BYTES_MAX);
        if std::mem::replace(&mut self.connection_window_bytes, bytes) != bytes {
            http2.set_target_window_size(bytes);
        }
    }

    /// `h2` rejects new settings until the client has acknowledged the previous ones. It reports acknowledgements in no other way.
    fn next_state(
        &mut self,
        http2: &mut Http2,
        inbound: &mut Inbound,
        options: &GrpcOptions,
        context: &mut Context<'_>,
    ) -> Option<State> {
        let base = options.memory.base_window_bytes;
        match &mut self.state {
            State::Narrow => (inbound.bytes_read >= base as usize / 2).then(|| {
                State::Queued(options.memory.windows.reserve(options.connection_window_bytes as usize))
            }),
            State::Queued(lease) => {
                let Poll::Ready(lease) = lease.as_mut().poll(context) else { return None };
                self.lease = lease;
                Some(State::Widening)
            }
            State::Widening => {
                http2.set_initial_window_size(options.stream_window_bytes).is_ok().then_some(State::Wide)
            }
            State::Wide => None,
            State::Narrowing => http2.set_initial_window_size(base).is_ok().then_some(State::Unacknowledged),
            State::Unacknowledged => {
                http2.set_initial_window_size(base).ok()?;
                // `h2` withholds a window update that is small for the old window. This makes it decide again.
                for stream in inbound.streams.values_mut() {
                    let _ = stream.release_capacity(0);
                }
                inbound.bytes_read = 0;
                Some(State::Draining)
            }
            State::Draining => {
                inbound.streams.values().all(|stream| stream.used_capacity() <= base as usize).then(|| {
                    self.lease = None;
                    State::Narrow
                })
            }
        }
    }
}
