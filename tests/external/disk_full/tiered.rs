//! A tiered topic outgrows its broker's disk, although its local retention is unlimited.

use super::{DISK_BYTES, SmallDisk, TOPIC, VALUE_BYTES, Writer};
use anyhow::{Result, ensure};
use cairn_client::{Client, NewTopic};
use cairn_proto::v1::ErrorCode;
use cairn_tests::waiting::eventually;

/// The writer waits for the uploads after this many records, so that their speed does not matter.
const RECORDS_PER_ROUND: usize = 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploaded_segments_are_freed_before_any_write_is_rejected() -> Result<()> {
    let fixture = crate::fixture()?;
    let disk = SmallDisk::mount_at(&fixture.path().join("small-disk"))?;
    let bucket = fixture.path().join("bucket");
    std::fs::create_dir(&bucket)?;
    let command = disk
        .broker(&fixture)
        .argument(format!("--remote-store=file://{}", bucket.display()))
        .argument("--remote-upload-interval-ms=100")
        .expecting_warning("store");
    let broker = tokio::task::block_in_place(|| command.start())?;
    let client = Client::connect(broker.grpc_address()).await?;
    client
        .admin()
        .create_topic(NewTopic::named(TOPIC).partitions(1).config("remote.storage.enable", "true"))
        .await?;
    let mut writer = Writer::new(&broker).await?;
    while writer.acknowledged.len() * VALUE_BYTES < DISK_BYTES {
        for _ in 0..RECORDS_PER_ROUND {
            let reply = writer.write().await?;
            ensure!(reply.error() == ErrorCode::None, "{reply:?}");
        }
        let end = i64::try_from(writer.acknowledged.len())?;
        eventually("the records are uploaded", async || {
            let status = client.admin().tier_status().await?;
            let mut partitions = status.topics.iter().flat_map(|topic| &topic.partitions);
            Ok(partitions.any(|partition| partition.remote_end == Some(end)).then_some(()))
        })
        .await?;
    }
    writer.check_records(0).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_keeps_its_records_once_the_bucket_is_gone() -> Result<()> {
    let fixture = crate::fixture()?;
    let disk = SmallDisk::mount_at(&fixture.path().join("small-disk"))?;
    let bucket = fixture.path().join("bucket");
    std::fs::create_dir(&bucket)?;
    let command = disk
        .broker(&fixture)
        .argument(format!("--remote-store=file://{}", bucket.display()))
        .argument("--remote-upload-interval-ms=100")
        .expecting_warning("");
    let broker = tokio::task::block_in_place(|| command.start())?;
    let client = Client::connect(broker.grpc_address()).await?;
    let topic = NewTopic::named(TOPIC).partitions(1).config("remote.storage.enable", "true");
    client.admin().create_topic(topic.config("segment.bytes", "1048576")).await?;
    let mut writer = Writer::new(&broker).await?;
    for _ in 0..RECORDS_PER_ROUND {
        writer.write().await?;
    }
    eventually("the records are uploaded", async || {
        let status = client.admin().tier_status().await?;
        Ok((status.is_complete() && status.lost_offsets() == 0).then_some(()))
    })
    .await?;

    std::fs::rename(&bucket, fixture.path().join("gone"))?;
    while writer.write().await?.error() == ErrorCode::None {
        ensure!(writer.acknowledged.len() * VALUE_BYTES < DISK_BYTES, "the broker has freed space");
    }
    writer.check_records(0).await
}
