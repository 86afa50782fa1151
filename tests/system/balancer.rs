//! The balancer and decommissioning, with real brokers under checked load.

mod growing_cluster;
mod stopped_rebalance;

use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_cli::{
    history::Recorder,
    workload::{self, Workload, WorkloadOptions},
};
use cairn_client::{Client, Compression, NewTopic, Record};
use cairn_tests::{command_line::CommandLine, fixture::check_history, waiting::eventually};
use growing_cluster::{GrowingCluster, json, metric};
use serde_json::json;
use std::time::Duration;
use stopped_rebalance::StoppedRebalance;
use tokio::task::block_in_place;

/// Creates a topic of 30 partitions whose sizes range from one to three times `kib`.
async fn fill(client: &Client, kib: u32) -> Result<()> {
    client.admin().create_topic(NewTopic::named("archive").partitions(30).replication_factor(3)).await?;
    let producer = client.producer().compression(Compression::None).build().await?;
    for partition in 0..30 {
        let mut deliveries = Vec::new();
        for _ in 0..kib * (15 + partition) / 15 / 16 {
            deliveries.push(
                producer.send(Record::to("archive").partition(partition).value(vec![7_u8; 16 << 10])).await?,
            );
        }
        for delivery in deliveries {
            delivery.await?;
        }
    }
    Ok(())
}

async fn start_load(client: &Client, recorder: &Recorder) -> Result<Workload> {
    let options =
        WorkloadOptions { partitions: 10, records_per_second: 200, ..WorkloadOptions::to("orders") };
    client.admin().create_topic(workload::topic(&options).replication_factor(3)).await?;
    let workload = Workload::start(client, options, recorder).await?;
    eventually("acknowledgements", async || Ok((workload.report().acknowledged > 100).then_some(()))).await?;
    Ok(workload)
}

/// Checks the history, and that no client received an error.
async fn finish_load(workload: Workload, recorder: &Recorder) -> Result<()> {
    let report = check_history(workload, recorder).await?;
    ensure!(report.acknowledged == report.sent, "{report:?}");
    ensure!(report.produce_errors.is_empty() && report.group_errors.is_empty(), "{report:?}");
    println!("{} records acknowledged, the slowest in {:?}", report.acknowledged, report.max_ack_latency);
    Ok(())
}

/// Returns the largest distance of a broker's log bytes from the mean, in percent. The brokers report what their stores hold,
/// independently of the balancer.
async fn disk_spread(client: &Client) -> Result<u64> {
    let brokers = client.admin().cluster_status().await?.brokers;
    let used: Vec<u64> = brokers
        .iter()
        .map(|broker| broker.directories.iter().map(|directory| directory.log_bytes).sum())
        .collect();
    let mean = used.iter().sum::<u64>() / used.len() as u64;
    used.iter().map(|bytes| (bytes.abs_diff(mean) * 100).div_ceil(mean.max(1))).max().context("a broker")
}

