//! Stores metadata snapshots in two copies, each replaced atomically. The log that a snapshot covers may be deleted only
//! once both copies are durable, so that either copy can be lost. [`cairn_metadata::snapshot`] defines the format.

use crate::{DamagedFile, MetadataError, raft::LogPosition};
use cairn_base::ids::MetadataIndex;
use cairn_disk::{Disk, DiskError, DiskErrorKind, read_file, replace_file};
use cairn_metadata::ClusterState;
use std::path::Path;

pub(crate) use cairn_metadata::snapshot::{HEADER_BYTES, SNAPSHOT_FORMAT, SnapshotDecodeError, frame_file};

/// The two copies, in the metadata directory.
pub(crate) const SNAPSHOT_FILES: [&str; 2] = ["snapshot", "snapshot.copy"];
/// The maximum snapshot size: a few kilobytes for each of the maximum number of partitions.
const SNAPSHOT_BYTES_MAX: usize = 1 << 30;

/// A state and its position in the quorum's log.
pub(crate) type PositionedState = (ClusterState, Option<LogPosition>);

/// Encodes a complete snapshot file.
pub(crate) fn encode(state: &ClusterState, log: Option<&LogPosition>) -> Vec<u8> {
    cairn_metadata::snapshot::encode(state, log)
}

/// Decodes a snapshot file. Safe on arbitrary bytes.
pub(crate) fn decode(file: &[u8]) -> Result<PositionedState, SnapshotDecodeError> {
    cairn_metadata::snapshot::decode(file)
}

/// Replaces both copies, one after the other.
///
/// # Errors
/// A disk error. Existing copies remain, and one of them may be the new version.
pub(crate) fn write(
    disk: &dyn Disk,
    directory: &Path,
    state: &ClusterState,
    log: Option<&LogPosition>,
) -> Result<(), DiskError> {
    let file = encode(state, log);
    SNAPSHOT_FILES.iter().try_for_each(|name| replace_file(disk, directory, name, &file))
}

/// The result of reading both copies.
#[derive(Debug, Default)]
pub(crate) struct SnapshotCopies {
    /// The newest readable copy.
    pub(crate) state: Option<PositionedState>,
    /// Unreadable copies. If `state` is present, the next snapshot repairs them.
    pub(crate) problems: Vec<DamagedFile>,
    /// Whether both copies exist and are at the same position.
    pub(crate) both_current: bool,
}

/// Reads both copies, and reports a missing or damaged one in the result. If neither exists, the result is empty.
///
/// # Errors
/// A newer format, a disk failure.
pub(crate) fn read(disk: &dyn Disk, directory: &Path) -> Result<SnapshotCopies, MetadataError> {
    let mut copies = SnapshotCopies::default();
    let mut indexes = Vec::new();
    for name in SNAPSHOT_FILES {
        let file = directory.join(name);
        let bytes = match read_file(disk, &file, SNAPSHOT_BYTES_MAX) {
            Ok(bytes) => bytes,
            Err(error) if error.kind == DiskErrorKind::NotFound => continue,
            Err(error) => {
                copies.problems.push(DamagedFile { file, detail: error.to_string() });
                continue;
            }
        };
        match decode(&bytes) {
            Ok(decoded) => {
                indexes.push(position_of(&decoded));
                if copies.state.as_ref().is_none_or(|other| position_of(other) < position_of(&decoded)) {
                    copies.state = Some(decoded);
                }
            }
            Err(SnapshotDecodeError::NewerFormat(format)) => {
                return Err(MetadataError::NewerFormat { file, found: format, known: SNAPSHOT_FORMAT });
            }
            Err(SnapshotDecodeError::Damaged(detail)) => {
                copies.problems.push(DamagedFile { file, detail });
            }
        }
    }
    copies.both_current = matches!(indexes.as_slice(), [first, other] if first == other);
    Ok(copies)
}

fn position_of(positioned: &PositionedState) -> (MetadataIndex, u64) {
    let (state, log) = positioned;
    (state.index, log.as_ref().map_or(0, LogPosition::index))
}

#[cfg(test)]
mod tests;
