//! The server's state in a SASL exchange, for each mechanism.

use super::{AuthMethods, Client, LoginError, Security};
use cairn_access::Mechanism;
use cairn_security::{
    sasl,
    scram::{Challenge, ClientFirst},
};

const PLAIN: &str = "PLAIN";
const OAUTHBEARER: &str = "OAUTHBEARER";
/// The message with which OAUTHBEARER announces a failure.
const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;

/// The message that the server expects next.
pub enum SaslExchange {
    /// The user name and password of PLAIN.
    Plain,
    /// The client's first SCRAM message.
    ScramFirst(Mechanism),
    /// The client's proof for this challenge.
    ScramFinal(Box<Challenge>),
    /// The token of OAUTHBEARER.
    Bearer,
    /// The client must acknowledge the failure before it receives the error (RFC 7628).
    BearerFailed(LoginError),
}

/// The server's response to a message.
pub enum SaslStep {
    /// The server sends this message, and the exchange continues.
    Continue(SaslExchange, String),
    /// The client now has a session.
    Done(String),
    /// The login failed.
    Failed(LoginError),
}

impl AuthMethods {
    /// The names of the SASL mechanisms.
    pub fn mechanisms(self) -> Vec<&'static str> {
        let scram = Mechanism::ALL.iter().map(|mechanism| (self.scram, mechanism.name()));
        scram
            .chain([(self.plain, PLAIN), (self.oauth, OAUTHBEARER)])
            .filter_map(|(is_on, name)| is_on.then_some(name))
            .collect()
    }
}

impl SaslExchange {
    /// Returns `None` if the listener does not offer the mechanism.
    pub fn begin(methods: AuthMethods, mechanism: &str) -> Option<Self> {
        match methods.mechanisms().into_iter().find(|name| *name == mechanism)? {
            PLAIN => Some(Self::Plain),
            OAUTHBEARER => Some(Self::Bearer),
            scram => scram.parse().ok().map(Self::ScramFirst),
        }
    }

    /// Handles the client's next message.
    pub async fn step(self, security: &Security, client: &Client, message: &[u8]) -> SaslStep {
        let (method, identity, last_message) = match self {
            Self::Plain => {
                let identity = async {
                    let (user, password) = sasl::plain(message)?;
                    security.check_password(user, password).await
                };
                ("plain", identity.await, None)
            }
            Self::ScramFirst(mechanism) => match ClientFirst::parse(message) {
                Ok(first) => {
                    let credential = security.credential_of(first.user(), Some(mechanism));
                    let challenge = Box::new(first.challenge(credential, &cairn_security::random_text()));
                    let message = challenge.message().to_owned();
                    return SaslStep::Continue(Self::ScramFinal(challenge), message);
                }
                Err(malformed) => ("scram", Err(malformed.into()), None),
            },
            Self::ScramFinal(challenge) => match (challenge.finish(message), challenge.claim()) {
                (Ok(proof), (user, credential)) => {
                    ("scram", security.identify_user(user, proof.as_ref().map(|_| credential)), proof)
                }
                (Err(malformed), _) => ("scram", Err(malformed.into()), None),
            },
            Self::Bearer => {
                let identity = async {
                    let (claimed, token) = sasl::bearer(message)?;
                    let identity = security.check_token(token).await?;
                    sasl::check_identity(
                        &claimed,
                        identity.principal.strip_prefix("User:").unwrap_or_default(),
                    )?;
                    Ok(identity)
                };
                ("oauth", identity.await, None)
            }
            Self::BearerFailed(error) => return SaslStep::Failed(error),
        };
        match security.conclude(client, method, identity).await {
            Ok(_) => SaslStep::Done(last_message.unwrap_or_default()),
            Err(error) if method == "oauth" && !error.is_transient() => {
                SaslStep::Continue(Self::BearerFailed(error), INVALID_TOKEN.into())
            }
            Err(error) => SaslStep::Failed(error),
        }
    }
}
