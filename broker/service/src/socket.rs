//! Sockets that may use TLS. A handshake runs in its connection's task, so a slow client never delays another one.

mod handshake_queue;

use crate::{
    Certificates, ListenerPolicy, Security,
    security::{Client, InternalTls},
};
use cairn_security::{
    rustls::{ServerConfig, server::Acceptor},
    tls,
};
use futures_util::future::BoxFuture;
use handshake_queue::HandshakeQueue;
use std::{
    io,
    net::SocketAddr,
    os::fd::AsFd as _,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpSocket, TcpStream},
};
use tokio_rustls::{LazyConfigAcceptor, server::TlsStream};
use tokio_util::either::Either;

/// The first byte of a TLS connection.
const HANDSHAKE_RECORD: u8 = 0x16;

/// All client listeners share one queue, because they share the processors.
static CLIENT_HANDSHAKES: HandshakeQueue = HandshakeQueue::new();

/// A client listener with its sockets.
#[derive(Debug)]
pub struct BoundListener {
    /// What it demands of its clients.
    pub policy: Arc<ListenerPolicy>,
    /// One socket for each address that it listens on.
    pub sockets: Vec<TcpListener>,
}

/// An accepted connection, in plain text or with TLS.
pub type Socket<S> = Either<S, Box<TlsStream<S>>>;

/// A byte stream that a handshake can run on.
pub trait Transport: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Transport for S {}

async fn handshake<S: Transport>(
    stream: S,
    config: Option<Arc<ServerConfig>>,
    queue: Option<&HandshakeQueue>,
    listener: &str,
    peer: SocketAddr,
) -> io::Result<Box<TlsStream<S>>> {
    let config = config.ok_or_else(|| io::Error::other("the listener has no certificate"))?;
    // Boxed to keep the future of a plaintext connection small.
    let steps = Box::pin(async {
        let hello = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        // This call computes the key exchange and the signature, and does no I/O.
        let respond = || hello.into_stream(config);
        let rest = match queue {
            Some(queue) => queue.run(respond).await,
            None => respond(),
        };
        rest.await.map(Box::new)
    });
    steps.await.inspect_err(|error| {
        // Other errors come from clients that only connect and disconnect, such as probes.
        if error.kind() == io::ErrorKind::InvalidData {
            tracing::warn!(listener, client_address = %peer, "a TLS handshake failed: {}", tls::explain(error));
        }
    })
}

/// Runs the TLS handshake if the client's listener has one, and records the principal of the client's certificate.
pub async fn accept_tls<S: Transport>(
    stream: S,
    client: &Client,
    certificates: &Certificates,
) -> io::Result<Socket<S>> {
    if !client.listener.tls {
        return Ok(Either::Left(stream));
    }
    let config = certificates.server_config(&client.listener);
    let listener = client.listener.to_string();
    let stream = handshake(stream, config, Some(&CLIENT_HANDSHAKES), &listener, client.address).await?;
    if let Some(certificate) = stream.get_ref().1.peer_certificates().and_then(<[_]>::first)
        && let Some(subject) = tls::subject(certificate).or_else(|| tls::legacy_subject(certificate))
    {
        client.certificate.get_or_init(|| format!("User:{subject}").into());
        if let Some(legacy) = tls::legacy_subject(certificate).filter(|legacy| *legacy != subject) {
            client.legacy_subject.get_or_init(|| legacy);
        }
    }
    Ok(Either::Right(stream))
}

/// Applies the connection quotas, runs the handshake, and logs the client in if it needs no credentials.
pub async fn accept_client<S: Transport>(
    stream: S,
    client: &Client,
    security: &Security,
) -> io::Result<Socket<S>> {
    if let Err(quota) = security.admit_connection(client).await {
        tracing::warn!(client_address = %client.address, "closing a connection that exceeds the quota {quota}");
        let problem =
            crate::security::ClientProblem::Rejected(format!("a connection exceeded the quota {quota}"));
        security.record_problem(&format!("a client at {}", client.address.ip()), problem);
        return Err(io::ErrorKind::QuotaExceeded.into());
    }
    let socket = accept_tls(stream, client, security.certificates()).await?;
    match security.log_in_implicitly(client) {
        // Probes need no login, and every other gRPC or HTTP request repeats it and receives the error.
        Err(crate::security::LoginError::NoQuorum) if client.listener.kind != crate::ListenerKind::Kafka => {}
        login => drop(login.map_err(io::Error::other)?),
    }
    Ok(socket)
}

