//! Queues on a tiered topic whose store is down.

use super::{Tiered, produce, tiered_topic, value};
use crate::queues::{GROUP, TOPIC, configure, expect_counts, join, next};
use anyhow::Result;
use cairn_client::NewTopic;
use cairn_tests::reading::read_all;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::timeout;

const RECORDS: i64 = 80;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queue_waits_for_the_store_and_loses_no_remote_record() -> Result<()> {
    let tiered = Tiered::start(1, &[("--offsets-topic-partitions", "1")]).await?;
    let client = &tiered.client;
    let admin = tiered.client.admin();
    admin.create_topic(tiered_topic(TOPIC)).await?;
    admin.create_topic(NewTopic::named("dead").config("errors.deadletterqueue.group.enable", "true")).await?;
    produce(client, TOPIC, 0, 0..RECORDS).await?;
    tiered.wait_remote_only(TOPIC, 0, RECORDS / 2).await?;
    let settings = [
        ("errors.deadletterqueue.topic.name", "dead"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    configure(client, &settings).await?;

    tiered.set_store_up(false)?;
    let mut queue = join(client).await?;
    let early = timeout(Duration::from_secs(1), queue.next_message()).await;
    assert!(!matches!(early, Ok(Some(Ok(_)))), "the queue skipped to the local records");
    tiered.set_store_up(true)?;

    let mut seen = BTreeSet::new();
    for _ in 0..RECORDS {
        let message = next(&mut queue).await?;
        let offset = message.record().offset;
        assert!(seen.insert(offset) && message.record().value == Some(value(offset)), "offset {offset}");
        if offset == 3 { message.reject().await } else { message.accept().await }?;
    }
    expect_counts(client, [0, 0, 1]).await?;
    assert_eq!(admin.describe_queue(GROUP).await?.partitions[0].lost, 0);
    assert_eq!(read_all(client, "dead").await?[0].value, Some(value(3)));

    // A reset makes the leader open the queue again. Its start is stored, so no search by time may delay a local record.
    queue.close().await;
    admin.alter_queue_settings(GROUP, &[("share.auto.offset.reset", "by_duration:P1D")], &[]).await?;
    admin.reset_queue(GROUP, [(TOPIC.to_owned(), 0, RECORDS)]).await?;
    tiered.set_store_up(false)?;
    produce(client, TOPIC, 0, RECORDS..RECORDS + 1).await?;
    assert_eq!(next(&mut join(client).await?).await?.record().offset, RECORDS);
    Ok(())
}
