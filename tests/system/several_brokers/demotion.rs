//! `cairn cluster demote`, and what happens to a demoted broker when another one stops.

use super::{TIMEOUT, cairn, create_replicated, eventually, fixture, start_three};
use anyhow::Result;
use cairn_client::{Client, Record};
use cairn_tests::{doctor::Doctor, http::Http};
use futures_util::future::try_join_all;
use tokio::{task::block_in_place, time::timeout};

/// Waits until every partition of `orders` has this ISR.
async fn wait_for_isr(client: &Client, expected: &[u32]) -> Result<()> {
    eventually("the expected ISRs", async || {
        let partitions = client.admin().describe_topic("orders").await?.partitions;
        let is_expected =
            |isr: &[u32]| isr.len() == expected.len() && expected.iter().all(|id| isr.contains(id));
        Ok(partitions.iter().all(|partition| is_expected(&partition.isr)).then_some(()))
    })
    .await
}

async fn write_to_each_partition(client: &Client) -> Result<()> {
    let producer = client.producer().build().await?;
    for partition in 0..3 {
        timeout(TIMEOUT, producer.send(Record::to("orders").partition(partition).value(vec![7; 100])).await?)
            .await??;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn demoted_broker_leaves_the_isrs_and_replaces_a_killed_one() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = block_in_place(|| start_three(&fixture))?;
    let client = cluster.client().await?;
    create_replicated(&client, "orders", 3).await?;
    let cairn = cairn(&cluster, 1)?;
    cairn.run(["cluster", "health", "--wait", "50s"])?.expect_code(0)?;
    cairn.run(["cluster", "demote", "9"])?.expect_code(4)?;
    // Concurrent requests all succeed.
    let admin = client.admin();
    for demote in [true, false] {
        try_join_all((0..8).map(|_| admin.demote_broker(3, demote))).await?;
    }
    let demoted = cairn.run(["--output", "json", "cluster", "demote", "3"])?.expect_code(0)?.json()?;
    assert_eq!(demoted["demoted"], true);
    wait_for_isr(&client, &[1, 2]).await?;
    write_to_each_partition(&client).await?;

    let status = cairn.run(["--output", "json", "cluster", "status"])?.expect_code(0)?.json()?;
    assert_eq!(status["brokers"][2]["state"], "demoted", "{status}");
    assert_eq!(status["brokers"][2]["leads"], 0, "{status}");
    cairn.run(["cluster", "health"])?.expect_code(1)?;
    let doctor = Doctor::new(cairn.clone());
    doctor.finds("broker-demoted", "broker 3").await?;
    let (code, body) = Http::new(cluster.broker(1)?.http_address(), None).get("/safe-to-stop").await?;
    assert!(code == 503 && body.contains("cairn cluster demote 3 --cancel"), "{code} {body}");

    let (_, metrics) = Http::new(cluster.broker(1)?.http_address(), None).get("/metrics").await?;
    assert!(metrics.contains("cairn_broker_demoted{broker=\"3\"} 1\n"), "{metrics}");

    cluster.kill(2)?;
    wait_for_isr(&client, &[1, 3]).await?;
    write_to_each_partition(&client).await?;
    block_in_place(|| cluster.start_one(2))?;
    wait_for_isr(&client, &[1, 2]).await?;

    doctor.follow_advice("broker-demoted").await?;
    wait_for_isr(&client, &[1, 2, 3]).await?;
    cairn.run(["cluster", "health", "--wait", "50s"])?.expect_code(0)?;
    Ok(())
}
