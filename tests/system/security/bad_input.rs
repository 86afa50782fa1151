//! Wrong certificates, plain text, stalled handshakes and floods. Each ends in bounded time, and other clients keep working.

use super::{Directory, PASSWORD, Secured, TOPIC, USER, cairn, sasl};
use anyhow::{Result, ensure};
use cairn_client::{Client, ConnectError, Record, Security};
use cairn_proto::kafka::ErrorCode;
use cairn_security::authority::{Authority, Purpose};
use cairn_tests::{
    kafka::{KafkaConnection, metadata_request},
    process_status::anonymous_bytes,
    waiting::eventually,
};
use futures_util::future::try_join_all;
use std::{fs, io::Write as _, time::Duration};

const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

fn write(path: std::path::PathBuf, contents: &str) -> Result<()> {
    Ok(fs::File::options().create(true).append(true).open(path)?.write_all(contents.as_bytes())?)
}

#[tokio::test]
async fn wrong_certificates_and_plain_text_are_explained() -> Result<()> {
    let own = Authority::new("own", 0..u32::MAX.into())?;
    let secured = Secured::start_with(|command, files| {
        write(files.0.join("broker-1/client-ca.pem"), &own.pem().certificate)?;
        Ok(command.argument("--listeners=grpc://0?name=machines&auth=mtls kafka://0?name=plain&tls=off"))
    });
    let secured = secured.await?;
    let expired = own.issue("late", Purpose::Client, 0..1000)?;
    let foreign = Directory::init(
        secured.fixture.path().join("foreign"),
        &["--hosts", "localhost", "--client", "machine"],
    )?;
    let untrusted = secured.connect(foreign.login(USER, PASSWORD)?).await;
    assert!(
        matches!(&untrusted, Err(ConnectError::Tls(reason)) if reason.contains("CA that issued")),
        "{untrusted:?}"
    );
    let expired = Security::default()
        .tls(secured.files.tls()?.identity(expired.certificate.as_bytes(), expired.key.as_bytes())?);
    let as_broker = secured.files.certificate(&secured.files, "broker-1/internal")?;
    for (security, problem) in [
        (expired, "has expired"),
        (secured.files.certificate(&foreign, "clients/machine")?, "does not trust"),
        (as_broker, "does not trust"),
        (secured.files.login(USER, PASSWORD)?, "requires a client certificate"),
    ] {
        let result = Client::builder(secured.listener("grpc/machines")?).security(security).build().await;
        assert!(matches!(&result, Err(ConnectError::Tls(reason)) if reason.contains(problem)), "{result:?}");
    }
    let plain = cairn(secured.broker.grpc_address()).run(["topic", "list"])?;
    assert!(plain.errors.contains("this listener uses TLS"), "{plain:?}");
    assert!(
        KafkaConnection::open_tls(&secured.listener("kafka/plain")?, secured.files.raw_tls()?).await.is_err()
    );
    let explanations =
        ["expired", "the configured CA did not issue it", "sent plain text", "sent a TLS handshake"];
    eventually("each failure is logged", async || {
        Ok(explanations.iter().all(|text| secured.broker.output().contains(text)).then_some(()))
    })
    .await?;

    // Last, because the broker logs only the first of several similar rejections.
    let ca_file = format!("--ca-file={}", secured.files.0.join("clients/ca.pem").display());
    let wrong_port = cairn(secured.broker.kafka_address()).run(["topic", "list", &ca_file])?;
    assert!(wrong_port.errors.contains("is the Kafka port"), "{wrong_port:?}");
    Ok(())
}

#[tokio::test]
async fn internal_listener_admits_only_brokers() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let output = secured.broker.output();
    let internal =
        output.split("\"internal\":\"").nth(1).and_then(|rest| rest.split('"').next()).unwrap_or_default();
    let probe = async |stem: &str| -> Result<bool> {
        let chain = secured.files.read(format!("{stem}.pem"))?;
        let key = secured.files.read(format!("{stem}.key"))?;
        let mut config =
            cairn_security::tls::client_config(secured.files.read("broker-1/internal-ca.pem")?.as_bytes())?;
        config.client_auth_cert_resolver = resolver(&config, &chain, &key)?;
        let stream = tokio::net::TcpStream::connect(internal).await?;
        let mut stream = tokio_rustls::TlsConnector::from(std::sync::Arc::new(config))
            .connect("cairn-broker".try_into()?, stream)
            .await?;
        // An HTTP/2 server speaks first.
        Ok(tokio::io::AsyncReadExt::read_u8(&mut stream).await.is_ok())
    };
    assert_eq!(
        [probe("broker-1/internal").await?, probe("clients/machine").await?, probe("broker-1/server").await?],
        [true, false, false]
    );
    let mut plain = KafkaConnection::open(internal).await?;
    plain.send_bytes(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await?;
    assert_eq!(plain.wait_for_close(CLOSE_TIMEOUT).await?.1.first(), Some(&0x15), "a TLS alert");
    Ok(())
}

