//! The broker's listener addresses. They are validated before anything is opened, bound before recovery, and served
//! last.

use super::{Addresses, StartError};
use crate::config::{Config, Listen};
use cairn_metadata::Endpoints;
use std::{
    io,
    net::{IpAddr, SocketAddr},
};
use tokio::net::{TcpListener, lookup_host};

/// The host name that may resolve to both an IPv4 and an IPv6 address.
const LOCALHOST: &str = "localhost";

/// One listener that is on: its configuration key, its address as configured, and what that resolves to.
#[derive(Debug)]
struct ListenAddress {
    key: &'static str,
    address: String,
    resolved: Vec<SocketAddr>,
}

/// The listeners that are on.
#[derive(Debug)]
pub(super) struct Sockets {
    grpc: Option<ListenAddress>,
    kafka: Option<ListenAddress>,
    internal: Option<ListenAddress>,
    http: Option<ListenAddress>,
    advertise_grpc: String,
    advertise_kafka: String,
    advertise_internal: String,
}

/// The bound sockets and their advertised addresses.
#[derive(Debug)]
pub(super) struct Bound {
    pub(super) grpc: Option<TcpListener>,
    /// One socket per resolved address, because clients try them in any order. Empty if the listener is off.
    pub(super) kafka: Vec<TcpListener>,
    pub(super) internal: Option<TcpListener>,
    pub(super) http: Option<TcpListener>,
    pub(super) endpoints: Endpoints,
}

impl Sockets {
    /// Checks the addresses.
    ///
    /// # Errors
    /// Fails if an address does not resolve, is not loopback without `--insecure`, or cannot be advertised.
    pub(super) async fn from_config(config: &Config) -> Result<Self, StartError> {
        let grpc = resolve("listen-grpc", &config.listen_grpc, config.insecure).await?;
        let http = resolve("listen-http", &config.listen_http, config.insecure).await?;
        let kafka = resolve("listen-kafka", &config.listen_kafka, config.insecure).await?;
        let internal = resolve("listen-internal", &config.listen_internal, config.insecure).await?;
        check_advertised(grpc.as_ref(), "advertise-grpc", &config.advertise_grpc)?;
        check_advertised(kafka.as_ref(), "advertise-kafka", &config.advertise_kafka)?;
        check_advertised(internal.as_ref(), "advertise-internal", &config.advertise_internal)?;
        Ok(Self {
            grpc,
            kafka,
            internal,
            http,
            advertise_grpc: config.advertise_grpc.clone(),
            advertise_kafka: config.advertise_kafka.clone(),
            advertise_internal: config.advertise_internal.clone(),
        })
    }

    /// Binds the sockets.
    ///
    /// # Errors
    /// The error names the listener, the address and the cause, and gives advice.
    pub(super) async fn bind(self) -> Result<Bound, StartError> {
        let grpc = bind(self.grpc.as_ref()).await?;
        let kafka = bind_all(self.kafka.as_ref()).await?;
        let http = bind(self.http.as_ref()).await?;
        let internal = bind(self.internal.as_ref()).await?;
        let local = |listener: &Option<TcpListener>| Some(listener.as_ref()?.local_addr().ok()?.to_string());
        let endpoints = Endpoints {
            grpc: local(&grpc).map(|local| advertised_or(self.advertise_grpc, local)),
            kafka: kafka_address(self.kafka.as_ref(), &kafka)
                .map(|local| advertised_or(self.advertise_kafka, local)),
            internal: local(&internal).map(|local| advertised_or(self.advertise_internal, local)),
        };
        Ok(Bound { grpc, kafka, internal, http, endpoints })
    }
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
fn kafka_address(target: Option<&ListenAddress>, bound: &[TcpListener]) -> Option<String> {
    let local = bound.first()?.local_addr().ok()?;
    match target?.address.rsplit_once(':') {
        Some((LOCALHOST, _)) => Some(format!("{LOCALHOST}:{}", local.port())),
        _ => Some(local.to_string()),
    }
}

impl Bound {
    /// Returns the bound addresses.
    pub(super) fn addresses(&self) -> Addresses {
        let address =
            |listener: &Option<TcpListener>| listener.as_ref().and_then(|socket| socket.local_addr().ok());
        let kafka = self.kafka.first().and_then(|socket| socket.local_addr().ok());
        Addresses {
            grpc: address(&self.grpc),
            kafka,
            internal: address(&self.internal),
            http: address(&self.http),
        }
    }
}

async fn resolve(
    key: &'static str,
    listen: &Listen,
    insecure: bool,
) -> Result<Option<ListenAddress>, StartError> {
    let Listen::At(address) = listen else { return Ok(None) };
    let resolved: Vec<SocketAddr> = lookup_host(address)
        .await
        .map_err(|error| StartError::Address(format!("{key} is {address}, which does not resolve: {error}")))?
        .collect();
    if resolved.iter().any(|address| !address.ip().is_loopback()) {
        if !insecure {
            return Err(StartError::Address(format!(
                "{key} is {address}, beyond this machine, and nobody is authenticated: use a loopback address, or allow it with --insecure"
            )));
        }
        tracing::warn!(
            "{key} {address} is reachable beyond this machine, and nobody is authenticated (--insecure)"
        );
    }
    Ok(Some(ListenAddress { key, address: address.clone(), resolved }))
}

/// Whether the host of `HOST:PORT` is `0.0.0.0` or `[::]`, in any spelling.
fn has_wildcard_host(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    host == "0" || host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_unspecified())
}

