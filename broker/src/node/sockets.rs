//! The broker's listener addresses. They are validated before anything is opened, bound before recovery, and served
//! last.

use super::{StartError, security};
use crate::config::{ClientListener, Config, LISTENERS_KEY, Listen};
use cairn_metadata::Endpoints;
use cairn_service::{ListenerKind, ListenerPolicy, security::InternalTls, socket::BoundListener};
use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
};
use tokio::net::{TcpListener, TcpSocket, lookup_host};

/// The host name that may resolve to both an IPv4 and an IPv6 address.
const LOCALHOST: &str = "localhost";
/// How many connections may wait to be accepted. The kernel may allow fewer. It drops the handshakes of further clients, which
/// retry after a second or more, or consider themselves connected although the broker never sees them.
const BACKLOG: u32 = 4096;
/// The kernel holds at most this fraction of `connection-memory-bytes-max` in unsent bytes for one client, within the range below.
/// It would otherwise buffer megabytes for each client that does not read, and a container's limit counts them.
const UNSENT_DIVISOR: usize = 4096;
const UNSENT_BYTES: std::ops::RangeInclusive<u32> = 16 << 10..=4 << 20;

#[cfg(target_os = "linux")]
fn limit_unsent_bytes(socket: &TcpListener, bytes: u32) -> io::Result<()> {
    socket2::SockRef::from(socket).set_tcp_notsent_lowat(bytes)
}

/// socket2 offers the option only on Linux.
#[cfg(not(target_os = "linux"))]
#[expect(clippy::unnecessary_wraps, reason = "the Linux version can fail")]
fn limit_unsent_bytes(_socket: &TcpListener, _bytes: u32) -> io::Result<()> {
    Ok(())
}

/// One listener that is on: its configuration key, its addresses as configured, and what its own resolves to.
#[derive(Debug)]
struct ListenAddress {
    key: &'static str,
    address: String,
    advertised: String,
    resolved: Vec<SocketAddr>,
}

/// The listeners that are on.
#[derive(Debug, Default)]
pub(super) struct Sockets {
    clients: Vec<(Arc<ListenerPolicy>, ListenAddress)>,
    internal: Option<ListenAddress>,
    /// `TCP_NOTSENT_LOWAT` of the client listeners, which their connections inherit.
    unsent_bytes_max: u32,
    /// The listeners beyond loopback that lack TLS or authentication.
    pub(super) open_listeners: Vec<String>,
}

/// The bound sockets and their advertised addresses.
#[derive(Debug, Default)]
pub(super) struct Bound {
    pub(super) grpc: Vec<BoundListener>,
    /// These have one socket per resolved address, because Kafka clients try them in any order.
    pub(super) kafka: Vec<BoundListener>,
    pub(super) http: Vec<BoundListener>,
    pub(super) internal: Option<TcpListener>,
    pub(super) endpoints: Endpoints,
    pub(super) addresses: Addresses,
}

/// Where a node listens.
#[derive(Clone, Debug, Default)]
pub(super) struct Addresses {
    pub(super) clients: Vec<(ListenerPolicy, SocketAddr)>,
    pub(super) internal: Option<SocketAddr>,
    pub(super) advertised: Endpoints,
}

impl Addresses {
    pub(super) fn of_default(&self, kind: ListenerKind) -> Option<SocketAddr> {
        self.clients
            .iter()
            .find(|(policy, _)| policy.kind == kind && policy.is_default())
            .map(|(_, address)| *address)
    }
}

impl Sockets {
    /// Checks the addresses.
    ///
    /// # Errors
    /// Fails if an address does not resolve, is open beyond loopback without `--insecure`, or cannot be advertised.
    pub(super) async fn from_config(config: &Config) -> Result<Self, StartError> {
        let share = u32::try_from(config.connection_memory_bytes_max / UNSENT_DIVISOR).unwrap_or(u32::MAX);
        let unsent_bytes_max = share.clamp(*UNSENT_BYTES.start(), *UNSENT_BYTES.end());
        let mut sockets = Self { unsent_bytes_max, ..Self::default() };
        for ClientListener { policy, advertised, key } in
            config.client_listeners().map_err(StartError::Address)?
        {
            let target = resolve(key, &policy.address, advertised).await?;
            if !policy.is_secure() {
                let problem =
                    if policy.auth.is_none() { "nobody is authenticated" } else { "nothing is encrypted" };
                sockets.check_exposure(&target, &policy.to_string(), problem, config.insecure)?;
            }
            sockets.clients.push((Arc::new(policy), target));
        }
        if let Listen::At(address) = &config.listen_internal {
            let target = resolve("listen-internal", address, config.advertise_internal.clone()).await?;
            if security::internal_mode(config)? != InternalTls::Require {
                sockets.check_exposure(&target, "internal", "nobody is authenticated", config.insecure)?;
            }
            sockets.internal = Some(target);
        }
        let advertising = sockets.clients.iter().filter(|(policy, _)| policy.kind != ListenerKind::Http);
        advertising.map(|(_, target)| target).chain(&sockets.internal).try_for_each(check_advertised)?;
        Ok(sockets)
    }

