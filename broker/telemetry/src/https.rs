//! The connector of the broker's outgoing HTTP requests.

use cairn_https::{Connector, TcpConnector};
pub use tonic::codegen::http::{Request, StatusCode, request::Builder};

/// The `User-Agent` of the broker's requests. Some web application firewalls block requests without one.
pub const USER_AGENT: &str = concat!("cairn-broker/", env!("CARGO_PKG_VERSION"));

/// Returns a connector for `http` and `https` URLs. Reads the system's certificates, so it blocks.
pub fn connector() -> Result<Connector, String> {
    let config = cairn_security::tls::system_client_config().map_err(|error| error.to_string())?;
    Ok(cairn_https::connector_with(config, TcpConnector::new()))
}
