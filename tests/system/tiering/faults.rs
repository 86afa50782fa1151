//! Faults of the store, and what `cairn tier status`, the doctor, the metrics and the console report.

use super::{Tiered, expect_records, options, produce, tiered_topic};
use anyhow::{Context as _, Result, ensure};
use cairn_cli::object_server::{ObjectServer, StoreFault};
use cairn_client::NewTopic;
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    doctor::Doctor,
    http::Http,
    tree,
    waiting::eventually,
};
use serde_json::{Value, json};
use std::{fs, time::Duration};
use tokio::task::block_in_place;

/// Each fault with its condition, and with the id and part of the summary of its finding.
const FAULTS: [(StoreFault, &str, &str, &str); 5] = [
    (StoreFault::Down, "down", "tier-stalled", "is down"),
    (StoreFault::Full, "full", "tier-stalled", "is full"),
    (StoreFault::Denied, "denied", "tier-stalled", "denies access"),
    (StoreFault::Slow(Duration::from_millis(1200)), "slow", "tier-slow", "is slow"),
    (StoreFault::Corrupt, "corrupt", "tier-corrupt", "corrupt"),
];

async fn start_with_server() -> Result<(Tiered, ObjectServer)> {
    let fixture = crate::fixture()?;
    let server = ObjectServer::start(fixture.path())?;
    let options = ClusterOptions::of(1)
        .expecting_warnings()
        .argument("--remote-store", server.url())
        .argument("--remote-store-credentials", &server.credentials().to_string_lossy())
        .argument("--remote-upload-interval-ms", "200");
    let cluster = block_in_place(|| Cluster::start(&fixture, &options))?;
    let bucket = fixture.path().join("bucket");
    Ok((Tiered { client: cluster.client().await?, cluster, bucket, fixture }, server))
}

/// Waits until the JSON of `cairn tier status` has these values, each at its JSON pointer.
pub(super) async fn expect_status(tiered: &Tiered, expected: Value) -> Result<Value> {
    eventually("the expected status", async || {
        let status = block_in_place(|| tiered.cairn().run(["tier", "status", "--output", "json"]))?;
        let status = status.expect_code(0)?.json()?;
        for (pointer, value) in expected.as_object().context("not an object")? {
            ensure!(status.pointer(pointer) == Some(value), "{pointer} is not {value} in {status}");
        }
        Ok(Some(status))
    })
    .await
}

pub(super) async fn expect_page(tiered: &Tiered, path: &str, text: &str) -> Result<()> {
    let http = Http::new(tiered.cluster.broker(1)?.http_address(), None);
    eventually(text, async || {
        let page = http.raw(&format!("GET {path}"), "\r\n").await?.bytes().await?;
        Ok(String::from_utf8(page)?.contains(text).then_some(()))
    })
    .await
}

