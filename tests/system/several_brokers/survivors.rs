//! Reads and deletions on the brokers that remain after others were killed.

use super::{cairn, create_replicated, eventually, fixture, start_three};
use anyhow::{Context as _, Result, ensure};
use cairn_client::Client;
use cairn_tests::mirror::write;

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