async fn wait_for_even_disks(client: &Client) -> Result<()> {
    let is_even = async || {
        let spread = disk_spread(client).await?;
        ensure!(spread <= 15, "a broker's disk use is {spread} % from the mean");
        Ok(Some(spread))
    };
    println!("disk use is within {} % of the mean", eventually("even disks", is_even).await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn cluster_grows_from_three_to_five_brokers_and_shrinks_without_a_client_error() -> Result<()> {
    let fixture = fixture()?;
    let recorder = Recorder::default();
    let mut brokers = GrowingCluster::start(&fixture)?;
    let client = brokers.cluster.client().await?;
    let cairn = brokers.cairn();
    fill(&client, 128).await?;
    let workload = start_load(&client, &recorder).await?;
    let rejected = block_in_place(|| cairn.run(["cluster", "decommission", "3"]))?.expect_code(1)?;
    ensure!(rejected.errors.contains("has 3 replicas, but only 2 brokers would remain"), "{rejected:?}");

    // Continuous balancing would race with the dry run.
    json(&cairn, "cluster balancer off")?;
    brokers.grow()?;
    let plan = eventually("a plan for five brokers", async || {
        let plan = json(&cairn, "cluster rebalance --dry-run")?;
        Ok((plan["brokers"][4]["after"]["replicas"].as_u64() > Some(0)).then_some(plan))
    })
    .await?;
    ensure!(
        plan["brokers"][4]["before"]["disk_bytes"] == 0 && plan["copy_bytes"].as_u64() > Some(0),
        "{plan}"
    );
    ensure!(disk_spread(&client).await? == 100, "the dry run moved data");
    let result = json(&cairn, "cluster rebalance")?;
    ensure!(result["state"] == "finished" && result["moves_done"].as_u64() > Some(0), "{result}");
    wait_for_even_disks(&client).await?;

    // The controller is the hardest broker to remove. The first attempt is interrupted after the drain has started.
    let controller = client.admin().cluster_status().await?.controller.context("a controller")?;
    let id = u8::try_from(controller)?;
    ensure!(
        metric(brokers.cluster.broker(id)?, "cairn_recommended_brokers")
            .await?
            .is_some_and(|count| count >= 3)
    );
    json(&cairn, &format!("cluster drain {controller} --no-wait"))?;
    for _ in 0..2 {
        ensure!(json(&cairn, &format!("cluster decommission {controller}"))?["state"] == "removed");
    }
    eventually("four brokers and three voters", async || {
        let status = client.admin().cluster_status().await?;
        let voters: Vec<u32> = status.quorum.voters.iter().map(|voter| voter.broker_id).collect();
        ensure!(
            status.brokers.len() == 4 && voters.len() == 3 && !voters.contains(&controller),
            "{status:?}"
        );
        Ok(Some(()))
    })
    .await?;
    finish_load(workload, &recorder).await?;
    brokers.expect_exit_and_rejected_restart(id).await?;
    block_in_place(|| cairn.run(["cluster", "decommission", "9"]))?.expect_code(4)?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn rebalance_pauses_while_a_broker_is_down_and_survives_the_controller() -> Result<()> {
    let fixture = fixture()?;
    let mut brokers = GrowingCluster::start(&fixture)?;
    let client = brokers.cluster.client().await?;
    let cairn = brokers.cairn();
    let admin = client.admin();
    admin.create_topic(NewTopic::named("orders").partitions(10).replication_factor(3)).await?;
    brokers.grow()?;
    brokers.cluster.kill(3)?;
    let is_paused =
        async || Ok(admin.balancer_status().await?.paused.filter(|reason| reason == "broker 3 is down"));
    eventually("a pause", is_paused).await?;
    eventually("a request", async || Ok(Some(admin.start_rebalance().await?))).await?;
    let rejected = block_in_place(|| cairn.run(["cluster", "rebalance", "--dry-run"]))?.expect_code(1)?;
    ensure!(rejected.errors.contains("broker 3 is down"), "{rejected:?}");
    tokio::time::sleep(Duration::from_secs(1)).await;
    let held = async || {
        Ok::<Vec<u64>, anyhow::Error>(
            admin.cluster_status().await?.brokers.iter().map(|broker| broker.replicas).collect(),
        )
    };
    ensure!(held().await? == [10, 10, 10, 0, 0], "a move started during the pause");
    // This command misses all progress, and then finds a controller that has made no move.
    let mut waiting = StoppedRebalance::start(&cairn)?;

    let controller = u8::try_from(admin.cluster_status().await?.controller.context("a controller")?)?;
    brokers.cluster.kill(controller)?;
    block_in_place(|| brokers.cluster.start_all())?;
    eventually("the end of the rebalance", async || {
        let replicas = held().await?;
        ensure!(replicas == [6; 5], "{replicas:?}");
        Ok((!admin.balancer_status().await?.rebalancing).then_some(()))
    })
    .await?;
    ensure!(admin.events(0).await?.events.iter().any(|event| event.kind == "rebalance_finished"));

    let controller = u8::try_from(admin.cluster_status().await?.controller.context("a controller")?)?;
    brokers.cluster.kill(controller)?;
    let moves = waiting.resume()?;
    // The new brokers have received 12 replicas, at most two of each partition.
    ensure!(moves >= 6, "the command reports {moves} moves");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_survive_a_restart_and_the_recommendation_follows_the_throughput() -> Result<()> {
    let fixture = fixture()?;
    let broker = fixture.small_broker().start()?;
    let cairn = fixture.cairn(&broker);
    produce_a_megabyte(&cairn)?;
    ensure!(json(&cairn, "cluster balancer")?["continuous"] == true, "the default of a new cluster");
    ensure!(metric(&broker, "cairn_recommended_brokers").await? == Some(1));
    ensure!(json(&cairn, "cluster rebalance")?["moves_done"] == 0);
    ensure!(json(&cairn, "cluster balancer off")? == json!({ "continuous": false }));
    json(&cairn, "cluster balancer throughput 1KiB")?;
    ensure!(metric(&broker, "cairn_recommended_brokers").await? > Some(1));
    cairn.run(["cluster", "balancer", "throughput", "0"])?.expect_code(2)?;
    cairn.run(["cluster", "rebalance", "--dry-run", "--cancel"])?.expect_code(2)?;
    ensure!(
        cairn.run(["cluster", "decommission", "1"])?.expect_code(1)?.errors.contains("is the last broker")
    );
    broker.kill()?;
    let broker = fixture.small_broker().start()?;
    let status = json(&fixture.cairn(&broker), "cluster balancer status")?;
    ensure!(status["continuous"] == false && status["broker_bytes_per_second"] == 1024, "{status}");
    Ok(())
}

fn produce_a_megabyte(cairn: &CommandLine) -> Result<()> {
    json(cairn, "topic create orders")?;
    let lines: String = (0..30_000).map(|_| uuid::Uuid::new_v4().to_string() + "\n").collect();
    cairn.run_with_input(["produce", "orders"], lines.as_bytes())?.expect_code(0)?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended scaling"]
async fn continuous_balancing_fills_new_brokers_without_a_client_error() -> Result<()> {
    let fixture = fixture()?;
    let recorder = Recorder::default();
    let mut brokers = GrowingCluster::start(&fixture)?;
    let client = brokers.cluster.client().await?;
    fill(&client, 2048).await?;
    let workload = start_load(&client, &recorder).await?;
    brokers.grow()?;
    let admin = client.admin();
    let grown = std::time::Instant::now();
    let has_event =
        async |kind: &str| Ok(admin.events(0).await?.events.into_iter().find(|event| event.kind == kind));
    tokio::time::sleep(Duration::from_secs(25)).await;
    ensure!(disk_spread(&client).await? == 100, "the imbalance must last for 30 s first");
    eventually("a rebalance", async || has_event("rebalance_started").await).await?;
    let started = grown.elapsed();
    eventually("its end", async || has_event("rebalance_finished").await).await?;
    println!("the rebalance started {started:?} and ended {:?} after the brokers joined", grown.elapsed());
    wait_for_even_disks(&client).await?;
    finish_load(workload, &recorder).await
}
