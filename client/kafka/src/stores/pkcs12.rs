//! Reads a PKCS #12 store (RFC 7292) that is encrypted with PBES2, as OpenSSL 3 and current versions of Java write it.
//!
//! The crate `p12-keystore` is not used, because it adds 34 crates to the build, two of them release candidates.

use super::{
    Passwords, Store, StoreError,
    der::{Der, EXPLICIT_0, IMPLICIT_0, INTEGER, OCTET_STRING, OID, SEQUENCE},
    pbes2,
};
use rustls::pki_types::PrivateKeyDer;

/// 1.2.840.113549.1.7, the prefix of the content types.
const CONTENT: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x07";
const DATA: u8 = 1;
const ENCRYPTED_DATA: u8 = 6;
/// 1.2.840.113549.1.12.10.1, the prefix of the bag types.
const BAG: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01";
const KEY: u8 = 1;
const ENCRYPTED_KEY: u8 = 2;
const CERTIFICATE: u8 = 3;

pub(super) fn read(file: &[u8], passwords: Passwords<'_>) -> Result<Store, StoreError> {
    read_contents(file, passwords).map_err(|error| match error {
        StoreError::OldKeyCipher => StoreError::OldPkcs12,
        error => error,
    })
}

fn read_contents(file: &[u8], passwords: Passwords<'_>) -> Result<Store, StoreError> {
    let mut outer = Der(file).enter(SEQUENCE)?;
    let _version = outer.take(INTEGER)?;
    let parts = open(outer.enter(SEQUENCE)?, passwords.store)?;
    let mut parts = Der(&parts).enter(SEQUENCE)?;
    let mut store = Store::default();
    while !parts.is_empty() {
        let bags = open(parts.enter(SEQUENCE)?, passwords.store)?;
        let mut bags = Der(&bags).enter(SEQUENCE)?;
        while !bags.is_empty() {
            read_bag(bags.enter(SEQUENCE)?, passwords, &mut store)?;
        }
    }
    Ok(store)
}

/// Returns the plain bytes of a ContentInfo.
fn open(mut info: Der<'_>, password: &str) -> Result<Vec<u8>, StoreError> {
    let kind = info.take(OID)?.strip_prefix(CONTENT);
    let mut content = info.enter(EXPLICIT_0)?;
    match kind {
        Some([DATA]) => Ok(content.take(OCTET_STRING)?.to_vec()),
        Some([ENCRYPTED_DATA]) => {
            let mut data = content.enter(SEQUENCE)?;
            let _version = data.take(INTEGER)?;
            let mut encrypted = data.enter(SEQUENCE)?;
            let _kind = encrypted.take(OID)?;
            let algorithm = encrypted.enter(SEQUENCE)?;
            pbes2::decrypt(algorithm, encrypted.take(IMPLICIT_0)?, password)
        }
        _ => Err(StoreError::Malformed),
    }
}

fn read_bag(mut bag: Der<'_>, passwords: Passwords<'_>, store: &mut Store) -> Result<(), StoreError> {
    let kind = bag.take(OID)?.strip_prefix(BAG);
    let value = bag.take(EXPLICIT_0)?;
    match (kind, passwords.key) {
        (Some([KEY]), Some(_)) => store.keys.push(PrivateKeyDer::Pkcs8(value.to_vec().into())),
        (Some([ENCRYPTED_KEY]), Some(password)) => {
            // keytool ignores a separate password for the key, and librdkafka does not use one.
            let key = pbes2::decrypt_key(value, password)
                .or_else(|_wrong| pbes2::decrypt_key(value, passwords.store));
            store.keys.push(key?);
        }
        (Some([CERTIFICATE]), _) => {
            let mut certificate = Der(value).enter(SEQUENCE)?;
            let _kind = certificate.take(OID)?;
            store.certificates.push(certificate.enter(EXPLICIT_0)?.take(OCTET_STRING)?.to_vec().into());
        }
        _ => {}
    }
    Ok(())
}
