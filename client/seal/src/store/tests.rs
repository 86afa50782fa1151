//! Checks E1 and E2 with a failure at every disk operation.

#![expect(clippy::disallowed_methods, reason = "evidence is not broker data")]

use super::{faulty_disk::FaultyDisk, *};
use crate::{Cause, Checkpoint, SignedCheckpoint, TileReader, leaf_hash};
use tempfile::TempDir;

struct Fixture {
    dir: TempDir,
    disk: Arc<FaultyDisk>,
    key: Arc<SigningKey>,
}

fn start(partition: u32, first_offset: i64, cause: Cause) -> Start {
    Start { partition, topic_id: "id".into(), first_offset, cause }
}

impl Fixture {
    fn new() -> Self {
        let key = Arc::new(SigningKey::generate("example.com").unwrap());
        // The disk simulates durability, so memory will do.
        let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        Self { dir, disk: Arc::default(), key }
    }

    fn open(&self) -> Result<Store, SealError> {
        let mut store = Store::open(self.disk.clone(), self.key.clone(), self.dir.path(), "t")?;
        store.load().map(|()| store)
    }

    /// Seals more leaves. They differ with `attempt`, as after a truncation, so a forgotten checkpoint would cause a fork.
    fn seal(&self, attempt: u8) -> Result<(), SealError> {
        let mut store = self.open()?;
        let missing = (0..2).filter(|partition| !store.trees.contains_key(partition));
        let starts: Vec<_> = missing.map(|partition| start(partition, 1000, Cause::First)).collect();
        store.start_trees(&starts, u64::from(attempt) * 10)?;
        for count in [3, 300, 1] {
            for tree in store.trees.values_mut() {
                for offset in tree.position()..tree.position() + count {
                    tree.state.epochs.push(offset, epoch_at(offset));
                    tree.push(leaf_hash(format!("{attempt} {offset}").as_bytes()));
                }
            }
            store.publish()?;
            if count == 300 {
                store.start_trees(&[start(1, store.trees[&1].sealed_end(), Cause::Restored)], 0)?;
            }
        }
        Ok(())
    }

    fn checkpoint(&self, tree: &TreeDir) -> Checkpoint {
        tree.read(CHECKPOINT_FILE).unwrap().unwrap().verify(self.key.public_key()).unwrap().clone()
    }

    /// E2: each checkpoint on disk has all its tiles. Returns the trees by origin.
    fn readers(&self) -> BTreeMap<Origin, TileReader> {
        let mut ends = BTreeMap::new();
        let mut readers = BTreeMap::new();
        for tree in list_trees(self.dir.path(), "t").unwrap() {
            let Checkpoint { origin, size, root } = self.checkpoint(&tree);
            let mut reader = TileReader::open(&tree.path, size, &root).unwrap();
            assert!((0..size).step_by(256).all(|index| reader.leaf(index).is_ok()));
            let first = origin.tree.first_offset;
            assert_eq!(ends.insert(tree.partition, first + size.cast_signed()).unwrap_or(1000), first);
            readers.insert(origin, reader);
        }
        readers
    }

    /// E1: every checkpoint that was ever visible is a prefix of its tree.
    fn assert_consistent(&self) {
        let mut readers = self.readers();
        for text in &self.disk.state().published {
            let seen = SignedCheckpoint::parse(text.as_bytes()).unwrap().unverified().clone();
            // A power failure may undo the creation of a tree, whose only checkpoint is then empty.
            if seen.size > 0 {
                assert_eq!(readers.get_mut(&seen.origin).unwrap().root_at(seen.size).unwrap(), seen.root);
            }
        }
    }

    fn assert_epochs_match_checkpoints(&self) {
        for tree in self.open().unwrap().trees.values().filter(|tree| tree.sealed_end() > 1000) {
            assert_eq!(tree.state.epochs.last(), Some(epoch_at(tree.sealed_end() - 1)));
        }
    }
}

fn epoch_at(offset: i64) -> i32 {
    i32::try_from(offset / 200).unwrap()
}

/// A failed operation stands for a kill, and equally for a full disk: the sealer loads its trees again after either. Each failure
/// is followed by none, all or some of the unsynced changes being lost, and by a second failure during the recovery.
#[test]
fn checkpoints_stay_consistent_after_a_failure_at_every_operation() {
    let clean = Fixture::new();
    clean.seal(1).unwrap();
    let operations = clean.disk.state().operations;
    assert!(operations > 50, "{operations}");
    for (fails_at, pattern) in
        (1..=operations + 1).flat_map(|at| (0..5_usize).map(move |pattern| (at, pattern)))
    {
        println!("failure at operation {fails_at}, pattern {pattern}");
        let fixture = Fixture::new();
        let mut random = (fails_at * 5 + pattern) as u64;
        let mut is_lost = || {
            random = random.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(1);
            pattern == 1 || random >> 63 == 1
        };
        fixture.disk.state().fails_at = Some(fails_at);
        assert_eq!(fixture.seal(1).is_err(), fails_at <= operations);
        if matches!(pattern, 1..=3) {
            fixture.disk.lose_power(&mut is_lost);
        }
        fixture.readers();
        fixture.disk.state().fails_at = Some(fails_at.min(operations) + 1 + (fails_at + pattern) % 23);
        fixture.seal(2).unwrap_err();
        if pattern > 0 {
            fixture.disk.lose_power(&mut is_lost);
        }
        fixture.disk.state().fails_at = None;
        fixture.readers();
        fixture.assert_epochs_match_checkpoints();
        fixture.seal(3).unwrap();
        fixture.assert_consistent();
    }
}

#[test]
fn superseded_partial_tiles_are_removed_and_older_checkpoints_stay_readable() {
    let fixture = Fixture::new();
    fixture.seal(1).unwrap();
    let tree = list_trees(fixture.dir.path(), "t").unwrap().remove(0);
    let old = fixture.checkpoint(&tree);
    assert!(tree.path.join("tile/0/001.p/48").exists());
    fixture.seal(2).unwrap();
    assert!(!tree.path.join("tile/0/000.p").exists() && !tree.path.join("tile/0/001.p").exists());
    TileReader::open(&tree.path, old.size, &old.root).unwrap().leaf(old.size - 1).unwrap();

    let mut store = fixture.open().unwrap();
    let before = fixture.disk.state().operations;
    store.publish().unwrap();
    assert_eq!(fixture.disk.state().operations, before, "idle partitions cost no writes");
}

#[test]
fn directory_is_rejected_if_it_is_locked_foreign_newer_or_altered() {
    let mut fixture = Fixture::new();
    fixture.seal(1).unwrap();
    let mut store = fixture.open().unwrap();
    assert!(matches!(fixture.open(), Err(SealError::Locked { .. })));
    store.check_cluster("a").unwrap();
    let tile = store.trees[&0].published.dir.join("tile/0/001.p/48");
    drop(store);
    assert!(fixture.open().unwrap().check_cluster("b").is_err());
    std::fs::write(tile, [0; 48 * 32]).unwrap();
    assert!(matches!(fixture.open(), Err(SealError::Corrupt { .. })));
    fixture.key = Arc::new(SigningKey::generate("example.com").unwrap());
    assert!(matches!(fixture.open(), Err(SealError::WrongKey { .. })));
    std::fs::write(fixture.dir.path().join("t/sealer.json"), r#"{"version":2}"#).unwrap();
    assert!(matches!(fixture.open(), Err(SealError::NewerFormat { version: 2, .. })));
}
