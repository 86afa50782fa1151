//! Signed tokens, with their keys on an HTTPS server that the test runs.

use super::{Secured, TOPIC, USER, sasl};
use anyhow::{Context as _, Result};
use cairn_client::{Record, Security, SecurityError, StartAt};
use cairn_proto::kafka::ErrorCode;
use cairn_security::{
    authority::{Authority, Purpose},
    rustls::pki_types::{PrivateKeyDer, pem::PemObject as _},
    tls::{ClientCertificates, Identity},
};
use jsonwebtoken::{Algorithm, EncodingKey, Header, jwk::Jwk};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::{
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
    task::JoinSet,
};
use tokio_rustls::TlsAcceptor;

#[derive(Clone)]
struct Key(&'static str, EncodingKey);

impl Key {
    fn new(id: &'static str) -> Result<Self> {
        let pem = Authority::new("any", 0..1)?.issue("any", Purpose::Client, 0..1)?.key;
        Ok(Self(id, EncodingKey::from_ec_der(PrivateKeyDer::from_pem_slice(pem.as_bytes())?.secret_der())))
    }

    fn public(&self) -> Result<Value> {
        let mut key = serde_json::to_value(Jwk::from_encoding_key(&self.1, Algorithm::ES256)?)?;
        key["kid"] = self.0.into();
        Ok(key)
    }

    fn token(&self, subject: &str, audience: &str, seconds: i64) -> String {
        let expiry = UNIX_EPOCH.elapsed().expect("after 1970").as_secs().saturating_add_signed(seconds);
        let claims = json!({ "iss": "issuer", "aud": audience, "sub": subject, "exp": expiry });
        jsonwebtoken::encode(
            &Header { kid: Some(self.0.into()), ..Header::new(Algorithm::ES256) },
            &claims,
            &self.1,
        )
        .expect("signed")
    }
}

/// The published keys, and how often they were fetched.
type Published = Arc<Mutex<(Vec<Value>, usize)>>;

async fn serve_keys(listener: TcpListener, acceptor: TlsAcceptor, published: Published) -> Result<()> {
    loop {
        let mut stream = acceptor.accept(listener.accept().await?.0).await?;
        let _request_bytes = stream.read(&mut [0; 4096]).await?;
        published.lock().1 += 1;
        let body = json!({ "keys": published.lock().0 }).to_string();
        stream
            .write_all(
                format!(
                    "HTTP/1.1 200 OK\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
                    body.len()
                )
                .as_bytes(),
            )
            .await?;
        stream.shutdown().await?;
    }
}

async fn start(key: &Key, tasks: &mut JoinSet<Result<()>>) -> Result<(Secured, Published)> {
    let (listener, published) =
        (TcpListener::bind("127.0.0.1:0").await?, Arc::new(Mutex::new((vec![key.public()?], 0))));
    let secured = Secured::start_with(|command, files| {
        let url = format!("--oauth-jwks=https://{}/keys", listener.local_addr()?);
        let identity = Identity::parse(
            files.read("broker-1/server.pem")?.as_bytes(),
            files.read("broker-1/server.key")?.as_bytes(),
            None,
            0,
        )?;
        let acceptor = Arc::new(identity.server_config(ClientCertificates::Ignored, false)?).into();
        tasks.spawn(serve_keys(listener, acceptor, Arc::clone(&published)));
        let arguments = [
            &url,
            "--oauth-issuer=issuer",
            "--oauth-audience=cairn",
            "--super-users=User:service",
            "--log-level=trace",
        ];
        let command = arguments.into_iter().fold(command, |command, argument| command.argument(argument));
        Ok(command.environment("SSL_CERT_FILE", &files.0.join("clients/ca.pem").to_string_lossy()))
    });
    Ok((secured.await?, published))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_valid_tokens_log_in_and_unknown_keys_cause_one_fetch() -> Result<()> {
    let (key, next, mut tasks) = (Key::new("first")?, Key::new("next")?, JoinSet::new());
    let (secured, published) = start(&key, &mut tasks).await?;
    let valid = key.token("service", "cairn", 600);
    let response = sasl::bearer(&mut secured.kafka().await?, &valid).await?;
    assert!(
        response.error_code.is_none() && (500_000..=600_000).contains(&response.session_lifetime_ms),
        "{response:?}"
    );
    assert_eq!(secured.get("/metrics", &format!("Bearer {valid}")).await?.0, 200);
    published.lock().0.push(next.public()?);
    assert!(
        sasl::bearer(&mut secured.kafka().await?, &next.token("service", "cairn", 600))
            .await?
            .error_code
            .is_none()
    );

    let claims = valid.split('.').nth(1).context("claims")?;
    let invalid = [
        key.token("service", "cairn", -600),
        key.token("service", "another", 600),
        key.token(USER, "cairn", 600),
        key.token("admin", "cairn", 600),
        Key::new("first")?.token("service", "cairn", 600),
        Key::new("unknown")?.token("service", "cairn", 600),
        format!("eyJhbGciOiJub25lIn0.{claims}."),
        "x".repeat(12_000),
    ];
    let check = async |token: &String| -> Result<()> {
        assert_eq!(
            sasl::bearer(&mut secured.kafka().await?, token).await?.error_code,
            ErrorCode::SASL_AUTHENTICATION_FAILED
        );
        let token = token.clone();
        let connected = secured
            .connect(Security::default().tls(secured.files.tls()?).token(move || Ok(token.clone())))
            .await;
        assert!(matches!(connected, Err(SecurityError::Authentication(_))), "{connected:?}");
        Ok(())
    };
    futures_util::future::try_join_all(invalid.iter().map(check)).await?;
    assert_eq!(published.lock().1, 2);
    let recorded = secured.broker.output() + &secured.files.read("audit.jsonl")?;
    assert!(invalid.iter().chain([&valid]).all(|token| !recorded.contains(&token[token.len() - 40..])));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_outlives_its_tokens_until_it_gets_no_new_one() -> Result<()> {
    let (key, mut tasks) = (Key::new("first")?, JoinSet::new());
    let ((secured, _), is_issuing) = (start(&key, &mut tasks).await?, Arc::new(Mutex::new(true)));
    let issuing = Arc::clone(&is_issuing);
    let token = move || Ok(key.token("service", "cairn", if *issuing.lock() { 3 } else { -600 }));
    let client = secured.connect(Security::default().tls(secured.files.tls()?).token(token)).await?;
    let (producer, mut consumer) = (
        client.producer().build().await?,
        client.consumer().assign_all(TOPIC).from(StartAt::Beginning).build().await?,
    );
    for offset in 0..20 {
        producer.send_and_wait(Record::to(TOPIC).value("v")).await?;
        assert_eq!(consumer.next_record().await.context("a record")??.offset, offset);
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    *is_issuing.lock() = false;
    tokio::time::sleep(Duration::from_millis(3500)).await;
    secured.client.producer().build().await?.send_and_wait(Record::to(TOPIC).value("late")).await?;
    assert!(
        tokio::time::timeout(Duration::from_secs(1), consumer.next_record()).await.is_err(),
        "the stream has ended"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http_api_takes_a_token_as_a_header_or_for_a_cookie() -> Result<()> {
    let (key, mut tasks) = (Key::new("first")?, JoinSet::new());
    let (secured, _) = start(&key, &mut tasks).await?;
    let http = cairn_tests::http::Http::new(secured.broker.http_address(), Some(secured.files.raw_tls()?));
    let (valid, foreign) = (key.token("service", "cairn", 600), key.token("service", "other", 600));
    http.with("Authorization", &format!("Bearer {valid}")).ok("GET cluster", "").await?;
    let login = http.send("POST session", &json!({ "token": valid }).to_string()).await?;
    let cookie = login.header("set-cookie").and_then(|text| text.split(';').next()).context("a cookie")?;
    http.with("Cookie", cookie).ok("GET cluster", "").await?;
    let with_foreign = http.with("Cookie", &cookie.replace(&valid, &foreign));
    assert_eq!(with_foreign.error("GET cluster", "").await?, "401 NOT_AUTHENTICATED");
    let rejected = http.error("POST session", &json!({ "token": foreign }).to_string()).await?;
    assert_eq!(rejected, "401 NOT_AUTHENTICATED");
    Ok(())
}
