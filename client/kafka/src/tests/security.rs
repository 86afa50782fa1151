//! Logins and TLS.

use super::{
    broker::{Broker, KAFKA_2_8, Reply, TOPIC_ID, metadata, reply},
    settings::FIXTURES,
};
use crate::{
    Client, Error, ErrorCode,
    stores::{self, Passwords},
};
use cairn_access::Mechanism;
use cairn_proto::kafka::{
    RequestBody, SecretBytes,
    sasl::{SaslAuthenticateResponse, SaslHandshakeResponse},
};
use cairn_security::{
    sasl,
    scram::{self, Challenge, ClientFirst},
};
use cairn_tls::{Authorities, pem};
use futures_util::future::join_all;
use rustls::{
    ServerConfig,
    crypto::aws_lc_rs::{default_provider, sign::any_supported_type},
    pki_types::UnixTime,
    sign::{CertifiedKey, SingleCertAndKey},
    time_provider::TimeProvider,
    version::{TLS12, TLS13},
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;

const SECRET: &str = "hunter2";

/// The broker's side of a login. It accepts the password or token `SECRET`, and repeats a message that it rejects.
#[derive(Default)]
struct Login {
    mechanism: String,
    challenge: Option<Challenge>,
    session_lifetime_ms: i64,
    handshakes: Arc<AtomicUsize>,
}

impl Login {
    fn respond(&mut self, port: u16, request: RequestBody) -> Reply {
        match request {
            RequestBody::SaslHandshake(handshake) => {
                self.mechanism = handshake.mechanism;
                self.handshakes.fetch_add(1, Ordering::Relaxed);
                reply(SaslHandshakeResponse::default())
            }
            RequestBody::SaslAuthenticate(request) => reply(match self.step(&request.auth_bytes.0) {
                Some(message) => SaslAuthenticateResponse {
                    auth_bytes: SecretBytes(message.into()),
                    session_lifetime_ms: self.session_lifetime_ms,
                    ..Default::default()
                },
                None => SaslAuthenticateResponse {
                    error_code: ErrorCode::SASL_AUTHENTICATION_FAILED,
                    error_message: Some(String::from_utf8_lossy(&request.auth_bytes.0).into_owned()),
                    ..Default::default()
                },
            }),
            _ => metadata(&[port], &[0], TOPIC_ID),
        }
    }

    fn step(&mut self, message: &[u8]) -> Option<String> {
        match self.mechanism.as_str() {
            "PLAIN" => (sasl::plain(message).ok()? == ("link", SECRET)).then(String::new),
            "OAUTHBEARER" => (sasl::bearer(message).ok()?.1 == SECRET).then(String::new),
            name => {
                if let Some(challenge) = self.challenge.take() {
                    return challenge.finish(message).ok().flatten();
                }
                let mechanism: Mechanism = name.parse().unwrap();
                let stored =
                    scram::credentials(SECRET).into_iter().find(|stored| stored.mechanism == mechanism)?;
                let challenge =
                    self.challenge.insert(ClientFirst::parse(message).ok()?.challenge(stored, "nonce"));
                Some(challenge.message().to_owned())
            }
        }
    }
}

fn client(broker: &Broker, mechanism: &str, secret: &str) -> Client {
    let properties = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\n\
         sasl.jaas.config=Module required username=\"link\" password=\"{secret}\";"
    );
    let command = format!("echo {secret}");
    Client::new(broker.config(&properties, (mechanism == "OAUTHBEARER").then_some(command.as_str())))
}

#[tokio::test]
async fn each_mechanism_logs_in_and_no_error_has_the_secret() {
    let mut login = Login::default();
    let broker = Broker::start(KAFKA_2_8, move |port, request| login.respond(port, request)).await;
    for mechanism in ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"] {
        client(&broker, mechanism, SECRET).metadata(None).await.unwrap();
        let wrong = client(&broker, mechanism, "swordfish");
        let error = wrong.metadata(None).await.unwrap_err();
        assert!(matches!(error, Error::Authentication { .. }), "{error}");
        let shown = format!("{error} {error:?} {wrong:?}");
        assert!(!shown.contains("swordfish") && !shown.contains(char::is_control), "{shown}");
    }
}

#[tokio::test]
async fn connection_is_reused_until_its_session_nears_its_end() {
    for (session_lifetime_ms, expected) in [(0, 1), (i64::MAX, 1), (1, 2)] {
        let mut login = Login { session_lifetime_ms, ..Login::default() };
        let handshakes = Arc::clone(&login.handshakes);
        let broker = Broker::start(KAFKA_2_8, move |port, request| login.respond(port, request)).await;
        let client = client(&broker, "PLAIN", SECRET);
        for _ in 0..2 {
            client.metadata(None).await.unwrap();
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        assert_eq!(handshakes.load(Ordering::Relaxed), expected);
    }
}

#[tokio::test]
async fn concurrent_requests_share_four_logins_per_second_and_their_failures() {
    for secret in [SECRET, "swordfish"] {
        let mut login = Login::default();
        let handshakes = Arc::clone(&login.handshakes);
        let broker = Broker::start(KAFKA_2_8, move |port, request| login.respond(port, request)).await;
        let client = client(&broker, "PLAIN", secret);
        let started = Instant::now();
        let results = join_all((0..64).map(|_| client.metadata(None))).await;
        assert!(results.iter().all(|result| result.is_ok() == (secret == SECRET)));
        let logins = handshakes.load(Ordering::Relaxed) as u64;
        assert!(logins < 64 && logins <= 4 * (started.elapsed().as_secs() + 1), "{logins}");
    }
}

#[tokio::test]
#[expect(clippy::disallowed_methods, reason = "a token file is not broker data")]
async fn token_file_is_read_again_for_each_login() {
    let mut login = Login::default();
    let broker = Broker::start(KAFKA_2_8, move |port, request| login.respond(port, request)).await;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("token");
    let properties = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=file://{}",
        path.display()
    );
    let client = Client::new(broker.config(&properties, None));
    assert!(matches!(client.metadata(None).await, Err(Error::Token(_))));
    std::fs::write(&path, "expired").unwrap();
    assert!(matches!(client.metadata(None).await, Err(Error::Authentication { .. })));
    std::fs::write(&path, format!("\u{feff}{SECRET}\r\n")).unwrap();
    client.metadata(None).await.unwrap();
}

