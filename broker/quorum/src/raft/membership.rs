//! Membership changes, on the quorum leader. Each voter has one node. A new directory is a new node, which first
//! catches up as a learner and then replaces the old node in a single change. A change that has started runs to
//! completion even if its caller gives up. If the leader fails, the next leader completes it.

use super::{
    codec::{
        messages::{Identity, Request},
        types::{Membership, NodeId, StoredMembership},
    },
    contact,
    node::Node,
    shared::Shared,
    store::reset::reserved_node_id,
};
use crate::{LeadershipError, MembershipError, Voter};
use cairn_base::ids::BrokerId;
use openraft::{
    ChangeMembers, EntryPayload, LinearizerOption, Precondition, ReadPolicy,
    errors::{LinearizableReadError, RaftError},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// How long a new voter may take to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

fn unknown_outcome(error: impl std::fmt::Display) -> MembershipError {
    MembershipError::Unknown(error.to_string())
}

/// Adds a broker as a voter, after requesting its node id.
pub(crate) async fn add(shared: &Arc<Shared>, voter: Voter) -> Result<(), MembershipError> {
    let task = Arc::clone(shared);
    let added = shared.run_detached(async move { add_now(&task, voter).await });
    added.await.unwrap_or_else(|| Err(unknown_outcome("this broker is shutting down")))
}

async fn add_now(shared: &Arc<Shared>, voter: Voter) -> Result<(), MembershipError> {
    if !shared.node().is_leader() {
        return Err(MembershipError::NotLeader);
    }
    let response = shared.call(&voter, &Request::Identify, shared.options.election_timeout).await;
    let identity = response
        .map_err(|error| error.to_string())
        .and_then(|reply| Identity::decode(reply).map_err(|error| error.to_string()))
        .map_err(|reason| {
            MembershipError::Rejected(format!("broker {} does not answer: {reason}", voter.broker))
        })?;
    if identity.broker != voter.broker {
        let expected = voter.broker;
        let found = identity.broker;
        let detail = format!("the broker at {} is broker {found}, not broker {expected}", voter.address);
        return Err(MembershipError::Rejected(detail));
    }
    replace(shared, identity.node, voter, false).await
}

/// Makes node `id` a voter, replacing every other node of its broker. With `is_rejoining`, the broker must still have a vote
/// to take over.
pub(super) async fn replace(
    shared: &Arc<Shared>,
    id: NodeId,
    voter: Voter,
    is_rejoining: bool,
) -> Result<(), MembershipError> {
    let _guard = shared.membership_lock.lock().await;
    let node = shared.node();
    let broker = voter.broker;
    if next_voters(&node.members()).any(|voting| voting == id) {
        return complete_joint_change(&node).await.map_err(|error| change_error(&node, error));
    }
    if is_rejoining && !node.may_rejoin(broker) {
        return Err(MembershipError::Rejected(format!("broker {broker} is not a voter any more")));
    }
    if let Some(reason) = find_duplicate_process(shared, id, &voter).await {
        return Err(MembershipError::Rejected(reason));
    }
    node.enable_replication(shared.now()).map_err(unknown_outcome)?;
    // Catch up as a learner first. A voter without the log counts towards the majority, and could stall commits.
    let add_learner = || node.raft.add_learner(id, voter.clone(), true);
    let caught_up = tokio::time::timeout(CATCH_UP_TIMEOUT, node.write(add_learner));
    caught_up.await.map_err(unknown_outcome)?.map_err(|error| change_error(&node, error))?;
    let members = node.members();
    let of_broker = |node: &NodeId| members.membership().get_node(node).map(|known| known.broker);
    let mut voters: BTreeSet<NodeId> =
        next_voters(&members).filter(|voting| of_broker(voting) != Some(broker)).collect();
    voters.insert(id);
    change_voters(&node, voters).await.map_err(|error| change_error(&node, error))?;
    // Last, because the broker needs its reserved seat to try again after a failure.
    release_reservation(&node, broker).await.map_err(|error| change_error(&node, error))
}

/// Removes the seat that a recovery reserved for the broker, if there is one.
async fn release_reservation(node: &Node, broker: BrokerId) -> Result<(), MembershipError> {
    if !node.has_reserved_vote(broker) {
        return Ok(());
    }
    let removal = ChangeMembers::RemoveNodes(BTreeSet::from([reserved_node_id(broker)]));
    node.write(|| node.raft.change_membership(removal.clone(), false)).await.map_err(unknown_outcome)
}

/// Returns an error message if another running process has this broker id. Two processes may be started with the same
/// id, and the second must not displace the first. An unresponsive process counts as running until the controller
/// fences it.
pub(super) async fn find_duplicate_process(shared: &Shared, id: NodeId, voter: &Voter) -> Option<String> {
    let node = shared.node();
    let broker = voter.broker;
    let running_error = |address: &str| {
        format!(
            "broker {broker} is running already, at {address}: if another process has this --broker-id, choose another one"
        )
    };
    let members = node.members();
    for (other, known) in members.nodes().filter(|(other, known)| **other != id && known.broker == broker) {
        if *other == node.id {
            return Some(running_error(&shared.me.address));
        }
        if let Some(address) =
            shared.network.find_address(*other, known, shared.options.election_timeout).await
        {
            return Some(running_error(&address));
        }
    }
    let image = shared.publisher.images.borrow().clone();
    // The only broker of a cluster is never fenced.
    let registered = image.broker(broker).filter(|record| record.is_live() && image.brokers.len() > 1)?;
    registered.endpoints.internal.as_deref().filter(|address| *address != voter.address).map(running_error)
}

/// Maps an error to `NotLeader` if this node was deposed. The new voter may have a higher term from its own failed
/// elections, which ends this term. The next leader can repeat the whole change.
fn change_error(node: &Node, error: impl std::fmt::Display) -> MembershipError {
    if node.is_leader() { unknown_outcome(error) } else { MembershipError::NotLeader }
}

/// Removes a broker from the voters.
pub(crate) async fn remove(shared: &Arc<Shared>, broker: BrokerId) -> Result<(), MembershipError> {
    let task = Arc::clone(shared);
    let removed = shared.run_detached(async move { remove_now(&task, broker).await });
    removed.await.unwrap_or_else(|| Err(unknown_outcome("this broker is shutting down")))
}

async fn remove_now(shared: &Arc<Shared>, broker: BrokerId) -> Result<(), MembershipError> {
    let _guard = shared.membership_lock.lock().await;
    let node = shared.node();
    let term = node.leader_term().ok_or(MembershipError::NotLeader)?;
    let is_only_reserved = node.has_reserved_vote(broker) && !node.has_voter(broker);
    release_reservation(&node, broker).await?;
    if is_only_reserved {
        return Ok(());
    }
    let members = node.members();
    let of_broker = |node: &NodeId| members.membership().get_node(node).map(|known| known.broker);
    let voters: BTreeSet<NodeId> =
        next_voters(&members).filter(|voting| of_broker(voting) != Some(broker)).collect();
    if voters.is_empty() {
        return Err(MembershipError::Rejected(format!("broker {broker} is the only voter")));
    }
    if !node.has_voter(broker) {
        return Err(MembershipError::Rejected(format!("broker {broker} is not a voter")));
    }
    // The change takes effect as soon as it is written, and could not be undone without the unreachable voters.
    let unresponsive = contact::unresponsive_voters(shared, &node, &voters).await;
    if unresponsive.len() * 2 >= voters.len() {
        return Err(MembershipError::Rejected(no_majority_message(broker, &unresponsive)));
    }
    if node.leader_term() != Some(term) {
        return Err(MembershipError::NotLeader);
    }
    change_voters(&node, voters).await?;
    if broker == shared.me.broker {
        // Wait for a new leader, so that the caller's next request can succeed.
        let mut view = shared.view.subscribe();
        let succeeded = view.wait_for(|view| view.leader.is_some_and(|leader| leader != broker));
        let _ = tokio::time::timeout(shared.options.election_timeout * 5, succeeded).await;
    }
    Ok(())
}

fn no_majority_message(broker: BrokerId, unresponsive: &[BrokerId]) -> String {
    let commands: Vec<String> = unresponsive
        .iter()
        .map(|unresponsive| format!("cairn cluster remove-voter {unresponsive}"))
        .collect();
    let unresponsive: Vec<String> = unresponsive.iter().map(ToString::to_string).collect();
    format!(
        "without broker {broker} too few voters would be reachable for a majority: no response from {}. Start the \
         missing voters, or first remove those that are permanently gone ({})",
        unresponsive.join(", "),
        commands.join(", ")
    )
}

/// Replaces the voters by joint consensus. openraft would skip the joint configuration where that is safe, but a voter learns
/// from it that it is being removed.
async fn change_voters(node: &Node, voters: BTreeSet<NodeId>) -> Result<(), MembershipError> {
    begin_joint_change(node, &voters).await?;
    let change = || node.raft.change_membership(ChangeMembers::ReplaceAllVoters(voters.clone()), false);
    node.write(change).await.map_err(unknown_outcome)
}

/// Commits the joint configuration of the newest voters and `voters`, unless the membership has `voters` already.
pub(super) async fn begin_joint_change(
    node: &Node,
    voters: &BTreeSet<NodeId>,
) -> Result<(), MembershipError> {
    let members = node.raft.with_raft_state(|state| Arc::clone(state.membership_state.effective()));
    let members = members.await.map_err(unknown_outcome)?;
    if members.get_joint_config().contains(voters) {
        return Ok(());
    }
    let current: BTreeSet<NodeId> = next_voters(&members).collect();
    // Learners stay. The voters that an unfinished change was removing do not.
    let stays = |id: &NodeId| {
        current.contains(id) || voters.contains(id) || members.voter_ids().all(|old| old != *id)
    };
    let nodes: BTreeMap<NodeId, Voter> =
        members.nodes().filter(|(id, _)| stays(id)).map(|(id, voter)| (*id, voter.clone())).collect();
    let joint = Membership::new(vec![current, voters.clone()], nodes).map_err(unknown_outcome)?;
    let append = || {
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *members.log_id() };
        node.raft.append_membership(joint.clone(), EntryPayload::Blank, [unchanged])
    };
    node.write(append).await.map_err(unknown_outcome)
}

