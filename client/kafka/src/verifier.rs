//! Verifies a broker's certificate. Besides what rustls accepts, it accepts what Java's clients do and Kafka's guides produce:
//!
//! * a certificate of X.509 version 1, which `openssl x509 -req` issues before OpenSSL 3.2;
//! * a host that is only in the common name;
//! * a certificate that is itself in the trust store, without its issuer;
//! * any host, if the properties turn that check off.
//!
//! For the first two, the certificate must be trusted itself, or signed by a trusted one without name constraints, so this
//! module builds no chain.

use crate::stores::key_algorithm;
use cairn_tls::Authorities;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, SignatureScheme,
    client::{
        WantsClientCert,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, aws_lc_rs::default_provider, verify_tls13_signature_with_raw_key},
    pki_types::{
        CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
    },
    server::ParsedCertificate,
};
use std::sync::Arc;
use x509_parser::{
    certificate::X509Certificate, extensions::GeneralName, parse_x509_certificate, x509::X509Version,
};

/// Whether a certificate must name the broker's host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HostName {
    Checked,
    Ignored,
}

#[derive(Debug)]
struct Verifier {
    standard: Arc<dyn ServerCertVerifier>,
    trusted: Authorities,
    algorithms: WebPkiSupportedAlgorithms,
    host_name: HostName,
}

/// Starts a client configuration. Returns `None` if none of the trusted certificates can be read.
pub(crate) fn client_builder(
    trusted: Authorities,
    host_name: HostName,
) -> Option<ConfigBuilder<ClientConfig, WantsClientCert>> {
    let provider = Arc::new(default_provider());
    let standard = trusted.server_verifier()?;
    let algorithms = provider.signature_verification_algorithms;
    let verifier = Arc::new(Verifier { standard, trusted, algorithms, host_name });
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().ok()?;
    Some(builder.dangerous().with_custom_certificate_verifier(verifier))
}

impl Verifier {
    fn is_trusted(&self, leaf: &[u8]) -> bool {
        self.trusted.certificates().iter().any(|trusted| trusted.as_ref() == leaf)
    }

    /// Checks the trust in a certificate and its period of validity, without rustls.
    fn check_without_chain(&self, der: &[u8], now: UnixTime) -> Result<(), CertificateError> {
        let leaf = parse(der).ok_or(CertificateError::BadEncoding)?;
        if !self.is_trusted(der) {
            self.check_issuer(&leaf)?;
        }
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        if now < leaf.validity().not_before.timestamp() {
            return Err(CertificateError::NotValidYet);
        }
        if now > leaf.validity().not_after.timestamp() {
            return Err(CertificateError::Expired);
        }
        Ok(())
    }

    /// Checks that a trusted certificate without name constraints has signed `leaf`.
    fn check_issuer(&self, leaf: &X509Certificate<'_>) -> Result<(), CertificateError> {
        let signed: &[u8] = leaf.tbs_certificate.as_ref();
        let mut error = CertificateError::UnknownIssuer;
        for der in self.trusted.certificates() {
            let Some(issuer) = parse(der) else { continue };
            if issuer.subject().as_raw() == leaf.issuer().as_raw()
                && matches!(issuer.name_constraints(), Ok(None))
            {
                if has_signed(&issuer, self.algorithms.all, signed, &leaf.signature_value.data) {
                    return Ok(());
                }
                error = CertificateError::BadSignature;
            }
        }
        Err(error)
    }

    /// Whether a valid certificate is accepted for a host that its alternative names lack.
    fn accepts_unlisted(&self, leaf: &[u8], host: &ServerName<'_>) -> bool {
        self.host_name == HostName::Ignored
            || parse(leaf).is_some_and(|parsed| {
                has_common_name(&parsed, host)
                    && (self.is_trusted(leaf) || self.check_issuer(&parsed).is_ok())
            })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let result = match parse_version_1(leaf) {
            Some(_) => {
                self.check_without_chain(leaf, now)?;
                // Version 1 has no alternative names.
                Err(Error::InvalidCertificate(CertificateError::NotValidForName))
            }
            None if self.is_trusted(leaf) => {
                self.check_without_chain(leaf, now)?;
                verify_server_name(&ParsedCertificate::try_from(leaf)?, host)
                    .map(|()| ServerCertVerified::assertion())
            }
            None => self.standard.verify_server_cert(leaf, intermediates, host, ocsp_response, now),
        };
        // rustls also checks the name last, so this error shows that the chain is valid.
        match result {
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) if self.accepts_unlisted(leaf, host) => Ok(ServerCertVerified::assertion()),
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(old) = parse_version_1(leaf) else {
            return self.standard.verify_tls12_signature(message, leaf, signature);
        };
        let is_valid = self.algorithms.mapping.iter().any(|(scheme, algorithms)| {
            *scheme == signature.scheme && has_signed(&old, algorithms, message, signature.signature())
        });
        if is_valid {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(Error::InvalidCertificate(CertificateError::BadSignature))
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(old) = parse_version_1(leaf) else {
            return self.standard.verify_tls13_signature(message, leaf, signature);
        };
        let key = SubjectPublicKeyInfoDer::from(old.public_key().raw);
        verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}

fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    parse_x509_certificate(der).ok().map(|(_, certificate)| certificate)
}

fn parse_version_1(der: &[u8]) -> Option<X509Certificate<'_>> {
    parse(der).filter(|certificate| certificate.version() == X509Version::V1)
}

