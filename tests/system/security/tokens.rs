//! Signed tokens, with their keys on an HTTPS server that the test runs.

use super::{
    Secured, TOPIC, USER,
    issuer::{Issuer, Key},
    sasl,
};
use anyhow::{Context as _, Result};
use cairn_client::{ConnectError, Record, Security, StartAt};
use cairn_proto::kafka::ErrorCode;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::{sync::Arc, time::Duration};
use tokio::task::JoinSet;

async fn start(key: &Key, tasks: &mut JoinSet<Result<()>>) -> Result<(Secured, Arc<Issuer>)> {
    let issuer = Issuer::new(key).await?;
    let arguments = ["--oauth-issuer=issuer", "--super-users=User:service", "--log-level=trace"];
    Ok((issuer.start(&arguments, tasks).await?, issuer))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_usual_signature_algorithm_is_verified() -> Result<()> {
    const VECTORS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/system/security/algorithms.json");
    let secured =
        Secured::start(&["--oauth-issuer=issuer", "--oauth-audience=cairn", "--oauth-jwks", VECTORS]).await?;
    let vectors: Value = serde_json::from_slice(&std::fs::read(VECTORS)?)?;
    let mut cases = Vec::new();
    for list in ["valid", "invalid"] {
        for (name, token) in vectors[list].as_object().context("tokens")? {
            let token = token.as_str().context("a token")?;
            // This changes one letter of the subject.
            let altered = token.replace("NlcnZp", "NlcnZq");
            cases.extend([(name, token.to_owned(), list == "valid"), (name, altered, false)]);
        }
    }
    let check = async |(name, token, is_valid): (&String, String, bool)| -> Result<()> {
        let response = sasl::bearer(&mut secured.kafka().await?, &token).await?;
        assert_eq!(response.error_code.is_none(), is_valid, "{name}: {response:?}");
        Ok(())
    };
    futures_util::future::try_join_all(cases.into_iter().map(check)).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_valid_tokens_log_in_and_unknown_keys_cause_one_fetch() -> Result<()> {
    let key = Key::new("first")?;
    let next = Key::new("next")?;
    let mut tasks = JoinSet::new();
    let (secured, issuer) = start(&key, &mut tasks).await?;
    let valid = key.token("service", "cairn", 600);
    let response = sasl::bearer(&mut secured.kafka().await?, &valid).await?;
    assert!(
        response.error_code.is_none() && (500_000..=600_000).contains(&response.session_lifetime_ms),
        "{response:?}"
    );
    assert_eq!(secured.get("/metrics", &format!("Bearer {valid}")).await?.0, 200);
    issuer.publish("/keys", json!({ "keys": [key.public()?, next.public()?] }));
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
        assert!(matches!(connected, Err(ConnectError::Authentication(_))), "{connected:?}");
        Ok(())
    };
    futures_util::future::try_join_all(invalid.iter().map(check)).await?;
    assert_eq!(issuer.requests.lock().len(), 2);
    let recorded = secured.broker.output() + &secured.files.read("audit.jsonl")?;
    assert!(invalid.iter().chain([&valid]).all(|token| !recorded.contains(&token[token.len() - 40..])));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_outlives_its_tokens_until_it_gets_no_new_one() -> Result<()> {
    let key = Key::new("first")?;
    let mut tasks = JoinSet::new();
    let (secured, _) = start(&key, &mut tasks).await?;
    let is_issuing = Arc::new(Mutex::new(true));
    let issuing = Arc::clone(&is_issuing);
    let token = move || Ok(key.token("service", "cairn", if *issuing.lock() { 3 } else { -600 }));
    let client = secured.connect(Security::default().tls(secured.files.tls()?).token(token)).await?;
    let producer = client.producer().build().await?;
    let mut consumer = client.consumer().assign_all(TOPIC).from(StartAt::Beginning).build().await?;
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
    let key = Key::new("first")?;
    let mut tasks = JoinSet::new();
    let (secured, _) = start(&key, &mut tasks).await?;
    let http = cairn_tests::http::Http::new(secured.broker.http_address(), Some(secured.files.raw_tls()?));
    let valid = key.token("service", "cairn", 600);
    let foreign = key.token("service", "other", 600);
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
