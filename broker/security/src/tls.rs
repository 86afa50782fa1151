//! Builds rustls configurations from the contents of PEM files, and explains handshake failures. Sessions are never resumed, so
//! every connection is checked against the current authorities.

pub use cairn_tls::pem::plain as plain_pem;

use crate::validity;
use cairn_tls::{
    Authorities, certificate_problem,
    pem::{self, PemError},
};
use rustls::{
    CertificateError, ClientConfig, InvalidMessage, ServerConfig,
    client::Resumption,
    crypto::{CryptoProvider, aws_lc_rs},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime},
    server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier},
};
use std::{fmt, io, sync::Arc, time::Duration};
use x509_parser::parse_x509_certificate;

/// The name in every certificate that brokers use between themselves. Their addresses change, so they check this instead.
pub const BROKER_NAME: &str = "cairn-broker";

/// Why certificates or a key cannot be used.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum TlsError {
    #[error("the certificate file {0}")]
    Certificate(PemError),
    #[error("the key file {0}")]
    Key(PemError),
    #[error("the CA file {0}")]
    Authority(PemError),
    #[error("the file in SSL_CERT_FILE {0}")]
    SystemAuthority(PemError),
    #[error("other brokers would reject the chain: {0}")]
    ExpiredChain(String),
    #[error("the certificate expired on {0}")]
    Expired(String),
    #[error("the certificate needs the DNS name {BROKER_NAME} as a subject alternative name")]
    NotABroker,
    #[error("the certificate and the key cannot be used together: {}", describe(.0))]
    Rustls(#[from] rustls::Error),
}

/// Whether a server asks clients for a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ClientCertificates {
    /// It does not ask.
    Ignored,
    /// A client may send one, which must then be valid.
    Optional,
    /// A client must send a valid one.
    Required,
}

/// A certificate chain with its key, and the authorities that the other side's certificate must come from.
pub struct Identity {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    authorities: Authorities,
    /// When the files were parsed.
    parsed_at: UnixTime,
    /// When the chain expires, in seconds since the Unix epoch.
    pub expiry: i64,
    /// Describes each expired CA certificate in the chain.
    pub expired: Vec<String>,
    /// When the last of the authorities expires. During a rotation the file also holds one that expires sooner.
    pub authority_expiry: Option<i64>,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").field("expiry", &self.expiry).finish_non_exhaustive()
    }
}

impl Identity {
    /// Parses the three files at the time `now`, in seconds since the Unix epoch.
    ///
    /// # Errors
    /// A file is invalid, or the leaf certificate has expired.
    pub fn parse(chain: &[u8], key: &[u8], authorities: Option<&[u8]>, now: i64) -> Result<Self, TlsError> {
        let chain = pem::certificates(chain).map_err(TlsError::Certificate)?;
        let validities = validity::parse(&chain).map_err(TlsError::Certificate)?;
        let (leaf, rest) = validities.split_first().ok_or(TlsError::Certificate(PemError::NoCertificate))?;
        if leaf.end < now {
            return Err(TlsError::Expired(leaf.date.clone()));
        }
        let (expiry, expired) = validity::of_chain(leaf, rest, now);
        let authorities =
            authorities.map(Authorities::parse).transpose().map_err(TlsError::Authority)?.unwrap_or_default();
        let roots = validity::parse(authorities.certificates()).map_err(TlsError::Authority)?;
        let authority_expiry = roots.iter().map(|root| root.end).max();
        let key = pem::private_key(key).map_err(TlsError::Key)?;
        let parsed_at = UnixTime::since_unix_epoch(Duration::from_secs(now.try_into().unwrap_or(0)));
        Ok(Self { chain, key, authorities, parsed_at, expiry, expired, authority_expiry })
    }

