//! The task that sends this broker's fingerprints to the quorum leader. It finds the forgotten entries that log ids cannot reveal,
//! because their term was used twice. See `divergence.rs`.

use super::{
    codec::{
        messages::{self, Request},
        types::Fingerprint,
    },
    divergence::Divergence,
    shared::Shared,
    view,
};
use crate::Voter;
use std::sync::Arc;

/// Polls the leader once per election timeout, until the quorum stops or this broker fails.
pub(crate) async fn run(shared: Arc<Shared>) {
    shared.node.wait_for_peers().await;
    loop {
        tokio::time::sleep(shared.options.election_timeout).await;
        if let Err(divergence) = compare_with_leader(&shared).await {
            return view::fail(&shared, divergence.into());
        }
    }
}

async fn compare_with_leader(shared: &Shared) -> Result<(), Divergence> {
    let Some(leader) = other_leader(shared) else { return Ok(()) };
    check_vote(shared, &leader).await?;
    // These differ if a voter has followed the quorum as an observer. There are none below feature level 6.
    let of_image = shared.publisher.fingerprint();
    let of_machine = shared.node.machine.fingerprint().filter(|own| Some(*own) != of_image);
    for own in of_image.into_iter().chain(of_machine) {
        compare(shared, &leader, own).await?;
    }
    Ok(())
}

/// Fails if this voter has followed another broker in the term in which `leader` has a majority. It rejects that leader's appends,
/// so after a restart it never applies the forgotten entries, and no fingerprint reveals them.
async fn check_vote(shared: &Shared, leader: &Voter) -> Result<(), Divergence> {
    let metrics = shared.node.metrics();
    let members = metrics.membership_config.membership();
    let term = metrics.vote.leader_id.term;
    let followed = members.get_node(&metrics.vote.leader_id.voted_for).filter(|_| metrics.vote.committed);
    let is_repeated = {
        let view = shared.view.borrow();
        view.term == term
            && view.leader == Some(leader.broker)
            && followed.is_some_and(|followed| followed.broker != leader.broker)
    };
    let Some(last) = shared.node.log.last().filter(|_| is_repeated) else { return Ok(()) };
    // A cut-off leader may itself hold the forgotten entries. An unknown node may be of another generation, with its own terms.
    let peer = shared.identify(leader, shared.options.election_timeout).await;
    let has_majority = peer.is_some_and(|peer| {
        peer.is_leader && peer.opposes_election && members.get_node(&peer.node).is_some()
    });
    if has_majority { Err(Divergence { own: last, received: last }) } else { Ok(()) }
}

/// The leader, unless it is unknown or this broker.
fn other_leader(shared: &Shared) -> Option<Voter> {
    let leader = shared.view.borrow().leader?;
    shared.other_voters().into_iter().find(|voter| voter.broker == leader)
}

/// Fails only if the leader names a contradicting entry. The next poll repeats a request that got no response.
async fn compare(shared: &Shared, leader: &Voter, own: Fingerprint) -> Result<(), Divergence> {
    let reply = shared.call(leader, &Request::Compare(own), shared.options.election_timeout).await;
    match reply.map(messages::decode_compare_reply) {
        Ok(Ok(Some(received))) => Err(Divergence { own: own.last, received }),
        _ => Ok(()),
    }
}
