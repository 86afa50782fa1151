//! `cairn security renew` on a running cluster, under load that checks every record.

use super::{Directory, cairn, command_line::as_admin, rollout::Load};
use anyhow::{Context as _, Result, ensure};
use cairn_client::Client;
use cairn_security::authority::StoredAuthority;
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    kafka::KafkaConnection,
    waiting::eventually,
};
use serde_json::{Value, json};
use std::{fs, os::unix::fs::PermissionsExt as _, time::UNIX_EPOCH};
use tokio::task::block_in_place;

/// Makes every certificate and both authorities expire in ten days.
fn age(files: &Directory) -> Result<()> {
    let validity = 0..UNIX_EPOCH.elapsed()?.as_secs() + 10 * 86_400;
    for stem in ["authorities/clients", "authorities/brokers"] {
        let stored =
            StoredAuthority::parse(&files.read(format!("{stem}.pem"))?, &files.read(format!("{stem}.key"))?);
        let authority = stored.and_then(|stored| stored.extended(validity.clone())).context(stem)?;
        for folder in fs::read_dir(&files.0)? {
            for file in fs::read_dir(folder?.path())? {
                let path = file?.path();
                if let Some(aged) = authority.renew(&fs::read_to_string(&path)?, validity.clone()) {
                    fs::write(path, aged.certificate)?;
                }
            }
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn certificates_and_authorities_are_renewed_without_a_client_error() -> Result<()> {
    let fixture = crate::fixture()?;
    let options = ClusterOptions::of(3).expecting_warnings().argument("--offsets-topic-partitions", "3");
    let mut cluster = Cluster::stopped(&fixture, &options)?;
    let hosts = cluster.addresses().join(",").replace(":9095", "");
    let files = Directory::init(fixture.path().join("security"), &["--hosts", &hosts])?;
    age(&files)?;
    // The first renewal misses broker 3.
    let late = fixture.path().join("late");
    fs::rename(files.0.join("broker-3"), &late)?;
    for (id, folder) in (1..).zip([files.0.join("broker-1"), files.0.join("broker-2"), late.clone()]) {
        cluster.set_command(id, cluster.command_of(id)?.argument("--security-dir").argument(folder))?;
    }
    block_in_place(|| cluster.start_all())?;
    let old_trust = files.raw_tls()?;
    let client = Client::builder(cluster.addresses())
        .security(files.login("admin", &files.admin_password()?)?)
        .build()
        .await?;
    let load = Load::start(&client, "events").await?;

    let root = files.0.to_str().context("UTF-8")?;
    let renew = || -> Result<usize> {
        let printed = block_in_place(|| {
            cairn("").run(["security", "renew", root, "--authorities", "--output", "json"])
        })?;
        let report = printed.expect_code(0)?.json()?;
        Ok(report["files"]
            .as_array()
            .context("no files")?
            .iter()
            .filter(|file| file["state"] == "renewed")
            .count())
    };
    // The doctor opens a new connection to each broker, and between each pair of them.
    let address = cluster.addresses().remove(0);
    let doctor_finds = async |expected: Value| {
        eventually("the doctor has the expected findings", async || {
            // A member of the load's group rejoins every five seconds, which is a rebalance storm.
            let ignore = "--ignore=disk-saturated,disk-slow,disk-low,disk-filling,rebalance-storm";
            let arguments = ["doctor", "--output=json", ignore];
            let report = block_in_place(|| as_admin(&files, &address, &arguments))?.json()?;
            let findings = report["findings"].as_array().context("no findings")?;
            let found: Value =
                findings.iter().map(|finding| json!([finding["id"], finding["brokers"]])).collect();
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            ensure!(found == expected, "expected {expected}, but the doctor found {findings:?}");
            Ok(Some(()))
        })
        .await
    };
    doctor_finds(json!([["certificate-expiring", [1, 2, 3]]])).await?;
    assert!(cairn("").run(["security", "renew", root])?.expect_code(1)?.errors.contains("--authorities"));
    assert_eq!([renew()?, renew()?], [11, 0]);
    doctor_finds(json!([["certificate-expiring", [3]]])).await?;
    for address in cluster.kafka_addresses() {
        KafkaConnection::open_tls(&address, old_trust.clone()).await?;
    }

    std::os::unix::fs::symlink(&late, files.0.join("broker-3"))?;
    fs::set_permissions(late.join("server.pem"), fs::Permissions::from_mode(0o640))?;
    assert_eq!(renew()?, 4);
    assert_eq!(fs::metadata(late.join("server.pem"))?.permissions().mode() & 0o777, 0o640);
    block_in_place(|| cluster.stop(3).and_then(|()| cluster.start_one(3)))?;
    doctor_finds(json!([])).await?;
    load.finish().await
}