/// Accepts another broker's connection as `internal-tls` demands. `wrap` receives the socket before any byte is read.
pub async fn accept_broker<S: Transport>(
    stream: TcpStream,
    wrap: impl FnOnce(TcpStream) -> S,
    certificates: &Certificates,
) -> io::Result<Socket<S>> {
    let uses_tls = match certificates.internal_mode {
        InternalTls::Off => false,
        InternalTls::Require => true,
        InternalTls::Accept | InternalTls::Dial => {
            let mut first = [0];
            stream.peek(&mut first).await?;
            first == [HANDSHAKE_RECORD]
        }
    };
    if !uses_tls {
        return Ok(Either::Left(wrap(stream)));
    }
    let peer = stream.peer_addr()?;
    let config = certificates.internal_server_config();
    let stream = handshake(wrap(stream), config, None, "internal", peer).await?;
    if !stream.get_ref().1.peer_certificates().and_then(<[_]>::first).is_some_and(tls::is_broker) {
        tracing::warn!(client_address = %peer, "closing an internal connection: its certificate lacks the name {}", tls::BROKER_NAME);
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    Ok(Either::Right(stream))
}

/// Polls until a read may return without waiting. TLS can hold decrypted bytes while the socket is silent.
pub fn poll_readable(socket: &Socket<TcpStream>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
    match socket {
        Either::Left(stream) => stream.poll_read_ready(context),
        Either::Right(stream) if stream.get_ref().1.wants_read() => {
            stream.get_ref().0.poll_read_ready(context)
        }
        Either::Right(_) => Poll::Ready(Ok(())),
    }
}

/// Sets the kernel's memory for received bytes. The kernel no longer adapts it afterwards.
pub fn set_receive_buffer(socket: &Socket<TcpStream>, bytes: u32) -> io::Result<()> {
    let stream = match socket {
        Either::Left(stream) => stream,
        Either::Right(stream) => stream.get_ref().0,
    };
    // Linux doubles the value.
    TcpSocket::from_std_stream(stream.as_fd().try_clone_to_owned()?.into()).set_recv_buffer_size(bytes / 2)
}

/// A socket whose first read or write runs the handshake, for HTTP servers that expect a ready connection.
pub struct LazySocket<S> {
    opening: Option<BoxFuture<'static, io::Result<Socket<S>>>>,
    open: Option<Socket<S>>,
    /// The connection fails when this completes.
    overdue: Option<BoxFuture<'static, ()>>,
    /// `None` for another broker.
    pub client: Option<Arc<Client>>,
}

impl<S: Transport> LazySocket<S> {
    /// The connection fails if `opening` takes longer than `timeout`.
    pub fn new(
        opening: impl Future<Output = io::Result<Socket<S>>> + Send + 'static,
        timeout: Duration,
    ) -> Self {
        let opening = async move { tokio::time::timeout(timeout, opening).await? };
        Self { opening: Some(Box::pin(opening)), open: None, overdue: None, client: None }
    }

    /// A client's connection, which fails unless the client logs in within `timeout`.
    pub fn of_client(stream: S, client: Arc<Client>, security: Security, timeout: Duration) -> Self {
        let opener = Arc::clone(&client);
        let watched = Arc::clone(&client);
        Self {
            overdue: Some(Box::pin(async move { watched.login_overdue(timeout).await })),
            client: Some(client),
            ..Self::new(async move { accept_client(stream, &opener, &security).await }, timeout)
        }
    }

    fn poll_open(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Pin<&mut Socket<S>>>> {
        if self.overdue.as_mut().is_some_and(|overdue| overdue.as_mut().poll(context).is_ready()) {
            self.overdue = None;
            self.opening = None;
            self.open = None;
        }
        if let Some(opening) = &mut self.opening {
            let opened = ready!(opening.as_mut().poll(context));
            self.opening = None;
            self.open = Some(opened?);
        }
        Poll::Ready(self.open.as_mut().map(Pin::new).ok_or_else(|| io::ErrorKind::NotConnected.into()))
    }
}

impl<S: Transport> AsyncRead for LazySocket<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_open(context))?.poll_read(context, buffer)
    }
}

impl<S: Transport> AsyncWrite for LazySocket<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.get_mut().poll_open(context))?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.get_mut().poll_open(context))?.poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_open(context))?.poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut()
            .open
            .as_mut()
            .map_or(Poll::Ready(Ok(())), |socket| Pin::new(socket).poll_shutdown(context))
    }
}
