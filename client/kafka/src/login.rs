//! Runs the SASL exchange on a new connection.

use crate::{
    connection::Connection,
    error::{Error, quoted},
    sasl::{Sasl, ScramStart, bearer_message, plain_message},
};
use cairn_proto::kafka::{
    SecretBytes,
    sasl::{SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest},
};
use std::time::Duration;

/// Logs in, and returns the lifetime of the session if the broker limits it.
pub(crate) async fn log_in(connection: &mut Connection, sasl: &Sasl) -> Result<Option<Duration>, Error> {
    let mechanism = sasl.mechanism();
    let handshake = connection.call(&SaslHandshakeRequest { mechanism: mechanism.to_owned() }).await?;
    if !handshake.error_code.is_none() {
        let reason = match handshake.mechanisms.as_slice() {
            [] => "this listener does not use SASL: check security.protocol".to_owned(),
            offered => {
                format!("sasl.mechanism is {mechanism}, but this listener offers {}", offered.join(", "))
            }
        };
        return Err(failed(connection, &reason));
    }
    let last = match sasl {
        Sasl::Plain { user, password } => send(connection, plain_message(user, password), password).await?,
        Sasl::Scram(scram) => {
            let start = ScramStart::new(scram, &cairn_security::random_text());
            let challenge = send(connection, start.message(), &scram.password).await?;
            let proof = start.prove(&challenge.auth_bytes.0).map_err(|reason| failed(connection, reason))?;
            let last = send(connection, proof.message.clone(), &scram.password).await?;
            proof.verify(&last.auth_bytes.0).map_err(|reason| failed(connection, reason))?;
            last
        }
        Sasl::Bearer { source, extensions } => {
            let token = source.token().await?;
            let last = send(connection, bearer_message(&token, extensions), &token).await?;
            // The broker rejects a token with a challenge that holds the reason (RFC 7628).
            if !last.auth_bytes.0.is_empty() {
                let reason = without(&String::from_utf8_lossy(&last.auth_bytes.0), &token);
                return Err(failed(connection, &format!("the broker rejected the token: {reason}")));
            }
            last
        }
    };
    Ok(u64::try_from(last.session_lifetime_ms)
        .ok()
        .filter(|lifetime| *lifetime > 0)
        .map(Duration::from_millis))
}

async fn send(
    connection: &mut Connection,
    message: String,
    secret: &str,
) -> Result<SaslAuthenticateResponse, Error> {
    let response =
        connection.call(&SaslAuthenticateRequest { auth_bytes: SecretBytes(message.into()) }).await?;
    if response.error_code.is_none() {
        return Ok(response);
    }
    let reason = response.error_message.unwrap_or_else(|| response.error_code.to_string());
    Err(failed(connection, &without(&reason, secret)))
}

/// Removes a secret that the broker's message repeats.
fn without(message: &str, secret: &str) -> String {
    message.replace(secret, "[secret]")
}

fn failed(connection: &Connection, reason: &str) -> Error {
    Error::Authentication { address: connection.address.clone(), reason: quoted(reason) }
}
