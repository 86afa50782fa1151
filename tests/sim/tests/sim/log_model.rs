//! Random operations on a store against a plain model of its logs, with restarts and clean reopenings in between, on the real
//! file system and on the faulty disk without faults.

use cairn_disk::{OsDisk, SharedDisk};
use cairn_sim::{
    faulty_disk::FaultyDisk,
    seed,
    storage::{Run, Settings, SharedModel, Tolerance},
};
use rand::RngExt;
use std::path::{Path, PathBuf};

/// `faulty_disk` is the faulty disk, if the test may corrupt it.
fn run_workload(disk: SharedDisk, faulty_disk: Option<FaultyDisk>, path: PathBuf, seed: u64, actions: usize) {
    let model = SharedModel::default();
    let settings = Settings::default();
    let mut run =
        Run::open(disk, path, settings, seed, model, Tolerance::Nothing).expect("an empty directory");
    run.faulty_disk = faulty_disk;
    for _ in 0..actions {
        if let Err(error) = run.run_random_action() {
            let last = run.trace.len().saturating_sub(40);
            panic!("{error:#}\nafter {}", run.trace[last..].join(", "));
        }
    }
    run.compare_all().expect("every log is as the model says");
    run.sync().expect("the disk is healthy");
    run.restart().expect("everything durable is there again");
    run.finish().expect("nothing changed under a reader");
}

#[test]
fn store_on_the_real_disk_matches_the_model() {
    let mut random = seed::random();
    for _ in 0..3 {
        let directory = tempfile::tempdir().expect("a temporary directory");
        run_workload(OsDisk::shared(), None, directory.path().join("store"), random.random(), 400);
    }
}

#[test]
fn store_on_the_faulty_disk_matches_the_model() {
    let mut random = seed::random();
    for _ in 0..20 {
        let disk = FaultyDisk::new(random.random());
        disk.make_durable_dir(Path::new("/data")).expect("an empty disk");
        run_workload(disk.shared(), Some(disk), PathBuf::from("/data/store"), random.random(), 1_000);
    }
}
