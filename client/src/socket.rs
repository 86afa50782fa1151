//! TCP connections that fail when the broker is silent.
//!
//! HTTP/2 keepalive alone cannot tell a slow link from a dead broker, because the reply to a ping waits behind data frames. Here
//! any received byte counts as proof that the broker is alive. Pings only make an idle broker send some.

use crate::{
    Security, clock,
    config::Timeouts,
    hedge::{HEDGE_DELAY, first_success},
};
use futures_util::TryFutureExt as _;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpStream, lookup_host},
    time::{Sleep, sleep, timeout},
};
use tonic::codegen::{BoxFuture, Service, http::Uri};

/// TCP delivers nothing while it retransmits a lost packet, which takes several round trips on a congested link.
const SILENT_ROUND_TRIPS: u32 = 12;
/// The round-trip time extends the silence timeout to at most this.
const EXTENDED_SILENCE_MAX: Duration = Duration::from_secs(30);
/// The interval between DNS lookups while a TCP handshake gets no response.
const RESOLVE_INTERVAL: Duration = Duration::from_millis(500);
/// Starts the reason of a TCP handshake that timed out.
const NO_CONNECTION: &str = "no connection within";
/// Ends the reason why a connection to an advertised address failed.
pub(crate) const ADVERTISED_ADVICE: &str =
    " (a broker advertises this address; if it is running, check its advertise-grpc)";

/// A connection in plain text or with TLS.
#[cfg(feature = "tls")]
type Stream = tokio_util::either::Either<Socket, tokio_rustls::client::TlsStream<Socket>>;
#[cfg(not(feature = "tls"))]
type Stream = Socket;

/// Opens the connections of one channel.
#[derive(Clone, Debug)]
pub(crate) struct Connector {
    address: Arc<str>,
    /// The address comes from a broker, so errors name the broker's setting.
    pub(crate) is_advertised: bool,
    timeouts: Timeouts,
    #[cfg_attr(not(feature = "tls"), expect(dead_code, reason = "only its TLS settings concern a socket"))]
    security: Security,
    /// The fastest TCP handshake so far. A slower one may include a retransmitted SYN.
    round_trip: Arc<Mutex<Duration>>,
}

impl Connector {
    pub(crate) fn new(address: &str, timeouts: Timeouts, security: Security) -> Self {
        Self {
            address: address.into(),
            is_advertised: false,
            timeouts,
            security,
            round_trip: Arc::new(Mutex::new(Duration::MAX)),
        }
    }

    async fn connect(self) -> io::Result<TokioIo<Stream>> {
        let limit = self.timeouts.connect;
        let timed_out = || io::Error::new(io::ErrorKind::TimedOut, format!("{NO_CONNECTION} {limit:?}"));
        let resolve = || async { lookup_host(&*self.address).await.map(Vec::from_iter) };
        let connecting = follow_name(resolve().await?, resolve);
        let (stream, elapsed) = timeout(limit, connecting).await.map_err(|_elapsed| timed_out())??;
        stream.set_nodelay(true)?;
        let round_trip = {
            let mut fastest = self.round_trip.lock();
            *fastest = elapsed.min(*fastest);
            *fastest
        };
        let silence = silence_timeout(self.timeouts.silence, round_trip);
        let socket = Socket::new(stream, Arc::clone(&self.address), silence);
        #[cfg(feature = "tls")]
        let socket = match &self.security.tls {
            Some(tls) => Stream::Right(tls.connect(&self.address, socket).await?),
            None => Stream::Left(socket),
        };
        Ok(TokioIo::new(socket))
    }

    /// Connects again after the failed `attempts`, and returns the reason if the broker rejects the client's certificate.
    ///
    /// In TLS 1.3 the broker's alert arrives after the client has finished its handshake, and HTTP/2 reports only a closed
    /// connection. This connection sends no request, so it reads the alert.
    #[cfg(feature = "tls")]
    pub(crate) async fn certificate_rejection(self, attempts: &str) -> Option<String> {
        use tokio::io::AsyncReadExt as _;
        let address = Arc::clone(&self.address);
        if self.security.tls.is_none()
            || attempts.contains(&format!("{address}: {NO_CONNECTION}"))
            || attempts.contains(crate::tls::HANDSHAKE_INTERRUPTED)
        {
            return None;
        }
        let error = self.connect().await.ok()?.into_inner().read_u8().await.err()?;
        crate::tls::certificate_rejection(&error).map(|reason| format!("{address}: {reason}"))
    }
}

/// Connects to one of `addresses`. While that is slow, resolves the name again and also tries the new addresses: a restarted
/// broker's old address may drop packets.
async fn follow_name<F>(
    addresses: Vec<SocketAddr>,
    resolve: impl Fn() -> F,
) -> io::Result<(TcpStream, Duration)>
where
    F: Future<Output = io::Result<Vec<SocketAddr>>>,
{
    let at_new_address = async {
        loop {
            sleep(RESOLVE_INTERVAL).await;
            let mut current = resolve().await.unwrap_or_default();
            current.retain(|address| !addresses.contains(address));
            if let Ok(connected) = connect_any(current).await {
                return connected;
            }
        }
    };
    tokio::select! {
        result = connect_any(addresses.clone()) => result,
        connected = at_new_address => Ok(connected),
    }
}

async fn connect_any(addresses: Vec<SocketAddr>) -> io::Result<(TcpStream, Duration)> {
    first_success(addresses.into_iter().map(handshake), HEDGE_DELAY).await.map_err(|failures| {
        failures.into_iter().next().unwrap_or_else(|| io::Error::other("the host name has no address"))
    })
}

