//! The adapter of the crate `rskafka`, which supports neither groups nor idempotent producers.

use adapter::{Arguments, Record, records_to_produce, say, say_record, security::Security};
use anyhow::{Context as _, Result, bail};
use rskafka::{
    BackoffConfig,
    client::{
        Client, ClientBuilder, Credentials, OauthBearerCredentials, SaslConfig,
        partition::{Compression, PartitionClient, UnknownTopicHandling},
    },
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use serde_json::{Map, json};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

const TIMEOUT_MS: i32 = 30_000;
/// Limits retries if security is enabled. By default, the client retries a failed login indefinitely.
const RETRY_DEADLINE: Duration = Duration::from_secs(2);

#[tokio::main]
async fn main() -> Result<()> {
    let arguments = Arguments::parse()?;
    match arguments.command.as_str() {
        "about" => about(),
        "metadata" => metadata(&arguments).await,
        "create" => create(&arguments).await,
        "produce" => produce(&arguments).await,
        "consume" => consume(&arguments).await,
        "delete-topic" => delete_topic(&arguments).await,
        other => bail!("unknown command: {other}"),
    }
}

async fn connect(arguments: &Arguments) -> Result<Client> {
    let mut builder = ClientBuilder::new(vec![arguments.get("bootstrap")?.to_owned()]);
    let security = Security::from_environment()?;
    if security.is_enabled() {
        builder =
            builder.backoff_config(BackoffConfig { deadline: Some(RETRY_DEADLINE), ..Default::default() });
    }
    if let Some(ca_file) = &security.ca_file {
        builder = builder.tls_config(Arc::new(tls_config(ca_file, &security)?));
    }
    if let Some(mechanism) = &security.mechanism {
        builder = builder.sasl_config(sasl_config(mechanism, &security)?);
    }
    Ok(builder.build().await?)
}

fn tls_config(ca_file: &str, security: &Security) -> Result<rustls::ClientConfig> {
    let mut roots = rustls::RootCertStore::empty();
    for certificate in CertificateDer::pem_file_iter(ca_file)? {
        roots.add(certificate?)?;
    }
    #[allow(deprecated, reason = "rskafka selects the ring provider, which rustls deprecates")]
    let builder = rustls::ClientConfig::builder().with_root_certificates(roots);
    let Some(cert_file) = &security.cert_file else { return Ok(builder.with_no_client_auth()) };
    let chain = CertificateDer::pem_file_iter(cert_file)?.collect::<Result<_, _>>()?;
    let key =
        PrivateKeyDer::from_pem_file(security.key_file.as_ref().context("INTEROP_KEY_FILE is not set")?)?;
    Ok(builder.with_client_auth_cert(chain, key)?)
}

fn sasl_config(mechanism: &str, security: &Security) -> Result<SaslConfig> {
    let credentials = || -> Result<_> {
        let username = security.username.clone().context("INTEROP_USERNAME is not set")?;
        let password = security.password.clone().context("INTEROP_PASSWORD_FILE is not set")?;
        Ok(Credentials::new(username, password))
    };
    Ok(match mechanism {
        "PLAIN" => SaslConfig::Plain(credentials()?),
        "SCRAM-SHA-256" => SaslConfig::ScramSha256(credentials()?),
        "SCRAM-SHA-512" => SaslConfig::ScramSha512(credentials()?),
        "OAUTHBEARER" => {
            let token = security.token.clone().context("INTEROP_TOKEN_FILE is not set")?;
            SaslConfig::Oauthbearer(OauthBearerCredentials {
                callback: Arc::new(move || Box::pin(std::future::ready(Ok(token.clone())))),
                authz_id: None,
                bearer_kvs: Vec::new(),
            })
        }
        other => bail!("unknown SASL mechanism: {other}"),
    })
}

fn about() -> Result<()> {
    let no_groups = "it knows no groups";
    let no_transactions = "it has no transactional producer";
    let header_map = "its headers are a map from names to bytes";
    say(&json!({
        "client": "rskafka",
        // The version in its manifest and in ours.
        "version": "0.6.0",
        "language": "Rust",
        "cannot": {
            "produce idempotently": "it does not number its batches",
            "write null header values": header_map,
            "write repeated header names": header_map,
            "read null header values": "it refuses a batch that has one",
            "read repeated header names": header_map,
            "consume in a group of three": no_groups,
            "commit and continue": no_groups,
            "commit a transaction": no_transactions,
            "abort a transaction": no_transactions,
            "commit offsets in a transaction": no_transactions,
            "fence a producer": no_transactions,
            "consume with read_committed": "it fails to decode a transaction marker",
            "KIP-848: consume in a group": no_groups,
            "KIP-848: subscribe by pattern": no_groups,
            "KIP-848: migrate a classic group": no_groups,
            "list groups": no_groups,
            "delete a group": no_groups,
        },
    }))
}

async fn metadata(arguments: &Arguments) -> Result<()> {
    let topics: Map<_, _> = connect(arguments)
        .await?
        .list_topics()
        .await?
        .into_iter()
        .map(|topic| (topic.name, topic.partitions.len().into()))
        .collect();
    // The client does not expose its list of brokers.
    say(&json!({ "brokers": null, "topics": topics }))
}

async fn create(arguments: &Arguments) -> Result<()> {
    let controller = connect(arguments).await?.controller_client()?;
    let topic = arguments.get("topic")?;
    let partitions = arguments.number("partitions")?;
    Ok(controller.create_topic(topic, partitions, 1, TIMEOUT_MS).await?)
}

async fn delete_topic(arguments: &Arguments) -> Result<()> {
    let controller = connect(arguments).await?.controller_client()?;
    Ok(controller.delete_topic(arguments.get("topic")?, TIMEOUT_MS).await?)
}

async fn partition(client: &Client, arguments: &Arguments, index: i32) -> Result<PartitionClient> {
    Ok(client.partition_client(arguments.get("topic")?, index, UnknownTopicHandling::Retry).await?)
}

fn compression(codec: &str) -> Result<Compression> {
    Ok(match codec {
        "none" => Compression::NoCompression,
        "gzip" => Compression::Gzip,
        "snappy" => Compression::Snappy,
        "lz4" => Compression::Lz4,
        "zstd" => Compression::Zstd,
        other => bail!("unknown codec: {other}"),
    })
}

async fn produce(arguments: &Arguments) -> Result<()> {
    let client = connect(arguments).await?;
    let compression = compression(arguments.get("codec")?)?;
    let mut batches: BTreeMap<i32, Vec<rskafka::record::Record>> = BTreeMap::new();
    for record in records_to_produce()? {
        let header =
            |(name, value): (String, Option<Vec<u8>>)| Ok((name, value.context("a null in a header")?));
        batches.entry(record.partition).or_default().push(rskafka::record::Record {
            key: record.key,
            value: record.value,
            headers: record.headers.into_iter().map(header).collect::<Result<_>>()?,
            timestamp: chrono::Utc::now(),
        });
    }
    for (index, records) in batches {
        partition(&client, arguments, index).await?.produce(records, compression).await?;
    }
    Ok(())
}

async fn consume(arguments: &Arguments) -> Result<()> {
    let client = connect(arguments).await?;
    let mut left = arguments.count()?;
    let mut readers = Vec::new();
    for index in 0..arguments.number("partitions")? {
        readers.push((partition(&client, arguments, index).await?, 0));
    }
    while left > 0 {
        for (reader, next) in &mut readers {
            let (records, high_watermark) = reader.fetch_records(*next, 1..1 << 20, 100).await?;
            for found in records {
                *next = found.offset + 1;
                if left > 0 {
                    left -= 1;
                    say_record(&converted(reader.partition(), found))?;
                }
            }
            anyhow::ensure!(
                *next <= high_watermark,
                "{next} lies beyond the high watermark {high_watermark}"
            );
        }
    }
    Ok(())
}

fn converted(partition: i32, found: rskafka::record::RecordAndOffset) -> Record {
    Record {
        partition,
        offset: found.offset,
        key: found.record.key,
        value: found.record.value,
        headers: found.record.headers.into_iter().map(|(name, value)| (name, Some(value))).collect(),
    }
}
