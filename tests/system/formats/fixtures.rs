//! This build opens the data directories of each release (`fixtures/level-N`), holds their level, and raises it.

use super::{
    archive,
    brokers::{Brokers, LATEST, Version, check_level, eventually, wait_for_level},
    content::{self, BATCHES, cairn},
};
use anyhow::{Result, ensure};
use cairn_client::LevelHold;
use serde_json::json;
use std::time::{Duration, Instant};

/// Takes stopped brokers with the fixtures' content from their level to the latest, and checks the content at each stage.
pub(super) async fn hold_then_raise(brokers: &mut Brokers) -> Result<()> {
    for id in brokers.ids() {
        for directory in brokers.directories(id)? {
            brokers.fixture.verify(&directory)?.expect_code(0)?;
        }
    }
    brokers.start_as(Version::Held)?;
    content::check(brokers, BATCHES).await?;
    check_status_while_held(brokers).await?;
    // A clean stop writes checkpoints, but takes long for the voters that are left without a majority.
    brokers.stop(1)?;
    brokers.kill_all()?;
    archive::cluster_files(brokers)?.iter().try_for_each(|file| check_level(brokers.level, file))?;

    brokers.start_as(Version::Current)?;
    if brokers.ids().len() == 1 {
        let status = cairn(brokers).run(["cluster", "status"])?.expect_code(0)?;
        ensure!(
            status.text()?.contains(&format!("\nfeature level {LATEST}\n")),
            "not raised before listening: {}",
            status.text()?
        );
    }
    brokers.wait_until_raised().await?;
    content::check(brokers, BATCHES).await?;
    content::send_batch(brokers, BATCHES).await?;
    brokers.stop(1)?;
    brokers.kill_all()?;

    // The limit does not lower the level, and does not keep a broker from registering.
    brokers.start_as(Version::Held)?;
    brokers.wait_until_raised().await?;
    content::check(brokers, BATCHES + 1).await?;
    brokers.kill_all()
}

async fn check_status_while_held(brokers: &Brokers) -> Result<()> {
    let held_by: Vec<_> =
        brokers.ids().iter().map(|id| json!({ "broker_id": id, "reason": "configured" })).collect();
    eventually("the status of a held level", async || {
        let status = cairn(brokers).run(["--output", "json", "cluster", "status"])?.expect_code(0)?.json()?;
        ensure!(
            status["feature_level"]
                == json!({ "level": brokers.level, "supported": LATEST, "held_by": held_by }),
            "{status}"
        );
        ensure!(!status["problems"].to_string().contains("level"), "{status}");
        let status = cairn(brokers).run(["cluster", "status"])?.expect_code(0)?;
        let line = format!(
            "\nfeature level {}, held below {LATEST} by broker 1 (--feature-level-max)",
            brokers.level
        );
        ensure!(status.text()?.contains(&line), "{}", status.text()?);
        Ok(())
    })
    .await
}

async fn open(level: u32, fixture: &str, count: u8) -> Result<()> {
    let mut brokers = Brokers::new(level, count)?;
    archive::restore(fixture, &brokers)?;
    hold_then_raise(&mut brokers).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_stopped_broker_opens_and_raises() -> Result<()> {
    open(1, "one-clean", 1).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_killed_broker_opens_and_raises() -> Result<()> {
    open(1, "one-killed", 1).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_stopped_brokers_open_and_raise() -> Result<()> {
    open(1, "three-clean", 3).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_killed_brokers_open_and_raise() -> Result<()> {
    open(1, "three-killed", 3).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_stopped_level_2_broker_opens_and_raises() -> Result<()> {
    open(2, "one-clean", 1).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_killed_level_2_broker_opens_and_raises() -> Result<()> {
    open(2, "one-killed", 1).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_stopped_level_2_brokers_open_and_raise() -> Result<()> {
    open(2, "three-clean", 3).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_killed_level_2_brokers_open_and_raise() -> Result<()> {
    open(2, "three-killed", 3).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_killed_level_3_broker_opens_and_raises() -> Result<()> {
    open(3, "one-killed", 1).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_stopped_level_3_brokers_open_and_raise() -> Result<()> {
    open(3, "three-clean", 3).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_killed_level_4_broker_opens_and_raises() -> Result<()> {
    open(4, "one-killed", 1).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_killed_level_4_brokers_open_and_raise() -> Result<()> {
    open(4, "three-killed", 3).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_killed_level_5_broker_opens_and_raises() -> Result<()> {
    open(5, "one-killed", 1).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_killed_level_5_brokers_open_and_raise() -> Result<()> {
    open(5, "three-killed", 3).await
}

/// A paused broker holds the level. When it resumes the controller proposes the raise, and `delay` later all are killed.
async fn kill_during_raise(delay: Duration) -> Result<()> {
    let mut brokers = Brokers::new(1, 3)?;
    archive::restore("three-killed", &brokers)?;
    brokers.set_version(3, Version::Held)?;
    brokers.start_all()?;
    brokers.pause(1, true)?;
    let client = cairn_client::Client::connect(&brokers.addresses()[1]).await?;
    wait_for_level(&client, 1, &[(1, LevelHold::NotRunning), (3, LevelHold::Configured)]).await?;
    brokers.kill(3)?;
    brokers.set_version(3, Version::Current)?;
    brokers.start_one(3)?;
    wait_for_level(&client, 1, &[(1, LevelHold::NotRunning)]).await?;
    client.close().await;

    brokers.pause(1, false)?;
    let resumed = Instant::now();
    let has_proposed =
        |id| brokers.broker(id).is_ok_and(|broker| broker.output().contains("raising the cluster"));
    while !(1..=3).any(has_proposed) {
        ensure!(resumed.elapsed() < Duration::from_secs(60), "no controller proposed the raise");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    tokio::time::sleep(delay).await;
    brokers.kill_all()?;

    brokers.start_as(Version::Current)?;
    brokers.wait_until_raised().await?;
    content::check(&brokers, BATCHES).await?;
    brokers.kill_all()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn absent_broker_holds_the_level_and_raise_survives_a_kill() -> Result<()> {
    kill_during_raise(Duration::ZERO).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended upgrade"]
async fn raise_survives_kills_at_increasing_delays() -> Result<()> {
    for delay_ms in [1, 3, 10, 30, 100] {
        kill_during_raise(Duration::from_millis(delay_ms)).await?;
    }
    Ok(())
}
