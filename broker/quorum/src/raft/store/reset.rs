//! Replaces a stopped voter's metadata with a recovered state, of which it is the only voter.
//!
//! The voter gets a new node id, so it rejects every Raft message of the old quorum. Each of the other voters gets a *seat*: a
//! learner with a placeholder node id. A broker with a seat may take a vote when it returns with an empty directory.

use super::{
    applier::initial_checksum,
    fence_file,
    flushes::Flushes,
    open::{self, StoredState},
    reset_file,
};
use crate::{
    MetadataError, MetadataSetup, Voter,
    raft::codec::{
        position::LogPosition,
        types::{Membership, NodeId, StoredMembership, log_id},
    },
    snapshot,
};
use cairn_base::ids::BrokerId;
use cairn_metadata::{ClusterState, Generation};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::sync::watch;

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
        fenced_by: fence_file::fenced_by(&*setup.disk, &setup.path)?,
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
    let membership = Membership::new(vec![BTreeSet::from([node])], nodes)
        .map_err(|_not_listed| MetadataError::Quorum(format!("broker {} is not a voter", setup.broker)))?;
    let members = StoredMembership::new(Some(last), membership);
    let file = snapshot::encode(state, Some(&LogPosition::new(last, &members, initial_checksum(state))));
    reset_file::commit(setup, &file)?;
    read(setup).map(drop)
}
