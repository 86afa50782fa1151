//! A group that is idle for longer than `offsets-retention-ms` keeps its offsets while the log has them.

use anyhow::{Result, ensure};
use cairn_client::{Client, NewTopic, Record};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    waiting::eventually,
};
use std::{collections::BTreeSet, time::Duration};
use tokio::{task::block_in_place, time::sleep};

/// The shortest that a broker accepts.
const RETENTION: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn idle_group_is_deleted_only_after_its_records() -> Result<()> {
    let fixture = crate::fixture()?;
    let options = ClusterOptions::of(3).argument("--offsets-retention-ms", "60s");
    let cluster = block_in_place(|| Cluster::start(&fixture, &options))?;
    let client = Client::connect(cluster.broker(1)?.grpc_address()).await?;
    let admin = client.admin();
    // Each broker leads a partition, so every coordinator needs the others' log starts.
    admin.create_topic(NewTopic::named("t").partitions(3)).await?;
    let producer = client.producer().build().await?;
    for partition in 0..3 {
        for _ in 0..4 {
            producer.send_and_wait(Record::to("t").partition(partition).value("v")).await?;
        }
        let line = format!("topic delete-records t -p {partition} --before 2");
        block_in_place(|| fixture.cairn(cluster.broker(1)?).run(line.split(' ')))?.expect_code(0)?;
    }
    // The last of these groups expires last.
    for (group, offset) in [("behind", 2), ("caught-up", 4), ("overtaken", 1)] {
        admin.set_group_offsets(group, (0..3).map(|partition| ("t".to_owned(), partition, offset))).await?;
    }

    sleep(RETENTION).await;
    let groups = async || {
        anyhow::Ok(BTreeSet::from_iter(admin.list_groups().await?.into_iter().map(|group| group.name)))
    };
    eventually("the overtaken group is deleted", async || {
        Ok((!groups().await?.contains("overtaken")).then_some(()))
    })
    .await?;
    // Every coordinator checks ten times within the retention.
    sleep(RETENTION / 8).await;
    for group in ["behind", "caught-up"] {
        ensure!(admin.describe_group(group).await?.offsets.len() == 3, "{group} has lost offsets");
    }
    Ok(())
}
