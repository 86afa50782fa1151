//! Decrypts data under a password with PBES2 (RFC 8018): PBKDF2 and AES in CBC mode.
//!
//! The crate `pkcs8` is not used, because its decryption adds 24 crates to the build, with a second AES and SHA-2.

use super::{
    StoreError,
    der::{Der, INTEGER, OCTET_STRING, OID, SEQUENCE},
};
use aws_lc_rs::{
    cipher::{AES_128, AES_192, AES_256, DecryptionContext, PaddedBlockDecryptingKey, UnboundCipherKey},
    iv::FixedLength,
    pbkdf2,
};
use rustls::pki_types::PrivateKeyDer;
use std::num::NonZeroU32;

/// 1.2.840.113549.1.5.13
const PBES2: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0d";
/// 1.2.840.113549.1.5.12
const PBKDF2: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0c";
/// 1.2.840.113549.2, the prefix of the HMAC algorithms.
const HMAC: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x02";
/// 2.16.840.1.101.3.4.1, the prefix of the AES modes.
const AES: &[u8] = b"\x60\x86\x48\x01\x65\x03\x04\x01";
/// Keeps a damaged file from blocking the program. Tools use up to 600,000.
const ITERATIONS_MAX: u32 = 2_000_000;

/// Decrypts an EncryptedPrivateKeyInfo (RFC 5958).
pub(super) fn decrypt_key(info: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, StoreError> {
    let mut info = Der(info).enter(SEQUENCE)?;
    let algorithm = info.enter(SEQUENCE)?;
    let key = decrypt(algorithm, info.take(OCTET_STRING)?, password)?;
    Ok(PrivateKeyDer::Pkcs8(key.into()))
}

/// Decrypts one DER sequence. `algorithm` has the contents of an AlgorithmIdentifier.
pub(super) fn decrypt(
    mut algorithm: Der<'_>,
    ciphertext: &[u8],
    password: &str,
) -> Result<Vec<u8>, StoreError> {
    if algorithm.take(OID)? != PBES2 {
        return Err(StoreError::OldKeyCipher);
    }
    let mut parameters = algorithm.enter(SEQUENCE)?;
    let derivation = parameters.enter(SEQUENCE)?;
    let mut scheme = parameters.enter(SEQUENCE)?;
    let (cipher, key_bytes) = match scheme.take(OID)?.strip_prefix(AES) {
        Some([2]) => (&AES_128, 16),
        Some([22]) => (&AES_192, 24),
        Some([42]) => (&AES_256, 32),
        _ => return Err(StoreError::OldKeyCipher),
    };
    let iv = FixedLength::<16>::try_from(scheme.take(OCTET_STRING)?).or(Err(StoreError::Malformed))?;
    let key = derive(derivation, password, key_bytes)?;
    let key = UnboundCipherKey::new(cipher, &key).and_then(PaddedBlockDecryptingKey::cbc_pkcs7);
    let key = key.or(Err(StoreError::Malformed))?;
    if ciphertext.is_empty() || !ciphertext.len().is_multiple_of(16) {
        return Err(StoreError::Malformed);
    }
    let mut buffer = ciphertext.to_vec();
    let plain =
        key.decrypt(&mut buffer, DecryptionContext::Iv128(iv)).or(Err(StoreError::Password))?.to_vec();
    // One wrong password in 256 yields valid padding.
    let mut contents = Der(&plain);
    if contents.optional(SEQUENCE).is_none() || !contents.is_empty() {
        return Err(StoreError::Password);
    }
    Ok(plain)
}

fn derive(mut derivation: Der<'_>, password: &str, key_bytes: usize) -> Result<Vec<u8>, StoreError> {
    if derivation.take(OID)? != PBKDF2 {
        return Err(StoreError::OldKeyCipher);
    }
    let mut parameters = derivation.enter(SEQUENCE)?;
    let salt = parameters.take(OCTET_STRING)?;
    let digits = parameters.take(INTEGER)?;
    let iterations =
        digits.iter().try_fold(0_u32, |number, digit| Some(number.checked_mul(256)? + u32::from(*digit)));
    let iterations = iterations.filter(|count| *count <= ITERATIONS_MAX).and_then(NonZeroU32::new);
    let _key_length = parameters.optional(INTEGER);
    let function = match parameters.optional(SEQUENCE) {
        None => pbkdf2::PBKDF2_HMAC_SHA1,
        Some(function) => match Der(function).take(OID)?.strip_prefix(HMAC) {
            Some([7]) => pbkdf2::PBKDF2_HMAC_SHA1,
            Some([9]) => pbkdf2::PBKDF2_HMAC_SHA256,
            Some([10]) => pbkdf2::PBKDF2_HMAC_SHA384,
            Some([11]) => pbkdf2::PBKDF2_HMAC_SHA512,
            _ => return Err(StoreError::OldKeyCipher),
        },
    };
    let mut key = vec![0; key_bytes];
    pbkdf2::derive(function, iterations.ok_or(StoreError::Malformed)?, salt, password.as_bytes(), &mut key);
    Ok(key)
}
