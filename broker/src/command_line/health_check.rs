//! Implements `--health-check`: requests a probe from the running broker that has the same configuration. Container images
//! without a shell or an HTTP client use it.

use crate::{config::Config, service::ListenerKind};
use cairn_security::rustls::{
    self, ClientConfig, DigitallySignedStruct, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tokio::{runtime, time::timeout};

const TIMEOUT: Duration = Duration::from_secs(4);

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
    let target = reachable(address);
    let tls = policy.tls.then(tls_config).transpose().map_err(|error| error.to_string())?;
    let runtime =
        runtime::Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())?;
    match runtime.block_on(async { timeout(TIMEOUT, cairn_https::probe(&target, path, tls)).await }) {
        Ok(Ok((status, body))) if status == 200 => Ok(body),
        Ok(Ok((status, body))) => {
            Err(format!("{path} at {address} returned {}: {}", status.as_u16(), body.trim_end()))
        }
        Ok(Err(error)) => Err(format!(
            "no response from {address}: {error}; if the broker is running, give --health-check the broker's configuration, including its TLS settings"
        )),
        Err(_) => Err(format!("no response from {address} within {TIMEOUT:?}")),
    }
}

/// A wildcard address is reached through IPv4 loopback, because the machine may lack IPv6.
fn reachable(listener: &str) -> String {
    match listener.parse::<SocketAddr>() {
        Ok(address) if address.ip().is_unspecified() => format!("{}:{}", Ipv4Addr::LOCALHOST, address.port()),
        _ => listener.to_owned(),
    }
}

fn tls_config() -> Result<ClientConfig, rustls::Error> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let verifier = AnyCertificate(provider.signature_verification_algorithms.supported_schemes());
    Ok(ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth())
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
