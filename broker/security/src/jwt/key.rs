//! Public JSON Web Keys (RFC 7517), and the signature algorithms that each may verify.

use aws_lc_rs::signature::{
    self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::Value;

static RSA_ALGORITHMS: [(&str, &RsaParameters); 6] = [
    ("RS256", &signature::RSA_PKCS1_2048_8192_SHA256),
    ("RS384", &signature::RSA_PKCS1_2048_8192_SHA384),
    ("RS512", &signature::RSA_PKCS1_2048_8192_SHA512),
    ("PS256", &signature::RSA_PSS_2048_8192_SHA256),
    ("PS384", &signature::RSA_PSS_2048_8192_SHA384),
    ("PS512", &signature::RSA_PSS_2048_8192_SHA512),
];
/// The first byte of an uncompressed point on an elliptic curve.
const UNCOMPRESSED_POINT: u8 = 4;

/// A public key with one algorithm.
pub(super) enum Verifier {
    Rsa(RsaPublicKeyComponents<Vec<u8>>, &'static RsaParameters),
    Curve(UnparsedPublicKey<Vec<u8>>),
}

impl Verifier {
    pub(super) fn accepts(&self, message: &[u8], signature: &[u8]) -> bool {
        match self {
            Self::Rsa(key, parameters) => key.verify(parameters, message, signature).is_ok(),
            Self::Curve(key) => key.verify(message, signature).is_ok(),
        }
    }
}

/// One signature key of a key set.
pub(super) struct Key {
    pub(super) id: Option<String>,
    verifiers: Vec<(&'static str, Verifier)>,
}

impl Key {
    /// Returns `None` for a symmetric key, an encryption key, and one of an unknown type or algorithm.
    pub(super) fn parse(jwk: &Value) -> Option<Self> {
        let text = |name: &str| jwk.get(name)?.as_str();
        let bytes = |name: &str| URL_SAFE_NO_PAD.decode(text(name)?.trim_end_matches('=')).ok();
        // Some issuers add a sign byte to a number, or omit the leading zeros of a coordinate.
        let number =
            |name: &str| Some(Vec::from_iter(bytes(name)?.into_iter().skip_while(|byte| *byte == 0)));
        let ecdsa = |name, algorithm: &'static dyn VerificationAlgorithm, coordinate_bytes: usize| {
            let mut point = vec![UNCOMPRESSED_POINT];
            for coordinate in [number("x")?, number("y")?] {
                point.resize(point.len() + coordinate_bytes.checked_sub(coordinate.len())?, 0);
                point.extend(coordinate);
            }
            Some(vec![(name, Verifier::Curve(UnparsedPublicKey::new(algorithm, point)))])
        };
        let mut verifiers = match (text("kty")?, text("crv")) {
            ("RSA", _) => {
                let key = RsaPublicKeyComponents { n: number("n")?, e: number("e")? };
                Vec::from(
                    RSA_ALGORITHMS.map(|(name, parameters)| (name, Verifier::Rsa(key.clone(), parameters))),
                )
            }
            ("EC", Some("P-256")) => ecdsa("ES256", &signature::ECDSA_P256_SHA256_FIXED, 32)?,
            ("EC", Some("P-384")) => ecdsa("ES384", &signature::ECDSA_P384_SHA384_FIXED, 48)?,
            ("EC", Some("P-521")) => ecdsa("ES512", &signature::ECDSA_P521_SHA512_FIXED, 66)?,
            ("EC", Some("secp256k1")) => ecdsa("ES256K", &signature::ECDSA_P256K1_SHA256_FIXED, 32)?,
            ("OKP", Some("Ed25519")) => {
                let key = UnparsedPublicKey::new(&signature::ED25519, bytes("x")?);
                Vec::from(["EdDSA", "Ed25519"].map(|name| (name, Verifier::Curve(key.clone()))))
            }
            _ => return None,
        };
        verifiers.retain(|(name, _)| text("alg").is_none_or(|declared| declared == *name));
        let is_usable = !verifiers.is_empty() && text("use").is_none_or(|purpose| purpose == "sig");
        is_usable.then(|| Self { id: text("kid").map(str::to_owned), verifiers })
    }

    /// Returns the verifier for a token's `alg`, if this key allows that algorithm.
    pub(super) fn verifier(&self, algorithm: &str) -> Option<&Verifier> {
        self.verifiers.iter().find_map(|(name, verifier)| (*name == algorithm).then_some(verifier))
    }
}
