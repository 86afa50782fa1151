//! Tracks which voters respond to this broker. The broker's view of the cluster is only as fresh as its last contact
//! with the quorum, and a leader must know which voters are reachable before it changes the membership.

use super::{
    codec::{messages::Identity, types::NodeId},
    formation,
    node::Node,
    shared::Shared,
};
use crate::{QuorumLoss, Voter};
use cairn_base::ids::BrokerId;
use futures_util::future::join_all;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// Time since the last contact with the quorum, or `None` while in contact. Sends no requests.
pub(crate) fn time_without_contact(shared: &Shared) -> Option<Duration> {
    let node = shared.node();
    let timeout = shared.options.election_timeout;
    let elapsed = shared.now().since(node.last_contact(shared.now()).max(*shared.last_observed.lock()));
    let has_contact =
        node.is_single_voter() || node.receives_commits(shared.now(), timeout) || elapsed < timeout * 2;
    (!has_contact).then_some(elapsed)
}

/// Diagnoses a lost quorum. Returns `None` while in contact, and during a short election with a majority reachable.
pub(crate) async fn diagnose_loss(shared: &Arc<Shared>) -> Option<QuorumLoss> {
    let elapsed = time_without_contact(shared)?;
    let timeout = shared.options.election_timeout;
    let mut voters = shared.view.borrow().voters.clone();
    if voters.is_empty() {
        // This broker has received no view since startup, so it falls back to its configuration.
        voters.clone_from(&shared.configured_voters);
    }
    let reporter = shared.me.broker;
    let own = shared.identity(&shared.node());
    let others: Vec<&Voter> = voters.iter().filter(|voter| voter.broker != reporter).collect();
    let replies = join_all(others.iter().map(|voter| shared.identify(voter, timeout * 3 / 4))).await;
    let responses: Vec<(Voter, Identity)> =
        others.iter().zip(replies).filter_map(|(voter, reply)| Some(((*voter).clone(), reply?))).collect();
    let is_voter = others.len() < voters.len();
    let present = responses.iter().filter(|(voter, identity)| identity.broker == voter.broker);
    let present: Vec<&Identity> =
        present.map(|(_, identity)| identity).chain(is_voter.then_some(&own)).collect();
    let has_cluster = shared.publisher.images.borrow().cluster.is_some()
        || present.iter().any(|identity| identity.knows_cluster);
    let voters: Vec<BrokerId> = voters.iter().map(|voter| voter.broker).collect();
    let loss = QuorumLoss {
        reporter,
        since_last_contact: elapsed,
        unresponsive: voters
            .iter()
            .copied()
            .filter(|broker| present.iter().all(|peer| peer.broker != *broker))
            .collect(),
        empty: if has_cluster { empty_voters(&shared.node(), &present) } else { Vec::new() },
        formation_blocker: if has_cluster || present.is_empty() {
            None
        } else {
            formation::blocker(shared, &responses)
        },
        voters,
    };
    let is_certain =
        !loss.has_majority() || (loss.formation_blocker.is_some() && !loss.unresponsive.is_empty());
    (is_certain || elapsed > timeout * 5).then_some(loss)
}

/// The voters that lost their metadata and cannot vote. With a leader there are none to report, because it gives their votes back.
fn empty_voters(node: &Node, present: &[&Identity]) -> Vec<BrokerId> {
    if present.iter().any(|identity| identity.is_leader && identity.opposes_election) {
        return Vec::new();
    }
    let members = node.members();
    // A founding member that has no entry yet can vote.
    let is_empty =
        |identity: &Identity| !identity.knows_cluster && members.voter_ids().all(|id| id != identity.node);
    let mut empty: Vec<BrokerId> =
        present.iter().filter(|peer| is_empty(peer)).map(|peer| peer.broker).collect();
    empty.sort_unstable();
    empty
}

/// Logs a warning if the quorum is down and other voters are empty than those in `reported`.
pub(super) async fn report_empty_voters(shared: &Arc<Shared>, reported: &mut Vec<BrokerId>) {
    match diagnose_loss(shared).await.filter(|loss| !loss.empty.is_empty() && !loss.has_majority()) {
        Some(loss) if loss.empty == *reported => {}
        Some(loss) => {
            tracing::warn!("{}. {}", loss.reason(), loss.advice());
            *reported = loss.empty;
        }
        None => reported.clear(),
    }
}

/// Returns those of `voters` that do not respond. A broker with a new directory is a different node, so its response
/// does not count.
pub(super) async fn unresponsive_voters(
    shared: &Shared,
    node: &Node,
    voters: &BTreeSet<NodeId>,
) -> Vec<BrokerId> {
    let members = node.members();
    let others = voters.iter().filter(|id| **id != node.id);
    let others: Vec<(NodeId, Voter)> =
        others.filter_map(|id| Some((*id, members.membership().get_node(id)?.clone()))).collect();
    let responses = join_all(others.iter().map(|(id, voter)| responds_as(shared, *id, voter))).await;
    let unresponsive = others.iter().zip(responses).filter(|(_, responded)| !responded);
    unresponsive.map(|((_, voter), _)| voter.broker).collect()
}

async fn responds_as(shared: &Shared, id: NodeId, voter: &Voter) -> bool {
    // Use a long timeout, so that a busy voter is not taken for a dead one.
    shared.network.find_address(id, voter, shared.options.election_timeout * 2).await.is_some()
}
