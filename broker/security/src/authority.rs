//! A private certificate authority, for `cairn security init` and for tests. All keys are ECDSA P-256.

mod renewal;

use crate::tls::BROKER_NAME;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, ExtendedKeyUsagePurpose,
    IsCa, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use std::{ops::Range, time::Duration};

pub use rcgen::Error;
pub use renewal::{Renewal, StoredAuthority};

/// A certificate and its private key, in PEM.
#[derive(Clone)]
pub struct Issued {
    /// The certificate.
    pub certificate: String,
    /// The key, in PKCS #8.
    pub key: String,
}

/// What a certificate may be used for.
#[derive(Clone, Copy, Debug)]
pub enum Purpose<'a> {
    /// A listener with these host names and addresses.
    Server(&'a [String]),
    /// A client.
    Client,
    /// Both ends of a connection between brokers.
    Broker,
}

/// A certificate authority with its key.
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    /// Creates an authority. `validity` is in seconds since the Unix epoch.
    ///
    /// # Errors
    /// No key can be generated.
    pub fn new(name: &str, validity: Range<u64>) -> Result<Self, Error> {
        let params = as_authority(parameters(name, Vec::new(), validity)?);
        Ok(Self(CertifiedIssuer::self_signed(params, KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?)?))
    }

    /// The authority's own certificate and key.
    #[must_use]
    pub fn pem(&self) -> Issued {
        Issued { certificate: self.0.pem(), key: self.0.key().serialize_pem() }
    }

    /// Issues a certificate with the subject `CN=name` for a new key.
    ///
    /// # Errors
    /// A host name is invalid.
    pub fn issue(&self, name: &str, purpose: Purpose<'_>, validity: Range<u64>) -> Result<Issued, Error> {
        use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
        let (hosts, usages) = match purpose {
            Purpose::Server(hosts) => (hosts.to_vec(), vec![ServerAuth]),
            Purpose::Client => (Vec::new(), vec![ClientAuth]),
            Purpose::Broker => (vec![BROKER_NAME.to_owned()], vec![ServerAuth, ClientAuth]),
        };
        let params = as_leaf(parameters(name, hosts, validity)?, usages);
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        Ok(Issued { certificate: params.signed_by(&key, &self.0)?.pem(), key: key.serialize_pem() })
    }
}

fn as_authority(mut params: CertificateParams) -> CertificateParams {
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn as_leaf(mut params: CertificateParams, usages: Vec<ExtendedKeyUsagePurpose>) -> CertificateParams {
    params.is_ca = IsCa::ExplicitNoCa;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = usages;
    params
}

fn parameters(name: &str, hosts: Vec<String>, validity: Range<u64>) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let time = |seconds| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
    params.not_before = time(validity.start);
    params.not_after = time(validity.end);
    Ok(params)
}
