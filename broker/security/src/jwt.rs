//! Verifies signed tokens (RFC 7519) against a set of public keys. The key decides the algorithm, and nothing in a token can
//! name another source of keys.
//!
//! The `jsonwebtoken` crate would not do, because it lacks ES512.

mod identity;
mod key;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use identity::strings;
use key::Key;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use std::{collections::BTreeSet, fmt, time::Duration};

/// The largest token. With the rest of its login request, it fits in 64 KiB.
pub const TOKEN_BYTES_MAX: usize = 60 << 10;
/// A token without a key id is checked against each key, so their number is limited.
const KEYS_MAX: usize = 100;
/// How far the issuer's clock may be ahead of the broker's.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(30);

/// Why a token is not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum TokenError {
    #[error("the token is not a signed JWT with iss, aud and exp")]
    Malformed,
    #[error("the token has no user name in the claims that oauth-user-claim lists")]
    NoUser,
    #[error("the token is larger than {TOKEN_BYTES_MAX} bytes")]
    TooLarge,
    #[error("no key in oauth-jwks has the token's key id and algorithm")]
    UnknownKey,
    #[error("the token's signature is wrong")]
    Signature,
    #[error("the token's issuer is not oauth-issuer")]
    Issuer,
    #[error("the token's audience does not include oauth-audience")]
    Audience,
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet")]
    NotYetValid,
}

/// What every token must claim.
#[derive(Clone, Debug, Default)]
pub struct Expected {
    /// The exact `iss`.
    pub issuer: String,
    /// A value of `aud`.
    pub audience: String,
    /// The claims that may name the user, in order of preference. Each is a name, or a path with dots.
    pub user_claims: Vec<String>,
    /// The name of the optional claim that lists groups, or its path with dots.
    pub groups_claim: String,
}

/// The claims of a valid token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// The user's name, from the first of [`Expected::user_claims`] that it has.
    pub subject: String,
    /// Its `sub` and `email`, where they differ from `subject`.
    pub other_names: BTreeSet<String>,
    /// The time until it expires.
    pub lifetime: Duration,
    /// The groups that it lists.
    pub groups: BTreeSet<String>,
    /// Whether it says that the user has groups which it does not list.
    pub omits_groups: bool,
    /// Its `nonce`, which binds an ID token to one login.
    pub nonce: Option<String>,
    /// Its `azp`: the client that it was issued to.
    pub authorized_party: Option<String>,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// The extensions that a verifier must implement. Cairn implements none.
    crit: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Claims {
    iss: Value,
    aud: Value,
    exp: f64,
    nbf: Option<f64>,
}

/// The signature keys of a JSON Web Key Set.
#[derive(Default)]
pub struct KeySet(Vec<Key>);

impl fmt::Debug for KeySet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|key| &key.id)).finish()
    }
}

impl KeySet {
    /// Parses a key set. Skips symmetric keys, encryption keys and those of other algorithms.
    ///
    /// # Errors
    /// The text is not a key set, or has no usable key.
    pub fn parse(json: &[u8]) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Document {
            keys: Vec<Value>,
        }
        let json = cairn_values::file::text(json).map_err(|error| error.to_string())?;
        let Document { keys } = serde_json::from_str(&json).map_err(|error| {
            if !error.is_data() {
                return format!(
                    "it is not JSON: {}",
                    cairn_values::text::syntax_problem(&json, error.line(), &error)
                );
            }
            // The parser's own message may quote a private key that was given by mistake.
            format!(
                "it is not a JSON object with a list of keys; see line {}, column {}",
                error.line(),
                error.column()
            )
        })?;
        let keys: Vec<Key> = keys.iter().filter_map(Key::parse).take(KEYS_MAX).collect();
        if keys.is_empty() {
            Err("it has no public key for RSA, ECDSA or Ed25519 signatures".into())
        } else {
            Ok(Self(keys))
        }
    }

    /// Verifies a token at the time `now` since the Unix epoch.
    ///
    /// # Errors
    /// See [`TokenError`].
    pub fn verify(&self, token: &str, expected: &Expected, now: Duration) -> Result<Token, TokenError> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(TokenError::TooLarge);
        }
        let (message, signature) = token.rsplit_once('.').ok_or(TokenError::Malformed)?;
        let (header, payload) = message.split_once('.').ok_or(TokenError::Malformed)?;
        let Header { alg, kid, crit } = decode_json(header)?;
        let signature = decode(signature)?;
        if signature.is_empty() || crit.is_some_and(|extensions| !extensions.is_empty()) {
            return Err(TokenError::Malformed);
        }
        let keys = self.0.iter().filter(|key| kid.is_none() || key.id == kid);
        let mut verifiers = keys.filter_map(|key| key.verifier(&alg)).peekable();
        verifiers.peek().ok_or(TokenError::UnknownKey)?;
        if !verifiers.any(|verifier| verifier.accepts(message.as_bytes(), &signature)) {
            return Err(TokenError::Signature);
        }
        check_claims(&decode_json(payload)?, expected, now)
    }
}

fn decode(part: &str) -> Result<Vec<u8>, TokenError> {
    URL_SAFE_NO_PAD.decode(part).or(Err(TokenError::Malformed))
}

fn decode_json<T: DeserializeOwned>(part: &str) -> Result<T, TokenError> {
    serde_json::from_slice(&decode(part)?).or(Err(TokenError::Malformed))
}

