//! Offline, read-only verification of the files next to the metadata log. Finds damage before a startup depends on
//! them.

use crate::{MetadataError, raft::VoterRecord, snapshot};
use cairn_disk::Disk;
use std::{
    fmt,
    path::{Path, PathBuf},
};

/// The subdirectory of a data directory that holds the metadata store.
pub const METADATA_DIRECTORY: &str = "metadata";

/// A file that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedFile {
    /// The file's path.
    pub file: PathBuf,
    /// What is wrong with it.
    pub detail: String,
}

impl fmt::Display for DamagedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is damaged: {}", self.file.display(), self.detail)
    }
}

impl DamagedFile {
    fn of(error: MetadataError, directory: &Path) -> Self {
        let detail = error.to_string();
        match error {
            MetadataError::Damaged { file, detail } => Self { file, detail },
            MetadataError::NewerFormat { file, .. } => Self { file, detail },
            MetadataError::Disk(error) => Self { file: error.path, detail },
            _ => Self { file: directory.to_path_buf(), detail },
        }
    }
}

/// The result of [`verify`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetadataDamage {
    /// One entry per damaged file.
    pub problems: Vec<DamagedFile>,
    /// Whether the damage prevents a broker from starting on this directory.
    pub prevents_start: bool,
}

/// Verifies both snapshot copies and the voter file. `directory` is the metadata store's directory; a missing directory
/// counts as undamaged.
pub fn verify(disk: &dyn Disk, directory: &Path) -> MetadataDamage {
    let mut damage = MetadataDamage::default();
    let mut record_fatal = |error: MetadataError| {
        damage.problems.push(DamagedFile::of(error, directory));
        damage.prevents_start = true;
    };
    let voter = VoterRecord::read(disk, directory).map_err(&mut record_fatal).ok().flatten();
    let copies = snapshot::read(disk, directory).map_err(&mut record_fatal).unwrap_or_default();
    let has_purged_log = voter.and_then(|voter| voter.purged).is_some_and(|purged| purged.index > 0);
    damage.prevents_start |= has_purged_log && copies.state.is_none();
    damage.problems.extend(copies.problems);
    damage
}
