//! Consumer groups fail over to the target without skipping a record.

use super::Site;
use anyhow::{Context as _, Result};
use cairn_client::{NewTopic, OffsetReset};
use cairn_tests::{
    mirror::{numbered, numbers, write},
    reading::read_all,
    waiting::eventually,
};
use std::time::Duration;

/// Commits the source offset of the record with this number.
async fn commit_before(source: &Site, group: &str, number: u64) -> Result<()> {
    let records = read_all(&source.client, "t").await?;
    let index = numbers(&records).iter().position(|found| *found == number).context("the record")?;
    Ok(source.client.admin().set_group_offsets(group, [("t".to_owned(), 0, records[index].offset)]).await?)
}

/// Returns the number of the record that the group would read next on the target.
async fn next_number(target: &Site, group: &str) -> Result<Option<u64>> {
    let committed = target.client.admin().describe_group(group).await?.offsets.pop().context("an offset")?;
    let mut records = read_all(&target.client, "t").await?;
    records.retain(|record| record.offset >= committed.offset);
    Ok(numbers(&records).first().copied())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_continues_on_the_target_at_the_same_record() -> Result<()> {
    let (source, target) = Site::pair(1).await?;
    let mirror = source.mirror_to(&target, "t --groups billing")?;
    // Markers and aborted records make the source's offsets much larger than the target's.
    let mut producer = source.client.producer().transactional("app").build().await?;
    for number in 0..40 {
        let mut transaction = producer.begin();
        transaction.send(numbered("t", number, 10)).await?;
        transaction.flush().await?;
        if number % 2 == 0 { transaction.commit().await? } else { transaction.abort().await? }
    }
    commit_before(&source, "unselected", 30).await?;
    for number in [30, 10, 24] {
        commit_before(&source, "billing", number).await?;
        let followed = async || Ok(next_number(&target, "billing").await?.filter(|next| *next == number));
        eventually("the translated offset", followed).await.with_context(|| mirror.output())?;
    }
    assert!(target.client.admin().describe_group("unselected").await.is_err());

    let member = target.client.consumer().group("billing").topics(["t"]).offset_reset(OffsetReset::None);
    let mut member = member.build().await?;
    for expected in [24, 26, 28] {
        let record = tokio::time::timeout(Duration::from_secs(60), member.next_record()).await?;
        assert_eq!(numbers(&[record.context("a record")??]), [expected]);
    }
    member.commit().await?;
    member.close().await?;
    mirror.kill()?;
    source.copy_to(&target, "t --groups billing", 0).await?;
    assert_eq!(
        next_number(&target, "billing").await?,
        Some(30),
        "the group keeps its progress on the target"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn translated_offset_does_not_pass_a_record_of_another_producer() -> Result<()> {
    let (source, target) = Site::pair(1).await?;
    target.client.admin().create_topic(NewTopic::named("t")).await?;
    write(&source.client, "t", 0..10, 10).await?;
    source.copy_to(&target, "t", 0).await?;
    write(&target.client, "t", 100..101, 10).await?;
    write(&source.client, "t", 10..20, 10).await?;
    commit_before(&source, "billing", 15).await?;
    let mirror = source.copy_to(&target, "t --groups .*", 0).await?;
    assert_eq!(mirror.events("partition_shared").len(), 1);
    assert_eq!(next_number(&target, "billing").await?, Some(100));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_does_not_move_a_group_that_was_rewound_on_the_target() -> Result<()> {
    let (source, target) = Site::pair(1).await?;
    write(&source.client, "t", 0..100, 10).await?;
    commit_before(&source, "billing", 80).await?;
    source.copy_to(&target, "t --groups .*", 0).await?;
    commit_before(&target, "billing", 10).await?;
    // An idle consumer commits the same offset again, so its commit time is the later one.
    for (committed, expected) in [(80, 10), (90, 90)] {
        commit_before(&source, "billing", committed).await?;
        source.copy_to(&target, "t --groups .*", 0).await?;
        assert_eq!(next_number(&target, "billing").await?, Some(expected));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_is_translated_after_one_of_its_topics_is_dropped() -> Result<()> {
    let (source, target) = Site::pair(1).await?;
    source.client.admin().create_topic(NewTopic::named("dropped")).await?;
    write(&source.client, "dropped", 0..10, 10).await?;
    write(&source.client, "t", 0..10, 10).await?;
    source.copy_to(&target, "t dropped", 0).await?;
    target.client.admin().delete_topic("dropped").await?;
    source.client.admin().set_group_offsets("billing", [("dropped".to_owned(), 0, 5)]).await?;
    commit_before(&source, "billing", 7).await?;
    source.copy_to(&target, "t --groups .*", 0).await?;
    assert_eq!(next_number(&target, "billing").await?, Some(7));
    assert_eq!(target.status("")?["topics"][0]["dropped"], true);
    Ok(())
}
