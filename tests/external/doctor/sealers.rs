//! The findings about sealers, which need a history.

use super::{PARTITIONS, Scenario, TOPIC, options};
use anyhow::{Context as _, Result};
use cairn_tests::{doctor::SteadyLoad, sealer::SealerProcess};
use std::fs;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by .ci/extended doctor"]
async fn sealer_that_stops_lags_and_is_retired() -> Result<()> {
    let scenario = Scenario::start(&options()).await?;
    let doctor = &scenario.doctor;
    let directory = scenario.fixture.path();
    scenario.run(&format!("cairn seal keygen example.com --key '{}/seal.key'", directory.display()))?;
    let start = || SealerProcess::start(&scenario.cairn, directory, &format!("{TOPIC} --dir e"));
    let mut sealer = start()?;
    sealer.wait_for(&format!("partition {}: starting a tree", PARTITIONS - 1)).await?;
    doctor.finds_nothing().await?;

    // The topic is idle.
    sealer.exit_code(true).await?;
    doctor.names_first("sealer-stopped", &[]).await?;
    let restart = async {
        sealer = start()?;
        Ok(())
    };
    doctor.resolve("sealer-stopped", restart).await?;

    let tree = fs::read_dir(directory.join(format!("e/{TOPIC}/0")))?.next().context("no tree")??.path();
    fs::create_dir(tree.join("checkpoint.next"))?;
    let load = SteadyLoad::start(&scenario.client, TOPIC, PARTITIONS, 60).await?;
    doctor.names_first("sealer-lagging", &[]).await?;
    let repair = async {
        sealer.wait_for("cannot write").await?;
        Ok(fs::remove_dir(tree.join("checkpoint.next"))?)
    };
    doctor.resolve("sealer-lagging", repair).await?;
    drop((load, sealer));

    let finding = doctor.finds("sealer-stopped", TOPIC).await?;
    let retire =
        finding["advice"].as_str().and_then(|advice| advice.rsplit('`').nth(1)).context("no command")?;
    scenario.run(retire)?;
    doctor.finds_nothing().await
}
