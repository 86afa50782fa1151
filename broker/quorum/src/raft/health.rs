//! Checks the quorum by contacting every voter now. A broker's view of the quorum names the last known leader for seconds after that
//! leader or its majority is gone, so health reports cannot rely on it.

use super::{
    codec::{
        messages::{Identity, Request},
        types::NodeId,
    },
    shared::Shared,
};
use crate::Voter;
use cairn_base::ids::BrokerId;
use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use std::collections::BTreeMap;

/// How a voter responded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoterHealth {
    /// It responded and can vote.
    Available,
    /// It did not respond within the election timeout.
    Unresponsive,
    /// It runs on a new data directory and has not regained its vote.
    WithoutVote,
}

/// The state of the quorum as its voters report it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuorumHealth {
    /// Every voter.
    pub voters: BTreeMap<BrokerId, VoterHealth>,
    /// The voter that reported that it leads.
    pub leader: Option<BrokerId>,
    /// A membership change is in progress, so the quorum needs a majority of both the old and the new voters.
    pub is_changing: bool,
}

impl QuorumHealth {
    /// The voters with this attendance, in ascending order.
    pub fn voters_with(&self, voter_health: VoterHealth) -> impl Iterator<Item = BrokerId> {
        self.voters.iter().filter(move |(_, found)| **found == voter_health).map(|(broker, _)| *broker)
    }

    /// How many voters form a majority.
    pub fn majority(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// Whether a leader and a majority of the voters responded.
    pub fn has_quorum(&self) -> bool {
        self.leader.is_some() && self.voters_with(VoterHealth::Available).count() >= self.majority()
    }
}

/// Contacts all voters concurrently. Does not wait for fenced voters once the others have shown that there is a quorum.
pub(crate) async fn check_health(shared: &Shared) -> QuorumHealth {
    let node = shared.node();
    let image = shared.publisher.images.borrow().clone();
    let members = node.members();
    let configs = members.membership().get_joint_config();
    let is_voter = node.is_voter();
    let voters = shared.view.borrow().voters.clone();
    // Only a voter's own log says which nodes vote. Other brokers know the voters by broker id.
    let has_vote = |broker: BrokerId, id: NodeId| match is_voter {
        true => configs.last().is_some_and(|config| config.contains(&id)),
        false => broker != shared.me.broker,
    };
    let mut health = QuorumHealth {
        voters: voters.iter().map(|voter| (voter.broker, VoterHealth::Unresponsive)).collect(),
        leader: None,
        is_changing: is_voter && configs.len() > 1,
    };
    let is_fenced = |broker| image.broker(broker).is_some_and(|record| record.fenced);
    let mut awaited = voters.iter().filter(|voter| !is_fenced(voter.broker)).count();
    let mut replies: FuturesUnordered<_> =
        voters.iter().map(|voter| async move { (voter.broker, identify(shared, voter).await) }).collect();
    while let Some((broker, identity)) = replies.next().await {
        if let Some(identity) = identity {
            let voter_health = if has_vote(broker, identity.node) {
                VoterHealth::Available
            } else {
                VoterHealth::WithoutVote
            };
            health.voters.insert(broker, voter_health);
            // A leader is content only while a majority acknowledges its heartbeats.
            if identity.is_leader && identity.opposes_election {
                health.leader = Some(broker);
            }
        }
        awaited -= usize::from(!is_fenced(broker));
        if awaited == 0 && health.has_quorum() {
            break;
        }
    }
    health
}

/// Returns those of `brokers` that do not respond at their internal address within the election timeout.
pub(crate) async fn unresponsive(shared: &Shared, brokers: &[BrokerId]) -> Vec<BrokerId> {
    let probes = brokers.iter().map(|broker| async move {
        // The network looks up the address that the broker registered.
        let identity = identify(shared, &Voter { broker: *broker, address: String::new() }).await;
        identity.is_none().then_some(*broker)
    });
    join_all(probes).await.into_iter().flatten().collect()
}

/// Whether this broker is a voter whose new data directory has not fully taken over the vote of its old one.
pub(crate) fn awaits_vote(shared: &Shared) -> bool {
    let node = shared.node();
    let members = node.members();
    let votes_in_all = members.membership().get_joint_config().iter().all(|config| config.contains(&node.id));
    let is_voter = shared.view.borrow().voters.iter().any(|voter| voter.broker == shared.me.broker);
    is_voter && !(node.is_voter() && votes_in_all)
}

async fn identify(shared: &Shared, voter: &Voter) -> Option<Identity> {
    if voter.broker == shared.me.broker {
        return Some(shared.identity(&shared.node()));
    }
    let reply = shared.call(voter, &Request::Identify, shared.options.election_timeout).await.ok()?;
    Identity::decode(reply).ok().filter(|identity| identity.broker == voter.broker)
}
