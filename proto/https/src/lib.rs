//! The connector for outgoing HTTP/1 requests. It accepts `http` and `https` URLs, and uses no proxy. Each caller chooses its
//! authorities, timeouts and connection pool.
//!
//! This is not part of `cairn-tls`, so that users of `cairn-client` do not compile hyper-rustls.

#![forbid(unsafe_code)]

use cairn_tls::Authorities;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::{Request, StatusCode, body::Bytes, header::HOST};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
pub use hyper_util::client::legacy::connect::HttpConnector as TcpConnector;
use hyper_util::{client::legacy, rt::TokioExecutor};
use std::error::Error;

const PROBE_BYTES_MAX: usize = 64 << 10;

/// Opens a TCP connection, with TLS for an `https` URL.
pub type Connector = HttpsConnector<TcpConnector>;
/// Sends requests whose bodies have the type `B`. Follows no redirect.
pub type Client<B> = legacy::Client<Connector, B>;

/// Returns a connector that trusts `authorities`, and presents no certificate.
pub fn connector(authorities: &Authorities) -> Result<Connector, rustls::Error> {
    Ok(connector_with(authorities.client_builder()?.with_no_client_auth(), TcpConnector::new()))
}

/// Returns a connector with the caller's TLS and TCP settings.
pub fn connector_with(tls: rustls::ClientConfig, mut tcp: TcpConnector) -> Connector {
    tcp.enforce_http(false);
    HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1().wrap_connector(tcp)
}

/// Starts a [`Client`] that runs on Tokio.
pub fn client_builder() -> legacy::Builder {
    legacy::Client::builder(TokioExecutor::new())
}

/// Requests a health endpoint of a Cairn program on this machine, over HTTPS if there is a `tls`. Returns the status and the
/// body, or the cause of the failure. The caller sets the timeout.
pub async fn probe(
    address: &str,
    path: &str,
    tls: Option<rustls::ClientConfig>,
) -> Result<(StatusCode, String), String> {
    let scheme = if tls.is_some() { "https" } else { "http" };
    let connector = match tls {
        Some(tls) => connector_with(tls, TcpConnector::new()),
        None => connector(&Authorities::default()).map_err(|error| root_cause(&error))?,
    };
    // A broker rejects host names that are not configured, but always accepts this one.
    let request = Request::get(format!("{scheme}://{address}{path}")).header(HOST, "localhost");
    let request = request.body(Empty::<Bytes>::new()).map_err(|error| root_cause(&error))?;
    let client = client_builder().build(connector);
    let (head, body) = client.request(request).await.map_err(|error| root_cause(&error))?.into_parts();
    let body = Limited::new(body, PROBE_BYTES_MAX).collect().await.map_err(|error| root_cause(&*error))?;
    Ok((head.status, String::from_utf8_lossy(&body.to_bytes()).into_owned()))
}

/// Returns the innermost error of a failed request, which is the informative one, such as "Connection refused".
pub fn root_cause(error: &(dyn Error + 'static)) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}