    fn check_exposure(
        &mut self,
        target: &ListenAddress,
        name: &str,
        problem: &str,
        is_allowed: bool,
    ) -> Result<(), StartError> {
        let ListenAddress { key, address, resolved, .. } = target;
        if resolved.iter().all(|address| address.ip().is_loopback()) {
            return Ok(());
        }
        if !is_allowed {
            return Err(StartError::Address(format!(
                "{key} is {address}, beyond this machine, and {problem}: use a loopback address, secure it with --security-dir \
                 (see `cairn security init`), or allow it with --insecure"
            )));
        }
        tracing::warn!("{key} {address} is reachable beyond this machine, and {problem} (--insecure)");
        self.open_listeners.push(format!("{name} at {address}"));
        Ok(())
    }

    pub(super) fn policies(&self) -> Vec<Arc<ListenerPolicy>> {
        self.clients.iter().map(|(policy, _)| Arc::clone(policy)).collect()
    }

    /// Binds the sockets.
    ///
    /// # Errors
    /// The error names the listener, the address and the cause, and gives advice.
    pub(super) async fn bind(self) -> Result<Bound, StartError> {
        let mut bound = Bound::default();
        for (policy, target) in self.clients {
            let sockets = if policy.kind == ListenerKind::Kafka {
                bind_all(&target).await?
            } else {
                vec![bind(&target).await?]
            };
            for socket in &sockets {
                if let Err(error) = limit_unsent_bytes(socket, self.unsent_bytes_max) {
                    tracing::warn!("cannot limit the send buffers of {policy}: {error}");
                }
            }
            let local = local_address(&target, sockets.first())?;
            bound.addresses.clients.push((ListenerPolicy::clone(&policy), local));
            bound.add(BoundListener { policy, sockets }, &target, local);
        }
        if let Some(target) = self.internal {
            bound.internal = Some(bind(&target).await?);
            let local = local_address(&target, bound.internal.as_ref())?;
            bound.endpoints.internal = Some(advertised_or(target.advertised, local.to_string()));
            bound.addresses.internal = Some(local);
        }
        bound.addresses.advertised = bound.endpoints.clone();
        Ok(bound)
    }
}

impl Bound {
    fn add(&mut self, listener: BoundListener, target: &ListenAddress, local: SocketAddr) {
        let policy = &listener.policy;
        let endpoints = &mut self.endpoints;
        let (list, endpoint, local) = match (policy.kind, policy.is_default()) {
            (ListenerKind::Http, _) => return self.http.push(listener),
            (ListenerKind::Grpc, true) => (&mut self.grpc, &mut endpoints.grpc, local.to_string()),
            (ListenerKind::Kafka, true) => {
                (&mut self.kafka, &mut endpoints.kafka, kafka_address(target, local))
            }
            (ListenerKind::Grpc, false) => (
                &mut self.grpc,
                &mut endpoints.named.entry(policy.name.clone()).or_default().grpc,
                local.to_string(),
            ),
            (ListenerKind::Kafka, false) => (
                &mut self.kafka,
                &mut endpoints.named.entry(policy.name.clone()).or_default().kafka,
                kafka_address(target, local),
            ),
        };
        *endpoint = Some(advertised_or(target.advertised.clone(), local));
        list.push(listener);
    }
}

fn local_address(target: &ListenAddress, socket: Option<&TcpListener>) -> Result<SocketAddr, StartError> {
    let address = socket.map_or_else(|| Err(io::ErrorKind::AddrNotAvailable.into()), TcpListener::local_addr);
    address.map_err(|error| bind_error(target, &error))
}

