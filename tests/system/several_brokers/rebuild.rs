//! The cluster restores the replicas of a broker that does not come back.

use super::{eventually, fixture};
use anyhow::Result;
use cairn_client::{NewTopic, Record};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    reading::read_all,
};
use tokio::task::block_in_place;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_of_a_dead_broker_are_rebuilt_on_the_others() -> Result<()> {
    let fixture = fixture()?;
    let mut options = ClusterOptions::of(3).expecting_warnings().argument("--rebuild-after-ms", "3s");
    options.expected_warnings.push("broker_dead".into());
    let mut cluster = block_in_place(|| Cluster::start(&fixture, &options))?;
    let client = cluster.client().await?;
    let admin = client.admin();
    let producer = client.producer().build().await?;
    admin.create_topic(NewTopic::named("orders").partitions(6).replication_factor(2)).await?;
    for number in 0..60 {
        producer.send_and_wait(Record::to("orders").partition(number % 6).value("v")).await?;
    }
    cluster.kill(3)?;
    eventually("brokers 1 and 2 hold every partition", async || {
        let partitions = admin.describe_topic("orders").await?.partitions;
        Ok(partitions
            .iter()
            .all(|partition| partition.isr.len() == 2 && !partition.replicas.contains(&3))
            .then_some(()))
    })
    .await?;
    assert_eq!(read_all(&client, "orders").await?.len(), 60);
    assert!(admin.events(0).await?.events.iter().any(|event| event.kind == "broker_dead"));
    Ok(())
}
