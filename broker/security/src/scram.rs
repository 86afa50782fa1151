//! The server side of SCRAM (RFC 5802), and the verifiers that both SCRAM and plain passwords are checked against. As in Kafka,
//! passwords are not normalized.

use crate::{
    random_bytes,
    sasl::{self, Malformed},
};
use aws_lc_rs::{constant_time::verify_slices_are_equal, digest, hmac, pbkdf2};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use cairn_access::{Credential, Mechanism};
use std::num::NonZeroU32;

/// The rounds for new passwords. Clients repeat them for every connection.
const ITERATIONS: u32 = 4096;
const SALT_BYTES: usize = 24;

fn algorithms(mechanism: Mechanism) -> (hmac::Algorithm, pbkdf2::Algorithm) {
    match mechanism {
        Mechanism::ScramSha256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
        _ => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
    }
}

/// Returns the HMAC of `data` with the mechanism's hash function.
#[must_use]
pub fn sign(mechanism: Mechanism, key: &[u8], data: &[u8]) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(algorithms(mechanism).0, key), data).as_ref().to_vec()
}

/// Compares two secrets in constant time.
#[must_use]
pub fn is_equal(left: &[u8], right: &[u8]) -> bool {
    verify_slices_are_equal(left, right).is_ok()
}

fn hash(mechanism: Mechanism, data: &[u8]) -> Vec<u8> {
    digest::digest(algorithms(mechanism).0.digest_algorithm(), data).as_ref().to_vec()
}

/// Runs PBKDF2, which takes milliseconds.
#[must_use]
pub fn salted_password(mechanism: Mechanism, iterations: u32, salt: &[u8], password: &str) -> Vec<u8> {
    let (mac, derivation) = algorithms(mechanism);
    let mut salted = vec![0; mac.digest_algorithm().output_len()];
    let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
    pbkdf2::derive(derivation, iterations, salt, password.as_bytes(), &mut salted);
    salted
}

/// Returns the verifier of a password that the client has already salted.
#[must_use]
pub fn credential(
    mechanism: Mechanism,
    iterations: u32,
    salt: Vec<u8>,
    salted_password: &[u8],
) -> Credential {
    let stored_key = hash(mechanism, &sign(mechanism, salted_password, b"Client Key"));
    Credential {
        mechanism,
        iterations,
        salt,
        stored_key,
        server_key: sign(mechanism, salted_password, b"Server Key"),
    }
}

/// Returns a new verifier of `password` for each mechanism.
#[must_use]
pub fn credentials(password: &str) -> Vec<Credential> {
    let derive = |&mechanism: &Mechanism| {
        let salt = random_bytes::<SALT_BYTES>().to_vec();
        let salted = salted_password(mechanism, ITERATIONS, &salt, password);
        credential(mechanism, ITERATIONS, salt, &salted)
    };
    Mechanism::ALL.iter().map(derive).collect()
}

/// Returns a verifier that accepts no password, for a user that does not exist. Its salt depends only on `seed` and `user`, so
/// repeated attempts do not reveal that it is made up.
#[must_use]
pub fn decoy(mechanism: Mechanism, seed: &[u8], user: &str) -> Credential {
    let mut salt = sign(mechanism, seed, user.as_bytes());
    salt.truncate(SALT_BYTES);
    credential(mechanism, ITERATIONS, salt, &random_bytes::<32>())
}

/// Checks a plain password. Takes milliseconds.
#[must_use]
pub fn verify_password(stored: &Credential, password: &str) -> bool {
    let salted = salted_password(stored.mechanism, stored.iterations, &stored.salt, password);
    is_equal(
        &credential(stored.mechanism, stored.iterations, Vec::new(), &salted).stored_key,
        &stored.stored_key,
    )
}

/// The client's first message.
pub struct ClientFirst {
    user: String,
    header: String,
    /// The message without `header`.
    bare: String,
    nonce: String,
}

impl ClientFirst {
    /// Parses the message.
    ///
    /// # Errors
    /// It is malformed, or asks for a feature that the broker lacks.
    pub fn parse(message: &[u8]) -> Result<Self, Malformed> {
        let message = sasl::text(message)?;
        let (identity, bare) = sasl::gs2_header(message)?;
        let mut attributes = bare.split(',');
        let mut next =
            |prefix| attributes.next()?.strip_prefix(prefix).filter(|value: &&str| !value.is_empty());
        let (user, nonce) =
            next("n=").zip(next("r=")).ok_or(Malformed("the message has no user name or no nonce"))?;
        if attributes.any(|extension| extension.eq_ignore_ascii_case("tokenauth=true")) {
            return Err(Malformed("delegation tokens are not supported"));
        }
        let user = sasl::unescape(user)?;
        sasl::check_identity(&identity, &user)?;
        let header = message.strip_suffix(bare).unwrap_or_default().to_owned();
        Ok(Self { user, header, bare: bare.to_owned(), nonce: nonce.to_owned() })
    }

    /// The user that the client claims to be.
    #[must_use]
    pub fn user(&self) -> &str {
        &self.user
    }

