//! The file in a broker's first data directory that lists its extra directories, and what offline commands do with it.

use super::{
    DIRECTORIES_FILE, DirectoryError,
    small_files::{Lines, read_broker_epoch, read_meta, read_small_file},
};
use crate::{
    Disk, DiskResult,
    checksummed_text::{self, ChecksummedText},
    replace_file,
};
use cairn_base::ids::{BrokerEpoch, DirectoryId};
use std::path::{Path, PathBuf};

/// The format of the file, at every feature level.
const RECORD_FORMAT: u32 = 1;

/// An extra directory that may hold replicas of this broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Remembered {
    /// The absolute path at which the broker last used the directory.
    pub(super) path: PathBuf,
    /// `None` if the directory has been absent or unreadable since the record was first written.
    pub(super) id: Option<DirectoryId>,
    /// The last broker epoch in which the directory was used. A copy with a lower epoch is outdated.
    pub(super) epoch: BrokerEpoch,
}

impl Remembered {
    /// Returns whether the directory with this id, found at `path`, is the remembered one.
    pub(super) fn matches(&self, path: &Path, id: DirectoryId) -> bool {
        self.id.map_or_else(|| self.path == recorded_path(path), |own| own == id)
    }
}

/// The extra directories that a broker remembers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryRecord {
    /// The broker epoch in which the record was written.
    pub(super) epoch: BrokerEpoch,
    pub(super) entries: Vec<Remembered>,
}

/// The extra directories of a stopped broker, as an offline command finds them.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Located {
    /// The directories to read.
    pub present: Vec<PathBuf>,
    /// Remembered paths at which the directory is absent, unreadable or an outdated copy.
    pub missing: Vec<PathBuf>,
}

impl DirectoryRecord {
    /// Reads the record in a first directory. Returns `None` if there is none.
    ///
    /// # Errors
    /// Fails on a disk error, or if the record or the epoch file is corrupt.
    pub fn read(disk: &dyn Disk, first: &Path) -> Result<Option<Self>, DirectoryError> {
        let Some(text) = read_small_file(disk, first, DIRECTORIES_FILE)? else { return Ok(None) };
        let mut record = Self::parse(&first.join(DIRECTORIES_FILE), text)?;
        // A release without the record has run since. It may have rebuilt the replicas of any directory that it lacked.
        if let Some(epoch) = read_broker_epoch(disk, first)?.filter(|epoch| *epoch > record.epoch) {
            record.entries.iter_mut().for_each(|entry| entry.epoch = epoch);
        }
        Ok(Some(record))
    }

    /// A record without directories. In an unformatted first directory, it states that the previous one is lost.
    pub fn empty() -> Self {
        Self { epoch: BrokerEpoch(0), entries: Vec::new() }
    }

    /// Durably replaces the record. The caller holds the lock of the first directory.
    ///
    /// # Errors
    /// Fails on a disk error. The file then has either its old or its new content.
    pub fn write(&self, disk: &dyn Disk, first: &Path) -> DiskResult<()> {
        replace_file(disk, first, DIRECTORIES_FILE, &self.encode())
    }

    /// Returns the remembered paths.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.entries.iter().map(|entry| entry.path.as_path())
    }

    /// Removes the directory that is remembered at `path`. Returns whether there was one.
    pub fn forget(&mut self, path: &Path) -> bool {
        let path = recorded_path(path);
        self.entries.extract_if(.., |entry| entry.path == path).count() > 0
    }

    /// Finds a stopped broker's extra directories: those in `given`, and the other remembered ones at their last paths.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn locate(disk: &dyn Disk, first: &Path, given: &[PathBuf]) -> Result<Located, DirectoryError> {
        let mut located = Located { present: given.to_vec(), missing: Vec::new() };
        for entry in Self::read(disk, first)?.into_iter().flat_map(|record| record.entries) {
            let is_at = |path: &PathBuf| {
                read_meta(disk, path).ok().flatten().is_some_and(|meta| entry.matches(path, meta.directory))
            };
            if given.iter().any(is_at) {
                continue;
            }
            let is_current =
                || read_broker_epoch(disk, &entry.path).is_ok_and(|epoch| epoch >= Some(entry.epoch));
            let list =
                if is_at(&entry.path) && is_current() { &mut located.present } else { &mut located.missing };
            list.push(entry.path);
        }
        Ok(located)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut lines = vec![("broker-epoch", self.epoch.to_string())];
        for entry in &self.entries {
            lines.push(("path", entry.path.display().to_string()));
            lines.extend(entry.id.map(|id| ("directory", id.to_string())));
            lines.push(("last-epoch", entry.epoch.to_string()));
        }
        checksummed_text::encode(DIRECTORIES_FILE, RECORD_FORMAT, &lines)
    }

    pub(super) fn parse(file: &Path, text: ChecksummedText) -> Result<Self, DirectoryError> {
        let mut lines = Lines::new(file, text);
        let mut record = Self { epoch: BrokerEpoch(lines.required("broker-epoch")?), entries: Vec::new() };
        while let Some(path) = lines.optional("path")? {
            let id = lines.optional("directory")?.map(DirectoryId);
            record.entries.push(Remembered { path, id, epoch: BrokerEpoch(lines.required("last-epoch")?) });
        }
        lines.expect_end()?;
        Ok(record)
    }
}

/// Returns a path as the record stores it: absolute, and on one line.
pub(super) fn recorded_path(path: &Path) -> PathBuf {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    absolute.to_string_lossy().replace('\n', "\\n").into()
}