fn resolver(
    config: &cairn_security::rustls::ClientConfig,
    chain: &str,
    key: &str,
) -> Result<std::sync::Arc<cairn_security::rustls::sign::SingleCertAndKey>> {
    use cairn_security::rustls::{
        pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
        sign::CertifiedKey,
    };
    let chain = vec![CertificateDer::from_pem_slice(chain.as_bytes())?];
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes())?;
    Ok(std::sync::Arc::new(CertifiedKey::from_der(chain, key, config.crypto_provider())?.into()))
}

#[tokio::test]
async fn clients_that_never_log_in_are_closed() -> Result<()> {
    let secured = Secured::start(&["--handshake-timeout-ms", "3s"]).await?;
    let mut stalled = Vec::new();
    for address in [secured.broker.kafka_address(), secured.broker.grpc_address()] {
        for start in [&b""[..], &[0x16, 3, 1, 0x20, 0, 1, 0, 0x1f, 0xfc].repeat(4)] {
            stalled.push(KafkaConnection::open(address).await?);
            stalled.last_mut().expect("pushed").send_bytes(start).await?;
        }
        stalled.push(KafkaConnection::open_tls(address, secured.files.raw_tls()?).await?);
    }
    let mut halfway = secured.kafka().await?;
    let mut large = secured.kafka().await?;
    let mut logged_in = secured.user_kafka().await?;
    sasl::handshake(&mut halfway, 1, "SCRAM-SHA-512").await?;
    large.send_bytes(&[0, 1, 0, 0, 0, 0]).await?;
    stalled.extend([halfway, large]);
    try_join_all(stalled.iter_mut().map(|connection| connection.wait_for_close(CLOSE_TIMEOUT))).await?;
    logged_in.call(12, &metadata_request(TOPIC, false)).await?;
    secured.admin.list_topics().await.map(drop).map_err(Into::into)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flood_of_wrong_passwords_locks_nobody_out() -> Result<()> {
    let secured = Secured::start(&["--handshake-timeout-ms", "2m"]).await?;
    let producer = secured.client.producer().build().await?;
    let before = anonymous_bytes(secured.broker.id())?;
    secured.user_kafka().await?;
    let guess = async |number: u32| -> Result<()> {
        // A full queue closes the connection instead.
        let response = sasl::plain(&mut secured.kafka().await?, USER, &number.to_string()).await;
        ensure!(response.is_err() || response?.error_code == ErrorCode::SASL_AUTHENTICATION_FAILED);
        Ok(())
    };
    let honest = async {
        for _ in 0..20 {
            secured.user_kafka().await?;
            producer.send_and_wait(Record::to(TOPIC).value("v")).await?;
        }
        Ok(())
    };
    tokio::try_join!(try_join_all((0..400).map(guess)), honest)?;
    let grown = anonymous_bytes(secured.broker.id())?.saturating_sub(before);
    ensure!(grown < 100 << 20, "the broker grew by {grown} bytes");
    ensure!(secured.broker.output().matches("failed to authenticate").count() <= 2, "repeats are summed");
    Ok(())
}

#[test]
fn unusable_settings_stop_the_broker_with_advice() -> Result<()> {
    let fixture = crate::fixture()?;
    let files = Directory::init(fixture.path().join("security"), &["--hosts", "localhost"])?;
    let root = format!("--security-dir={}", files.0.display());
    let folder = format!("--security-dir={}/broker-1", files.0.display());
    let other_key = format!("--tls-key={}/broker-1/internal.key", files.0.display());
    let cases: [(&[&str], &str); 8] = [
        (&["--listeners=kafka://0?tls=on"], "needs --tls-cert"),
        (&["--listeners=kafka://:0?advertise=a&auth=scram"], "nothing is encrypted"),
        (&["--tls-cert=a.pem"], "no listener uses TLS"),
        (&["--super-users=User:a,User:b"], "semicolons"),
        (&["--oauth-jwks=keys.json"], "oauth-audience"),
        (&[&root], "such as DIR/broker-1"),
        (&[&folder, &other_key], "cannot be used together"),
        (&[&folder, "--listeners=kafka://:0"], "option advertise"),
    ];
    for (arguments, advice) in cases {
        let command = arguments.iter().fold(fixture.broker(), |command, argument| command.argument(argument));
        let (status, output) = command.run_until_exit("127.0.0.1:0", CLOSE_TIMEOUT)?;
        ensure!(status.code() == Some(2) && output.contains(advice), "{arguments:?}: {status}: {output}");
    }
    Ok(())
}
