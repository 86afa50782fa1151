//! A broker that is paused (SIGSTOP) causes only a delay: the application sees no error, and every record is present
//! exactly once. A consumer that stalls permanently is a failure.

use anyhow::{Result, ensure};
use cairn_cli::{
    history::Recorder,
    workload::{self, Workload, WorkloadOptions},
};
use cairn_client::Client;
use cairn_tests::fixture::{check_history, stop_cleanly};
use rustix::process::Signal;
use std::time::Duration;

const TOPIC: &str = "paused";
const PAUSE: Duration = Duration::from_secs(4);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_broker_causes_only_a_delay() -> Result<()> {
    let fixture = crate::fixture()?;
    let broker = fixture.broker().start()?;
    let client = Client::connect(broker.grpc_address()).await?;
    let options = WorkloadOptions::to(TOPIC);
    client.admin().create_topic(workload::topic(&options)).await?;
    let recorder = Recorder::default();
    let load = Workload::start(&client, options, &recorder).await?;
    for _ in 0..2 {
        tokio::time::sleep(Duration::from_millis(500)).await;
        broker.signal(Signal::STOP)?;
        tokio::time::sleep(Duration::from_millis(300)).await;
        let stopped = recorder.acknowledged();
        tokio::time::sleep(PAUSE).await;
        ensure!(recorder.acknowledged() == stopped, "a stopped broker acknowledged something");
        broker.signal(Signal::CONT)?;
    }
    tokio::time::sleep(Duration::from_millis(500)).await;
    let report = check_history(load, &recorder).await?;
    ensure!(report.produce_errors.is_empty(), "the application saw {:?}", report.produce_errors);
    ensure!(report.max_ack_latency >= PAUSE / 2, "nobody noticed the pause: {report:?}");
    tokio::task::block_in_place(|| stop_cleanly(broker))
}

/// The consumers receive no error, so the checker must detect the stall.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumers_that_stall_before_the_end_fail_the_check() -> Result<()> {
    let fixture = crate::fixture()?;
    let broker = fixture.broker().start()?;
    let client = Client::connect(broker.grpc_address()).await?;
    let options = WorkloadOptions { stall_timeout: Duration::from_secs(2), ..WorkloadOptions::to(TOPIC) };
    client.admin().create_topic(workload::topic(&options)).await?;
    let recorder = Recorder::default();
    let load = Workload::start(&client, options, &recorder).await?;
    tokio::time::sleep(Duration::from_millis(500)).await;
    // Pretend that there are records that no consumer ever receives.
    recorder.record_end(0, 0, i64::MAX / 2);
    let report = load.finish().await?;
    let failed: u64 = report.consume_errors.values().sum();
    ensure!(failed == 3, "two consumers and a group failed, not {failed}: {report:?}");
    tokio::task::block_in_place(|| stop_cleanly(broker))
}