/// The voters after the change in progress, if any, is complete.
fn next_voters(members: &StoredMembership) -> impl Iterator<Item = NodeId> {
    members.membership().get_joint_config().last().into_iter().flatten().copied()
}

/// Completes an interrupted joint-consensus change. Until then the quorum also needs a majority of the old voters, one
/// of which may be permanently gone.
async fn complete_joint_change(node: &Node) -> Result<(), MembershipError> {
    let members = node.members();
    match members.membership().get_joint_config().as_slice() {
        [_, .., next] => change_voters(node, next.clone()).await,
        _ => Ok(()),
    }
}

/// Completes in the background a change that the previous leader left unfinished. The leader calls this periodically.
pub(super) fn resume_interrupted_change(shared: &Arc<Shared>) {
    if shared.node().members().membership().get_joint_config().len() < 2 {
        return;
    }
    let task = Arc::clone(shared);
    shared.spawn(async move {
        // If the lock is held, this leader's own change is in progress.
        let Ok(_guard) = task.membership_lock.try_lock() else { return };
        if let Err(error) = complete_joint_change(&task.node()).await {
            tracing::debug!("metadata: cannot complete an interrupted voter change yet: {error}");
        }
    });
}

/// Confirms with a majority of the voters that this node still leads. A single voter needs no round trip.
pub(crate) async fn confirm_leadership(shared: &Shared) -> Result<u64, LeadershipError> {
    let node = shared.node();
    let term = node.leader_term().ok_or(LeadershipError::NotLeader)?;
    if node.is_single_voter() {
        return Ok(term);
    }
    let timeout = node.ack_timeout(shared.options.election_timeout);
    let fresh_round = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(timeout);
    let response = tokio::time::timeout(timeout, node.raft.ensure_linearizable(fresh_round)).await;
    match response.or(Err(LeadershipError::Unconfirmed))? {
        Ok(_) if node.leader_term() == Some(term) => Ok(term),
        Ok(_) => Err(LeadershipError::NotLeader),
        Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
            Err(LeadershipError::Unconfirmed)
        }
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => {
            Err(LeadershipError::NotLeader)
        }
        Err(RaftError::Fatal(_)) => Err(LeadershipError::Closed),
    }
}
