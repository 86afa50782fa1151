//! Reads certificates and private keys from PEM, JKS and PKCS #12 stores. The contents determine the format, because Java also
//! reads a PKCS #12 store that is declared as JKS. The stores are the operator's own files, so their checksums are not verified.

mod der;
mod jks;
mod pbes2;
mod pkcs12;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use cairn_tls::pem::{self, PemError};
use der::{Der, INTEGER, SEQUENCE};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

const JCEKS_MAGIC: [u8; 4] = [0xce, 0xce, 0xce, 0xce];

/// The contents of a store.
#[derive(Default)]
pub(crate) struct Store {
    pub(crate) certificates: Vec<CertificateDer<'static>>,
    pub(crate) keys: Vec<PrivateKeyDer<'static>>,
}

#[derive(Clone, Copy)]
pub(crate) struct Passwords<'a> {
    pub(crate) store: &'a str,
    /// `None` skips the keys.
    pub(crate) key: Option<&'a str>,
}

/// Why a store cannot be used.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum StoreError {
    Pem(PemError),
    Malformed,
    Password,
    /// A PKCS #12 store uses RC2 or Triple DES, or BER in place of DER.
    OldPkcs12,
    /// An encrypted PEM key does not use PBES2 with AES.
    OldKeyCipher,
    Jceks,
    SeveralKeys,
}

pub(crate) fn read(file: &[u8], passwords: Passwords<'_>) -> Result<Store, StoreError> {
    match file {
        _ if file.starts_with(&jks::MAGIC) => jks::read(file, passwords.key),
        _ if file.starts_with(&JCEKS_MAGIC) => Err(StoreError::Jceks),
        [SEQUENCE, 0x80, ..] => Err(StoreError::OldPkcs12),
        [SEQUENCE, 0x81..=0x84, ..] => pkcs12::read(file, passwords),
        _ => read_pem(file, passwords.key),
    }
}

fn read_pem(file: &[u8], key_password: Option<&str>) -> Result<Store, StoreError> {
    let certificates = match pem::certificates(file) {
        Err(PemError::NoCertificate) => Vec::new(),
        result => result.map_err(StoreError::Pem)?,
    };
    let Some(password) = key_password else { return Ok(Store { certificates, keys: Vec::new() }) };
    let keys = match pem::private_key(file) {
        Err(PemError::NoKey) if !certificates.is_empty() => Vec::new(),
        Err(PemError::EncryptedKey) => {
            let encrypted = encrypted_pem_key(file).ok_or(StoreError::OldKeyCipher)?;
            vec![pbes2::decrypt_key(&encrypted, password)?]
        }
        result => vec![result.map_err(StoreError::Pem)?],
    };
    Ok(Store { certificates, keys })
}

fn encrypted_pem_key(file: &[u8]) -> Option<Vec<u8>> {
    let file = cairn_values::file::bytes(file).ok()?;
    let text = String::from_utf8_lossy(&file);
    let (_, rest) = text.split_once("-----BEGIN ENCRYPTED PRIVATE KEY-----")?;
    let (body, _) = rest.split_once("-----")?;
    STANDARD.decode(body.split_whitespace().collect::<String>()).ok()
}

/// The parts of a certificate that link it to a key and to its issuer, in DER.
struct Names<'a> {
    issuer: &'a [u8],
    subject: &'a [u8],
    public_key: &'a [u8],
}

fn names(certificate: &[u8]) -> Result<Names<'_>, StoreError> {
    let mut fields = Der(certificate).enter(SEQUENCE)?.enter(SEQUENCE)?;
    let _version = fields.optional(der::EXPLICIT_0);
    let _serial_number = fields.take(INTEGER)?;
    let _signature_algorithm = fields.take(SEQUENCE)?;
    let issuer = fields.take(SEQUENCE)?;
    let _validity = fields.take(SEQUENCE)?;
    let subject = fields.take(SEQUENCE)?;
    Ok(Names { issuer, subject, public_key: fields.take(SEQUENCE)? })
}

/// Returns the contents of the AlgorithmIdentifier in a SubjectPublicKeyInfo.
pub(crate) fn key_algorithm(public_key: &[u8]) -> Option<&[u8]> {
    Der(public_key).enter(SEQUENCE).ok()?.optional(SEQUENCE)
}

/// Returns the certificate of a public key (a SubjectPublicKeyInfo) and then its issuers. A store lists them in any order, among
/// other certificates.
pub(crate) fn chain_of(
    public_key: &[u8],
    certificates: &[CertificateDer<'static>],
) -> Option<Vec<CertificateDer<'static>>> {
    let public_key = Der(public_key).take(SEQUENCE).ok()?;
    let mut unused: Vec<_> = certificates.iter().filter_map(|der| Some((der, names(der).ok()?))).collect();
    let leaf = unused.iter().position(|(_, names)| names.public_key == public_key)?;
    let mut chain = Vec::new();
    let mut next = Some(leaf);
    while let Some(index) = next {
        let (der, last) = unused.remove(index);
        chain.push(der.clone());
        next =
            unused.iter().position(|(_, names)| names.subject == last.issuer && last.subject != last.issuer);
    }
    Some(chain)
}
