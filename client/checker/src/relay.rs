//! A TCP relay on loopback that simulates a network link, for `cairn chaos` and for tests. The caller can change the link's
//! delay and rate, or silence it, while connections are open. All connections over one link share the rate, separately in
//! each direction.
//!
//! The relay accepts connections without delay. If the target rejects a connection, the relay closes it.

mod source;

pub use source::SourceSocket;

use parking_lot::Mutex;
use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread::JoinHandle,
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{
        TcpListener, TcpSocket, TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    sync::{mpsc, oneshot},
    task::{JoinSet, spawn_blocking},
    time::{Instant, sleep, sleep_until},
};

/// Small, so that unsent data queues at the sender as it does on a real link.
const RECEIVE_BUFFER_BYTES: u32 = 64 * 1024;
const PACKET_BYTES_MIN: usize = 1400;
const PACKET_BYTES_MAX: usize = 64 * 1024;
/// A rate-limited link forwards about this many packets per second.
const PACKETS_PER_SECOND: u32 = 100;
const PACKETS_IN_FLIGHT_MAX: usize = 4096;
/// The link may catch up by this much, so that late timers do not lower its rate.
const TIMER_SLACK: Duration = Duration::from_millis(20);

/// A running relay. Dropping it closes its port and all its connections.
#[derive(Debug)]
pub struct Relay {
    address: SocketAddr,
    shared: Arc<Shared>,
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

/// Chooses the link of a new connection by the address that it comes from. `None` selects the relay's own link.
pub trait Router: Send + Sync + std::fmt::Debug {
    /// Returns the link of the connection from `source` to `relay`. May block.
    fn link_from(&self, source: SocketAddr, relay: SocketAddr) -> Option<Link>;
}

#[derive(Debug, Default)]
struct Shared {
    target: Mutex<Option<SocketAddr>>,
    connections: AtomicUsize,
    link: Link,
    router: Option<Box<dyn Router>>,
}

/// A simulated link. Clones share it. By default it has no delay and no rate limit.
#[derive(Clone, Debug, Default)]
pub struct Link(Arc<Mutex<LinkState>>);

#[derive(Debug, Default)]
struct LinkState {
    one_way_delay: Duration,
    bytes_per_second: Option<u32>,
    silent: bool,
    /// When the link finishes sending the packets that it has accepted.
    upstream_free_at: Option<Instant>,
    downstream_free_at: Option<Instant>,
}

#[derive(Clone, Copy)]
enum Direction {
    Upstream,
    Downstream,
}

impl Relay {
    /// Starts a relay on a free port, with no delay, no rate limit and no target. A broker can advertise
    /// [`address`](Self::address) before the test knows the broker's port and calls [`set_target`](Self::set_target).
    ///
    /// # Errors
    /// The port or the runtime cannot be created.
    pub fn start() -> io::Result<Self> {
        Self::listen((Ipv4Addr::LOCALHOST, 0).into(), Shared::default())
    }

    /// Starts a relay from `address` to `target` that asks `router` for the link of each connection.
    ///
    /// # Errors
    /// An address is not on loopback, or the port or the runtime cannot be created.
    pub fn routed(address: &str, target: &str, router: impl Router + 'static) -> io::Result<Self> {
        let target = Mutex::new(Some(loopback(target)?));
        Self::listen(
            loopback(address)?,
            Shared { target, router: Some(Box::new(router)), ..Shared::default() },
        )
    }

    fn listen(address: SocketAddr, shared: Shared) -> io::Result<Self> {
        let socket = small_socket()?;
        socket.set_reuseaddr(address.port() != 0)?;
        socket.bind(address)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let listener = {
            let _context = runtime.enter();
            socket.listen(1024)
        };
        let shared = Arc::new(shared);
        let (stop, stopped) = oneshot::channel();
        let (to_caller, bound) = std::sync::mpsc::channel();
        let for_thread = Arc::clone(&shared);
        // The runtime moves to the thread before any early return: an async caller must not drop it.
        let thread = std::thread::spawn(move || {
            let _ = to_caller.send(listener.as_ref().ok().and_then(|listener| listener.local_addr().ok()));
            let Ok(listener) = listener else { return };
            runtime.block_on(async {
                tokio::select! {
                    () = accept(listener, for_thread) => {}
                    _ = stopped => {}
                }
            });
        });
        let address =
            bound.recv().ok().flatten().ok_or_else(|| io::Error::other("the relay cannot listen"))?;
        Ok(Self { address, shared, running: Some((stop, thread)) })
    }

    /// The address that clients connect to.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Forwards new connections to `target`, an IPv4 loopback address with a port.
    ///
    /// # Errors
    /// `target` is not such an address.
    pub fn set_target(&self, target: &str) -> io::Result<()> {
        *self.shared.target.lock() = Some(loopback(target)?);
        Ok(())
    }

    /// Delays each direction by half of `round_trip`.
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.shared.link.set_round_trip(round_trip);
    }

    /// Limits each direction to this many kilobits per second; `None` removes the limit.
    pub fn set_rate(&self, kilobits_per_second: Option<u32>) {
        self.shared.link.0.lock().bytes_per_second =
            kilobits_per_second.map(|rate| rate.saturating_mul(125).max(1));
    }

    /// A silent link keeps its connections open and delivers nothing until the caller ends the silence.
    pub fn set_silent(&self, silent: bool) {
        self.shared.link.set_silent(silent);
    }

