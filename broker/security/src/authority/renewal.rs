//! Renews the certificates of a stored authority, and the authority's own.
//!
//! A renewed certificate keeps its key, its names and its issuer. Old and new certificates therefore work together in any combination.
//!
//! A renewal does not retire a leaked key. Extending an authority needs `--authorities`, because it ends the brokers'
//! alerts while each client's copy still expires.

use super::{as_authority, as_leaf, parameters};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use rcgen::{
    CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyIdMethod, KeyPair, PKCS_ECDSA_P256_SHA256,
    PublicKeyData, SerialNumber, SignatureAlgorithm,
};
use std::{net::IpAddr, ops::Range};
use x509_parser::{
    certificate::X509Certificate,
    extensions::{GeneralName, ParsedExtension},
    parse_x509_certificate,
};

/// A certificate that a [`StoredAuthority`] has signed again.
#[derive(Clone, Debug)]
pub struct Renewal {
    /// The new certificate, in PEM.
    pub certificate: String,
    /// When the old certificate expires, in seconds since the Unix epoch.
    pub previous_expiry: u64,
    /// When the new one expires.
    pub expiry: u64,
    /// Whether it is the authority's own certificate.
    pub is_authority: bool,
}

/// An [`Authority`](super::Authority) that was read back from its files.
pub struct StoredAuthority {
    issuer: Issuer<'static, KeyPair>,
    certificate: String,
    expiry: u64,
}

impl StoredAuthority {
    /// Returns `None` unless the PEM texts are a generated authority and its key.
    #[must_use]
    pub fn parse(certificate: &str, key: &str) -> Option<Self> {
        let key = KeyPair::from_pem(key).ok()?;
        with_parsed(certificate, |own| {
            let params = copy_parameters(own, 0..1)?;
            let expiry = expiry_of(own)?;
            (own.is_ca() && is_signed_by(own, &key)).then(|| Self {
                issuer: Issuer::new(params, key),
                certificate: certificate.to_owned(),
                expiry,
            })
        })
    }

    /// When the authority expires, in seconds since the Unix epoch.
    #[must_use]
    pub fn expiry(&self) -> u64 {
        self.expiry
    }

    /// Returns the same authority with a new validity, or `None` if its certificate cannot be reproduced.
    #[must_use]
    pub fn extended(self, validity: Range<u64>) -> Option<Self> {
        let expiry = validity.end;
        let certificate = with_parsed(&self.certificate, |own| self.sign_again(own, validity))?;
        Some(Self { certificate, expiry, ..self })
    }

    /// Renews one PEM certificate. A copy of the authority's certificate becomes the current one, regardless of `validity`. Returns `None`
    /// if another authority issued it, or if it has a kind of name or key that generated certificates lack.
    #[must_use]
    pub fn renew(&self, certificate: &str, validity: Range<u64>) -> Option<Renewal> {
        with_parsed(certificate, |old| {
            if !is_signed_by(old, self.issuer.key()) {
                return None;
            }
            let is_authority = old.is_ca();
            let (expiry, certificate) = match is_authority {
                true if old.subject().as_raw() != old.issuer().as_raw() => return None,
                true => (self.expiry, self.certificate.clone()),
                false => (validity.end, self.sign_again(old, validity)?),
            };
            Some(Renewal { certificate, previous_expiry: expiry_of(old)?, expiry, is_authority })
        })
    }

    fn sign_again(&self, old: &X509Certificate<'_>, validity: Range<u64>) -> Option<String> {
        let key = PublicKey(&old.public_key().subject_public_key.data);
        let signed = copy_parameters(old, validity)?.signed_by(&key, &self.issuer).ok()?;
        let (_, new) = parse_x509_certificate(signed.der()).ok()?;
        // The subject is a client's principal, and verifiers compare the issuer byte by byte.
        let is_same = new.subject().as_raw() == old.subject().as_raw()
            && new.issuer().as_raw() == old.issuer().as_raw()
            && new.public_key().raw == old.public_key().raw;
        is_same.then(|| signed.pem())
    }
}

