//! Replaces a stopped voter's metadata with a recovered state, of which it is the only voter.
//!
//! The voter gets a new node id, so it rejects every Raft message of the old quorum. Each of the other voters gets a *seat*: a
//! learner with a placeholder node id. A broker with a seat may take a vote when it returns with an empty directory.
//!
//! The reset is atomic. It is committed by writing the new snapshot to the file `recovery`. [`finish`] then replaces the snapshot,
//! the log and the vote, and removes that file last. Every open calls [`finish`] first.

use super::{
    flushes::Flushes,
    log_store::offset_of,
    open::{self, StoredState},
    voter_file::VoterRecord,
};
use crate::{
    MetadataError, MetadataSetup, Voter,
    raft::{
        codec::{
            position::LogPosition,
            types::{Membership, NodeId, StoredMembership, Vote, log_id},
        },
        fencing,
    },
    snapshot,
};
use cairn_base::ids::{BrokerId, LogId as StoreLogId};
use cairn_disk::{read_file, replace_file};
use cairn_metadata::{ClusterState, Generation};
use cairn_storage::DeletionCause;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::sync::watch;

const FILE: &str = "recovery";
const FILE_BYTES_MAX: usize = 1 << 30;

/// The placeholder node id of a broker's seat. Real node ids are random.
pub(in crate::raft) fn reserved_node_id(broker: BrokerId) -> NodeId {
    u64::from(broker.get()) + 1
}

/// What a stopped voter's metadata directory holds.
pub(crate) struct StoredQuorum {
    /// The state after every entry of the log. The voter cannot know which of the last ones were committed.
    pub(crate) state: ClusterState,
    /// The voters and the brokers with a seat, ordered by broker id.
    pub(crate) voters: Vec<Voter>,
    /// The later generation that fenced this directory, if any.
    pub(crate) fenced_by: Option<Generation>,
    /// The highest term that the voter has seen.
    term: u64,
}

/// Opens the directory without joining a quorum, and closes it again.
pub(crate) fn read(setup: &MetadataSetup) -> Result<StoredQuorum, MetadataError> {
    let StoredState { log, replayed, .. } =
        open::load(setup, &Arc::new(Flushes::new(watch::Sender::new(None))))?;
    let terms =
        [log.record().vote.map(|vote| vote.leader_id.term), replayed.last.map(|last| last.leader_id.term)];
    log.close()?;
    let members = replayed.members.membership();
    let votes = |id: &NodeId| members.get_joint_config().last().is_some_and(|config| config.contains(id));
    let voters = members.nodes().filter(|(id, voter)| votes(id) || **id == reserved_node_id(voter.broker));
    let voters: BTreeMap<BrokerId, &Voter> = voters.map(|(_, voter)| (voter.broker, voter)).collect();
    Ok(StoredQuorum {
        voters: voters.into_values().cloned().collect(),
        fenced_by: fencing::fenced_by(&*setup.disk, &setup.path)?,
        term: terms.into_iter().flatten().max().unwrap_or(0),
        state: replayed.state,
    })
}

/// Stores `state`, which starts a later generation than `stored`.
pub(crate) fn reset(
    setup: &MetadataSetup,
    stored: &StoredQuorum,
    state: &ClusterState,
) -> Result<(), MetadataError> {
    let generation = Generation::of(state.index.get());
    let gap = generation.epoch_gap_since(Generation::of(stored.state.index.get()));
    let last = log_id(stored.term + u64::from(gap.unsigned_abs()), generation.first());
    let node = open::new_node_id();
    let node_of =
        |voter: &Voter| if voter.broker == setup.broker { node } else { reserved_node_id(voter.broker) };
    let nodes: BTreeMap<NodeId, Voter> =
        stored.voters.iter().map(|voter| (node_of(voter), voter.clone())).collect();
    let members = StoredMembership::new(Some(last), Membership::new(vec![BTreeSet::from([node])], nodes));
    let file = snapshot::encode(state, Some(&LogPosition::new(last, &members)));
    // Once the file exists, a state that cannot be decoded would prevent every start.
    decode(setup, &file)?;
    replace_file(&*setup.disk, &setup.path, FILE, &file)?;
    read(setup).map(drop)
}

/// Completes a committed reset, if there is one. Every step can be repeated.
pub(in crate::raft) fn finish(setup: &MetadataSetup, flushes: &Arc<Flushes>) -> Result<(), MetadataError> {
    let (disk, path) = (&*setup.disk, &setup.path);
    if !disk.exists(&path.join(FILE))? {
        return Ok(());
    }
    // The process that renamed the file may have died before the name was durable.
    disk.sync_dir(path)?;
    let (state, position, node) = decode(setup, &read_file(disk, &path.join(FILE), FILE_BYTES_MAX)?)?;
    snapshot::write(disk, path, &state, Some(&position))?;
    let (last, (store, _)) = (position.last(), open::open_store(setup, flushes)?);
    let old_logs = store.log_ids();
    let new_log = old_logs.last().map_or(StoreLogId(1), |newest| newest.next());
    store.create_log(new_log, offset_of(&last).next(), open::log_options())?;
    for log in old_logs {
        store
            .delete_log(log, DeletionCause::Snapshot)
            .map_err(|error| MetadataError::Quorum(error.to_string()))?;
    }
    store.close()?;
    VoterRecord { node, vote: Some(Vote::new(last.leader_id.term, node)), purged: Some(last) }
        .write(disk, path)?;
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
