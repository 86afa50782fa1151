//! The order of `cairn.meta` and the store's level.

use super::*;
use crate::{AppendWorkers, CommitDriver, ReplicasOptions, ReplicasSetup};
use cairn_base::{
    clock::SystemClock,
    ids::{BrokerId, DirectoryId},
    levels::FeatureLevel,
};
use cairn_disk::{DataDirectory, OsDisk};
use uuid::Uuid;

/// Makes the first attempt to replace `cairn.meta` fail. Returns the store's level after that attempt.
fn store_level_after_failed_write(mut image: ClusterState) -> FeatureLevel {
    let root = tempfile::tempdir().expect("a directory");
    let disk = OsDisk::shared();
    let path = root.path();
    let open = || {
        let identity = DirectoryId(Uuid::from_u128(1));
        DataDirectory::open_or_create(OsDisk::shared(), path, BrokerId(1), identity).expect("it opens")
    };
    let file = open().level_file();
    let setup = ReplicasSetup {
        disk: OsDisk::shared(),
        path: path.join("data"),
        broker: BrokerId(1),
        options: ReplicasOptions::default(),
        clock: SystemClock::shared(),
        driver: CommitDriver::Stepped,
        workers: AppendWorkers::Inline,
    };
    let (replicas, _) = Replicas::open(setup).expect("it opens");
    image.feature_level = FeatureLevel(2);

    disk.create_dir(&path.join("cairn.meta.tmp")).expect("created");
    record_level(&file, &replicas, &image).expect_err("a directory is in the way");
    assert_eq!(open().meta().level, FeatureLevel::FIRST);
    let after_failure = replicas.level();

    disk.remove_dir(&path.join("cairn.meta.tmp")).expect("removed");
    record_level(&file, &replicas, &image).expect("recorded");
    if after_failure == FeatureLevel::FIRST {
        assert_eq!((open().meta().level, replicas.level()), (FeatureLevel(2), FeatureLevel(2)));
    }
    after_failure
}

#[test]
fn store_keeps_its_level_until_the_directory_is_marked() {
    assert_eq!(store_level_after_failed_write(ClusterState::new()), FeatureLevel::FIRST);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn planted_late_mark_is_caught() {
    let mut image = ClusterState::new();
    image.plant = Some(cairn_metadata::MetadataPlant::DirectoryMarkedLate);
    assert_ne!(store_level_after_failed_write(image), FeatureLevel::FIRST);
}
