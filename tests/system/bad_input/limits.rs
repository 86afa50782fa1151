//! Values at a limit are accepted. Values above it are rejected with an error that names the limit.

use super::{TOPIC, TestServer};
use anyhow::{Result, ensure};
use cairn_client::{Client, NewTopic, ProduceError, Record};
use cairn_proto::{
    record::BatchOptions,
    v1::{AlterTopicRequest, ErrorCode, admin_client::AdminClient},
};
use cairn_tests::wire::{batch, produce, produce_request};

const MIB: usize = 1 << 20;
/// Kafka's default `max.message.bytes`.
const DEFAULT_BATCH_BYTES_MAX: usize = 1_048_588;
/// Allowance for the batch header and the record header.
const FRAMING_BYTES: usize = 100;

/// Uses the smallest configurable journal files, like every broker in these tests.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn largest_allowed_batch_fits_the_smallest_journal() -> Result<()> {
    let server = TestServer::start().await?;
    let send = async |value_bytes: usize| {
        let batch = batch(BatchOptions::default(), &[&vec![7; value_bytes]])?;
        produce(&server.channel, produce_request(1, server.topic_id.clone(), batch.into())).await
    };
    let framing_bytes =
        batch(BatchOptions::default(), &[&vec![7; MIB - FRAMING_BYTES]])?.len() - (MIB - FRAMING_BYTES);
    let largest = send(DEFAULT_BATCH_BYTES_MAX - framing_bytes).await?;
    ensure!(largest.error() == ErrorCode::None, "{largest:?}");
    let too_large = send(DEFAULT_BATCH_BYTES_MAX - framing_bytes + 1).await?;
    ensure!(too_large.error() == ErrorCode::BatchTooLarge, "{too_large:?}");
    ensure!(too_large.message.contains("(max.message.bytes)"), "{too_large:?}");

    let mut admin = AdminClient::new(server.channel.clone());
    // The setting may exceed what the journal holds. The journal's limit then applies.
    let set = [("max.message.bytes".to_owned(), (8 * MIB).to_string())].into();
    let altered =
        admin.alter_topic(AlterTopicRequest { name: TOPIC.into(), set, ..Default::default() }).await?;
    ensure!(altered.get_ref().error() == ErrorCode::None, "{altered:?}");
    let rejected = send(3 * MIB).await?;
    ensure!(rejected.error() == ErrorCode::BatchTooLarge, "{rejected:?}");
    ensure!(rejected.message.contains("journal-file-bytes-max"), "{rejected:?}");
    // The maximum that the error message reports must be accepted.
    let numbers = rejected.message.split(|other: char| !other.is_ascii_digit());
    let max = numbers.filter_map(|number| number.parse().ok()).find(|max| (MIB..2 * MIB).contains(max));
    let Some(max) = max else { anyhow::bail!("no limit in the message: {rejected:?}") };
    let largest = send(max - FRAMING_BYTES).await?;
    ensure!(largest.error() == ErrorCode::None, "{largest:?}");
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_get_the_default_batch_limit() -> Result<()> {
    let fixture = crate::fixture()?;
    let broker = fixture.broker().start()?;
    let client = Client::connect(broker.grpc_address()).await?;
    client.admin().create_topic(NewTopic::named("default")).await?;
    let configs = client.admin().describe_topic("default").await?.configs;
    let described = configs.iter().find(|config| config.name == "max.message.bytes");
    assert_eq!(described.map(|config| config.value.clone()), Some(DEFAULT_BATCH_BYTES_MAX.to_string()));
    let producer = client.producer().build().await?;
    let error = producer.send_and_wait(Record::to("default").value(vec![7; 2 * MIB])).await.err();
    assert!(
        matches!(error, Some(ProduceError::RecordTooLarge { limit_bytes: DEFAULT_BATCH_BYTES_MAX, .. })),
        "{error:?}"
    );
    Ok(())
}
