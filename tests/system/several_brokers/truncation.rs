//! After an operator accepts the loss of acknowledged records, consumers that had read them resume at the truncation
//! offset and see the records written there since.

use super::{TIMEOUT, eventually, fixture, start_three};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{
    Client, ConsumeError, ConsumedRecord, LossyElection, NewTopic, OutOfRange, Record, StartAt,
};
use cairn_tests::cluster::Cluster;
use std::time::Duration;

async fn write(client: &Client, prefix: &str, count: usize) -> Result<()> {
    let producer = client.producer().build().await?;
    let mut deliveries = Vec::new();
    for number in 0..count {
        deliveries
            .push(producer.send(Record::to("t").partition(0).value(format!("{prefix} {number}"))).await?);
    }
    for delivery in deliveries {
        tokio::time::timeout(TIMEOUT, delivery).await??;
    }
    Ok(())
}

async fn expect_record(
    next: impl AsyncFnOnce() -> Option<Result<ConsumedRecord, ConsumeError>>,
    offset: i64,
    value: &str,
) -> Result<()> {
    let record = tokio::time::timeout(TIMEOUT, next()).await?.context("open")??;
    ensure!(
        record.offset == offset && record.value.as_deref() == Some(value.as_bytes()),
        "{record:?} instead of {value} at {offset}"
    );
    Ok(())
}

/// Truncates the partition to the records that the replica had when it died.
async fn elect_unclean(client: &Client, cluster: &mut Cluster, leader: u8, replica: u8) -> Result<()> {
    cluster.kill(leader)?;
    cluster.start_one(replica)?;
    let partition_epoch = eventually("a partition without a leader", async || {
        let partitions = client.admin().describe_topic("t").await?.partitions;
        let first = partitions.first().context("a partition")?;
        Ok(first.leader.is_none().then_some(first.partition_epoch))
    });
    let replica = u32::from(replica);
    let election =
        LossyElection { topic: "t".into(), partition: 0, replica, partition_epoch: partition_epoch.await? };
    let elected = client.admin().elect_leader_and_accept_loss(&election).await?;
    ensure!(elected.refused.is_none(), "{elected:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumers_resume_at_the_truncation_offset() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = start_three(&fixture)?;
    let client = cluster.client().await?;
    client
        .admin()
        .create_topic(NewTopic::named("t").replication_factor(2).config("min.insync.replicas", "1"))
        .await?;
    write(&client, "kept", 100).await?;
    let leader = super::failover::wait_for_leader(&client, "t").await?;
    let partitions = client.admin().describe_topic("t").await?.partitions;
    let replicas = partitions.first().context("a partition")?.replicas.iter();
    let other = replicas.copied().find(|replica| *replica != u32::from(leader)).context("a follower")?;
    let other = u8::try_from(other)?;
    cluster.kill(other)?;
    write(&client, "lost", 100).await?;

    // The coordinator may be killed before it records that the first member left. That member's session must then
    // expire.
    let session = Duration::from_secs(6);
    let group =
        || client.consumer().group("g").topics(["t"]).manual_commit().session_timeout(session).build();
    let mut member = group().await?;
    let reader =
        client.consumer().assign("t", [0]).from(StartAt::Beginning).out_of_range(OutOfRange::Earliest);
    let mut reader = reader.build().await?;
    for (offset, number) in (0..200).zip((0..100).chain(0..100)) {
        let value = format!("{} {number}", if offset < 100 { "kept" } else { "lost" });
        expect_record(async || member.next_record().await, offset, &value).await?;
        expect_record(async || reader.next_record().await, offset, &value).await?;
    }
    tokio::time::timeout(TIMEOUT, member.commit()).await??;
    member.close().await?;

    elect_unclean(&client, &mut cluster, leader, other).await?;
    // Write more than was lost, so that the committed offset exists again with a different record.
    write(&client, "new", 210).await?;
    let lag = eventually("the group's lag", async || {
        let description = client.admin().describe_group("g").await?;
        Ok(client.admin().group_lag(&description).await?.into_iter().next())
    });
    let lag = lag.await?;
    ensure!((lag.committed, lag.cut_at, lag.records) == (Some(200), Some(100), Some(210)), "{lag:?}");
    let partitions = client.admin().describe_topic("t").await?.partitions;
    let events = &partitions.first().context("a partition")?.loss_events;
    ensure!(events.first().map(|event| event.replica) == Some(u32::from(other)), "{events:?}");
    let mut member = group().await?;
    for (offset, number) in (100..310).zip(0..) {
        let value = format!("new {number}");
        expect_record(async || member.next_record().await, offset, &value).await?;
        expect_record(async || reader.next_record().await, offset, &value).await?;
    }
    tokio::time::timeout(TIMEOUT, member.commit()).await??;
    member.close().await?;
    client.close().await;
    Ok(())
}