fn check_claims(claims: &Value, expected: &Expected, now: Duration) -> Result<Token, TokenError> {
    let Claims { iss, aud, exp, nbf } = Claims::deserialize(claims).or(Err(TokenError::Malformed))?;
    if !strings(&iss).any(|issuer| issuer == expected.issuer) {
        return Err(TokenError::Issuer);
    }
    if !strings(&aud).any(|audience| audience == expected.audience) {
        return Err(TokenError::Audience);
    }
    if nbf.is_some_and(|start| start > (now + CLOCK_SKEW_MAX).as_secs_f64()) {
        return Err(TokenError::NotYetValid);
    }
    let lifetime =
        Duration::try_from_secs_f64((exp - now.as_secs_f64()).min(1e9)).ok().filter(|left| !left.is_zero());
    let subject = identity::user(claims, &expected.user_claims).ok_or(TokenError::NoUser)?;
    let text = |name: &str| Some(claims.get(name)?.as_str()?.to_owned());
    Ok(Token {
        subject: subject.to_owned(),
        other_names: identity::other_names(claims, subject),
        lifetime: lifetime.ok_or(TokenError::Expired)?,
        groups: identity::groups(claims, &expected.groups_claim),
        omits_groups: identity::omits_groups(claims, &expected.groups_claim),
        nonce: text("nonce"),
        authorized_party: text("azp"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use jsonwebtoken::{Algorithm, EncodingKey, Header, jwk::Jwk};
    use serde_json::json;

    fn expected(groups_claim: &str) -> Expected {
        Expected {
            issuer: "issuer".into(),
            audience: "cairn".into(),
            user_claims: vec!["sub".into()],
            groups_claim: groups_claim.into(),
        }
    }

    fn new_key() -> EncodingKey {
        EncodingKey::from_ec_der(
            &rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_der(),
        )
    }

    fn verify(key: &EncodingKey, token: &str) -> Result<Token, TokenError> {
        let public = Jwk::from_encoding_key(key, Algorithm::ES256).unwrap();
        let keys = json!({ "keys": [{ "kty": "oct", "k": "c2VjcmV0" }, { "kty": "new" }, public] });
        KeySet::parse(keys.to_string().as_bytes()).unwrap().verify(
            token,
            &expected("groups"),
            Duration::from_secs(1000),
        )
    }

    fn claims(name: &str, value: Value) -> Value {
        let mut claims = json!({ "iss": "issuer", "aud": ["other", "cairn"], "sub": "app", "exp": 1060 });
        claims[name] = value;
        claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        claims
    }

    #[test]
    fn every_claim_is_checked() {
        let key = new_key();
        let with = |name, value| {
            verify(
                &key,
                &jsonwebtoken::encode(&Header::new(Algorithm::ES256), &claims(name, value), &key).unwrap(),
            )
        };
        let token = with("nbf", json!(1020)).unwrap();
        assert_eq!((&*token.subject, token.lifetime.as_secs()), ("app", 60));
        assert_eq!(with("padding", json!("x".repeat(TOKEN_BYTES_MAX))), Err(TokenError::TooLarge));
        assert_eq!(with("nbf", json!(1031)), Err(TokenError::NotYetValid));
        assert_eq!(with("exp", json!(1000)), Err(TokenError::Expired));
        assert_eq!(with("iss", json!("other")), Err(TokenError::Issuer));
        assert_eq!(with("aud", json!("other")), Err(TokenError::Audience));
        for value in [Value::Null, json!(""), json!({ "a": 1 })] {
            assert_eq!(with("sub", value), Err(TokenError::NoUser));
        }
        for name in ["iss", "aud", "exp"] {
            assert_eq!(with(name, Value::Null), Err(TokenError::Malformed), "without {name}");
            assert!(
                with(name, json!({ "a": 1 })).is_err() && with(name, json!("")).is_err(),
                "{name} of another type"
            );
        }
    }

    #[test]
    fn groups_come_from_a_list_a_string_or_a_nested_claim() {
        let groups = |path, name, value| {
            Vec::from_iter(
                check_claims(&claims(name, value), &expected(path), Duration::ZERO).unwrap().groups,
            )
        };
        assert_eq!(groups("groups", "groups", json!(["b", 1, "a", "b", ["c"]])), ["a", "b"]);
        assert_eq!(groups("groups", "groups", json!("a, b")), ["a, b"]);
        assert_eq!(groups("https://a.example/g", "https://a.example/g", json!(["a"])), ["a"]);
        assert_eq!(groups("access.my.app.roles", "access", json!({ "my.app": { "roles": ["a"] } })), ["a"]);
        assert!(groups("roles", "groups", json!(["a"])).is_empty());
    }

    #[test]
    fn unsigned_symmetric_and_foreign_tokens_are_rejected() {
        let key = new_key();
        let claims = claims("sub", json!("app"));
        let signed = |algorithm, key: &EncodingKey| {
            jsonwebtoken::encode(&Header::new(algorithm), &claims, key).unwrap()
        };
        assert_eq!(verify(&key, &signed(Algorithm::ES256, &new_key())), Err(TokenError::Signature));
        let secret = EncodingKey::from_secret(b"secret").unwrap();
        assert_eq!(verify(&key, &signed(Algorithm::HS256, &secret)), Err(TokenError::UnknownKey));
        let unsigned =
            [r#"{"alg":"none"}"#.to_owned(), claims.to_string()].map(|part| URL_SAFE_NO_PAD.encode(part));
        assert_eq!(verify(&key, &format!("{}.", unsigned.join("."))), Err(TokenError::Malformed));
    }
}
