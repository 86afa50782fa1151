//! A lone broker raises its level on a simulated disk that loses power at every call of the raise, or is full.

use super::{
    archive::{self, StoredFile},
    brokers::{LATEST, LOWEST_SERVING, check_level, meta_level},
    content::check_orders,
};
use anyhow::{Context as _, Result, ensure};
use cairn_broker::{
    config::{Config, Listen},
    disk::replace_file,
    node::Node,
};
use cairn_client::Client;
use cairn_sim::faulty_disk::{Call, CrashPolicy, FaultyDisk, Observer, Operation};
use parking_lot::Mutex;
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

const DIRECTORY: &str = "/cairn";

fn disk_with_fixture() -> Result<FaultyDisk> {
    let disk = FaultyDisk::new(1);
    for StoredFile { path, bytes, .. } in archive::read(1, "one-clean")? {
        let path = Path::new(DIRECTORY).join(path);
        let (parent, name) = path.parent().zip(path.file_name()).context("a file")?;
        disk.make_durable_dir(parent)?;
        replace_file(&disk, parent, &name.to_string_lossy(), &bytes)?;
    }
    Ok(disk)
}

async fn start(disk: &FaultyDisk, feature_level_max: u32) -> Result<Node> {
    let config = Config {
        data_dir: DIRECTORY.into(),
        listen_grpc: Listen::At("127.0.0.1:0".into()),
        listen_kafka: Listen::Off,
        listen_internal: Listen::Off,
        listen_http: Listen::Off,
        journal_ring_bytes_max: 8 << 20,
        journal_file_bytes_max: 2 << 20,
        reserve_bytes: 64 << 10,
        feature_level_max,
        ..Config::default()
    };
    Ok(Node::start_on(disk.shared(), config).await?)
}

fn marked_level(disk: &FaultyDisk) -> Result<u32> {
    meta_level(&disk.content(&Path::new(DIRECTORY).join("cairn.meta"))?)
}

/// Checks that the broker is at the latest level and has its records, and stops it.
async fn check_raised(node: Node, disk: &FaultyDisk) -> Result<()> {
    ensure!(marked_level(disk)? == LATEST, "the directory is not marked");
    let client = Client::connect(&node.grpc_address().context("it listens")?.to_string()).await?;
    let (_, status) = client.admin().cluster_status_and_level().await?;
    ensure!(status.level == LATEST, "{status:?}");
    check_orders(&client).await?;
    client.close().await;
    Ok(node.shutdown().await?)
}

/// Collects what a kill and a power cut would leave at each disk call after the broker has registered.
#[derive(Default)]
struct Crashes {
    is_registered: AtomicBool,
    images: Mutex<Vec<(String, FaultyDisk)>>,
}

impl Observer for Crashes {
    fn on_call(&self, disk: &FaultyDisk, call: &Call<'_>) {
        if call.operation == Operation::Rename && call.path.ends_with("broker-epoch.tmp") {
            self.is_registered.store(true, Ordering::Relaxed);
        }
        // Journal files are prepared in the background, with many calls that have no part in the raise.
        let is_background = call.path.to_string_lossy().contains("/data/journal");
        if self.is_registered.load(Ordering::Relaxed) && !is_background {
            let mut random = ChaCha8Rng::seed_from_u64(call.number);
            let killed = disk.kill(&mut random);
            let power_cut = disk.crash(CrashPolicy::NOTHING, &mut random);
            self.images.lock().extend([
                (format!("kill at {call:?}"), killed),
                (format!("power cut at {call:?}"), power_cut),
            ]);
        }
    }
}

async fn recover(disk: &FaultyDisk) -> Result<u32> {
    let marked = marked_level(disk)?;
    if marked == 1 {
        for (path, _) in disk.files().iter().filter(|(path, _)| path.starts_with("/cairn/data")) {
            check_level(1, &StoredFile { broker: 1, path: path.clone(), bytes: disk.content(path)? })?;
        }
    }
    // A marked directory must have the raise in its metadata: with the level held, this start cannot repeat it.
    let feature_level_max = if marked == LATEST { LOWEST_SERVING } else { 0 };
    check_raised(start(disk, feature_level_max).await?, disk).await?;
    Ok(marked)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raise_survives_a_crash_at_every_disk_call() -> Result<()> {
    let disk = disk_with_fixture()?;
    let crashes = Arc::new(Crashes::default());
    disk.set_observer(Some(crashes.clone()));
    let node = start(&disk, 0).await?;
    disk.set_observer(None);
    let last = disk.crash(CrashPolicy::NOTHING, &mut ChaCha8Rng::seed_from_u64(1));
    check_raised(node, &disk).await?;
    ensure!(recover(&last).await? == LATEST, "the mark was not durable when the broker began to listen");

    let images = std::mem::take(&mut *crashes.images.lock());
    let mut marks = Vec::new();
    for (label, image) in images {
        marks.push(recover(&image).await.context(label)?);
    }
    ensure!(marks.contains(&1) && marks.contains(&LATEST), "the crashes did not span the raise: {marks:?}");
    Ok(())
}

/// Fills the disk when the broker begins to replace `cairn.meta`.
#[derive(Default)]
struct DiskFiller(AtomicBool);

impl Observer for DiskFiller {
    fn on_call(&self, disk: &FaultyDisk, call: &Call<'_>) {
        if call.path.ends_with("cairn.meta.tmp") && !self.0.swap(true, Ordering::Relaxed) {
            disk.set_capacity(Some(disk.used_bytes()));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directory_is_marked_on_a_full_disk() -> Result<()> {
    let disk = disk_with_fixture()?;
    let filler = Arc::new(DiskFiller::default());
    disk.set_observer(Some(filler.clone()));
    let node = start(&disk, 0).await?;
    ensure!(filler.0.load(Ordering::Relaxed), "the disk was never filled");
    check_raised(node, &disk).await
}