/// Checks that the bundle describes the store, and that neither it nor the broker's output has a key.
fn check_bundle(tiered: &Tiered, server: &ObjectServer) -> Result<()> {
    let directory = tiered.fixture.path();
    let mut text = tiered.cluster.broker(1)?.output();
    let archive = directory.join("bundle.tar.gz");
    let unpacked = directory.join("cairn-bundle");
    tiered.cairn().run(["doctor", "--bundle", &*archive.to_string_lossy()])?.expect_code(1)?;
    tree::unpack(&archive, directory)?;
    for file in tree::files(&unpacked)? {
        text += &fs::read_to_string(unpacked.join(file))?;
    }
    ensure!(text.contains("upload_lag_ms") && text.contains("store_failed"), "the bundle omits the store");
    for (name, key) in
        fs::read_to_string(server.credentials())?.lines().filter_map(|line| line.split_once('='))
    {
        ensure!(!text.contains(key), "{name} has leaked");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn each_store_fault_is_named_and_neither_blocks_producers_nor_skips_records() -> Result<()> {
    let (tiered, server) = start_with_server().await?;
    let client = &tiered.client;
    let doctor = Doctor::new(tiered.cairn());
    expect_status(&tiered, json!({ "/brokers/0/condition": "ok" })).await?;
    // Each fault has its own topic, whose records are not cached yet.
    for (_, topic, ..) in FAULTS {
        client.admin().create_topic(tiered_topic(topic)).await?;
        produce(client, topic, 0, 0..48).await?;
    }
    for (fault, name, id, summary) in FAULTS {
        tiered.wait_remote_only(name, 0, 1).await?;
        server.set_fault(Some(fault));
        produce(client, name, 0, 48..56).await?;
        let diagnose_and_heal = async {
            expect_status(&tiered, json!({ "/brokers/0/condition": name })).await?;
            expect_page(&tiered, "/metrics", &format!("store_condition{{condition=\"{name}\"}} 1")).await?;
            expect_page(&tiered, "/console/tiering", &format!(">{name}</span>")).await?;
            doctor.finds(id, summary).await?;
            if fault == StoreFault::Denied {
                block_in_place(|| check_bundle(&tiered, &server))?;
            }
            let heal = async {
                server.set_fault(None);
                Ok(())
            };
            match fault {
                StoreFault::Slow(_) => doctor.resolve("tier-slow", heal).await,
                StoreFault::Corrupt => doctor.resolve("tier-corrupt", heal).await,
                _ => doctor.resolve("tier-stalled", heal).await,
            }
        };
        tokio::try_join!(Box::pin(expect_records(client, name, 0..56)), Box::pin(diagnose_and_heal))
            .context(name)?;
    }
    expect_status(&tiered, json!({ "/brokers/0/condition": "ok", "/lost_offsets": 0, "/complete": true }))
        .await?;
    Ok(())
}

/// `local` has one replica with three records, and `tiered` has eight uploaded records.
async fn create_two_topics(tiered: &Tiered) -> Result<()> {
    let client = tiered.client.clone();
    let admin = tiered.client.admin();
    admin.create_topic(NewTopic::named("local").partitions(1).replication_factor(1)).await?;
    admin.create_topic(tiered_topic("tiered")).await?;
    produce(&client, "local", 0, 0..3).await?;
    produce(&client, "tiered", 0, 0..8).await?;
    expect_status(tiered, json!({ "/lost_offsets": 3, "/complete": true, "/backup_is_current": true }))
        .await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_lists_the_offsets_that_are_not_uploaded() -> Result<()> {
    let (tiered, server) = start_with_server().await?;
    create_two_topics(&tiered).await?;
    server.set_fault(Some(StoreFault::Down));
    produce(&tiered.client, "tiered", 0, 8..13).await?;
    let expected = json!({
        "/brokers/0/condition": "down",
        "/topics/0/mode": "local",
        "/topics/0/partitions/0/loss": { "start": 0, "end": 3 },
        "/topics/1/partitions/0/loss": { "start": 8, "end": 13 },
    });
    expect_status(&tiered, expected).await?;
    eventually("the text has the offsets", async || {
        let output = block_in_place(|| tiered.cairn().run(["tier", "status", "tiered"]))?;
        let text = output.text()?;
        Ok((text.contains("would lose 5 offsets") && text.contains("offsets 8 to 12")).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn loss_on_an_unreachable_broker_is_unknown() -> Result<()> {
    let mut tiered = Tiered::start(3, &[]).await?;
    create_two_topics(&tiered).await?;
    let owner = tiered.client.admin().describe_topic("local").await?.partitions[0].replicas[0];
    tiered.cluster.kill(owner.try_into()?)?;
    let expected = json!({
        "/complete": false,
        "/topics/0/partitions/0/loss": null,
        "/topics/1/partitions/0/loss": { "start": 8, "end": 8 },
    });
    let status = expect_status(&tiered, expected).await?;
    ensure!(status["unreachable"][owner.to_string()].is_string(), "{status}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn doctor_names_an_empty_mount_point_and_a_pending_adoption() -> Result<()> {
    let mut source = Tiered::start(1, &[]).await?;
    source.client.admin().create_topic(tiered_topic("orders")).await?;
    produce(&source.client, "orders", 0, 0..8).await?;
    let status =
        expect_status(&source, json!({ "/lost_offsets": 0, "/complete": true, "/backup_is_current": true }))
            .await?;

    source.set_store_up(false)?;
    fs::create_dir(&source.bucket)?;
    let mount = async {
        fs::rename(&source.bucket, source.fixture.path().join("mount-point"))?;
        source.set_store_up(true)
    };
    Doctor::new(source.cairn()).resolve("tier-wrong-store", mount).await?;
    source.cluster.kill_all()?;

    let fixture = crate::fixture()?;
    let bucket = source.bucket.clone();
    let cluster = block_in_place(|| Cluster::start(&fixture, &options(1, &bucket)))?;
    let restored = Tiered { client: cluster.client().await?, cluster, bucket, fixture };
    let run =
        |arguments: &[&str]| block_in_place(|| restored.cairn().run(arguments))?.expect_code(0).map(drop);
    expect_status(&restored, json!({ "/brokers/0/condition": "ok" })).await?;
    run(&["cluster", "restore", "--from", status["cluster_id"].as_str().context("no cluster id")?])?;
    expect_status(&restored, json!({ "/pending_adoption": "restored" })).await?;
    Doctor::new(restored.cairn())
        .resolve("tier-not-adopted", async { run(&["tier", "adopt", "--force"]) })
        .await
}
