//! Changes of the quorum's members, on its leader. A broker is a voter with one node: a new directory is a new node, which
//! first learns everything and then takes the old one's place in one change. What was begun is done to its end, whoever waits for it,
//! and if its leader ends before, by the next one.

use super::{
    contact,
    messages::{Identity, Request},
    node::{Node, NodeParts},
    reset::seat_of,
    shared::Shared,
    types::{NodeId, StoredMembership},
    view,
};
use crate::{
    ids::BrokerId,
    metadata::{LeadershipError, MembershipError, Voter},
};
use openraft::{
    ChangeMembers,
    error::{CheckIsLeaderError, RaftError},
    storage::RaftLogStorage,
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// A new voter gets so long to learn what there is.
const LEARN_PATIENCE: Duration = Duration::from_secs(60);

fn unknown(error: impl std::fmt::Display) -> MembershipError {
    MembershipError::Unknown(error.to_string())
}

/// Makes a broker a voter; asks it which node it is.
pub(in crate::metadata) async fn add(shared: &Arc<Shared>, voter: Voter) -> Result<(), MembershipError> {
    let task = Arc::clone(shared);
    let added = shared.see_through(async move { add_now(&task, voter).await });
    added.await.unwrap_or_else(|| Err(unknown("this broker is shutting down")))
}

async fn add_now(shared: &Arc<Shared>, voter: Voter) -> Result<(), MembershipError> {
    if !shared.node().is_leader() {
        return Err(MembershipError::NotLeader);
    }
    let asked = shared.ask(&voter, &Request::Identify, shared.options.election_timeout).await;
    let identity = asked
        .map_err(|error| error.to_string())
        .and_then(|reply| Identity::decode(reply).map_err(|problem| problem.to_string()))
        .map_err(|why| MembershipError::Refused(format!("broker {} does not answer: {why}", voter.broker)))?;
    if identity.broker != voter.broker {
        let (wanted, found) = (voter.broker, identity.broker);
        let detail = format!("at {} is broker {found}, not broker {wanted}", voter.address);
        return Err(MembershipError::Refused(detail));
    }
    replace(shared, identity.node, voter, false).await
}

/// Lets the node vote, in place of every other node of its broker; one that `returns` must still have a vote to take over.
pub(super) async fn replace(
    shared: &Arc<Shared>,
    id: NodeId,
    voter: Voter,
    returns: bool,
) -> Result<(), MembershipError> {
    let _one_at_a_time = shared.changing.lock().await;
    let (node, broker) = (shared.node(), voter.broker);
    if next_voters(&node.members()).any(|voting| voting == id) {
        return finish(&node).await.map_err(|error| deposed(&node, error));
    }
    if returns && !node.may_rejoin(broker) {
        return Err(MembershipError::Refused(format!("broker {broker} is not a voter any more")));
    }
    if let Some(why) = rival(shared, id, &voter).await {
        return Err(MembershipError::Refused(why));
    }
    let node = with_company(shared).await?;
    let learned = tokio::time::timeout(LEARN_PATIENCE, node.raft.add_learner(id, voter, true));
    learned.await.map_err(unknown)?.map_err(|error| deposed(&node, error))?;
    let members = node.members();
    let of_broker = |node: &NodeId| members.membership().get_node(node).map(|known| known.broker);
    let mut voters: BTreeSet<NodeId> =
        next_voters(&members).filter(|voting| of_broker(voting) != Some(broker)).collect();
    voters.insert(id);
    change(&node, voters).await.map_err(|error| deposed(&node, error))?;
    release_seat(&node, broker).await.map_err(|error| deposed(&node, error))
}

/// Removes the seat that a recovery reserved for the broker, if there is one.
async fn release_seat(node: &Node, broker: BrokerId) -> Result<(), MembershipError> {
    if !node.has_seat(broker) {
        return Ok(());
    }
    let seat = ChangeMembers::RemoveNodes(BTreeSet::from([seat_of(broker)]));
    node.raft.change_membership(seat, false).await.map(drop).map_err(unknown)
}

/// Says so if another process has the broker's number and still runs: two may have been started with the same one, and the second is
/// to take nothing from the first. One that is silent counts as running until the controller has fenced it.
pub(super) async fn rival(shared: &Shared, id: NodeId, voter: &Voter) -> Option<String> {
    let (node, broker) = (shared.node(), voter.broker);
    let runs = |address: &str| {
        format!(
            "broker {broker} is running already, at {address}: if another process has this --broker-id, choose another one"
        )
    };
    let members = node.members();
    for (other, known) in members.nodes().filter(|(other, known)| **other != id && known.broker == broker) {
        if *other == node.id {
            return Some(runs(&shared.me.address));
        }
        if let Some(address) = shared.network.find(*other, known, shared.options.election_timeout).await {
            return Some(runs(&address));
        }
    }
    let image = shared.audience.images.borrow().clone();
    // A broker alone is never fenced.
    let registered = image.broker(broker).filter(|record| record.is_live() && image.brokers.len() > 1)?;
    registered.endpoints.internal.as_deref().filter(|address| *address != voter.address).map(runs)
}

/// The new voter may know a later term, from votes that it asked for alone, and that ends this one. The next leader can do all of
/// it again.
fn deposed(node: &Node, error: impl std::fmt::Display) -> MembershipError {
    if node.is_leader() { unknown(error) } else { MembershipError::NotLeader }
}

/// Takes a broker out.
pub(in crate::metadata) async fn remove(
    shared: &Arc<Shared>,
    broker: BrokerId,
) -> Result<(), MembershipError> {
    let task = Arc::clone(shared);
    let removed = shared.see_through(async move { remove_now(&task, broker).await });
    removed.await.unwrap_or_else(|| Err(unknown("this broker is shutting down")))
}

async fn remove_now(shared: &Arc<Shared>, broker: BrokerId) -> Result<(), MembershipError> {
    let _one_at_a_time = shared.changing.lock().await;
    let node = shared.node();
    let term = node.leads().ok_or(MembershipError::NotLeader)?;
    let has_only_seat = node.has_seat(broker) && !node.has_voter(broker);
    release_seat(&node, broker).await?;
    if has_only_seat {
        return Ok(());
    }
    let members = node.members();
    let of_broker = |node: &NodeId| members.membership().get_node(node).map(|known| known.broker);
    let voters: BTreeSet<NodeId> =
        next_voters(&members).filter(|voting| of_broker(voting) != Some(broker)).collect();
    if voters.is_empty() {
        return Err(MembershipError::Refused(format!("broker {broker} is the only voter")));
    }
    if !node.has_voter(broker) {
        return Err(MembershipError::Refused(format!("broker {broker} is not a voter")));
    }
    // The change counts as soon as it is written, and could not be taken back without those who are missing.
    let silent = contact::silent(shared, &node, &voters).await;
    if silent.len() * 2 >= voters.len() {
        return Err(MembershipError::Refused(still_needed(broker, &silent)));
    }
    if node.leads() != Some(term) {
        return Err(MembershipError::NotLeader);
    }
    change(&node, voters).await?;
    if broker == shared.me.broker {
        // Whoever asked can go on once somebody leads again.
        let mut view = shared.view.subscribe();
        let succeeded = view.wait_for(|view| view.leader.is_some_and(|leader| leader != broker));
        let _ = tokio::time::timeout(shared.options.election_timeout * 5, succeeded).await;
    }
    Ok(())
}

fn still_needed(broker: BrokerId, silent: &[BrokerId]) -> String {
    let commands: Vec<String> =
        silent.iter().map(|silent| format!("cairn cluster remove-voter {silent}")).collect();
    let silent: Vec<String> = silent.iter().map(ToString::to_string).collect();
    format!(
        "without broker {broker} too few voters would answer to decide anything: nothing is heard of {}. Start what is missing, or take its vote first if it is gone for good ({})",
        silent.join(", "),
        commands.join(", ")
    )
}

async fn change(node: &Node, voters: BTreeSet<NodeId>) -> Result<(), MembershipError> {
    let changed = node.raft.change_membership(ChangeMembers::ReplaceAllVoters(voters), false).await;
    changed.map(|_| ()).map_err(unknown)
}

/// Who votes once the change that is under way, if there is one, is done.
fn next_voters(members: &StoredMembership) -> impl Iterator<Item = NodeId> {
    members.membership().get_joint_config().last().into_iter().flatten().copied()
}

/// Does a change to its end that was left half done. Until then most of the earlier voters are needed too, and of those one may be
/// gone for good.
async fn finish(node: &Node) -> Result<(), MembershipError> {
    let members = node.members();
    match members.membership().get_joint_config().as_slice() {
        [_, .., next] => change(node, next.clone()).await,
        _ => Ok(()),
    }
}

/// Whoever leads looks again and again whether its predecessor ended in the middle of a change. Waits for nothing.
pub(super) fn finish_what_was_begun(shared: &Arc<Shared>) {
    if shared.node().members().membership().get_joint_config().len() < 2 {
        return;
    }
    let task = Arc::clone(shared);
    shared.spawn(async move {
        // Somebody has it: this is a change of our own, which is on its way.
        let Ok(_one_at_a_time) = task.changing.try_lock() else { return };
        if let Err(error) = finish(&task.node()).await {
            tracing::debug!(
                "metadata: a change of voters that was left half done is not finished yet: {error}"
            );
        }
    });
}

/// The node, able to speak to others. A lone one is begun again with heartbeats; its vote is on disk before anybody hears it.
async fn with_company(shared: &Arc<Shared>) -> Result<Arc<Node>, MembershipError> {
    let node = shared.node();
    if !node.alone {
        return Ok(node);
    }
    let _between_entries = shared.writing.lock().await;
    let mut log = node.log.clone();
    if let Some(vote) = log.record().vote {
        log.save_vote(&vote).await.map_err(unknown)?;
    }
    // Of no use to anybody from here on; the next one goes on from the same log and state.
    node.raft.shutdown().await.map_err(unknown)?;
    node.machine.settled(node.log.last()).await;
    let parts = NodeParts { id: node.id, log, machine: node.machine.clone(), alone: false };
    let node =
        Node::start(parts, shared.network.clone(), &shared.options, shared.now()).await.map_err(unknown)?;
    let node = Arc::new(node);
    shared.node.send_replace(Arc::clone(&node));
    view::refresh(shared, &node);
    Ok(node)
}

/// Asks most voters whether this node still leads. Alone there is nobody to ask.
pub(in crate::metadata) async fn confirm_leadership(shared: &Shared) -> Result<u64, LeadershipError> {
    let node = shared.node();
    let term = node.leads().ok_or(LeadershipError::NotLeader)?;
    if node.alone {
        return Ok(term);
    }
    let asked = tokio::time::timeout(shared.options.election_timeout, node.raft.ensure_linearizable()).await;
    match asked.or(Err(LeadershipError::Unconfirmed))? {
        Ok(_) if node.leads() == Some(term) => Ok(term),
        Ok(_) => Err(LeadershipError::NotLeader),
        Err(RaftError::APIError(CheckIsLeaderError::QuorumNotEnough(_))) => Err(LeadershipError::Unconfirmed),
        Err(RaftError::APIError(CheckIsLeaderError::ForwardToLeader(_))) => Err(LeadershipError::NotLeader),
        Err(RaftError::Fatal(_)) => Err(LeadershipError::Closed),
    }
}