/// The advertised address: the configured one, or else the bound one. Port 0 stands for the bound port.
fn advertised_or(advertised: String, local: String) -> String {
    match advertised.strip_suffix(":0").zip(local.rsplit_once(':')) {
        Some((host, (_, port))) => format!("{host}:{port}"),
        None if advertised.is_empty() => local,
        None => advertised,
    }
}

/// Advertises `localhost` by name, because it may have two sockets. Other names are advertised as the resolved address.
fn kafka_address(target: &ListenAddress, local: SocketAddr) -> String {
    match target.address.rsplit_once(':') {
        Some((LOCALHOST, _)) => format!("{LOCALHOST}:{}", local.port()),
        _ => local.to_string(),
    }
}

async fn resolve(key: &'static str, address: &str, advertised: String) -> Result<ListenAddress, StartError> {
    let resolved = lookup_host(address).await.map_err(|error| lookup_error(key, address, &error))?;
    Ok(ListenAddress { key, address: address.to_owned(), advertised, resolved: resolved.collect() })
}

/// An unknown name is a configuration error. A temporary failure is a bind error, which supervisors retry.
fn lookup_error(key: &'static str, address: &str, error: &io::Error) -> StartError {
    // The standard library keeps the code of `EAI_SYSTEM`, but only the text of `EAI_AGAIN`: glibc's or musl's.
    const TRY_AGAIN: [&str; 2] = ["Temporary failure", "Try again"];
    let text = error.to_string();
    if error.raw_os_error().is_some() || TRY_AGAIN.iter().any(|phrase| text.contains(phrase)) {
        let detail = format!("{text}; check the name server, and start the broker again");
        return StartError::Bind { listener: key, address: address.to_owned(), detail };
    }
    StartError::Address(format!("{key} is {address}, which does not resolve: {text}"))
}

/// Whether the host of `HOST:PORT` is `0.0.0.0` or `[::]`, in any spelling.
fn has_wildcard_host(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    host == "0" || host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_unspecified())
}

/// Rejects a listener that would advertise a wildcard address, whether configured or its own.
fn check_advertised(target: &ListenAddress) -> Result<(), StartError> {
    let ListenAddress { key, address, advertised, resolved } = target;
    let (name, setting, example) = match key.strip_prefix("listen-") {
        Some(protocol) => (format!("advertise-{protocol}"), format!("--advertise-{protocol}"), " HOST:PORT"),
        None => (
            format!("the advertised address of {address}"),
            "the listener's option advertise".into(),
            "=HOST:PORT",
        ),
    };
    if has_wildcard_host(advertised) {
        return Err(StartError::Address(format!(
            "{name} is {advertised}, a wildcard address that sends each client to its own machine: \
             set {setting} to a name or address at which others reach this broker"
        )));
    }
    if advertised.is_empty() && resolved.iter().any(|address| address.ip().is_unspecified()) {
        return Err(StartError::Address(format!(
            "{key} is {address}, which is every address of this machine: set the address for clients with {setting}{example}"
        )));
    }
    Ok(())
}

/// Binds the first resolved address that is available.
async fn bind(target: &ListenAddress) -> Result<TcpListener, StartError> {
    listen(&target.resolved).await.map_err(|error| bind_error(target, &error))
}

/// Like `TcpListener::bind`, but with a longer backlog, and `[::]` means every address of both families.
async fn listen(addresses: &[SocketAddr]) -> io::Result<TcpListener> {
    let listener = match addresses {
        [any] if any.is_ipv6() && any.ip().is_unspecified() => {
            listen_dual_stack(*any, Ipv4Addr::UNSPECIFIED).await?
        }
        _ => TcpListener::bind(addresses).await?,
    };
    // `TcpListener::bind` listens with a backlog of 128. A second call replaces it.
    socket2::SockRef::from(&listener).listen(BACKLOG.cast_signed())?;
    Ok(listener)
}

/// Binds an IPv6 socket that also accepts IPv4, regardless of `net.ipv6.bindv6only`. Binds `fallback` on a machine without IPv6.
async fn listen_dual_stack(address: SocketAddr, fallback: Ipv4Addr) -> io::Result<TcpListener> {
    if let Ok(socket) = TcpSocket::new_v6() {
        socket2::SockRef::from(&socket).set_only_v6(false)?;
        socket.set_reuseaddr(true)?;
        match socket.bind(address) {
            Err(error) if is_absent(&error) => {}
            bound => return bound.and_then(|()| socket.listen(BACKLOG)),
        }
    }
    TcpListener::bind((fallback, address.port())).await
}

