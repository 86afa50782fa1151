//! Replicas of a tiered partition that are rebuilt from a leader or from the store.

use super::{Tiered, expect_records, produce, tiered_topic};
use anyhow::{Result, ensure};
use cairn_client::LossyElection;
use cairn_tests::{tree, waiting::eventually};
use tokio::task::block_in_place;

/// Waits until all brokers vote and both replicas are in sync. Returns the leader and the follower.
async fn wait_in_sync(tiered: &Tiered) -> Result<(u8, u8)> {
    let poll = async || {
        let partition = tiered.client.admin().describe_topic("t").await?.partitions.remove(0);
        let follower = partition.isr.iter().copied().find(|member| Some(*member) != partition.leader);
        let voters = tiered.client.admin().describe_quorum().await?.voters.len();
        Ok(partition.leader.zip(follower).filter(|_| voters == 3))
    };
    let (leader, follower) = eventually("two replicas are in sync", poll).await?;
    Ok((leader.try_into()?, follower.try_into()?))
}

async fn start() -> Result<Tiered> {
    let tiered = Tiered::start(3, &[]).await?;
    let topic = tiered_topic("t").replication_factor(2).config("min.insync.replicas", "1");
    tiered.client.admin().create_topic(topic).await?;
    Ok(tiered)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn wiped_replica_copies_only_the_local_tail_and_then_serves_everything() -> Result<()> {
    let mut tiered = start().await?;
    produce(&tiered.client, "t", 0, 0..200).await?;
    tiered.wait_remote_only("t", 0, 168).await?;
    let (leader, follower) = wait_in_sync(&tiered).await?;
    block_in_place(|| tiered.cluster.stop(follower))?;
    tiered.cluster.wipe(follower)?;
    tiered.set_store_up(false)?;
    block_in_place(|| tiered.cluster.start_one(follower))?;
    wait_in_sync(&tiered).await?;
    let files = tree::files(&tiered.cluster.data(follower)?.join("data/logs"))?;
    let segments = files.iter().filter(|file| file.extension().is_some_and(|kind| kind == "log")).count();
    ensure!(segments <= 4, "the replica has more than the tail of 13 segments: {files:?}");

    tiered.set_store_up(true)?;
    block_in_place(|| tiered.cairn().run(["cluster", "health", "--wait", "50s"]))?.expect_code(0)?;
    block_in_place(|| tiered.cluster.stop(leader))?;
    produce(&tiered.client, "t", 0, 200..210).await?;
    expect_records(&tiered.client, "t", 0..210).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unclean_election_keeps_every_uploaded_record() -> Result<()> {
    let mut tiered = start().await?;
    produce(&tiered.client, "t", 0, 0..10).await?;
    let (leader, follower) = wait_in_sync(&tiered).await?;
    block_in_place(|| tiered.cluster.stop(follower))?;
    produce(&tiered.client, "t", 0, 10..50).await?;
    tiered.wait_uploaded("t", 0, 50).await?;
    tiered.cluster.kill(leader)?;
    block_in_place(|| tiered.cluster.start_one(follower))?;
    let admin = tiered.client.admin();
    eventually("the outdated replica leads", async || {
        let partition = admin.describe_topic("t").await?.partitions.remove(0);
        let replica = follower.into();
        let partition_epoch = partition.partition_epoch;
        if partition.leader.is_none() {
            let election = LossyElection { topic: "t".into(), partition: 0, replica, partition_epoch };
            admin.elect_leader_and_accept_loss(&election).await?;
        }
        Ok((partition.leader == Some(replica)).then_some(()))
    })
    .await?;
    produce(&tiered.client, "t", 0, 50..60).await?;
    expect_records(&tiered.client, "t", 0..60).await
}
