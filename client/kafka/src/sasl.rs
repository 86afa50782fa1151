//! The client's messages in PLAIN (RFC 4616), SCRAM (RFC 5802) and OAUTHBEARER (RFC 7628). Does no I/O. The types hold secrets,
//! so none implements `Debug`.

use crate::token::TokenSource;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use cairn_access::Mechanism;
use cairn_security::scram::{credential, is_equal, salted_password, sign};
use std::{ops::RangeInclusive, sync::Arc};

/// Fewer rounds would let a false broker guess the password cheaply, and more would let it occupy the client.
const ITERATIONS: RangeInclusive<u32> = 4096..=100_000;
/// States that the client uses no channel binding and no other identity.
const GS2_HEADER: &str = "n,,";

/// A mechanism with its credentials. No password or token is empty.
#[derive(Clone)]
pub(crate) enum Sasl {
    Plain { user: String, password: String },
    Scram(Scram),
    Bearer { source: Arc<TokenSource>, extensions: Vec<(String, String)> },
}

#[derive(Clone)]
pub(crate) struct Scram {
    pub(crate) mechanism: Mechanism,
    pub(crate) user: String,
    pub(crate) password: String,
    /// Whether the user and the password are the id and the HMAC of a delegation token.
    pub(crate) is_delegation_token: bool,
}

impl Sasl {
    pub(crate) fn mechanism(&self) -> &'static str {
        match self {
            Self::Plain { .. } => "PLAIN",
            Self::Scram(scram) => scram.mechanism.name(),
            Self::Bearer { .. } => "OAUTHBEARER",
        }
    }
}

pub(crate) fn plain_message(user: &str, password: &str) -> String {
    format!("\0{user}\0{password}")
}

pub(crate) fn bearer_message(token: &str, extensions: &[(String, String)]) -> String {
    let extensions: Vec<_> = extensions.iter().map(|(key, value)| format!("{key}={value}\x01")).collect();
    format!("{GS2_HEADER}\x01auth=Bearer {token}\x01{}\x01", extensions.concat())
}

/// A SCRAM exchange that waits for the broker's challenge.
pub(crate) struct ScramStart<'a> {
    scram: &'a Scram,
    nonce: String,
    /// The first message without its header.
    bare: String,
}

/// The client's final message, and the signature with which the broker must respond.
pub(crate) struct ScramProof {
    pub(crate) message: String,
    server_signature: Vec<u8>,
}

impl<'a> ScramStart<'a> {
    pub(crate) fn new(scram: &'a Scram, nonce: &str) -> Self {
        let user = scram.user.replace('=', "=3D").replace(',', "=2C");
        let extension = if scram.is_delegation_token { ",tokenauth=true" } else { "" };
        Self { scram, nonce: nonce.to_owned(), bare: format!("n={user},r={nonce}{extension}") }
    }

    pub(crate) fn message(&self) -> String {
        format!("{GS2_HEADER}{}", self.bare)
    }

    pub(crate) fn prove(&self, challenge: &[u8]) -> Result<ScramProof, &'static str> {
        const MALFORMED: &str = "the broker's SCRAM challenge is malformed";
        let challenge = str::from_utf8(challenge).or(Err(MALFORMED))?;
        let mut attributes = challenge.split(',');
        let mut next =
            |prefix: &str| attributes.next().and_then(|text| text.strip_prefix(prefix)).ok_or(MALFORMED);
        let nonce = next("r=")?;
        let salt = STANDARD.decode(next("s=")?).or(Err(MALFORMED))?;
        let iterations = next("i=")?.parse::<u32>().or(Err(MALFORMED))?;
        if !nonce.starts_with(&self.nonce) {
            return Err("the broker's SCRAM challenge belongs to another login");
        }
        if !ITERATIONS.contains(&iterations) {
            return Err("the broker's SCRAM challenge must have 4,096 to 100,000 iterations");
        }
        let mechanism = self.scram.mechanism;
        let salted = salted_password(mechanism, iterations, &salt, &self.scram.password);
        let keys = credential(mechanism, iterations, salt, &salted);
        let unsigned = format!("c={},r={nonce}", STANDARD.encode(GS2_HEADER));
        let transcript = format!("{},{challenge},{unsigned}", self.bare);
        let signature = sign(mechanism, &keys.stored_key, transcript.as_bytes());
        let client_key = sign(mechanism, &salted, b"Client Key");
        let proof: Vec<u8> =
            client_key.iter().zip(&signature).map(|(key, signature)| key ^ signature).collect();
        Ok(ScramProof {
            message: format!("{unsigned},p={}", STANDARD.encode(proof)),
            server_signature: sign(mechanism, &keys.server_key, transcript.as_bytes()),
        })
    }
}

impl ScramProof {
    pub(crate) fn verify(&self, response: &[u8]) -> Result<(), &'static str> {
        let signature =
            response.split(|byte| *byte == b',').next().and_then(|first| first.strip_prefix(b"v="));
        match signature.and_then(|signature| STANDARD.decode(signature).ok()) {
            Some(signature) if is_equal(&signature, &self.server_signature) => Ok(()),
            _ => Err("the broker did not prove that it knows the password"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // The example exchange of RFC 7677, section 3.
    const CLIENT_NONCE: &str = "rOprNGfwEbeRWgbNEkqO";
    const NONCE: &str = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    const SALT: &str = "W22ZaJ0SNY7soEsUEjb6gQ==";

    fn scram(user: &str) -> Scram {
        Scram {
            mechanism: Mechanism::ScramSha256,
            user: user.into(),
            password: "pencil".into(),
            is_delegation_token: false,
        }
    }

    #[test]
    fn scram_reproduces_the_rfc_and_verifies_the_broker() {
        let scram = scram("user");
        let start = ScramStart::new(&scram, CLIENT_NONCE);
        assert_eq!(start.message(), format!("n,,n=user,r={CLIENT_NONCE}"));
        let proof = start.prove(format!("r={NONCE},s={SALT},i=4096").as_bytes()).unwrap();
        assert_eq!(proof.message, format!("c=biws,r={NONCE},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
        assert_eq!(proof.verify(b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="), Ok(()));
        for response in ["v=7rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=", "v=", "e=other-error", ""] {
            assert!(proof.verify(response.as_bytes()).is_err(), "{response}");
        }
    }

    #[test]
    fn scram_rejects_a_foreign_nonce_and_extreme_iterations() {
        let scram = scram("a=b,c");
        let start = ScramStart::new(&scram, CLIENT_NONCE);
        assert!(start.message().starts_with("n,,n=a=3Db=2Cc,r="));
        for (nonce, iterations) in [("other", 4096), (NONCE, 1), (NONCE, u32::MAX)] {
            assert!(start.prove(format!("r={nonce},s={SALT},i={iterations}").as_bytes()).is_err());
        }
    }

    #[test]
    fn bearer_message_ends_each_pair_and_the_list() {
        assert_eq!(bearer_message("t", &[]), "n,,\x01auth=Bearer t\x01\x01");
        assert_eq!(bearer_message("t", &[("a".into(), "b".into())]), "n,,\x01auth=Bearer t\x01a=b\x01\x01");
    }
}
