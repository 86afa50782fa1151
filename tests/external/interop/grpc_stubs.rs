//! Runs `interop/python/grpc_stubs.py`, which uses the gRPC API through generated stubs, against three brokers.

use super::clients::home;
use anyhow::{Context as _, Result, ensure};
use cairn_tests::cluster::{Cluster, ClusterOptions};
use std::{path::Path, process::Command};

#[test]
fn python_stubs_send_and_read_through_any_broker() -> Result<()> {
    let fixture = crate::fixture()?;
    let cluster = Cluster::start(&fixture, &ClusterOptions::of(3).expecting_warnings())?;
    let output = Command::new(home()?.join("venv/bin/python"))
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("interop/python/grpc_stubs.py"))
        .args([cluster.addresses().join(","), cluster.kafka_addresses().join(",")])
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .output()
        .context("cannot start Python; run tests/interop/install first")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
