//! Implements `--health-check`: requests a probe from the running broker that has the same configuration. Container images
//! without a shell or an HTTP client use it.

use crate::{config::Config, service::ListenerKind};
use cairn_security::rustls::{
    self, ClientConfig, ClientConnection, DigitallySignedStruct, SignatureScheme, StreamOwned,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use std::{
    io::{self, Read, Write},
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, ToSocketAddrs as _},
    sync::Arc,
    time::Duration,
};

/// Timeout for connecting, and for each read and write.
const TIMEOUT: Duration = Duration::from_secs(4);
const RESPONSE_BYTES_MAX: u64 = 64 << 10;

/// The probe to request: `/readyz` or `/livez`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Probe {
    Ready,
    Live,
}

/// Returns the body of a 200 response, or the reason why there was none.
pub(super) fn run(config: &Config, probe: Probe) -> Result<String, String> {
    let policies = config.client_listeners()?.into_iter().map(|listener| listener.policy);
    let policy = policies
        .filter(|policy| policy.kind == ListenerKind::Http)
        .min_by_key(|policy| policy.tls)
        .ok_or("--health-check needs an HTTP listener: set listen-http")?;
    let path = match probe {
        Probe::Ready => "/readyz",
        Probe::Live => "/livez",
    };
    let address = &policy.address;
    let response = request(address, policy.tls, path).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => {
            format!("no response from {address} within {TIMEOUT:?}")
        }
        _ => format!(
            "no response from {address}: {error}; if the broker is running, give --health-check the broker's configuration"
        ),
    })?;
    let parts = response.split_once("\r\n\r\n").filter(|(head, _)| head.starts_with("HTTP/1."));
    match parts.map(|(head, body)| (head.split(' ').nth(1).unwrap_or_default(), body)) {
        Some(("200", body)) => Ok(body.to_owned()),
        Some((status, body)) => Err(format!("{path} at {address} returned {status}: {}", body.trim_end())),
        None => Err(format!(
            "no HTTP response from {address}: give --health-check the broker's configuration, including its TLS settings"
        )),
    }
}

fn request(address: &str, tls: bool, path: &str) -> io::Result<String> {
    let stream = connect(address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    if !tls {
        return exchange(stream, path);
    }
    let connection = tls_connection(stream.peer_addr()?.ip()).map_err(io::Error::other)?;
    exchange(StreamOwned::new(connection, stream), path)
}

/// Connects to the first address of a listener that accepts. A wildcard address is reached through IPv4 loopback, because
/// the machine may lack IPv6.
fn connect(address: &str) -> io::Result<TcpStream> {
    let mut result = Err(io::ErrorKind::AddrNotAvailable.into());
    for address in address.to_socket_addrs()? {
        let ip = if address.ip().is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { address.ip() };
        result =
            result.or_else(|_| TcpStream::connect_timeout(&SocketAddr::new(ip, address.port()), TIMEOUT));
    }
    result
}

fn exchange(mut stream: impl Read + Write, path: &str) -> io::Result<String> {
    let agent = cairn_telemetry::https::USER_AGENT;
    let request = format!("GET {path} HTTP/1.0\r\nHost: localhost\r\nUser-Agent: {agent}\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    stream.flush()?;
    let mut response = Vec::new();
    match stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response) {
        // The server may close a TLS connection without an alert.
        Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error),
        _ => Ok(String::from_utf8_lossy(&response).into_owned()),
    }
}

fn tls_connection(server: IpAddr) -> Result<ClientConnection, rustls::Error> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let verifier = AnyCertificate(provider.signature_verification_algorithms.supported_schemes());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    ClientConnection::new(Arc::new(config), ServerName::from(server))
}

/// Accepts every server. The probe stays on this host and sends no credentials, and the broker's configuration does not
/// name the authority of its own certificate.
#[derive(Debug)]
struct AnyCertificate(Vec<SignatureScheme>);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.clone()
    }
}