    /// Returns the configuration of a listener.
    ///
    /// # Errors
    /// The key does not belong to the certificate, or `clients` needs authorities and there are none.
    pub fn server_config(
        &self,
        clients: ClientCertificates,
        is_grpc: bool,
    ) -> Result<ServerConfig, TlsError> {
        let verifier = match clients {
            ClientCertificates::Ignored => Some(WebPkiClientVerifier::no_client_auth()),
            _ => self.authorities.client_verifier(clients == ClientCertificates::Required),
        };
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(verifier.ok_or(TlsError::Authority(PemError::NoCertificate))?)
            .with_single_cert(self.chain.clone(), self.key.clone_key())?;
        config.alpn_protocols = if is_grpc { vec![b"h2".to_vec()] } else { Vec::new() };
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    /// Returns the configuration with which a broker connects to another.
    ///
    /// # Errors
    /// The certificate is not a broker's, it depends on an expired one, or the key does not belong to it.
    pub fn broker_client_config(&self) -> Result<ClientConfig, TlsError> {
        let (leaf, rest) =
            self.chain.split_first().filter(|(leaf, _)| is_broker(leaf)).ok_or(TlsError::NotABroker)?;
        // Brokers trust the same authorities, so this one can tell whether the others need an expired certificate.
        if !self.expired.is_empty()
            && let Some(verifier) = self.authorities.client_verifier(true)
            && verifier.verify_client_cert(leaf, rest, self.parsed_at).is_err()
        {
            return Err(TlsError::ExpiredChain(self.expired.join("; ")));
        }
        let mut config = self
            .authorities
            .client_builder()?
            .with_client_auth_cert(self.chain.clone(), self.key.clone_key())?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}

/// Returns a client configuration that trusts the system's authorities, or those in `SSL_CERT_FILE`. Blocks.
///
/// # Errors
/// `SSL_CERT_FILE` has a block that cannot be read.
pub fn system_client_config() -> Result<ClientConfig, TlsError> {
    Ok(Authorities::system().map_err(TlsError::SystemAuthority)?.client_builder()?.with_no_client_auth())
}

/// Returns a client configuration that trusts only the authorities in a PEM file.
///
/// # Errors
/// The file has no certificate, or one that cannot be read.
pub fn client_config(authorities: &[u8]) -> Result<ClientConfig, TlsError> {
    Ok(Authorities::parse(authorities).map_err(TlsError::Authority)?.client_builder()?.with_no_client_auth())
}

/// Returns a client configuration from PEM files. It trusts `authorities`, or else the system's, and presents `identity`, a
/// chain and its key. Blocks.
///
/// # Errors
/// A file is invalid, or the key does not belong to the certificate.
pub fn mutual_client_config(
    authorities: Option<&[u8]>,
    identity: Option<(&[u8], &[u8])>,
) -> Result<ClientConfig, TlsError> {
    let authorities = match authorities {
        Some(file) => Authorities::parse(file).map_err(TlsError::Authority)?,
        None => Authorities::system().map_err(TlsError::SystemAuthority)?,
    };
    let builder = authorities.client_builder()?;
    let Some((chain, key)) = identity else { return Ok(builder.with_no_client_auth()) };
    let chain = pem::certificates(chain).map_err(TlsError::Certificate)?;
    Ok(builder.with_client_auth_cert(chain, pem::private_key(key).map_err(TlsError::Key)?)?)
}

/// Whether a verified certificate has [`BROKER_NAME`].
#[must_use]
pub fn is_broker(certificate: &CertificateDer<'_>) -> bool {
    let parsed = ParsedCertificate::try_from(certificate).ok().zip(ServerName::try_from(BROKER_NAME).ok());
    parsed.is_some_and(|(certificate, name)| rustls::client::verify_server_name(&certificate, &name).is_ok())
}

/// Returns a certificate's subject in the form of RFC 2253, or `None` if it is empty or cannot name a principal.
#[must_use]
pub fn subject(certificate: &CertificateDer<'_>) -> Option<String> {
    let subject = crate::subject::format(parse_x509_certificate(certificate).ok()?.1.subject())?;
    cairn_access::check_name("subject", &subject).ok().map(|()| subject)
}

/// Like [`subject`], but in the form of version 0.1.0, which shows Teletex, General and BMP strings in hexadecimal.
#[must_use]
pub fn legacy_subject(certificate: &CertificateDer<'_>) -> Option<String> {
    let subject = crate::subject::format_legacy(parse_x509_certificate(certificate).ok()?.1.subject())?;
    cairn_access::check_name("subject", &subject).ok().map(|()| subject)
}

/// Describes a failed handshake, with advice for the common mistakes.
#[must_use]
pub fn explain(error: &io::Error) -> String {
    let Some(cause) = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()) else {
        return error.to_string();
    };
    let advice = match cause {
        rustls::Error::InvalidMessage(
            InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
        ) => {
            return "the other side sent plain text, but this connection uses TLS".into();
        }
        rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => "the configured CA did not issue it",
        rustls::Error::AlertReceived(_) => {
            "the other side rejected this broker's certificate or TLS settings"
        }
        _ => return describe(cause),
    };
    format!("{cause}: {advice}")
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

fn describe(error: &rustls::Error) -> String {
    certificate_problem(error).map_or_else(|| error.to_string(), str::to_owned)
}

#[cfg(test)]
mod handshake_tests;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authority::{Authority, Purpose};

    #[test]
    fn unusable_files_are_each_explained() {
        let authority = Authority::new("test", 0..1000).unwrap();
        let [own, other] = [1, 2].map(|_| authority.issue("a", Purpose::Client, 0..500).unwrap());
        let load = |chain: &str, key: &str, now| {
            let identity = Identity::parse(
                chain.as_bytes(),
                key.as_bytes(),
                Some(authority.pem().certificate.as_bytes()),
                now,
            )?;
            identity.server_config(ClientCertificates::Required, true).map(|_| identity)
        };
        let windows = format!("\u{feff}{}", own.certificate.replace('\n', "\r\n"));
        let identity = load(&windows, &format!("{}{}", own.certificate, own.key), 10).unwrap();
        assert_eq!((identity.expiry, identity.authority_expiry), (500, Some(1000)));
        assert!(matches!(identity.broker_client_config(), Err(TlsError::NotABroker)));
        assert!(matches!(load(&own.certificate, &own.key, 501), Err(TlsError::Expired(_))));
        assert!(matches!(load(&own.certificate, &other.key, 10), Err(TlsError::Rustls(_))));
        assert!(matches!(load(&own.key, &own.key, 10), Err(TlsError::Certificate(_))));
        assert!(matches!(load(&own.certificate, &own.certificate, 10), Err(TlsError::Key(_))));
    }
}
