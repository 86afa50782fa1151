//! Conformance tests for `Disk` implementations. The same checks run on the real file system, on tmpfs if available,
//! and on the faulty disk. Power-loss behaviour is checked on the faulty disk only.

mod bytes_in_files;
mod crashes;
mod names;

use cairn_disk::{OsDisk, SharedDisk};
use cairn_sim::faulty_disk::FaultyDisk;
use std::path::{Path, PathBuf};

/// A disk and an empty directory on it.
struct Fixture {
    disk: SharedDisk,
    root: PathBuf,
    _temporary: Option<tempfile::TempDir>,
}

impl Fixture {
    fn real(parent: Option<&Path>) -> Self {
        let temporary = match parent {
            Some(parent) => tempfile::tempdir_in(parent),
            None => tempfile::tempdir(),
        }
        .expect("a temporary directory");
        Self { disk: OsDisk::shared(), root: temporary.path().to_path_buf(), _temporary: Some(temporary) }
    }

    fn simulated() -> Self {
        let disk = FaultyDisk::new(1);
        let root = PathBuf::from("/data");
        disk.make_durable_dir(&root).expect("an empty disk takes a directory");
        Self { disk: disk.shared(), root, _temporary: None }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }
}

/// Runs one check on every kind of disk.
fn on_every_disk(check: impl Fn(&Fixture)) {
    check(&Fixture::real(None));
    let memory = Path::new("/dev/shm");
    if memory.is_dir() {
        check(&Fixture::real(Some(memory)));
    }
    check(&Fixture::simulated());
}
