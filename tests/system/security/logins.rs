//! Passwords and client certificates, on all protocols.

use super::{PASSWORD, Secured, TOPIC, USER, basic, code, sasl};
use anyhow::{Result, ensure};
use cairn_access::Mechanism;
use cairn_client::{Acl, Client, ConnectError, Operation, Pattern, QuotaEntity, QuotaKey};
use cairn_proto::kafka::ErrorCode;
use cairn_tests::kafka::{KafkaConnection, metadata_request};
use rcgen::{CertificateParams, DnType, DnValue, KeyPair};
use std::time::Duration;

const CLOSE_TIMEOUT: Duration = Duration::from_secs(20);

#[tokio::test]
async fn each_mechanism_accepts_only_the_password_and_no_secret_is_recorded() -> Result<()> {
    let secured = Secured::start(&["--log-level", "trace"]).await?;
    let mut failures = Vec::new();
    for mechanism in [Some(Mechanism::ScramSha256), Some(Mechanism::ScramSha512), None] {
        for (user, password) in [(USER, PASSWORD), (USER, "a-wrong-secret"), ("a-secret-as-name", PASSWORD)] {
            let mut connection = secured.kafka().await?;
            let response = match mechanism {
                Some(mechanism) => sasl::scram(&mut connection, mechanism, user, password).await?,
                None => sasl::plain(&mut connection, user, password).await?,
            };
            let is_valid = user == USER && password == PASSWORD;
            assert_eq!(connection.call(12, &metadata_request(TOPIC, false)).await.is_ok(), is_valid);
            failures.extend((!is_valid).then_some((response.error_code, response.error_message)));
        }
    }
    failures.dedup();
    assert!(
        matches!(&failures[..], [(ErrorCode::SASL_AUTHENTICATION_FAILED, Some(_))]),
        "a wrong name and password look alike: {failures:?}"
    );
    let rejected =
        secured.connect(secured.files.login(USER, "a-wrong-secret")?).await.expect_err("a wrong password");
    assert!(matches!(rejected, ConnectError::Authentication(_)), "{rejected}");

    let admin_password = secured.files.admin_password()?;
    let header = basic("admin", &admin_password);
    let user_header = basic(USER, PASSWORD);
    let (status, metrics) = secured.get("/metrics", &header).await?;
    ensure!(status == 200 && metrics.contains(r#"cairn_logins_total{outcome="failed"} 7"#), "{metrics}");
    let bundle = secured.fixture.path().join("bundle.tar.gz");
    super::command_line::as_admin(
        &secured.files,
        secured.broker.grpc_address(),
        &["doctor", "--bundle", &bundle.to_string_lossy()],
    )?;
    let mut archive = Vec::new();
    std::io::copy(&mut flate2::read::GzDecoder::new(std::fs::File::open(bundle)?), &mut archive)?;
    let bundle = String::from_utf8_lossy(&archive).into_owned();
    ensure!(bundle.contains("security-dir"), "the bundle has the settings");
    let key = secured.files.read("broker-1/server.key")?;
    let bootstrap = secured.files.read("broker-1/bootstrap.json")?;
    let verifiers =
        bootstrap.lines().filter(|line| line.contains("_key")).filter_map(|line| line.split('"').nth(3));
    let secrets =
        [PASSWORD, "a-wrong-secret", "a-secret-as-name", &admin_password, &header[6..], &user_header[6..]];
    let recorded = [
        secured.broker.output(),
        secured.files.read("audit.jsonl")?,
        metrics,
        bundle,
        format!("{rejected:?}{failures:?}{:?}", secured.client),
    ];
    for secret in secrets.into_iter().chain(key.lines().nth(2)).chain(verifiers) {
        assert!(recorded.iter().all(|text| !text.contains(secret)), "{secret}");
    }
    Ok(())
}

#[tokio::test]
async fn handshake_reports_its_errors_and_version_0_takes_bare_messages() -> Result<()> {
    let secured = Secured::start(&["--listeners", "kafka://0?name=open&tls=off&auth=none"]).await?;
    let unknown = sasl::handshake(&mut secured.kafka().await?, 1, "GSSAPI").await?;
    assert_eq!(
        (unknown.error_code, unknown.mechanisms.join(" ")),
        (ErrorCode::UNSUPPORTED_SASL_MECHANISM, "SCRAM-SHA-256 SCRAM-SHA-512 PLAIN".into())
    );
    assert_eq!(
        sasl::step(&mut secured.kafka().await?, String::new()).await?.error_code,
        ErrorCode::ILLEGAL_SASL_STATE
    );
    let mut open = KafkaConnection::open(&secured.listener("kafka/open")?).await?;
    assert_eq!(sasl::handshake(&mut open, 1, "PLAIN").await?.error_code, ErrorCode::ILLEGAL_SASL_STATE);
    let anonymous = open.call(12, &metadata_request(TOPIC, false)).await?;
    assert_eq!(anonymous.topics[0].error_code, ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    assert_eq!(format!("127.0.0.1:{}", anonymous.brokers[0].port), secured.listener("kafka/open")?);

    let mut connection = secured.kafka().await?;
    let message = format!("\0{USER}\0{PASSWORD}");
    sasl::handshake(&mut connection, 0, "PLAIN").await?;
    connection
        .send_bytes(&[&u32::try_from(message.len())?.to_be_bytes(), message.as_bytes()].concat())
        .await?;
    assert!(connection.receive_bytes().await?.is_empty());
    connection.call(12, &metadata_request(TOPIC, false)).await.map(drop)
}

#[tokio::test]
async fn session_ends_unless_the_same_user_authenticates_again() -> Result<()> {
    let secured = Secured::start(&["--auth-session-ms-max", "1s"]).await?;
    let mut renewed = secured.user_kafka().await?;
    let mut lapsed = secured.user_kafka().await?;
    let mut switched = secured.user_kafka().await?;
    let other = sasl::plain(&mut switched, "admin", &secured.files.admin_password()?).await?;
    assert_eq!(other.error_code, ErrorCode::SASL_AUTHENTICATION_FAILED);
    tokio::time::sleep(Duration::from_millis(1100)).await;
    assert!(lapsed.call(12, &metadata_request(TOPIC, false)).await.is_err());
    assert!((1..=1000).contains(&sasl::plain(&mut renewed, USER, PASSWORD).await?.session_lifetime_ms));
    renewed.call(12, &metadata_request(TOPIC, false)).await.map(drop)
}

#[tokio::test]
async fn only_a_different_password_or_a_deletion_closes_connections() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let mut idle = secured.user_kafka().await?;
    let mut scram = secured.kafka().await?;
    assert_eq!(
        sasl::scram(&mut scram, Mechanism::ScramSha512, USER, PASSWORD).await?.error_code,
        ErrorCode::NONE
    );
    let client = secured.user_client().await?;
    secured.admin.set_password(USER, PASSWORD).await?;
    for connection in [&mut idle, &mut scram] {
        connection.call(12, &metadata_request(TOPIC, false)).await?;
    }

    secured.admin.set_password(USER, "another").await?;
    assert_eq!(code(client.admin().list_topics().await), "UNAUTHENTICATED");
    idle.wait_for_close(CLOSE_TIMEOUT).await?;
    scram.wait_for_close(CLOSE_TIMEOUT).await?;

    let mut renewed = secured.kafka().await?;
    assert_eq!(sasl::plain(&mut renewed, USER, "another").await?.error_code, ErrorCode::NONE);
    secured.admin.delete_user(USER).await?;
    renewed.wait_for_close(CLOSE_TIMEOUT).await?;
    assert!(secured.connect(secured.files.login(USER, "another")?).await.is_err());
    Ok(())
}

#[tokio::test]
async fn certificate_names_the_principal_only_on_a_listener_that_asks_for_one() -> Result<()> {
    let secured = Secured::start(&["--listeners", "grpc://0?name=machines&auth=mtls"]).await?;
    let security = secured.files.certificate(&secured.files, "clients/machine")?;
    let address = secured.listener("grpc/machines")?;
    assert!(matches!(secured.connect(security.clone()).await, Err(ConnectError::Authentication(_))));
    assert!(Client::builder(&address).security(secured.files.login(USER, PASSWORD)?).build().await.is_err());
    let client = Client::builder(&address).security(security).build().await?;
    assert_eq!(code(client.admin().describe_topic(TOPIC).await), "NOT_AUTHORIZED");
    secured
        .admin
        .create_acls(&[Acl::allow("User:CN=machine", Operation::Write, Pattern::topic(TOPIC))])
        .await?;
    client.producer().build().await?.send_and_wait(cairn_client::Record::to(TOPIC).value("v")).await?;
    Ok(())
}

#[tokio::test]
async fn hexadecimal_subject_keeps_its_acls_quotas_and_superuser_entry() -> Result<()> {
    const APP: &str = "CN=#1403617070";
    let secured = Secured::start_with(|command, files| {
        let mut trusted = String::new();
        for (stem, name) in
            [("app", DnValue::TeletexString("app".try_into()?)), ("op", DnValue::BmpString("op".try_into()?))]
        {
            let mut params = CertificateParams::default();
            let key = KeyPair::generate()?;
            params.distinguished_name.push(DnType::CommonName, name);
            let certificate = params.self_signed(&key)?.pem();
            trusted.push_str(&certificate);
            std::fs::write(files.0.join(format!("{stem}.pem")), certificate)?;
            std::fs::write(files.0.join(format!("{stem}.key")), key.serialize_pem())?;
        }
        std::fs::write(files.0.join("broker-1/client-ca.pem"), trusted)?;
        Ok(command
            .argument("--listeners=grpc://0?name=machines&auth=mtls")
            .argument("--super-users=User:CN=#1e04006f0070"))
    })
    .await?;
    let describe = async |stem: &str| -> Result<()> {
        let security = secured.files.certificate(&secured.files, stem)?;
        let client = Client::builder(secured.listener("grpc/machines")?).security(security).build().await?;
        Ok(client.admin().describe_topic(TOPIC).await.map(drop)?)
    };
    let denial = async || describe("app").await.expect_err("a denial").to_string();
    describe("op").await?;
    assert!(denial().await.contains("User:CN=app"));
    secured.admin.alter_quotas(&QuotaEntity::user(APP), &[(QuotaKey::ProducerByteRate, 1e6)], &[]).await?;
    assert!(denial().await.contains(APP));
    secured.admin.alter_quotas(&QuotaEntity::user(APP), &[], QuotaKey::ALL).await?;

    for (allowed, denied) in [(APP, "CN=app"), ("CN=app", APP)] {
        let allow = Acl::allow(format!("User:{allowed}"), Operation::All, Pattern::topic(TOPIC));
        let deny = Acl::deny(format!("User:{denied}"), Operation::All, Pattern::topic(TOPIC));
        secured.grant(&[]).await?;
        secured.admin.create_acls(&[allow]).await?;
        describe("app").await?;
        secured.admin.create_acls(&[deny]).await?;
        assert!(denial().await.contains("an ACL denies"));
    }
    Ok(())
}