/// Binds all resolved addresses on one port. Skips addresses that this machine lacks, such as IPv6, but fails if none
/// is left.
async fn bind_all(target: &ListenAddress) -> Result<Vec<TcpListener>, StartError> {
    let mut bound: Vec<TcpListener> = Vec::new();
    let mut missing = None;
    for address in &target.resolved {
        let mut address = *address;
        if let Some(first) = bound.first().and_then(|first| first.local_addr().ok()) {
            address.set_port(first.port());
        }
        match listen(&[address]).await {
            Ok(listener) => bound.push(listener),
            Err(error) if is_absent(&error) => missing = Some(error),
            Err(error) => return Err(bind_error(target, &error)),
        }
    }
    match missing {
        Some(error) if bound.is_empty() => Err(bind_error(target, &error)),
        _ => Ok(bound),
    }
}

/// Whether the error means that the machine lacks the address or its address family.
fn is_absent(error: &io::Error) -> bool {
    let code = error.raw_os_error();
    error.kind() == io::ErrorKind::AddrNotAvailable || code == Some(libc::EAFNOSUPPORT)
}

fn bind_error(target: &ListenAddress, error: &io::Error) -> StartError {
    let advice = match error.kind() {
        io::ErrorKind::AddrInUse => "stop the process that uses it, or choose another address",
        io::ErrorKind::PermissionDenied => "choose a port above 1023",
        io::ErrorKind::AddrNotAvailable => "choose an address of this machine",
        _ => "choose another address",
    };
    let key = target.key;
    let detail = match key {
        LISTENERS_KEY => format!("{error}; {advice} in --{key}"),
        _ => format!("{error}; {advice} with --{key} HOST:PORT, or turn it off with --{key} off"),
    };
    StartError::Bind { listener: key, address: target.address.clone(), detail }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertised_port_zero_becomes_the_bound_port() {
        for (configured, expected) in [("", "127.0.0.1:7"), ("host:0", "host:7"), ("host:80", "host:80")] {
            assert_eq!(advertised_or(configured.into(), "127.0.0.1:7".into()), expected);
        }
    }

    /// `.ci/extended systemd` checks the same with the real resolver.
    #[test]
    fn only_a_permanent_lookup_failure_is_a_configuration_error() {
        let error = |text: &str| lookup_error("listen-kafka", "a:1", &io::Error::other(text));
        assert!(matches!(error("Temporary failure in name resolution"), StartError::Bind { .. }));
        assert!(matches!(error("Name or service not known"), StartError::Address(_)));
    }

    /// The second address is reserved for documentation, so no machine has it.
    #[tokio::test]
    async fn dual_stack_listener_accepts_ipv4_with_and_without_ipv6() {
        for address in ["[::ffff:127.0.0.1]:0", "[2001:db8::1]:0"] {
            let bound =
                listen_dual_stack(address.parse().expect(address), Ipv4Addr::LOCALHOST).await.expect(address);
            let port = bound.local_addr().expect(address).port();
            tokio::net::TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.expect(address);
        }
    }

    /// Uses a name with IPv4 and IPv6 addresses, independent of this machine's hosts file.
    #[tokio::test]
    async fn trap_18_every_address_of_a_name_is_listened_on_at_one_port() {
        let every: [SocketAddr; 3] =
            ["127.0.0.1:0", "[::1]:0", "127.0.0.2:0"].map(|address| address.parse().expect("an address"));
        let mut available = Vec::new();
        for address in every {
            // Skip addresses that this machine lacks, such as IPv6.
            if TcpListener::bind(address).await.is_ok() {
                available.push(address.ip());
            }
        }
        assert!(available.len() > 1, "{available:?}");
        let address = format!("{LOCALHOST}:0");
        let target = ListenAddress {
            key: "listen-kafka",
            address,
            advertised: String::new(),
            resolved: every.to_vec(),
        };
        let bound = bind_all(&target).await.expect("bound");
        let addresses: Vec<SocketAddr> =
            bound.iter().map(|listener| listener.local_addr().expect("bound")).collect();
        assert_eq!(addresses.iter().map(SocketAddr::ip).collect::<Vec<_>>(), available);
        let port = addresses[0].port();
        assert!(addresses.iter().all(|address| address.port() == port), "{addresses:?}");
        for address in &addresses {
            tokio::net::TcpStream::connect(address).await.expect("somebody listens there");
        }
        assert_eq!(kafka_address(&target, addresses[0]), format!("{LOCALHOST}:{port}"));
    }
}