/// A P-256 key from a certificate. A renewal needs no private key but the authority's.
struct PublicKey<'a>(&'a [u8]);

impl PublicKeyData for PublicKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

fn with_parsed<T>(pem: &str, read: impl FnOnce(&X509Certificate<'_>) -> Option<T>) -> Option<T> {
    let certificates = cairn_tls::pem::certificates(pem.as_bytes()).ok()?;
    let [der] = certificates.as_slice() else { return None };
    read(&parse_x509_certificate(der).ok()?.1)
}

fn expiry_of(certificate: &X509Certificate<'_>) -> Option<u64> {
    certificate.validity().not_after.timestamp().try_into().ok()
}

fn is_signed_by(certificate: &X509Certificate<'_>, key: &KeyPair) -> bool {
    let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, key.public_key_raw());
    key.verify(certificate.tbs_certificate.as_ref(), &certificate.signature_value.data).is_ok()
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let short = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            Some(short.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_string())
        }
        _ => None,
    }
}

fn copy_parameters(old: &X509Certificate<'_>, validity: Range<u64>) -> Option<CertificateParams> {
    let name = old.subject().iter_common_name().next()?.as_str().ok()?;
    let names = old.subject_alternative_name().ok()?;
    let hosts = names.iter().flat_map(|names| &names.value.general_names).map(host).collect::<Option<_>>()?;
    let mut params = parameters(name, hosts, validity).ok()?;
    // The default derives from the key, and Firefox rejects a second certificate with the same issuer and serial number.
    params.serial_number = Some(SerialNumber::from_slice(&crate::random_bytes::<16>()));
    for extension in old.extensions() {
        if let ParsedExtension::SubjectKeyIdentifier(id) = extension.parsed_extension() {
            params.key_identifier_method = KeyIdMethod::PreSpecified(id.0.to_vec());
        }
    }
    if old.is_ca() {
        return Some(as_authority(params));
    }
    let usage = old.extended_key_usage().ok()??.value;
    let server = usage.server_auth.then_some(ExtendedKeyUsagePurpose::ServerAuth);
    let client = usage.client_auth.then_some(ExtendedKeyUsagePurpose::ClientAuth);
    let usages: Vec<_> = server.into_iter().chain(client).collect();
    // An empty list would allow every use.
    (!usages.is_empty()).then(|| as_leaf(params, usages))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authority::{Authority, Purpose};

    #[test]
    fn renewal_changes_only_the_validity_and_the_serial_number() {
        let authority = Authority::new("test", 0..1000).unwrap();
        let own = authority.pem();
        let stored = StoredAuthority::parse(&own.certificate, &own.key).unwrap().extended(0..9000).unwrap();
        let hosts = ["a.example", "*.example", "10.0.0.1", "::1"].map(String::from);
        let purposes = [Purpose::Server(&hosts), Purpose::Client, Purpose::Broker];
        let issued = purposes.map(|purpose| authority.issue("a", purpose, 0..1000).unwrap());
        let fields = |pem: &str| {
            with_parsed(pem, |found| {
                Some((format!("{:?}", found.extensions()), found.raw_serial().to_vec(), expiry_of(found)?))
            })
        };
        for old in issued.iter().chain([&own]) {
            let new = stored.renew(&old.certificate, 0..9000).unwrap();
            let before = fields(&old.certificate).unwrap();
            let after = fields(&new.certificate).unwrap();
            assert_eq!((after.0, after.2, new.previous_expiry), (before.0, 9000, 1000));
            assert_ne!(after.1, before.1);
        }
    }

    #[test]
    fn files_of_another_authority_with_the_same_name_are_rejected() {
        let own = Authority::new("test", 0..1000).unwrap().pem();
        let other = Authority::new("test", 0..1000).unwrap();
        assert!(StoredAuthority::parse(&own.certificate, &other.pem().key).is_none());
        let stored = StoredAuthority::parse(&own.certificate, &own.key).unwrap();
        for foreign in [other.pem(), other.issue("a", Purpose::Broker, 0..500).unwrap()] {
            assert!(stored.renew(&foreign.certificate, 0..900).is_none());
        }
    }
}
