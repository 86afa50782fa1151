//! The connector of the broker's outgoing HTTP requests.

use cairn_security::rustls::ClientConfig;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
pub use tonic::codegen::http::{Request, StatusCode, request::Builder};

/// The `User-Agent` of the broker's requests. Some web application firewalls block requests without one.
pub const USER_AGENT: &str = concat!("cairn-broker/", env!("CARGO_PKG_VERSION"));

/// Returns a connector for `http` and `https` URLs. Reads the system's certificates, so it blocks.
pub fn connector() -> Result<HttpsConnector<HttpConnector>, String> {
    let config = cairn_security::tls::system_client_config().map_err(|error| error.to_string())?;
    Ok(connector_with(config))
}

/// Like [`connector`], with the given authorities and client certificate.
pub(crate) fn connector_with(config: ClientConfig) -> HttpsConnector<HttpConnector> {
    HttpsConnectorBuilder::new().with_tls_config(config).https_or_http().enable_http1().build()
}