    /// The number of connections accepted so far.
    pub fn connections(&self) -> usize {
        self.shared.connections.load(Ordering::Relaxed)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

impl Link {
    /// See [`Relay::set_round_trip`].
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.0.lock().one_way_delay = round_trip / 2;
    }

    /// See [`Relay::set_silent`].
    pub fn set_silent(&self, silent: bool) {
        self.0.lock().silent = silent;
    }
}

impl LinkState {
    fn packet_bytes(&self) -> usize {
        self.bytes_per_second
            .map_or(PACKET_BYTES_MAX, |rate| (rate / PACKETS_PER_SECOND) as usize)
            .clamp(PACKET_BYTES_MIN, PACKET_BYTES_MAX)
    }

    /// Reserves the link for a packet. Returns when the packet has been sent and when it arrives.
    fn schedule(&mut self, direction: Direction, bytes: usize, now: Instant) -> (Instant, Instant) {
        let Some(rate) = self.bytes_per_second else { return (now, now + self.one_way_delay) };
        let free_at = match direction {
            Direction::Upstream => &mut self.upstream_free_at,
            Direction::Downstream => &mut self.downstream_free_at,
        };
        let start = free_at.filter(|free_at| *free_at + TIMER_SLACK > now).unwrap_or(now);
        let sent = start + Duration::from_secs(bytes as u64) / rate;
        *free_at = Some(sent);
        (sent, sent.max(now) + self.one_way_delay)
    }
}

fn loopback(address: &str) -> io::Result<SocketAddr> {
    let parsed =
        address.parse().ok().filter(|parsed: &SocketAddr| parsed.is_ipv4() && parsed.ip().is_loopback());
    parsed.ok_or_else(|| io::Error::other(format!("{address} is not an IPv4 loopback address with a port")))
}

fn small_socket() -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
    Ok(socket)
}

async fn accept(listener: TcpListener, shared: Arc<Shared>) {
    let mut connections = JoinSet::new();
    while let Ok((client, source)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        shared.connections.fetch_add(1, Ordering::Relaxed);
        connections.spawn(forward_connection(client, source, Arc::clone(&shared)));
    }
}

async fn forward_connection(
    mut client: TcpStream,
    source: SocketAddr,
    shared: Arc<Shared>,
) -> io::Result<()> {
    let Some(target) = *shared.target.lock() else { return Ok(()) };
    let own_link = shared.link.clone();
    let relay = client.local_addr()?;
    let routed = match shared.router {
        Some(_) => spawn_blocking(move || shared.router.as_ref()?.link_from(source, relay)).await?,
        None => None,
    };
    let Link(link) = routed.unwrap_or(own_link);
    let mut server = small_socket()?.connect(target).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (from_client, to_client) = client.split();
    let (from_server, to_server) = server.split();
    tokio::try_join!(
        forward(from_client, to_server, &link, Direction::Upstream),
        forward(from_server, to_client, &link, Direction::Downstream),
    )?;
    Ok(())
}

/// Forwards one direction until its sender closes it or its receiver is gone.
async fn forward(
    mut source: ReadHalf<'_>,
    mut sink: WriteHalf<'_>,
    link: &Mutex<LinkState>,
    direction: Direction,
) -> io::Result<()> {
    let (send, mut in_flight) = mpsc::channel::<(Instant, Vec<u8>)>(PACKETS_IN_FLIGHT_MAX);
    let transmit = async move {
        loop {
            let mut packet = vec![0; link.lock().packet_bytes()];
            // An empty packet carries the end of the stream, which is delayed like data.
            let length = source.read(&mut packet).await.unwrap_or(0);
            packet.truncate(length);
            packet.shrink_to_fit();
            let (sent, arrives) = link.lock().schedule(direction, length, Instant::now());
            if send.send((arrives, packet)).await.is_err() || length == 0 {
                return Ok(());
            }
            wait_until(sent).await;
        }
    };
    let deliver = async move {
        while let Some((arrives, packet)) = in_flight.recv().await {
            wait_until(arrives).await;
            while link.lock().silent {
                sleep(Duration::from_millis(10)).await;
            }
            sink.write_all(&packet).await?;
        }
        sink.shutdown().await
    };
    tokio::try_join!(transmit, deliver).map(drop)
}

/// Skips the timer, which has a resolution of 1 ms, if the time has passed.
async fn wait_until(time: Instant) {
    if time > Instant::now() {
        sleep_until(time).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read as _, Write as _};

    #[test]
    fn delay_rate_and_silence_apply_to_an_open_connection() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let relay = Relay::start().expect("a relay");
        relay.set_target(&listener.local_addr().expect("bound").to_string()).expect("loopback");
        let mut client = std::net::TcpStream::connect(relay.address()).expect("connected");
        let (mut server, _) = listener.accept().expect("forwarded");
        let mut transfer = |bytes: usize| {
            let started = Instant::now();
            client.write_all(&vec![7; bytes]).expect("written");
            server.read_exact(&mut vec![0; bytes]).expect("delivered");
            started.elapsed()
        };
        transfer(1);
        relay.set_round_trip(Duration::from_millis(200));
        assert!(transfer(1) >= Duration::from_millis(100));
        relay.set_rate(Some(800));
        assert!(transfer(20_000) >= Duration::from_millis(280));

        relay.set_silent(true);
        client.write_all(&[1]).expect("written");
        server.set_read_timeout(Some(Duration::from_millis(300))).expect("a timeout");
        assert!(server.read(&mut [0]).is_err(), "a silent link delivered data");
        relay.set_silent(false);
        server.set_read_timeout(None).expect("no timeout");
        assert_eq!(server.read(&mut [0]).expect("delivered"), 1);
        assert_eq!(relay.connections(), 1);
    }
}