    /// Continues the exchange with the user's verifier and a random `server_nonce`.
    #[must_use]
    pub fn challenge(self, credential: Credential, server_nonce: &str) -> Challenge {
        let nonce = format!("{}{server_nonce}", self.nonce);
        let message =
            format!("r={nonce},s={},i={}", STANDARD.encode(&credential.salt), credential.iterations);
        Challenge { first: self, credential, nonce, message }
    }
}

/// An exchange that waits for the client's proof.
pub struct Challenge {
    first: ClientFirst,
    credential: Credential,
    nonce: String,
    message: String,
}

impl Challenge {
    /// The server's first message.
    #[must_use]
    pub fn message(&self) -> &str {
        &self.message
    }

    /// The user that the client claims to be, and the verifier that its proof is checked against.
    #[must_use]
    pub fn claim(&self) -> (&str, &Credential) {
        (&self.first.user, &self.credential)
    }

    /// Checks the client's final message. Returns the server's final message, or `None` if the password is wrong.
    ///
    /// # Errors
    /// The message is malformed, or belongs to another exchange.
    pub fn finish(&self, message: &[u8]) -> Result<Option<String>, Malformed> {
        let (signed, proof) =
            sasl::text(message)?.rsplit_once(",p=").ok_or(Malformed("the message has no proof"))?;
        let proof = STANDARD.decode(proof).or(Err(Malformed("the proof is not base64")))?;
        let mut attributes = signed.split(',');
        if attributes.next().and_then(|binding| binding.strip_prefix("c="))
            != Some(&STANDARD.encode(&self.first.header))
        {
            return Err(Malformed("the channel binding differs from the first message"));
        }
        let nonce = attributes.next().and_then(|nonce| nonce.strip_prefix("r=")).unwrap_or_default();
        // librdkafka before 2.6.1 repeats its own nonce before the combined one.
        if nonce != self.nonce && nonce.strip_prefix(&self.first.nonce) != Some(&self.nonce) {
            return Err(Malformed("the nonce differs from the challenge"));
        }
        let Credential { mechanism, stored_key, server_key, .. } = &self.credential;
        let transcript = format!("{},{},{signed}", self.first.bare, self.message);
        let signature = sign(*mechanism, stored_key, transcript.as_bytes());
        let client_key: Vec<u8> =
            proof.iter().zip(&signature).map(|(proof, signature)| proof ^ signature).collect();
        let is_valid = proof.len() == signature.len() && is_equal(&hash(*mechanism, &client_key), stored_key);
        Ok(is_valid
            .then(|| format!("v={}", STANDARD.encode(sign(*mechanism, server_key, transcript.as_bytes())))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // The example exchange of RFC 7677, section 3.
    const CLIENT_NONCE: &str = "rOprNGfwEbeRWgbNEkqO";
    const SERVER_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    const PROOF: &str = "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";

    fn finish(password: &str, binding: &str, nonce: &str) -> Result<Option<String>, Malformed> {
        let mechanism = Mechanism::ScramSha256;
        let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let stored =
            credential(mechanism, 4096, salt.clone(), &salted_password(mechanism, 4096, &salt, password));
        let first = ClientFirst::parse(format!("n,,n=user,r={CLIENT_NONCE}").as_bytes()).unwrap();
        first.challenge(stored, SERVER_NONCE).finish(format!("c={binding},r={nonce},p={PROOF}").as_bytes())
    }

    #[test]
    fn example_of_the_rfc_succeeds_only_with_its_password_nonce_and_binding() {
        let nonce = format!("{CLIENT_NONCE}{SERVER_NONCE}");
        let expected = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
        assert_eq!(finish("pencil", "biws", &nonce), Ok(Some(expected.into())));
        assert_eq!(finish("crayon", "biws", &nonce), Ok(None));
        assert!(finish("pencil", "eSws", &nonce).is_err());
        assert!(finish("pencil", "biws", &format!("x{nonce}")).is_err());
        assert_eq!(
            finish("pencil", "biws", &format!("{CLIENT_NONCE}{nonce}")),
            Ok(None),
            "only the proof is wrong"
        );
    }

    #[test]
    fn first_message_may_not_name_another_identity() {
        assert_eq!(ClientFirst::parse(b"n,a=a=3Db,n=a=3Db,r=1").unwrap().user(), "a=b");
        for invalid in
            ["n,a=admin,n=a,r=1", "p=tls-unique,,n=a,r=1", "n,,n=a,r=", "n,,m=x,n=a,r=1", "n,,n=a=,r=1"]
        {
            assert!(ClientFirst::parse(invalid.as_bytes()).is_err(), "{invalid}");
        }
    }

    #[test]
    fn decoy_has_a_stable_salt_and_looks_like_a_real_verifier() {
        for real in credentials("secret") {
            assert!(verify_password(&real, "secret") && !verify_password(&real, "Secret"));
            let made_up = |user| decoy(real.mechanism, b"seed", user);
            assert!(made_up("a").salt == made_up("a").salt && made_up("a").salt != made_up("b").salt);
            assert_eq!(
                (made_up("a").salt.len(), made_up("a").iterations),
                (real.salt.len(), real.iterations)
            );
        }
    }
}
