//! The directory for the brokers' data and logs: the one that the user chose, or a temporary one that is removed on exit.
//! If `cluster up` is killed, the next run removes the temporary directory that it left behind.

use crate::support::failure::Failure;
use std::{
    fs, io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

const PREFIX: &str = "cairn-cluster-";

/// The data directory. It is removed on drop unless the user chose it.
#[derive(Debug)]
pub(crate) struct DataDirectory {
    path: PathBuf,
    is_kept: bool,
}

impl DataDirectory {
    /// Creates the chosen directory if it is missing, or a temporary one if none was chosen.
    pub(crate) fn at(chosen: Option<&Path>) -> Result<Self, Failure> {
        let temporary = || {
            let parent = std::env::temp_dir();
            remove_orphans(&parent);
            parent.join(format!("{PREFIX}{}", std::process::id()))
        };
        let path = chosen.map_or_else(temporary, Path::to_path_buf);
        let created = fs::DirBuilder::new().recursive(true).create(&path).and_then(|()| path.canonicalize());
        match created {
            Ok(path) => Ok(Self { path, is_kept: chosen.is_some() }),
            Err(error) => Err(Failure::failed(format!("cannot create '{}': {error}", path.display()))),
        }
    }

    /// Creates a temporary directory with a random name. Fails if it exists, so the caller owns everything in it.
    pub(crate) fn create_new(prefix: &str) -> Result<Self, Failure> {
        let path = std::env::temp_dir().join(format!("{prefix}-{:08x}", rand::random::<u32>()));
        match fs::DirBuilder::new().mode(0o700).create(&path).and_then(|()| path.canonicalize()) {
            Ok(path) => Ok(Self { path, is_kept: false }),
            Err(error) => Err(Failure::failed(format!("cannot create '{}': {error}", path.display()))),
        }
    }

    /// Keeps the directory when this value is dropped.
    pub(crate) fn keep(&mut self) {
        self.is_kept = true;
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn is_kept(&self) -> bool {
        self.is_kept
    }
}

impl Drop for DataDirectory {
    fn drop(&mut self) {
        if !self.is_kept {
            // The directory is a temporary one, so anything that cannot be removed now is cleaned up later.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

/// Removes temporary directories whose process has exited. Does nothing if `/proc` is unavailable.
fn remove_orphans(parent: &Path) {
    let _ =
        orphans(parent, Path::new("/proc")).map(|orphans| orphans.iter().try_for_each(fs::remove_dir_all));
}

#[expect(clippy::disallowed_methods, reason = "the directory for temporary files; no broker data")]
fn orphans(parent: &Path, processes: &Path) -> io::Result<Vec<PathBuf>> {
    if !processes.join("self").exists() {
        return Ok(Vec::new());
    }
    let mut orphans = Vec::new();
    for entry in fs::read_dir(parent)? {
        let entry = entry?;
        let name = entry.file_name();
        let process = name.to_str().and_then(|name| name.strip_prefix(PREFIX));
        if process.is_some_and(|id| id.parse::<u32>().is_ok() && !processes.join(id).exists()) {
            orphans.push(entry.path());
        }
    }
    Ok(orphans)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_directories_of_exited_processes_are_orphans() {
        let parent = tempfile::tempdir().unwrap();
        let processes = tempfile::tempdir().unwrap();
        for name in ["cairn-cluster-7", "cairn-cluster-8", "cairn-cluster-x", "other-8"] {
            fs::create_dir(parent.path().join(name)).unwrap();
        }
        assert!(orphans(parent.path(), processes.path()).unwrap().is_empty(), "/proc is unavailable");
        fs::create_dir(processes.path().join("self")).unwrap();
        fs::create_dir(processes.path().join("7")).unwrap();
        let found = orphans(parent.path(), processes.path()).unwrap();
        assert_eq!(found, [parent.path().join("cairn-cluster-8")]);
    }

    #[test]
    fn chosen_directory_is_kept_and_temporary_one_is_removed() {
        let parent = tempfile::tempdir().unwrap();
        let chosen = parent.path().join("a/b");
        drop(DataDirectory::at(Some(&chosen)).unwrap());
        assert!(chosen.exists());
        let temporary = DataDirectory::at(None).unwrap();
        let path = temporary.path().to_owned();
        assert!(path.exists());
        drop(temporary);
        assert!(!path.exists());
    }
}
