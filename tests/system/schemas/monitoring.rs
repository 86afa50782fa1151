//! What the metrics and the doctor report about the registry, and the repair of a corrupt one.

use super::{Registry, avro, start};
use anyhow::{Context as _, Result};
use cairn_tests::{cluster::Cluster, command_line::CommandLine, doctor::Doctor, tree, waiting::eventually};
use serde_json::{Value, json};
use std::path::Path;
use tokio::task::block_in_place;

fn cairn(cluster: &Cluster, broker: u8) -> Result<CommandLine> {
    Ok(CommandLine::new(crate::programs::cairn(), cluster.broker(broker)?.grpc_address()))
}

/// Flips a bit of the record that contains `text`.
fn corrupt(directory: &Path, text: &str) -> Result<()> {
    let segments =
        tree::files(directory)?.into_iter().filter(|file| file.extension().is_some_and(|kind| kind == "log"));
    let found = segments.map(|file| directory.join(file)).find_map(|path| {
        let position =
            std::fs::read(&path).ok()?.windows(text.len()).position(|bytes| bytes == text.as_bytes())?;
        Some((path, position))
    });
    let (path, position) = found.context("a segment with the record")?;
    tree::flip_bit(&path, position.try_into()?, 0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_count_schemas_and_doctor_explains_a_corrupt_registry() -> Result<()> {
    let fixture = crate::fixture()?;
    let (mut cluster, [registry]) = start(&fixture, &[]).await?;
    for (subject, name) in [("a", "FirstRecord"), ("b", "Second"), ("c", "Second")] {
        registry.register(subject, &avro(name, &[])).await?;
    }
    registry.error("GET /schemas/ids/999", &Value::Null).await?;
    let metrics = String::from_utf8(registry.http.raw("GET /metrics", "\r\n").await?.bytes().await?)?;
    for sample in [
        "cairn_schema_registry_subjects 3\n",
        "cairn_schema_registry_schemas 2\n",
        "api=\"GetSchema\",error=\"NOT_FOUND\"} 1\n",
    ] {
        assert!(metrics.contains(sample), "{sample} is not in {metrics}");
    }

    block_in_place(|| cluster.stop(1))?;
    corrupt(&cluster.data(1)?.join("data"), "FirstRecord")?;
    cluster.set_command(1, cluster.command_of(1)?.expecting_warning("damaged batches are quarantined"))?;
    block_in_place(|| cluster.start_one(1))?;
    let doctor = Doctor::new(cairn(&cluster, 1)?);
    doctor.finds("registry-unavailable", "broker 1").await?;
    let registry = Registry::at(cluster.broker(1)?.http_address());
    assert_eq!(registry.send("GET /subjects/a/versions", &Value::Null).await?.0, 500);
    let repair = async {
        let arguments = ["schema", "repair", "--accept-data-loss"];
        block_in_place(|| cairn(&cluster, 1)?.run(arguments))?.expect_code(0).map(drop)
    };
    doctor.resolve("registry-unavailable", repair).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repair_keeps_intact_schemas_and_reuses_no_id() -> Result<()> {
    let fixture = crate::fixture()?;
    let (mut cluster, [registry]) = start(&fixture, &[]).await?;
    registry.register("kept", &avro("Kept", &[])).await?;
    registry.register("deleted", &avro("Deleted", &[])).await?;
    registry.ok("DELETE /subjects/deleted", &Value::Null).await?;
    let intact = registry.get("/schemas?deleted=true").await?;
    let lost = registry.register("lost", &avro("LostRecord", &[])).await?;
    registry.ok("PUT /config/kept", &json!({"compatibility": "FULL"})).await?;
    block_in_place(|| cluster.stop(1))?;
    corrupt(&cluster.data(1)?.join("data"), "LostRecord")?;
    cluster.set_command(1, cluster.command_of(1)?.expecting_warning("damaged batches are quarantined"))?;
    block_in_place(|| cluster.start_one(1))?;
    let registry = Registry::at(cluster.broker(1)?.http_address());
    let error = eventually("the registry reports the corruption", async || {
        let error = registry.send("GET /subjects", &Value::Null).await?.1.to_string();
        Ok(error.contains("cairn schema repair").then_some(error))
    })
    .await?;
    assert!(!error.contains('/'), "{error}");

    let cairn = cairn(&cluster, 1)?;
    let run = |line: &str, code| block_in_place(|| cairn.run(line.split(' ')))?.expect_code(code);
    run("schema repair", 1)?;
    let repair = "schema repair --accept-data-loss --output json";
    assert_eq!(run(repair, 0)?.json()?, json!({"repaired": true, "lost_offsets": 1}));
    assert_eq!(run(repair, 0)?.json()?["repaired"], false);
    assert_eq!(registry.get("/schemas?deleted=true").await?, intact);

    cluster.kill(1)?;
    block_in_place(|| cluster.start_one(1))?;
    let registry = Registry::at(cluster.broker(1)?.http_address());
    assert_eq!(registry.get("/schemas?deleted=true").await?, intact);
    assert_eq!(registry.get("/config/kept").await?["compatibilityLevel"], "FULL");
    assert!(registry.register("new", &avro("New", &[])).await? > lost);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repair_before_a_restart_loses_nothing() -> Result<()> {
    let fixture = crate::fixture()?;
    let (mut cluster, [_]) = start(&fixture, &[("--scrub-interval-ms", "200")]).await?;
    block_in_place(|| cluster.stop(1))?;
    cluster.set_command(1, cluster.command_of(1)?.expecting_warning("damaged batches are quarantined"))?;
    block_in_place(|| cluster.start_one(1))?;
    let registry = Registry::at(cluster.broker(1)?.http_address());
    let id = registry.register("a", &avro("OnlyRecord", &[])).await?;
    let data = cluster.data(1)?.join("data");
    eventually("the record is in its segment", async || Ok(corrupt(&data, "OnlyRecord").ok())).await?;
    let report = eventually("the repair finds the corruption", async || {
        let report =
            block_in_place(|| cairn(&cluster, 1)?.run(["schema", "repair", "--output", "json"]))?.json()?;
        Ok((report["repaired"] == true).then_some(report))
    })
    .await?;
    assert_eq!(report["lost_offsets"], 0);
    block_in_place(|| cluster.stop(1))?;
    block_in_place(|| cluster.start_one(1))?;
    let registry = Registry::at(cluster.broker(1)?.http_address());
    assert_eq!(registry.get("/subjects/a/versions/1").await?["id"], id);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn doctor_names_the_registry_when_its_brokers_are_down() -> Result<()> {
    let fixture = crate::fixture()?;
    let (mut cluster, [registry, _, _]) = start(&fixture, &[]).await?;
    let path = format!("/schemas/ids/{}", registry.register("a", &avro("A", &[])).await?);
    let schema = registry.get(&path).await?;
    cluster.kill(2)?;
    cluster.kill(3)?;
    eventually("the doctor names the effect and its cause", async || {
        let report = block_in_place(|| cairn(&cluster, 1)?.run(["doctor"]))?;
        let report = report.text()?;
        Ok((report.contains("affected: the schema registry") && report.contains("broker 2 is down"))
            .then_some(()))
    })
    .await?;
    assert_eq!(registry.get(&path).await?, schema);
    Ok(())
}