/// Whether the key of `signer` has signed the message with one of the algorithms.
fn has_signed(
    signer: &X509Certificate<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = signer.public_key();
    let Some(kind) = key_algorithm(key.raw) else { return false };
    algorithms.iter().any(|algorithm| {
        algorithm.public_key_alg_id().as_ref() == kind
            && algorithm.verify_signature(&key.subject_public_key.data, message, signature).is_ok()
    })
}

/// As in Java, only the most specific common name counts, never for an IP address, and only if no alternative name is a host name.
fn has_common_name(leaf: &X509Certificate<'_>, host: &ServerName<'_>) -> bool {
    let ServerName::DnsName(host) = host else { return false };
    let Ok(alternatives) = leaf.subject_alternative_name() else { return false };
    let lists_hosts = alternatives.is_some_and(|extension| {
        extension.value.general_names.iter().any(|name| matches!(name, GeneralName::DNSName(_)))
    });
    let common_name = leaf.subject().iter_common_name().last().and_then(|name| name.as_str().ok());
    !lists_hosts && common_name.is_some_and(|pattern| matches_host(pattern, host.as_ref()))
}

/// A leading `*` stands for one label.
fn matches_host(pattern: &str, host: &str) -> bool {
    match pattern.strip_prefix("*.") {
        Some(domain) => host.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain)),
        None => host.eq_ignore_ascii_case(pattern),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::{Engine as _, engine::general_purpose::STANDARD};
    use cairn_tls::pem;
    use std::time::Duration;

    const VERSION_1: &[u8] = include_bytes!("../fixtures/test-version-1.pem");
    const COMMON_NAME: &[u8] = include_bytes!("../fixtures/common-name.pem");
    const ALTERNATIVE_NAME: &[u8] = include_bytes!("../fixtures/test-encrypted.pem");
    const IN_2100: u64 = 4_110_000_000;

    /// Returns the last certificate of a file.
    fn leaf(file: &[u8]) -> Vec<u8> {
        pem::certificates(file).unwrap().pop().unwrap().to_vec()
    }

    fn verifier(trusted: &[u8], host_name: HostName) -> Verifier {
        let trusted = Authorities::parse(trusted).unwrap();
        let standard = trusted.server_verifier().unwrap();
        let algorithms = default_provider().signature_verification_algorithms;
        Verifier { standard, trusted, algorithms, host_name }
    }

    fn accepts(verifier: &Verifier, leaf: &[u8], host: &str, seconds: u64) -> bool {
        let host = ServerName::try_from(host).unwrap();
        let now = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        verifier.verify_server_cert(&CertificateDer::from(leaf), &[], &host, &[], now).is_ok()
    }

    #[test]
    fn common_name_counts_only_without_alternative_names() {
        let verifier = verifier(include_bytes!("../fixtures/ca.pem"), HostName::Checked);
        for file in [VERSION_1, COMMON_NAME] {
            assert!(accepts(&verifier, &leaf(file), "a.KAFKA.test", IN_2100));
            for host in ["kafka.test", "a.b.kafka.test", "a.other.test", "127.0.0.1"] {
                assert!(!accepts(&verifier, &leaf(file), host, IN_2100), "{host}");
            }
        }
        assert!(accepts(&verifier, &leaf(ALTERNATIVE_NAME), "localhost", IN_2100));
        assert!(!accepts(&verifier, &leaf(ALTERNATIVE_NAME), "link", IN_2100));
    }

    #[test]
    fn version_1_needs_a_trusted_signature_and_a_valid_time_for_any_host() {
        let trusting = verifier(include_bytes!("../fixtures/ca.pem"), HostName::Ignored);
        let mut der = leaf(VERSION_1);
        assert!(parse_version_1(&der).is_some());
        assert!(accepts(&trusting, &der, "other", IN_2100));
        for seconds in [0, IN_2100 * 2] {
            assert!(!accepts(&trusting, &der, "other", seconds));
        }
        assert!(!accepts(&verifier(COMMON_NAME, HostName::Ignored), &der, "other", IN_2100));
        *der.last_mut().unwrap() ^= 1;
        assert!(!accepts(&trusting, &der, "other", IN_2100));
    }

    #[test]
    fn trusted_leaf_needs_no_issuer_but_its_host_and_a_valid_time() {
        let cases =
            [(VERSION_1, "a.kafka.test"), (COMMON_NAME, "a.kafka.test"), (ALTERNATIVE_NAME, "localhost")];
        for (trusted, _) in cases {
            let text = format!(
                "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
                STANDARD.encode(leaf(trusted))
            );
            let verifier = verifier(text.as_bytes(), HostName::Checked);
            for (file, host) in cases {
                assert_eq!(accepts(&verifier, &leaf(file), host, IN_2100), file == trusted, "{host}");
                assert!(!accepts(&verifier, &leaf(file), "other", IN_2100));
                assert!(!accepts(&verifier, &leaf(file), host, IN_2100 * 2));
            }
        }
    }
}
