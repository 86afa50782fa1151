//! Tests of `cairn group delete-offsets` and `Admin::delete_group_offsets`.

use super::{GROUP, PARTITIONS, TIMEOUT, TOPIC, client, fixture, member, produce, start};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{GroupError, NewTopic};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_are_deleted_except_in_subscribed_topics() -> Result<()> {
    let fixture = fixture()?;
    let broker = start(&fixture, None)?;
    let client = client(&broker).await?;
    let admin = client.admin();
    let cairn = fixture.cairn(&broker);
    let delete = |args: &str, code| {
        let args = format!("--output json group delete-offsets {GROUP} {args}");
        tokio::task::block_in_place(|| cairn.run(args.split(' ')))?.expect_code(code).context(args)
    };
    let committed = async |topic: &str| -> Result<Vec<u32>> {
        let offsets = admin.describe_group(GROUP).await?.offsets;
        Ok(offsets.iter().filter(|entry| entry.topic == topic).map(|entry| entry.partition).collect())
    };
    delete("--all-topics", 4)?;
    let unknown = admin.delete_group_offsets(GROUP, [(TOPIC.to_owned(), 0)]).await;
    ensure!(matches!(unknown, Err(GroupError::Unknown { .. })), "{unknown:?}");
    admin.create_topic(NewTopic::named("old").partitions(3)).await?;
    produce(&client, 0, 1).await?;
    let old = (0..3).map(|partition| ("old".to_owned(), partition, 7));
    let current = (0..PARTITIONS).map(|partition| (TOPIC.to_owned(), partition, 0));
    admin.set_group_offsets(GROUP, old.chain(current)).await?;
    let mut consumer = member(&client).build().await?;
    tokio::time::timeout(TIMEOUT, consumer.next_record()).await?.context("open")??;

    ensure!(delete("--topic old --dry-run", 0)?.json_lines()?.len() == 3);
    ensure!(delete("--all-topics", 1)?.errors.contains("subscribed to topic 'shared'"));
    ensure!(delete("--topic old --topic typo", 4)?.errors.contains("no committed offset for topic 'typo'"));
    ensure!(committed("old").await? == [0, 1, 2], "a dry run or a rejected command must delete nothing");

    let deleted = delete("--topic old --partition 1", 0)?.json()?;
    ensure!(deleted["topic"] == "old" && deleted["partition"] == 1 && deleted["offset"] == 7, "{deleted}");
    ensure!(committed("old").await? == [0, 2]);
    // More partitions than a broker accepts in one request.
    let many = (2..20_000).map(|partition| ("old".to_owned(), partition));
    let kept = admin.delete_group_offsets(GROUP, many.chain([(TOPIC.to_owned(), 4)])).await?;
    ensure!(kept == [(TOPIC.to_owned(), 4)], "{kept:?}");
    ensure!(committed("old").await? == [0] && committed(TOPIC).await?.len() == PARTITIONS as usize);

    consumer.close().await?;
    ensure!(delete(&format!("--topic {TOPIC}"), 0)?.json_lines()?.len() == PARTITIONS as usize);
    ensure!(committed(TOPIC).await?.is_empty() && committed("old").await? == [0]);
    ensure!(delete("--all-topics", 0)?.json()?["topic"] == "old");
    delete("--all-topics", 4)?;
    client.close().await;
    Ok(())
}
