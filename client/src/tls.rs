//! The client's TLS settings and handshake.

use crate::{
    ConnectError,
    error::{CLIENT_CERTIFICATE, TLS_FAILED},
    socket::Socket,
};
use cairn_tls::{Authorities, certificate_problem, pem};
use parking_lot::Mutex;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, ConfigBuilder, InvalidMessage, client::WantsClientCert,
    pki_types::ServerName,
};
use std::{fmt, io, sync::Arc};
use tokio_rustls::{TlsConnector, client::TlsStream};

/// Follows the I/O error that ended a handshake.
pub(crate) const HANDSHAKE_INTERRUPTED: &str = "during the TLS handshake";

/// The authorities that a client trusts, and its own certificate if it has one. Needs the crate's `tls` feature.
///
/// ```no_run
/// use cairn_client::{Client, Security, Tls};
/// use std::fs;
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let tls = Tls::trusting(&fs::read("ca.pem")?)?;
/// let tls = tls.identity(&fs::read("billing.pem")?, &fs::read("billing.key")?)?;
/// let client = Client::builder("a.example:9095").security(Security::default().tls(tls)).build().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Tls {
    builder: ConfigBuilder<ClientConfig, WantsClientCert>,
    connector: TlsConnector,
    /// Returns the connector for the next connection, in place of `connector`.
    reload: Option<Arc<dyn Fn() -> TlsConnector + Send + Sync>>,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}

impl Tls {
    /// Trusts only the authorities in a PEM file, such as `ca.pem` from `cairn security init`, or a broker's self-signed certificate.
    ///
    /// # Errors
    /// `pem` has no certificate, or a block that cannot be read.
    pub fn trusting(pem: &[u8]) -> Result<Self, ConnectError> {
        Self::with_authorities(
            &Authorities::parse(pem).map_err(|error| invalid(format!("the CA file {error}")))?,
        )
    }

    /// Trusts the operating system's authorities. Reads files.
    ///
    /// # Errors
    /// The system has none, or `SSL_CERT_FILE` has a block that cannot be read.
    pub fn trusting_system() -> Result<Self, ConnectError> {
        let authorities =
            Authorities::system().map_err(|error| invalid(format!("the file in SSL_CERT_FILE {error}")))?;
        if authorities.certificates().is_empty() {
            return Err(invalid("this system has no certificate authorities: name a CA file"));
        }
        Self::with_authorities(&authorities)
    }

    /// Presents a certificate chain to brokers that ask for one. Both arguments are PEM.
    ///
    /// # Errors
    /// The chain or the key is invalid, or they do not belong together.
    pub fn identity(self, chain: &[u8], key: &[u8]) -> Result<Self, ConnectError> {
        let chain =
            pem::certificates(chain).map_err(|error| invalid(format!("the certificate file {error}")))?;
        let key = pem::private_key(key).map_err(|error| invalid(format!("the key file {error}")))?;
        let config = self.builder.clone().with_client_auth_cert(chain, key).map_err(|error| {
            let error = certificate_problem(&error).map_or_else(|| error.to_string(), str::to_owned);
            invalid(format!("the certificate and the key cannot be used together: {error}"))
        })?;
        Ok(Self { connector: connector(config), reload: None, ..self })
    }

    /// Lets a running client use renewed certificates. Call it after [`identity`](Self::identity).
    ///
    /// The client calls `changed` before each new connection, so it must return quickly. It returns the new settings, or `None`
    /// if nothing has changed. After an error, the client logs a warning and keeps the previous settings.
    #[must_use]
    pub fn reloading(
        self,
        changed: impl FnMut() -> Result<Option<Self>, ConnectError> + Send + 'static,
    ) -> Self {
        let shared = Mutex::new((changed, self.connector.clone()));
        let reload = move || {
            let (changed, current) = &mut *shared.lock();
            match changed() {
                Ok(Some(tls)) => *current = tls.connector,
                Ok(None) => {}
                Err(error) => tracing::warn!("keeping the previous TLS settings: {error}"),
            }
            current.clone()
        };
        Self { reload: Some(Arc::new(reload)), ..self }
    }

    fn with_authorities(authorities: &Authorities) -> Result<Self, ConnectError> {
        let builder = authorities.client_builder().map_err(invalid)?;
        Ok(Self { connector: connector(builder.clone().with_no_client_auth()), builder, reload: None })
    }

    /// Runs the handshake. The broker's certificate must name the host of `address`.
    pub(crate) async fn connect(&self, address: &str, socket: Socket) -> io::Result<TlsStream<Socket>> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let connector = self.reload.as_ref().map_or_else(|| self.connector.clone(), |reload| reload());
        connector.connect(name, socket).await.map_err(|error| {
            let advice = match error.get_ref().and_then(|cause| cause.downcast_ref()) {
                None => {
                    return io::Error::new(
                        error.kind(),
                        format!("{error} {HANDSHAKE_INTERRUPTED}; does this listener use TLS?"),
                    );
                }
                Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
                    "; this listener does not use TLS"
                }
                Some(rustls::Error::InvalidCertificate(
                    CertificateError::UnknownIssuer | CertificateError::BadSignature,
                )) => "; the client needs the certificate of the CA that issued the broker's",
                Some(cause) => {
                    &certificate_problem(cause).map(|problem| format!("; {problem}")).unwrap_or_default()
                }
            };
            io::Error::other(format!("{TLS_FAILED}{error}{advice}"))
        })
    }
}

/// Explains the error of a connection's first read, if it is the broker's alert about the client's certificate.
pub(crate) fn certificate_rejection(error: &io::Error) -> Option<String> {
    let rustls::Error::AlertReceived(alert) = error.get_ref()?.downcast_ref()? else { return None };
    let problem = match alert {
        AlertDescription::CertificateRequired => format!("this listener requires a {CLIENT_CERTIFICATE}"),
        AlertDescription::CertificateExpired => {
            format!("the {CLIENT_CERTIFICATE} has expired or is not valid yet")
        }
        AlertDescription::UnknownCA | AlertDescription::DecryptError => {
            format!("the broker does not trust the issuer of the {CLIENT_CERTIFICATE}")
        }
        _ => format!("the broker rejected the {CLIENT_CERTIFICATE}, and logs the reason"),
    };
    Some(format!("{TLS_FAILED}{problem} ({alert:?})"))
}

fn connector(mut config: ClientConfig) -> TlsConnector {
    config.alpn_protocols = vec![b"h2".to_vec()];
    Arc::new(config).into()
}

fn invalid(problem: impl fmt::Display) -> ConnectError {
    ConnectError::Tls(problem.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_alert_of_the_broker_is_a_client_certificate_rejection() {
        for alert in [
            AlertDescription::CertificateRequired,
            AlertDescription::CertificateExpired,
            AlertDescription::UnknownCA,
            AlertDescription::BadCertificate,
        ] {
            let reason =
                certificate_rejection(&io::Error::other(rustls::Error::AlertReceived(alert))).unwrap();
            assert!(ConnectError::Tls(reason).is_client_certificate_rejection(), "{alert:?}");
        }
        assert!(!Tls::trusting(b"").unwrap_err().is_client_certificate_rejection());
    }
}
