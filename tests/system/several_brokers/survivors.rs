//! Reads and deletions on brokers that are idle, or that remain after others were killed.

use super::{cairn, create_replicated, eventually, fixture, start_three};
use anyhow::{Context as _, Result, ensure};
use cairn_client::Client;
use cairn_tests::mirror::write;
use std::time::Duration;

/// Creates the topic `t` with ten records, and returns its leader.
async fn fill(client: &Client) -> Result<u8> {
    create_replicated(client, "t", 1).await?;
    write(client, "t", 0..10, 1).await?;
    let leader = client.admin().describe_topic("t").await?.partitions[0].leader;
    Ok(u8::try_from(leader.context("no leader")?)?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_running_broker_is_read_from_the_beginning_or_an_offset() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = start_three(&fixture)?;
    let leader = fill(&cluster.client().await?).await?;
    let cairn = cairn(&cluster, usize::from(leader))?;
    (1..=3).filter(|id| *id != leader).try_for_each(|id| cluster.kill(id))?;
    for (line, count) in [("consume t --from beginning -e", 10), ("consume t --from 7 --count 3", 3)] {
        let output = cairn.run(line.split(' '))?.expect_code(0)?;
        assert_eq!(output.text()?.lines().count(), count);
        ensure!(output.errors.contains("no quorum"), "{}", output.errors);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_leader_deletes_all_acknowledged_records() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = start_three(&fixture)?;
    let client = cluster.client().await?;
    cluster.kill(fill(&client).await?)?;
    let admin = client.admin();
    let start =
        eventually("a deletion", async || Ok(Some(admin.delete_records("t", 0, None).await?))).await?;
    assert_eq!(start, 10);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_brokers_remove_a_deleted_topic_before_their_next_retention_check() -> Result<()> {
    let fixture = fixture()?;
    let cluster = start_three(&fixture)?;
    let client = cluster.client().await?;
    fill(&client).await?;
    let logs = || {
        (1..=3).map(|id| Ok(cluster.data(id)?.join("data/logs").read_dir()?.count())).sum::<Result<usize>>()
    };
    // Lets the maintenance threads fall asleep. They wake by themselves after 30 s.
    tokio::time::sleep(Duration::from_secs(3)).await;
    ensure!(logs()? >= 2, "the replicas have no directories");
    client.admin().delete_topic("t").await?;
    let removed = eventually("removed logs", async || Ok((logs()? == 0).then_some(())));
    tokio::time::timeout(Duration::from_secs(20), removed).await.context("a broker kept the log's files")?
}