async fn handshake(address: SocketAddr) -> io::Result<(TcpStream, Duration)> {
    let started = clock::now();
    let stream = TcpStream::connect(address).await?;
    Ok((stream, clock::now().saturating_duration_since(started)))
}

fn silence_timeout(configured: Duration, round_trip: Duration) -> Duration {
    round_trip.saturating_mul(SILENT_ROUND_TRIPS).min(EXTENDED_SILENCE_MAX).max(configured)
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = BoxFuture<Self::Response, io::Error>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _uri: Uri) -> Self::Future {
        let is_advertised = self.is_advertised;
        Box::pin(self.clone().connect().map_err(move |error| {
            if is_advertised {
                io::Error::new(error.kind(), format!("{error}{ADVERTISED_ADVICE}"))
            } else {
                error
            }
        }))
    }
}

/// A connection whose pending reads and writes fail after the silence timeout.
///
/// The timeout runs in two halves, and the second starts when the task observes the end of the first. If this process was
/// paused, the broker therefore still has time to reply to a ping.
#[derive(Debug)]
pub(crate) struct Socket {
    stream: TcpStream,
    address: Arc<str>,
    timeout: Duration,
    timer: Pin<Box<Sleep>>,
    received_at: Instant,
    in_second_half: bool,
    /// Bytes in the kernel's receive buffer at the last check. HTTP/2 stops reading while a reply of its own waits behind a data
    /// frame, so bytes can arrive without being read.
    unread_bytes: u64,
}

impl Socket {
    fn new(stream: TcpStream, address: Arc<str>, timeout: Duration) -> Self {
        let timer = Box::pin(sleep(timeout / 2));
        let received_at = clock::now();
        Self { stream, address, timeout, timer, received_at, in_second_half: false, unread_bytes: 0 }
    }

    fn received(&mut self, unread_bytes: u64) {
        self.received_at = clock::now();
        self.in_second_half = false;
        self.unread_bytes = unread_bytes;
    }

    /// Replaces a pending result with an error once the broker has been silent for too long.
    fn check_silence<T>(
        &mut self,
        polled: Poll<io::Result<T>>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        while polled.is_pending() && self.timer.as_mut().poll(context).is_ready() {
            let unread_bytes = rustix::io::ioctl_fionread(&self.stream)?;
            if unread_bytes != self.unread_bytes {
                self.received(unread_bytes);
            }
            if self.in_second_half {
                let reason = format!("no data received for {:.1?}", self.timeout);
                tracing::warn!("closing a connection to {}: {reason}", self.address);
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, reason)));
            }
            let now = clock::now();
            let half = self.timeout / 2;
            self.in_second_half = self.received_at + half <= now;
            let start = if self.in_second_half { now } else { self.received_at };
            self.timer.as_mut().reset((start + half).into());
        }
        polled
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_read(context, buffer);
        if polled.is_ready() {
            self.received(0);
        }
        self.check_silence(polled, context)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.check_silence(polled, context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(context, parts);
        self.check_silence(polled, context)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };

    const TIMEOUT: Duration = Duration::from_millis(400);

    async fn pair() -> (Socket, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (Socket::new(stream, "broker".into(), TIMEOUT), listener.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn stalled_handshake_follows_the_name_to_a_new_address() {
        // A listener with a full backlog drops handshakes.
        let old = tokio::net::TcpSocket::new_v4().unwrap();
        old.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let old = old.listen(0).unwrap();
        let _queued = TcpStream::connect(old.local_addr().unwrap()).await.unwrap();
        let new = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let resolve = || async { new.local_addr().map(|address| vec![address]) };
        let connecting = follow_name(vec![old.local_addr().unwrap()], resolve);
        let (stream, _) = timeout(Duration::from_secs(20), connecting).await.unwrap().unwrap();
        assert_eq!(stream.peer_addr().unwrap(), new.local_addr().unwrap());
    }

    #[test]
    fn only_long_round_trips_extend_the_timeout() {
        let extended =
            |ms| silence_timeout(Duration::from_millis(2500), Duration::from_millis(ms)).as_millis();
        assert_eq!([0, 200, 600, 10_000].map(extended), [2500, 2500, 7200, 30_000]);
    }

    #[tokio::test]
    async fn blocked_write_fails_only_after_the_broker_stops_sending() {
        let (mut socket, mut broker) = pair().await;
        let upload = async {
            loop {
                if let Err(error) = socket.write_all(&[0; 4096]).await {
                    return error;
                }
            }
        };
        let mut upload = Box::pin(upload);
        for _ in 0..10 {
            broker.write_all(&[1]).await.unwrap();
            assert!(timeout(TIMEOUT / 4, &mut upload).await.is_err(), "unread bytes did not count");
        }
        assert_eq!(upload.await.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test(start_paused = true)]
    async fn pause_of_this_process_is_not_silence_of_the_broker() {
        let (mut socket, mut broker) = pair().await;
        tokio::time::advance(2 * TIMEOUT).await;
        assert!(timeout(TIMEOUT / 8, socket.read_u8()).await.is_err(), "the read failed at once");
        broker.write_all(&[1]).await.unwrap();
        socket.stream.readable().await.unwrap();
        assert_eq!(socket.read_u8().await.unwrap(), 1);
        assert_eq!(socket.read_u8().await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
