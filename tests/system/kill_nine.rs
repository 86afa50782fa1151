//! Repeats `kill -9` under load from the real client. Every acknowledged record must be present exactly once and in
//! order, and the application must see no error. Some kills hit a broker that is still recovering.

use anyhow::{Result, ensure};
use cairn_cli::{
    history::Recorder,
    workload::{self, Workload, WorkloadOptions},
};
use cairn_client::Client;
use cairn_sim::seed;
use cairn_tests::fixture::{check_history, stop_cleanly};
use rand::RngExt as _;
use std::{thread::sleep, time::Duration};

const CYCLES: usize = 50;
const TOPIC: &str = "killed";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_acknowledged_record_outlives_fifty_kills() -> Result<()> {
    let mut random = seed::random();
    let fixture = crate::fixture()?;
    let command = fixture.small_broker();
    let mut broker = command.start_restartable()?;
    let address = broker.grpc_address().to_owned();
    let client = Client::connect(&address).await?;
    let options = WorkloadOptions::to(TOPIC);
    client.admin().create_topic(workload::topic(&options).config("segment.bytes", "1048576")).await?;
    let recorder = Recorder::default();
    let load = Workload::start(&client, options, &recorder).await?;

    let mut cycles_with_progress = 0;
    let mut slowest_start = Duration::ZERO;
    for cycle in 0..CYCLES {
        let before = recorder.acknowledged();
        // Every third incarnation runs for its whole time. The others end soon after their first acknowledgement.
        let mut remaining_ms = random.random_range(20..2000_u64);
        let after_first_ms = if cycle % 3 == 0 { remaining_ms } else { random.random_range(0..300) };
        while remaining_ms >= 20 && recorder.acknowledged() == before {
            tokio::time::sleep(Duration::from_millis(20)).await;
            remaining_ms -= 20;
        }
        tokio::time::sleep(Duration::from_millis(remaining_ms.min(after_first_ms))).await;
        cycles_with_progress += usize::from(recorder.acknowledged() > before);
        broker = tokio::task::block_in_place(|| {
            broker.kill()?;
            if cycle % 5 == 4 {
                command.start_and_kill_after(&address, Duration::from_millis(random.random_range(1..60)))?;
            }
            sleep(Duration::from_millis(random.random_range(0..50)));
            command.start_at(&address)
        })?;
        slowest_start = slowest_start.max(broker.ready_after());
    }
    let report = check_history(load, &recorder).await?;
    println!(
        "{} records acknowledged over {CYCLES} kills; slowest answer {:?}, slowest start {slowest_start:?}",
        report.acknowledged, report.max_ack_latency
    );
    ensure!(report.produce_errors.is_empty(), "the application saw {:?}", report.produce_errors);
    ensure!(cycles_with_progress > CYCLES / 2, "only {cycles_with_progress} cycles saw an acknowledgement");
    tokio::task::block_in_place(|| {
        stop_cleanly(broker)?;
        fixture.verify_clean()
    })
}
