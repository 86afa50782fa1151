//! Replication throttles, set as Kafka's reassignment tool sets them.

use super::{cairn, eventually, fixture, kafka::connect, start_three};
use anyhow::{Result, ensure};
use cairn_client::{Client, NewTopic, Record};
use cairn_proto::kafka::{
    alter_partition_reassignments::{
        AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
    },
    incremental_alter_configs::{AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest},
};
use cairn_tests::{cluster::Cluster, doctor::Doctor};
use std::time::{Duration, Instant};
use tokio::task::block_in_place;

async fn set_rate(cluster: &Cluster, broker: usize, end: &str, rate: Option<&str>) -> Result<()> {
    let configs = vec![AlterableConfig {
        name: format!("{end}.replication.throttled.rate"),
        config_operation: rate.is_none().into(),
        value: rate.map(Into::into),
    }];
    let resources =
        vec![AlterConfigsResource { resource_type: 4, resource_name: broker.to_string(), configs }];
    let response = connect(cluster, broker)
        .await?
        .call(1, &IncrementalAlterConfigsRequest { resources, validate_only: false })
        .await?;
    ensure!(response.responses[0].error_code.is_none(), "{response:?}");
    Ok(())
}

async fn reassign(cluster: &Cluster, replicas: &[i32]) -> Result<()> {
    let partitions = vec![ReassignablePartition { partition_index: 0, replicas: Some(replicas.into()) }];
    let request = AlterPartitionReassignmentsRequest {
        topics: vec![ReassignableTopic { name: "t".into(), partitions }],
        ..Default::default()
    };
    let response = connect(cluster, 1).await?.call(0, &request).await?;
    ensure!(response.responses[0].partitions[0].error_code.is_none(), "{response:?}");
    Ok(())
}

async fn wait_for_isr(client: &Client, expected: &[u32]) -> Result<()> {
    eventually("the ISR", async || {
        let mut isr = client.admin().describe_topic("t").await?.partitions.remove(0).isr;
        isr.sort_unstable();
        Ok((isr == expected).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn throttle_slows_new_replicas_but_not_producers() -> Result<()> {
    let fixture = fixture()?;
    let cluster = start_three(&fixture)?;
    let client = cluster.client().await?;
    let topic = NewTopic::named("t")
        .partitions(1)
        .replication_factor(1)
        .config("leader.replication.throttled.replicas", "0:1")
        .config("follower.replication.throttled.replicas", "0:2");
    client.admin().create_topic(topic).await?;
    reassign(&cluster, &[1]).await?;
    wait_for_isr(&client, &[1]).await?;
    let producer = client.producer().build().await?;
    for _ in 0..11 {
        producer.send(Record::to("t").value(vec![7; 100_000])).await?.await?;
    }
    set_rate(&cluster, 2, "follower", Some("500000")).await?;
    let started = Instant::now();
    reassign(&cluster, &[1, 2]).await?;
    wait_for_isr(&client, &[1, 2]).await?;
    ensure!(started.elapsed() >= Duration::from_secs(2), "copied in {:?}", started.elapsed());

    set_rate(&cluster, 1, "leader", Some("0")).await?;
    reassign(&cluster, &[1, 2, 3]).await?;
    producer.send(Record::to("t").value(vec![7; 100_000])).await?.await?;
    tokio::time::sleep(Duration::from_secs(1)).await;
    wait_for_isr(&client, &[1, 2]).await?;
    set_rate(&cluster, 1, "leader", None).await?;
    wait_for_isr(&client, &[1, 2, 3]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn health_and_doctor_name_the_throttle_that_pauses_a_catch_up() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = start_three(&fixture)?;
    let client = cluster.client().await?;
    let cairn = cairn(&cluster, 1)?;
    let topic =
        NewTopic::named("t").replication_factor(3).config("follower.replication.throttled.replicas", "0:3");
    client.admin().create_topic(topic).await?;
    set_rate(&cluster, 3, "follower", Some("0")).await?;
    block_in_place(|| cluster.stop(3))?;
    client.producer().build().await?.send(Record::to("t").value("missed")).await?.await?;
    // A replica that was caught up within the last half second is joining the ISR, and no throttle applies to it.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let _third = cluster.command_of(3)?.launch_at(&cluster.addresses()[2])?;
    eventually("the health check names the throttle", async || {
        let output = block_in_place(|| cairn.run(["cluster", "health"]))?;
        Ok(output.text()?.contains("broker 3 cannot catch up (t/0). A replication throttle").then_some(()))
    })
    .await?;
    Doctor::new(cairn).follow_advice("partitions-degraded").await?;
    wait_for_isr(&client, &[1, 2, 3]).await
}
