//! A copy of a Cairn topic is as old as its source, whatever the producer's timestamps say.

use super::{Pair, TOPIC};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{
    Client, NewTopic, Record,
    link::{Fetch, Partition},
};
use cairn_tests::{mirror::write, waiting::eventually};
use std::time::{Duration, UNIX_EPOCH};

const DAY_MS: i64 = 86_400_000;

async fn arrival_ms(client: &Client) -> Result<i64> {
    let topic_id = client.admin().describe_topic(TOPIC).await?.summary.topic_id;
    let fetches = [Fetch::new(Partition::new(TOPIC, &topic_id, 0), 0)];
    let fetched = client.fetch_batches(&fetches, 1, Duration::from_secs(60)).await.remove(0);
    Ok(fetched.context("no response")??.source.arrival.context("no arrival")?.last_ms)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_timestamps_age_neither_the_copy_nor_what_a_revert_would_delete() -> Result<()> {
    let pair = Pair::start(false).await?;
    let Pair { source, target, .. } = &pair;
    source.admin().create_topic(NewTopic::named(TOPIC).partitions(1)).await?;
    let now_ms = i64::try_from(UNIX_EPOCH.elapsed()?.as_millis())?;
    let producer = source.producer().build().await?;
    for _ in 0..3 {
        producer.send_and_wait(Record::to(TOPIC).value("v").timestamp_ms(now_ms - 10 * DAY_MS)).await?;
    }
    let link = pair.run_link(TOPIC)?;
    pair.wait_for_equal_records().await?;
    let arrivals = [now_ms, arrival_ms(source).await?, arrival_ms(target).await?];
    ensure!(arrivals.is_sorted(), "{arrivals:?}");

    link.kill()?;
    pair.command("promote old orders --force", 0)?;
    source.admin().delete_records(TOPIC, 0, Some(2)).await?;
    let errors = pair.command("revert old orders --dry-run", 1)?.errors;
    ensure!(errors.contains("deletes 2 offsets"), "{errors}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn override_that_would_delete_copies_is_rejected_and_the_link_continues() -> Result<()> {
    let pair = Pair::start(false).await?;
    pair.source.admin().create_topic(NewTopic::named(TOPIC).partitions(1)).await?;
    write(&pair.source, TOPIC, 0..10, 10).await?;
    let link = pair.run_link(TOPIC)?;
    pair.wait_for_equal_records().await?;
    link.kill()?;
    let link = pair.run_link("orders --config retention.ms=1")?;
    let is_rejected = async || Ok(link.output().contains("--config would delete").then_some(()));
    eventually("the link reports the rejection", is_rejected).await?;
    write(&pair.source, TOPIC, 10..20, 10).await?;
    pair.wait_for_equal_records().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn promotion_needs_consent_if_the_copy_has_deleted_unexpired_records() -> Result<()> {
    for uses_kafka in [false, true] {
        let pair = Pair::start(uses_kafka).await?;
        pair.source.admin().create_topic(NewTopic::named(TOPIC).partitions(1)).await?;
        let producer = pair.source.producer().build().await?;
        for _ in 0..3 {
            producer.send_and_wait(Record::to(TOPIC).value("v")).await?;
        }
        let link = pair.run_link(TOPIC)?;
        pair.wait_for_equal_records().await?;
        link.kill()?;
        pair.target.admin().delete_records(TOPIC, 0, Some(2)).await?;
        for option in ["--dry-run", ""] {
            let errors = pair.command(&format!("promote old orders --no-fence {option}"), 1)?.errors;
            ensure!(errors.contains("up to 2 offsets of orders"), "{errors}");
        }
        assert_eq!(pair.result("promote old orders --no-fence --accept-data-loss")?, "promoted");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promotion_stops_before_a_shorter_retention_has_deleted_the_copy() -> Result<()> {
    let pair = Pair::start(false).await?;
    pair.source.admin().create_topic(NewTopic::named(TOPIC).partitions(1)).await?;
    pair.source.producer().build().await?.send_and_wait(Record::to(TOPIC).value("v")).await?;
    let link = pair.run_link("orders --config retention.ms=1")?;
    eventually("the copy has the record", async || {
        let ends = pair.target.admin().list_offsets(TOPIC, &[0], cairn_client::OffsetAt::Latest).await;
        Ok(ends.ok().filter(|ends| ends[0].offset == Some(1)))
    })
    .await?;
    link.kill()?;
    let errors = pair.command("promote old orders --no-fence", 1)?.errors;
    ensure!(errors.contains("up to 1 offsets of orders"), "{errors}");
    Ok(())
}
