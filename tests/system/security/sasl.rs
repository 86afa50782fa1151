//! The client's side of the SASL mechanisms.

use anyhow::{Context as _, Result, bail, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use cairn_access::Mechanism;
use cairn_proto::kafka::{
    ResponseBody, SecretBytes,
    sasl::{SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse},
};
use cairn_security::scram;
use cairn_tests::kafka::KafkaConnection;

pub(super) async fn handshake(
    connection: &mut KafkaConnection,
    version: i16,
    mechanism: &str,
) -> Result<SaslHandshakeResponse> {
    match connection.call_any(version, SaslHandshakeRequest { mechanism: mechanism.into() }).await? {
        ResponseBody::SaslHandshake(response) => Ok(response),
        other => bail!("{other:?}"),
    }
}

pub(super) async fn step(
    connection: &mut KafkaConnection,
    message: String,
) -> Result<SaslAuthenticateResponse> {
    match connection.call_any(2, SaslAuthenticateRequest { auth_bytes: SecretBytes(message.into()) }).await? {
        ResponseBody::SaslAuthenticate(response) => Ok(response),
        other => bail!("{other:?}"),
    }
}

pub(super) async fn plain(
    connection: &mut KafkaConnection,
    user: &str,
    password: &str,
) -> Result<SaslAuthenticateResponse> {
    ensure!(handshake(connection, 1, "PLAIN").await?.error_code.is_none());
    step(connection, format!("\0{user}\0{password}")).await
}

pub(super) async fn bearer(
    connection: &mut KafkaConnection,
    token: &str,
) -> Result<SaslAuthenticateResponse> {
    ensure!(handshake(connection, 1, "OAUTHBEARER").await?.error_code.is_none());
    let response = step(connection, format!("n,,\x01auth=Bearer {token}\x01\x01")).await?;
    if response.auth_bytes.0.is_empty() { Ok(response) } else { step(connection, "\x01".into()).await }
}

pub(super) async fn scram(
    connection: &mut KafkaConnection,
    mechanism: Mechanism,
    user: &str,
    password: &str,
) -> Result<SaslAuthenticateResponse> {
    ensure!(handshake(connection, 1, mechanism.name()).await?.error_code.is_none());
    let first = format!("n={user},r=nonce");
    let challenge = String::from_utf8(step(connection, format!("n,,{first}")).await?.auth_bytes.0.into())?;
    let field = |name| {
        challenge.split(',').find_map(|field| field.strip_prefix(name)).context("a field of the challenge")
    };
    let salt = STANDARD.decode(field("s=")?)?;
    let iterations = field("i=")?.parse()?;
    let salted = scram::salted_password(mechanism, iterations, &salt, password);
    let verifier = scram::credential(mechanism, iterations, salt, &salted);
    let last = format!("c=biws,r={}", field("r=")?);
    let signed = format!("{first},{challenge},{last}");
    let signature = scram::sign(mechanism, &verifier.stored_key, signed.as_bytes());
    let proof: Vec<u8> = scram::sign(mechanism, &salted, b"Client Key")
        .iter()
        .zip(signature)
        .map(|(key, mask)| key ^ mask)
        .collect();
    let response = step(connection, format!("{last},p={}", STANDARD.encode(proof))).await?;
    let expected =
        format!("v={}", STANDARD.encode(scram::sign(mechanism, &verifier.server_key, signed.as_bytes())));
    ensure!(
        !response.error_code.is_none() || response.auth_bytes.0 == expected,
        "the broker's proof is wrong"
    );
    Ok(response)
}
