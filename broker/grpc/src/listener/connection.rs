//! A gRPC client connection: a socket with its connection slot, a deadline for the HTTP/2 preface, and a silence
//! timeout.

use super::silence::SilenceTimer;
use cairn_proto::{failure_cause::encode_rejection, v1::FailureCause};
use cairn_service::{
    accept::ConnectionSlot, response_memory::SendProgress, security::Client, socket::LazySocket,
};
use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time::Sleep,
};
use tonic::transport::server::Connected;

/// The length of the HTTP/2 client preface.
const PREFACE_BYTES: usize = 24;

/// A socket that counts against the connection limit.
pub(super) struct Connection {
    stream: TcpStream,
    handshake: Option<Handshake>,
    silence: Option<SilenceTimer>,
    _slot: ConnectionSlot,
}

struct Handshake {
    deadline: Pin<Box<Sleep>>,
    bytes_missing: usize,
}

impl Connection {
    /// Wraps an accepted socket.
    pub(super) fn new(stream: TcpStream, slot: ConnectionSlot, handshake_timeout: Duration) -> Self {
        let deadline = Box::pin(tokio::time::sleep(handshake_timeout));
        let handshake = Some(Handshake { deadline, bytes_missing: PREFACE_BYTES });
        Self { stream, handshake, silence: None, _slot: slot }
    }

    /// Makes pending reads and writes fail once the client has been silent for `timeout`.
    pub(super) fn with_silence_timeout(self, timeout: Duration) -> Self {
        Self { silence: Some(SilenceTimer::new(timeout)), ..self }
    }

    fn after_write(
        &mut self,
        polled: Poll<io::Result<usize>>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        if let Some(silence) = &mut self.silence {
            silence.on_write(polled.is_pending());
            if polled.is_pending() {
                silence.check(&self.stream, context)?;
            }
        }
        polled
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(context, buffer);
        let Self { stream, handshake, silence, .. } = &mut *self;
        match silence {
            Some(silence) if polled.is_ready() => silence.on_read(),
            Some(silence) if handshake.is_none() => silence.check(stream, context)?,
            _ => {}
        }
        let Some(handshake) = handshake else { return polled };
        let read = buffer.filled().len().saturating_sub(before);
        if read >= handshake.bytes_missing {
            self.handshake = None;
            return polled;
        }
        handshake.bytes_missing -= read;
        if polled.is_pending() && handshake.deadline.as_mut().poll(context).is_ready() {
            return Poll::Ready(Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "timed out waiting for the HTTP/2 preface",
            )));
        }
        polled
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.after_write(polled, context)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(context, parts);
        self.after_write(polled, context)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

/// The client that a call came from. `None` on the internal listener.
#[derive(Clone)]
pub(crate) struct Origin(pub(super) Option<Arc<Client>>);

/// Limits and counts the bytes that HTTP/2 reads from a socket. Only the connection's task uses it.
pub(super) struct ReadGate {
    allowance: AtomicUsize,
    bytes_read: AtomicUsize,
}

impl ReadGate {
    /// Sets how many more bytes may be read, and returns the previous number. If that is zero, the caller must poll the socket again.
    pub(super) fn allow(&self, bytes: usize) -> usize {
        self.allowance.swap(bytes, Relaxed)
    }

    /// Returns the bytes read since the last call.
    pub(super) fn take_bytes_read(&self) -> usize {
        self.bytes_read.swap(0, Relaxed)
    }
}

/// An accepted socket, which gives each of its calls their [`Origin`].
pub(super) struct ServerSocket {
    socket: LazySocket<Connection>,
    pub(super) gate: Arc<ReadGate>,
    pub(super) progress: Arc<SendProgress>,
}

impl ServerSocket {
    pub(super) fn new(socket: LazySocket<Connection>) -> Self {
        Self {
            socket,
            progress: Arc::default(),
            gate: Arc::new(ReadGate { allowance: usize::MAX.into(), bytes_read: 0.into() }),
        }
    }

    fn record_write(&self, bytes: usize) -> usize {
        self.progress.record(bytes);
        bytes
    }
}

impl AsyncRead for ServerSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let allowance = self.gate.allowance.load(Relaxed);
        let before = buffer.filled().len();
        let socket = Pin::new(&mut self.socket);
        if allowance == 0 {
            // The flush fails once the login is overdue.
            ready!(socket.poll_flush(context))?;
            return Poll::Pending;
        }
        if allowance < buffer.remaining() {
            let mut part = ReadBuf::new(buffer.initialize_unfilled_to(allowance));
            ready!(socket.poll_read(context, &mut part))?;
            let read = part.filled().len();
            buffer.advance(read);
        } else {
            ready!(socket.poll_read(context, buffer))?;
        }
        let read = buffer.filled().len() - before;
        self.gate.allowance.store(allowance - read, Relaxed);
        self.gate.bytes_read.fetch_add(read, Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ServerSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes).map_ok(|count| self.record_write(count))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket)
            .poll_write_vectored(context, parts)
            .map_ok(|count| self.record_write(count))
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

impl Connected for ServerSocket {
    type ConnectInfo = Origin;

    fn connect_info(&self) -> Origin {
        Origin(self.socket.client.clone())
    }
}

/// The bytes sent to an excess connection before it is closed.
pub(super) fn goaway_frame(connections_max: usize) -> Vec<u8> {
    let message = format!(
        "this broker has reached its connection limit (at most {connections_max}, connections-max) or connection-memory-bytes-max"
    );
    encode_rejection(FailureCause::ConnectionLimit, &message)
}

/// The same for a connection that the memory budget does not admit.
pub(super) fn memory_goaway_frame() -> Vec<u8> {
    encode_rejection(FailureCause::ConnectionMemory, &no_memory_for("connection"))
}

/// The message for a connection, call or response that the memory budget does not admit.
pub(super) fn no_memory_for(subject: &str) -> String {
    format!("this broker has no memory for another {subject} (connection-memory-bytes-max)")
}
