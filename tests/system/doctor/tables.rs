//! The findings about tables, with a real worker. `table-lagging` needs ten minutes, and is in `tests/external/doctor/tables.rs`.

use super::run;
use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_tests::{
    command_line::{CommandLine, finish},
    doctor::Doctor,
    waiting::eventually,
};
use std::{fs, time::Duration};
use tokio::task::block_in_place;

/// The table `t` of the topic `in`, in the pool `team`.
struct Scenario {
    cairn: CommandLine,
    doctor: Doctor,
    warehouse: String,
}

impl Scenario {
    fn define_table(&self, format: &str) -> Result<()> {
        let options =
            format!("--from in --to {}/t --format {format} --commit-interval 100ms", self.warehouse);
        run(&self.cairn, &format!("cairn table create t --pool team {options}"))
    }

    fn produce(&self, count: u32, value: &str) -> Result<()> {
        run(&self.cairn, &format!("for _ in $(seq {count}); do echo '{value}'; done | cairn produce in"))
    }

    /// Waits until the table runs and has this many rows. A finding also clears while the table only restarts.
    async fn expect_rows(&self, rows: u64) -> Result<()> {
        eventually("the table has its rows", async || {
            let arguments = ["table", "describe", "t", "--pool", "team", "--output", "json"];
            let table = block_in_place(|| self.cairn.run(arguments))?.json()?;
            ensure!(table["state"] == "running" && table["counters"]["rows"] == rows, "{table}");
            Ok(Some(()))
        })
        .await
    }

    async fn resolve_misfits(&self) -> Result<()> {
        self.produce(10, "not json")?;
        self.expect_rows(13).await?;
        self.doctor.resolve("table-records-failing", async { self.define_table("raw") }).await?;
        self.produce(10, "not json")?;
        self.expect_rows(23).await?;
        self.doctor.finds_nothing().await
    }

    async fn resolve_retention_risk(&self) -> Result<()> {
        run(&self.cairn, "cairn table pause t --pool team")?;
        run(&self.cairn, "cairn topic config in --set retention.ms=1000 --allow-data-loss")?;
        let raise = async { run(&self.cairn, "cairn topic config in --set retention.ms=86400000") };
        self.doctor.resolve("table-retention-risk", raise).await
    }

    /// Deletes two of three records that the paused table lacks.
    async fn resolve_loss(&self) -> Result<()> {
        self.produce(3, "{}")?;
        run(&self.cairn, "cairn topic delete-records in --partition 0 --before 25")?;
        run(&self.cairn, "cairn table resume t --pool team")?;
        self.expect_rows(24).await?;
        self.acknowledge_loss("offsets 23 to 24 were deleted").await?;
        self.expect_rows(24).await
    }

    async fn acknowledge_loss(&self, evidence: &str) -> Result<()> {
        let finding = self.doctor.finds("table-input-lost", "differs from its topic").await?;
        ensure!(finding["evidence"].to_string().contains(evidence), "{finding}");
        let command = finding["advice"].as_str().and_then(|advice| advice.split('`').nth(1));
        let command = command.context("the advice has no command")?;
        self.doctor.resolve("table-input-lost", async { run(&self.cairn, command) }).await
    }

    async fn resolve_stop(&self) -> Result<()> {
        run(&self.cairn, "cairn topic delete in --yes && cairn topic create in --partitions 1")?;
        self.produce(2, "{}")?;
        let finding = self.doctor.finds("table-stopped", "has stopped").await?;
        let error = finding["evidence"][0].as_str().context("no evidence")?;
        let command = error.split('`').find(|part| part.ends_with("--start beginning"));
        let command = command.context("the error has no command for a recreated topic")?;
        self.doctor.resolve("table-stopped", async { run(&self.cairn, command) }).await?;
        self.expect_rows(26).await?;
        self.acknowledge_loss("the topic was replaced").await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn faults_of_tables_are_named_and_resolved() -> Result<()> {
    let fixture = fixture()?;
    let command = fixture.broker().argument("--offsets-topic-partitions=1");
    let broker = block_in_place(|| command.start())?;
    let cairn = fixture.cairn(&broker);
    let doctor = Doctor::new(cairn.clone());
    let lake = tempfile::tempdir()?;
    let warehouse = format!("file://{}", lake.path().display());
    let scenario = Scenario { cairn, doctor, warehouse };
    run(&scenario.cairn, "cairn topic create in --partitions 1")?;
    scenario.produce(3, r#"{"id": 1}"#)?;
    scenario.define_table("json")?;
    // This file keeps the worker from creating the table's folder.
    let obstacle = lake.path().join("t");
    fs::write(&obstacle, "")?;

    // The worker exits when its standard input closes, also if the test fails.
    let mut command = scenario.cairn.command(["function", "worker", "--pool", "team", "--stop-with-stdin"]);
    command.arg("--warehouse").arg(&scenario.warehouse);
    let mut worker = None;
    let start_worker = async {
        worker = Some(command.spawn()?);
        Ok(())
    };
    scenario.doctor.resolve("table-no-worker", start_worker).await?;
    scenario.doctor.resolve("table-failing", async { Ok(fs::remove_file(&obstacle)?) }).await?;
    scenario.expect_rows(3).await?;

    scenario.resolve_misfits().await?;
    scenario.resolve_retention_risk().await?;
    scenario.resolve_loss().await?;
    scenario.resolve_stop().await?;
    scenario.expect_rows(26).await?;
    scenario.doctor.finds_nothing().await?;
    block_in_place(|| finish(worker.context("no worker")?, b"", Duration::from_secs(60)))?.expect_code(0)?;
    Ok(())
}
