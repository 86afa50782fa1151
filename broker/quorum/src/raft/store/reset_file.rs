//! Makes the reset of a voter atomic. [`commit`] writes the new snapshot to the file `recovery`. [`finish`] then replaces the
//! snapshot, the log and the vote, and removes that file last. Every open calls [`finish`] first.

use super::{engine, flushes::Flushes, log_store::offset_of, voter_file::VoterRecord};
use crate::{
    MetadataError, MetadataSetup,
    raft::codec::{
        position::LogPosition,
        types::{NodeId, Vote},
    },
    snapshot,
};
use cairn_base::ids::LogId as StoreLogId;
use cairn_disk::{read_file, replace_file};
use cairn_metadata::ClusterState;
use cairn_storage::DeletionCause;
use std::sync::Arc;

const FILE: &str = "recovery";
const FILE_BYTES_MAX: usize = 1 << 30;

/// Commits a reset to the encoded snapshot `file`.
pub(super) fn commit(setup: &MetadataSetup, file: &[u8]) -> Result<(), MetadataError> {
    // Once the file exists, a state that cannot be decoded would prevent every start.
    decode(setup, file)?;
    replace_file(&*setup.disk, &setup.path, FILE, file)?;
    Ok(())
}

/// Completes a committed reset, if there is one. Every step can be repeated.
pub(super) fn finish(setup: &MetadataSetup, flushes: &Arc<Flushes>) -> Result<(), MetadataError> {
    let disk = &*setup.disk;
    let path = &setup.path;
    if !disk.exists(&path.join(FILE))? {
        return Ok(());
    }
    // The process that renamed the file may have died before the name was durable.
    disk.sync_dir(path)?;
    let (state, position, node) = decode(setup, &read_file(disk, &path.join(FILE), FILE_BYTES_MAX)?)?;
    snapshot::write(disk, path, &state, Some(&position))?;
    let last = position.last();
    let (store, _) = engine::open_store(setup, flushes)?;
    let old_logs = store.log_ids();
    let new_log = old_logs.last().map_or(StoreLogId(1), |newest| newest.next());
    store.create_log(new_log, offset_of(&last).next(), engine::log_options())?;
    for log in old_logs {
        store
            .delete_log(log, DeletionCause::Snapshot)
            .map_err(|error| MetadataError::Quorum(error.to_string()))?;
    }
    store.close()?;
    VoterRecord { node, vote: Some(Vote::new(last.leader_id.term, node)), purged: Some(last) }
        .write(disk, path)?;
    // Last, so that a crash at any earlier step repeats the reset instead of leaving a mix of old and new files.
    disk.remove_file(&path.join(FILE))?;
    Ok(disk.sync_dir(path)?)
}

/// Returns the state, its position in the log, and the only voter.
fn decode(setup: &MetadataSetup, file: &[u8]) -> Result<(ClusterState, LogPosition, NodeId), MetadataError> {
    let damaged = |detail: String| MetadataError::Damaged { file: setup.path.join(FILE), detail };
    let (state, position) = snapshot::decode(file).map_err(|problem| damaged(format!("{problem:?}")))?;
    let node = position.as_ref().and_then(|position| position.members().voter_ids().next());
    let (position, node) = position.zip(node).ok_or_else(|| damaged("it names no voter".into()))?;
    Ok((state, position, node))
}
