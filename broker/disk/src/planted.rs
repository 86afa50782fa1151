//! Deliberately faulty disks, built only with the feature `planted-bugs` and never released. One skips syncs, to show
//! that the checkers detect it. The other discards journal writes, to measure the cost of the disk.

use crate::{
    SharedDisk,
    testing::{DiskOp, Hook, HookedDisk},
};
use std::path::Path;

/// The bug to plant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskBug {
    /// `sync_data` reports success without a sync.
    SkipSync,
    /// Discards journal writes and all syncs, so that the broker is CPU-bound. Recovery finds nothing.
    DiscardJournal,
}

impl DiskBug {
    /// Parses a value of the environment variable `CAIRN_PLANTED_BUG`.
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "skip-sync" => Some(Self::SkipSync),
            "discard-journal" => Some(Self::DiscardJournal),
            _ => None,
        }
    }
}

impl Hook for DiskBug {
    fn skips(&self, operation: DiskOp, path: &Path) -> bool {
        let is_journal = || path.extension().is_some_and(|extension| extension == "journal");
        operation == DiskOp::Sync
            || (operation == DiskOp::Write && *self == Self::DiscardJournal && is_journal())
    }
}

/// Creates disks with a bug.
pub struct PlantedDisk;

impl PlantedDisk {
    /// Wraps a disk.
    pub fn shared(inner: SharedDisk, bug: DiskBug) -> SharedDisk {
        HookedDisk::with_hook(inner, bug)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Caching, OpenMode, OsDisk};
    use parking_lot::Mutex;
    use std::sync::Arc;

    #[test]
    fn each_bug_skips_only_its_own_operations() {
        for (bug, name, writes) in [
            (DiskBug::SkipSync, "1.journal", true),
            (DiskBug::DiscardJournal, "1.journal", false),
            (DiskBug::DiscardJournal, "1.log", true),
        ] {
            let directory = tempfile::tempdir().expect("a directory");
            let seen = Arc::new(Mutex::new(Vec::new()));
            let record = Arc::clone(&seen);
            let inner = HookedDisk::shared(OsDisk::shared(), move |operation, _| {
                record.lock().push(operation);
                Ok(())
            });
            let disk = PlantedDisk::shared(inner, bug);
            let file = disk
                .open(&directory.path().join(name), OpenMode::CreateNew, Caching::Buffered)
                .expect("opened");
            file.write_at(0, &[b"data"]).expect("written");
            file.sync_data().expect("synced");
            assert_eq!(seen.lock().contains(&DiskOp::Write), writes, "{bug:?} on {name}");
            assert!(!seen.lock().contains(&DiskOp::Sync), "{bug:?} on {name}");
        }
    }
}
