//! This build opens the data directories of each release (`fixtures/level-N`) and raises their level, also if it is killed meanwhile.

use super::{
    archive,
    brokers::{
        Brokers, LATEST, LOWEST_SERVING, Version, check_level, eventually, meta_level, wait_for_level,
        wait_for_output,
    },
    content::{self, BATCHES, cairn},
};
use anyhow::{Result, ensure};
use cairn_client::LevelHold;
use cairn_tests::{http::Http, process::BrokerProcess};
use rustix::process::Signal;
use serde_json::json;
use std::time::{Duration, Instant};
use tokio::task::block_in_place;

/// Takes stopped brokers with the fixtures' content from their level to the latest, and checks the content at each stage.
pub(super) async fn hold_then_raise(brokers: &mut Brokers) -> Result<()> {
    for id in brokers.ids() {
        for directory in brokers.directories(id)? {
            brokers.fixture.verify(&directory)?.expect_code(0)?;
        }
    }
    if brokers.level >= LOWEST_SERVING {
        brokers.start_as(Version::Held)?;
        content::check(brokers, BATCHES).await?;
        check_status_while_held(brokers).await?;
        // A clean stop writes checkpoints, but takes long for the voters that are left without a majority.
        brokers.stop(1)?;
        brokers.kill_all()?;
        archive::cluster_files(brokers)?.iter().try_for_each(|file| check_level(brokers.level, file))?;
    }
    kill_during_startup(brokers, Duration::ZERO).await?;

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

/// Starts all brokers, and kills them `delay` after the first has proposed or applied the raise.
async fn kill_during_startup(brokers: &mut Brokers, delay: Duration) -> Result<()> {
    let ids = brokers.ids();
    let processes = brokers.launch(&ids, Version::Current)?;
    let started = Instant::now();
    let is_raising = |process: &BrokerProcess| {
        let output = process.output();
        ["raising the cluster", "feature_level_raised"].iter().any(|text| output.contains(text))
    };
    while !processes.iter().any(is_raising) {
        ensure!(started.elapsed() < Duration::from_secs(60), "the level did not rise");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    tokio::time::sleep(delay).await;
    kill(processes)
}

fn kill(processes: Vec<BrokerProcess>) -> Result<()> {
    processes.iter().try_for_each(|process| process.signal(Signal::KILL))?;
    processes.into_iter().try_for_each(BrokerProcess::wait_killed)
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

/// Starts two of three brokers of the first release, checks that they wait for the third, and then starts that one.
async fn wait_for_absent_broker(keeps_its_data: bool) -> Result<()> {
    let mut brokers = Brokers::new(1, 3)?;
    archive::restore("three-killed", &brokers)?;
    let waiting = brokers.launch(&[1, 2], Version::Current)?;
    let advice = "from 1 to 5: broker 3 is not connected: start it, or if its data is lost permanently";
    wait_for_output(&waiting, advice).await?;
    let http = Http::new(&brokers.addresses()[0].replace(":9095", ":9644"), None);
    let (code, reason) = http.get("/readyz").await?;
    ensure!(code == 503 && reason.contains("waiting for the feature level"), "{code}: {reason}");
    eventually("the status to name the absent broker", async || {
        let status = block_in_place(|| cairn(&brokers).run(["cluster", "status"]))?;
        let text = String::from_utf8(status.output)? + &status.errors;
        ensure!(text.contains(advice), "{text}");
        Ok(())
    })
    .await?;
    ensure!(meta_level(&std::fs::read(brokers.data(1)?.join("cairn.meta"))?)? == 1, "the level has risen");

    if !keeps_its_data {
        brokers.wipe(3)?;
    }
    block_in_place(|| brokers.start_one(3))?;
    brokers.wait_until_raised().await?;
    content::check(&brokers, BATCHES).await?;
    brokers.kill_all()?;
    kill(waiting)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_cluster_names_an_absent_broker_and_serves_when_it_returns() -> Result<()> {
    wait_for_absent_broker(true).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_cluster_serves_once_a_lost_broker_starts_on_an_empty_directory() -> Result<()> {
    wait_for_absent_broker(false).await
}

/// A paused broker holds the level. When it resumes the controller proposes the raise, and `delay` later all are killed.
async fn kill_during_raise(delay: Duration) -> Result<()> {
    let mut brokers = Brokers::new(LOWEST_SERVING, 3)?;
    archive::restore("three-killed", &brokers)?;
    brokers.set_version(1, Version::Current)?;
    brokers.set_version(2, Version::Current)?;
    brokers.set_version(3, Version::Held)?;
    brokers.start_all()?;
    brokers.pause(1, true)?;
    let client = cairn_client::Client::connect(&brokers.addresses()[1]).await?;
    wait_for_level(&client, LOWEST_SERVING, &[(1, LevelHold::NotRunning), (3, LevelHold::Configured)])
        .await?;
    brokers.kill(3)?;
    brokers.set_version(3, Version::Current)?;
    brokers.start_one(3)?;
    wait_for_level(&client, LOWEST_SERVING, &[(1, LevelHold::NotRunning)]).await?;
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
        let delay = Duration::from_millis(delay_ms);
        kill_during_raise(delay).await?;
        let mut brokers = Brokers::new(1, 3)?;
        archive::restore("three-killed", &brokers)?;
        kill_during_startup(&mut brokers, delay).await?;
        brokers.start_as(Version::Current)?;
        content::check(&brokers, BATCHES).await?;
        brokers.kill_all()?;
    }
    Ok(())
}
