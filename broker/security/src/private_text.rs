//! Encrypts a text for the readers of one topic.
//!
//! A ciphertext is the Base64 of a random salt, the encrypted text and its tag. The cipher is AES-256-GCM. Its key is the
//! HMAC-SHA-256 of the salt and the topic's name under the cluster's secret, so each key encrypts one text and the nonce is zero.
//!
//! A function's errors and log lines can quote its input, but all readers of a pool share one status topic, which a broker
//! cannot filter. No key leaves the brokers, so a revoked permission ends the access at once. A text's time and length stay
//! visible. The secret cannot be replaced, and is in the metadata's backups.

use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hmac,
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};

const SALT_BYTES: usize = 24;

/// Encrypts `text`. Returns `None` if the cryptographic library fails.
#[must_use]
pub fn encrypt(secret: &str, topic: &str, text: &str) -> Option<String> {
    let salt = crate::random_bytes::<SALT_BYTES>();
    let mut body = text.as_bytes().to_vec();
    key(secret, &salt, topic)?.seal_in_place_append_tag(nonce(), Aad::empty(), &mut body).ok()?;
    Some(URL_SAFE_NO_PAD.encode([salt.as_slice(), body.as_slice()].concat()))
}

/// Returns `None` unless [`encrypt`] returned `ciphertext` for this secret and topic.
#[must_use]
pub fn decrypt(secret: &str, topic: &str, ciphertext: &str) -> Option<String> {
    let mut bytes = URL_SAFE_NO_PAD.decode(ciphertext).ok()?;
    let (salt, body) = bytes.split_first_chunk_mut::<SALT_BYTES>()?;
    let text = key(secret, salt, topic)?.open_in_place(nonce(), Aad::empty(), body).ok()?;
    String::from_utf8(text.to_vec()).ok()
}

fn key(secret: &str, salt: &[u8; SALT_BYTES], topic: &str) -> Option<LessSafeKey> {
    let secret = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    let derived = hmac::sign(&secret, &[salt.as_slice(), topic.as_bytes()].concat());
    UnboundKey::new(&AES_256_GCM, derived.as_ref()).ok().map(LessSafeKey::new)
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_bound_to_its_secret_and_topic() {
        for text in ["", "card 4000-1234 €"] {
            let ciphertext = encrypt("secret", "payments", text).unwrap();
            assert_eq!(decrypt("secret", "payments", &ciphertext).as_deref(), Some(text));
            assert_eq!(decrypt("secret", "orders", &ciphertext), None);
            assert_eq!(decrypt("other", "payments", &ciphertext), None);
            assert_ne!(encrypt("secret", "payments", text).unwrap(), ciphertext);
        }
    }

    #[test]
    fn truncated_ciphertext_is_rejected() {
        let ciphertext = encrypt("secret", "payments", "text").unwrap();
        for length in 0..ciphertext.len() {
            assert_eq!(decrypt("secret", "payments", &ciphertext[..length]), None, "{length}");
        }
    }
}
