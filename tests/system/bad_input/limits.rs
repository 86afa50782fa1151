//! Values at a limit are accepted. Values above it are rejected with an error that names the limit.

use super::{TOPIC, TestServer};
use anyhow::{Result, ensure};
use cairn_proto::{
    record::BatchOptions,
    v1::{AlterTopicRequest, CreateTopicRequest, ErrorCode, admin_client::AdminClient},
};
use cairn_tests::wire::{batch, produce, produce_request};

const MIB: usize = 1 << 20;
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
    let largest = send(MIB - FRAMING_BYTES).await?;
    ensure!(largest.error() == ErrorCode::None, "{largest:?}");
    let too_large = send(MIB).await?;
    ensure!(too_large.error() == ErrorCode::BatchTooLarge, "{too_large:?}");
    ensure!(too_large.message.contains("(max.message.bytes)"), "{too_large:?}");

    let mut admin = AdminClient::new(server.channel.clone());
    let max_message_bytes = |bytes: usize| [("max.message.bytes".to_owned(), bytes.to_string())].into();
    let create = CreateTopicRequest {
        name: "larger".into(),
        configs: max_message_bytes(8 * MIB),
        ..Default::default()
    };
    let created = admin.create_topic(create).await?.into_inner();
    ensure!(created.error() == ErrorCode::InvalidConfig, "{created:?}");
    ensure!(created.message.contains("journal-file-bytes-max"), "{created:?}");
    let alter =
        |bytes| AlterTopicRequest { name: TOPIC.into(), set: max_message_bytes(bytes), ..Default::default() };
    let altered = admin.alter_topic(alter(8 * MIB)).await?.into_inner();
    ensure!(altered.error() == ErrorCode::InvalidConfig, "{altered:?}");
    // The maximum that the error message reports must be accepted.
    let max = altered.message.split_whitespace().find_map(|word| word.parse::<usize>().ok());
    let Some(max) = max else { anyhow::bail!("no number: {altered:?}") };
    ensure!((MIB..2 * MIB).contains(&max), "{altered:?}");
    let altered = admin.alter_topic(alter(max)).await?.into_inner();
    ensure!(altered.error() == ErrorCode::None, "{altered:?}");
    let largest = send(max - FRAMING_BYTES).await?;
    ensure!(largest.error() == ErrorCode::None, "{largest:?}");
    server.stop().await
}
