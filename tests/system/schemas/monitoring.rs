//! What the metrics and the doctor report about the registry.

use super::{Registry, avro, start};
use anyhow::{Context as _, Result};
use cairn_tests::{cluster::Cluster, command_line::CommandLine, doctor::Doctor, tree, waiting::eventually};
use serde_json::Value;
use std::path::Path;
use tokio::task::block_in_place;

fn cairn(cluster: &Cluster, broker: u8) -> Result<CommandLine> {
    Ok(CommandLine::new(env!("CARGO_BIN_EXE_test-cairn"), cluster.broker(broker)?.grpc_address()))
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
    doctor.run_command_of(&doctor.finds("registry-unavailable", "broker 1").await?)?;
    let registry = Registry::at(cluster.broker(1)?.http_address());
    assert_eq!(registry.send("GET /subjects/a/versions", &Value::Null).await?.0, 500);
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