/// Rejects a listener that would advertise a wildcard address, whether configured or its own.
fn check_advertised(target: Option<&ListenAddress>, key: &str, advertised: &str) -> Result<(), StartError> {
    if target.is_some() && has_wildcard_host(advertised) {
        return Err(StartError::Address(format!(
            "{key} is {advertised}, a wildcard address that sends each client to its own machine: \
             set --{key} to a name or address at which others reach this broker"
        )));
    }
    let is_wildcard =
        |target: &&ListenAddress| target.resolved.iter().any(|address| address.ip().is_unspecified());
    match target.filter(is_wildcard) {
        Some(target) if advertised.is_empty() => Err(StartError::Address(format!(
            "{} is {}, which is every address of this machine: set the address for clients with --{key} HOST:PORT",
            target.key, target.address
        ))),
        _ => Ok(()),
    }
}

/// Binds the first resolved address that is available.
async fn bind(target: Option<&ListenAddress>) -> Result<Option<TcpListener>, StartError> {
    let Some(target) = target else { return Ok(None) };
    let bound = TcpListener::bind(target.resolved.as_slice()).await;
    bound.map(Some).map_err(|error| bind_error(target, &error))
}

/// Binds all resolved addresses on one port. Skips addresses that this machine lacks, such as IPv6, but fails if none
/// is left.
async fn bind_all(target: Option<&ListenAddress>) -> Result<Vec<TcpListener>, StartError> {
    let Some(target) = target else { return Ok(Vec::new()) };
    let mut bound: Vec<TcpListener> = Vec::new();
    let mut missing = None;
    for address in &target.resolved {
        let mut address = *address;
        if let Some(first) = bound.first().and_then(|first| first.local_addr().ok()) {
            address.set_port(first.port());
        }
        match TcpListener::bind(address).await {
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
    let detail = format!("{error}; {advice} with --{key} HOST:PORT, or turn it off with --{key} off");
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
        let target = ListenAddress { key: "listen-kafka", address, resolved: every.to_vec() };
        let bound = bind_all(Some(&target)).await.expect("bound");
        let addresses: Vec<SocketAddr> =
            bound.iter().map(|listener| listener.local_addr().expect("bound")).collect();
        assert_eq!(addresses.iter().map(SocketAddr::ip).collect::<Vec<_>>(), available);
        let port = addresses[0].port();
        assert!(addresses.iter().all(|address| address.port() == port), "{addresses:?}");
        for address in addresses {
            tokio::net::TcpStream::connect(address).await.expect("somebody listens there");
        }
        assert_eq!(kafka_address(Some(&target), &bound), Some(format!("{LOCALHOST}:{port}")));
    }
}
