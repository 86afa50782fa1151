//! Finds and corrupts a segment in a local broker's data directory. `docs/internals/data-directory.md` describes the layout.

use crate::support::failure::Failure;
use std::{
    fs,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

/// A position in the records of a segment's first batch, just after the batch header of 61 bytes.
const POSITION: u64 = 64;

/// Returns a closed segment that was never repaired. A byte of an active segment might hold no record yet.
pub(super) fn find_closed(data_directory: &Path) -> Option<PathBuf> {
    list(&data_directory.join("data/logs")).into_iter().find_map(|log| oldest_closed(list(&log)))
}

#[expect(clippy::disallowed_methods, reason = "injects a fault from outside the broker")]
fn list(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut paths: Vec<_> = entries.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

/// Chooses among the sorted files of one log. A repaired segment is named `OFFSET.VERSION.log`.
fn oldest_closed(mut files: Vec<PathBuf>) -> Option<PathBuf> {
    files.retain(|file| file.extension().is_some_and(|extension| extension == "log"));
    files.pop();
    files.into_iter().find(|file| file.with_extension("").extension().is_none())
}

/// Inverts one byte in place.
pub(super) fn corrupt(segment: &Path) -> Result<(), Failure> {
    let invert = || {
        let file = fs::OpenOptions::new().read(true).write(true).open(segment)?;
        let mut byte = [0];
        file.read_exact_at(&mut byte, POSITION)?;
        file.write_all_at(&byte.map(|byte: u8| !byte), POSITION)?;
        file.sync_data()
    };
    invert().map_err(|error| Failure::failed(format!("cannot corrupt '{}': {error}", segment.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn active_and_repaired_segments_are_skipped() {
        let choose = |names: &str| oldest_closed(names.split(' ').map(PathBuf::from).collect());
        assert_eq!(choose("00.index 00.log"), None);
        assert_eq!(choose("00.1.log 05.index 05.log 09.log"), Some("05.log".into()));
    }
}
