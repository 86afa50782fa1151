//! `cairn cluster health` and `cairn cluster status` while brokers stop and start.

use super::{cairn, create_replicated, fixture, start_three};
use anyhow::{Context as _, Result};
use cairn_tests::{cluster::Cluster, command_line::finish};
use std::time::Duration;
use tokio::task::block_in_place;

pub(super) async fn controller(cluster: &Cluster) -> Result<u8> {
    let controller = cluster.client().await?.admin().cluster_status().await?.controller;
    Ok(controller.context("a controller")?.try_into()?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn health_fails_while_a_broker_is_down_and_wait_outlasts_a_cold_start() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = block_in_place(|| start_three(&fixture))?;
    create_replicated(&cluster.client().await?, "orders", 3).await?;
    let cairn = cairn(&cluster, 1)?;
    let healthy = cairn.run(["cluster", "health", "--wait", "50s"])?.expect_code(0)?;
    assert_eq!(healthy.text()?, "healthy: 3 brokers up, 3 partitions in sync\n");

    cluster.stop(3)?;
    let report = cairn.run(["--output", "json", "cluster", "health"])?.expect_code(1)?.json()?;
    assert_eq!(report["healthy"], false);
    assert!(report["problems"].to_string().contains("broker 3"), "{report}");
    let waited = cairn.run(["cluster", "health", "--wait", "1s"])?.expect_code(1)?;
    assert!(waited.errors.contains("not healthy after 1 s"), "{}", waited.errors);

    cluster.kill_all()?;
    cairn.run(["cluster", "health"])?.expect_code(3)?;
    let waiting = cairn.command(["cluster", "health", "--wait", "2m"]).spawn()?;
    tokio::time::sleep(Duration::from_secs(1)).await;
    block_in_place(|| cluster.start_all())?;
    let waited = finish(waiting, b"", Duration::from_secs(130))?.expect_code(0)?;
    assert!(waited.errors.contains("waiting: "), "{}", waited.errors);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_names_no_controller_right_after_the_majority_is_lost() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = block_in_place(|| start_three(&fixture))?;
    cairn(&cluster, 1)?.run(["cluster", "health", "--wait", "50s"])?.expect_code(0)?;
    // The leader is the last to notice: it has no heartbeat to miss.
    let survivor = controller(&cluster).await?;
    for other in (1..=3).filter(|other| *other != survivor) {
        cluster.pause(other, true)?;
    }
    for other in (1..=3).filter(|other| *other != survivor) {
        cluster.kill(other)?;
    }
    let cairn = cairn(&cluster, survivor.into())?;
    let status = cairn.run(["cluster", "status"])?.expect_code(0)?;
    let text = status.text()?;
    assert!(text.contains("controller none") && text.contains("problem: the metadata quorum"), "{text}");
    let report = cairn.run(["--output", "json", "cluster", "health"])?.expect_code(1)?.json()?;
    assert_eq!(report["problems"][0]["kind"], "quorum", "{report}");
    Ok(())
}
