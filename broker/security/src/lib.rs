//! The cryptographic parts of Cairn's security: TLS settings, certificates, the SASL messages, SCRAM and signed tokens. The
//! broker and the command line share them. Apart from reading the system's certificate authorities, the crate does no I/O and
//! reads no clock. No error or `Debug` output contains a secret.

#![forbid(unsafe_code)]

pub mod authority;
pub mod fuzz;
pub mod jwt;
pub mod oidc;
pub mod private_text;
pub mod sasl;
pub mod scram;
mod subject;
pub mod tls;
mod validity;

pub use rustls;

/// Returns random text with 192 bits of entropy, of letters, digits, `-` and `_`. It starts with a letter, so that no program
/// takes it for a flag.
#[must_use]
pub fn random_text() -> String {
    use base64::Engine as _;
    format!("c{}", base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(random_bytes::<24>()))
}

fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    assert!(aws_lc_rs::rand::fill(&mut bytes).is_ok(), "the system's random number generator failed");
    bytes
}