/// A time in 2100, at which the fixtures' certificates are valid.
#[derive(Debug)]
struct FixedTime;

impl TimeProvider for FixedTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_secs(4_110_000_000)))
    }
}

/// Requires a client certificate. Its own names `localhost`, and so not the address that clients use.
async fn tls_broker() -> Broker {
    let passwords = Passwords { store: "changeit", key: Some("changeit") };
    let mut store = stores::read(include_bytes!("../../fixtures/test-openssl.p12"), passwords).unwrap();
    let verifier =
        Authorities::parse(include_bytes!("../../fixtures/ca.pem")).unwrap().client_verifier(true).unwrap();
    let builder = ServerConfig::builder_with_provider(Arc::new(default_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_client_cert_verifier(verifier);
    let mut config = builder.with_single_cert(store.certificates, store.keys.remove(0)).unwrap();
    config.time_provider = Arc::new(FixedTime);
    Broker::start_with(KAFKA_2_8, Some(config), |port, _| metadata(&[port], &[0], TOPIC_ID)).await
}

async fn connect(broker: &Broker, properties: &str) -> Result<(), Error> {
    let mut config = broker.config(&format!("security.protocol=SSL\n{properties}"), None);
    Arc::make_mut(config.tls.as_mut().unwrap()).time_provider = Arc::new(FixedTime);
    Client::new(config).metadata(None).await.map(drop)
}

fn stores(trust: &str, key: &str) -> String {
    format!(
        "ssl.truststore.location={FIXTURES}/{trust}\nssl.truststore.password=changeit\n\
         ssl.keystore.location={FIXTURES}/{key}\nssl.keystore.password=changeit\nssl.key.password=key-secret\n"
    )
}

const ANY_HOST: &str = "ssl.endpoint.identification.algorithm=\n";

#[tokio::test]
async fn mutual_tls_works_with_every_kind_of_store() {
    let broker = tls_broker().await;
    for (trust, key) in [
        ("truststore.jks", "test-keystore.jks"),
        ("truststore.p12", "test-keystore.p12"),
        ("ca.pem", "test-openssl.p12"),
        ("ca.pem", "test-encrypted.pem"),
    ] {
        assert_eq!(connect(&broker, &(stores(trust, key) + ANY_HOST)).await, Ok(()), "{key}");
    }
    let inline = |pem: &str| pem.replace('\n', " \\\n  ");
    let identity = inline(include_str!("../../fixtures/test-encrypted.pem"));
    let properties = format!(
        "{ANY_HOST}ssl.key.password=key-secret\nssl.keystore.key={identity}\nssl.keystore.certificate.chain={identity}\n\
         ssl.truststore.certificates={}",
        inline(include_str!("../../fixtures/ca.pem"))
    );
    assert_eq!(connect(&broker, &properties).await, Ok(()));
}

#[tokio::test]
async fn host_name_is_checked_by_default_and_the_issuer_always() {
    let broker = tls_broker().await;
    let error = connect(&broker, &stores("ca.pem", "test-openssl.p12")).await.unwrap_err();
    assert!(matches!(&error, Error::Tls { reason, .. } if reason.contains("subjectAltName")), "{error}");
    // This certificate has the same issuer as the broker's, but is neither that issuer nor the broker's own.
    let properties = format!("{ANY_HOST}ssl.truststore.location={FIXTURES}/common-name.pem");
    let error = connect(&broker, &properties).await.unwrap_err();
    assert!(
        matches!(&error, Error::Tls { reason, .. } if reason.contains("ssl.truststore.location")),
        "{error}"
    );
}

#[tokio::test]
async fn broker_with_a_version_1_certificate_must_have_its_key() {
    let file = include_bytes!("../../fixtures/test-version-1.pem");
    let passwords = Passwords { store: "changeit", key: Some("changeit") };
    let other =
        stores::read(include_bytes!("../../fixtures/test-openssl.p12"), passwords).unwrap().keys.remove(0);
    let own = pem::private_key(file).unwrap();
    let properties = format!("{ANY_HOST}ssl.truststore.location={FIXTURES}/ca.pem");
    for version in [&TLS12, &TLS13] {
        for (key, is_accepted) in [(&own, true), (&other, false)] {
            let identity =
                CertifiedKey::new(pem::certificates(file).unwrap(), any_supported_type(key).unwrap());
            let builder = ServerConfig::builder_with_provider(Arc::new(default_provider()));
            let builder = builder.with_protocol_versions(&[version]).unwrap().with_no_client_auth();
            let config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
            let broker =
                Broker::start_with(KAFKA_2_8, Some(config), |port, _| metadata(&[port], &[0], TOPIC_ID))
                    .await;
            let result = connect(&broker, &properties).await;
            assert_eq!(result.is_ok(), is_accepted, "{result:?}");
        }
    }
}
