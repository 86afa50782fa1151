//! The file `fenced`, which keeps a voter from starting after its cluster was recovered without it. See `raft/fencing.rs`.

use crate::{MetadataError, MetadataSetup, raft::codec::types::LogId};
use cairn_base::ids::ClusterId;
use cairn_disk::{Disk, DiskErrorKind, SharedDisk, read_file, replace_file};
use cairn_metadata::Generation;
use cairn_storage::Store;
use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

/// Holds the later generation as a decimal number.
const FILE: &str = "fenced";
const FILE_BYTES_MAX: usize = 64;

/// What a running voter needs to fence itself.
pub(crate) struct Fencing {
    disk: SharedDisk,
    path: PathBuf,
    /// The cluster named in the log at startup. The state machine may not have applied that entry yet.
    pub(in crate::raft) cluster: Option<ClusterId>,
    /// Snapshots that are being fetched.
    pub(in crate::raft) fetches: AtomicUsize,
}

impl Fencing {
    pub(in crate::raft) fn new(setup: &MetadataSetup, cluster: Option<ClusterId>) -> Self {
        Self {
            disk: Arc::clone(&setup.disk),
            path: setup.path.clone(),
            cluster,
            fetches: AtomicUsize::new(0),
        }
    }

    /// Records that the generation `later` fenced this voter, and returns the message for the operator.
    pub(in crate::raft) fn record(&self, store: &Store, later: Generation) -> String {
        let write = || replace_file(&*self.disk, &self.path, FILE, format!("{later}\n").as_bytes());
        if let Err(error) = store.with_reserve(write) {
            tracing::warn!("cannot record that this voter is fenced: {error}");
        }
        fenced_message(&self.path, later)
    }

    /// Whether this voter may be about to be fenced. It starts no election meanwhile.
    pub(in crate::raft) fn is_checking(&self) -> bool {
        self.fetches.load(Ordering::Relaxed) > 0
    }
}

pub(in crate::raft) fn generation_of(last: Option<LogId>) -> Generation {
    Generation::of(last.map_or(0, |last| last.index))
}

/// The generation that fenced this directory, if one did.
pub(in crate::raft) fn fenced_by(
    disk: &dyn Disk,
    directory: &Path,
) -> Result<Option<Generation>, MetadataError> {
    let file = directory.join(FILE);
    let bytes = match read_file(disk, &file, FILE_BYTES_MAX) {
        Err(error) if error.kind == DiskErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    match String::from_utf8_lossy(&bytes).trim().parse() {
        Ok(generation) => Ok(Some(Generation(generation))),
        Err(_) => Err(MetadataError::Damaged { file, detail: "it does not hold a generation".into() }),
    }
}

/// Fails if the directory, whose log ends at `last`, was fenced and has not been recovered since.
pub(in crate::raft) fn check_not_fenced(
    setup: &MetadataSetup,
    last: Option<LogId>,
) -> Result<(), MetadataError> {
    match fenced_by(&*setup.disk, &setup.path)?.filter(|later| *later > generation_of(last)) {
        Some(later) => Err(MetadataError::Quorum(fenced_message(&setup.path, later))),
        None => Ok(()),
    }
}

fn fenced_message(directory: &Path, later: Generation) -> String {
    format!(
        "this voter is fenced: the cluster was recovered without it (generation {later}). Copy its data directory if it may hold \
         records that the recovery lost, then remove {} and start the broker again (docs/operate/lost-quorum.md)",
        directory.display()
    )
}
