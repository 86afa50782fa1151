//! When a voter asks for votes. A leader that was silent for the election timeout, and a random time more, is given up; one
//! whose process is gone, as its closed port or its successor says, as soon as its lease is over. Nobody asks for votes while
//! most others are content with their leader, so that a broker which was cut off does not disturb them when it returns. Times
//! are drawn anew for every attempt: two candidates do not meet again and again. The random delay grows with the measured round
//! trip, so that split votes stay rare on a slow link.

use super::{
    members,
    messages::{Identity, Request},
    node::{Node, lease},
    reach::step_aside_if_unreachable,
    shared::{Shared, random_part},
    types::NodeId,
};
use crate::{
    clock::Monotonic,
    metadata::{TransportError, Voter},
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use std::{sync::Arc, time::Duration};

/// After the pre-vote, a candidate waits for a random time of up to this many round trips.
const JITTER_ROUND_TRIPS: u32 = 3;
/// A candidate that met a newer log stays out of elections for this many election timeouts, or until there is a leader. Otherwise
/// it can keep its term ahead of the only voter that is able to win.
const ABSTAIN_TIMEOUTS: u32 = 4;

/// Runs as long as the quorum does.
pub(in crate::metadata) async fn run(shared: Arc<Shared>) {
    let timeout = shared.options.election_timeout;
    let mut view = shared.view.subscribe();
    let mut patience = Patience::new(timeout);
    let mut last_led = None;
    let mut abstains_since = None;
    loop {
        let node = shared.node();
        let saw_newer_log = shared.network.take_saw_newer_log().then(|| shared.now());
        abstains_since = saw_newer_log.or(abstains_since).filter(|since| {
            node.leader().is_none() && shared.now().since(*since) < timeout * ABSTAIN_TIMEOUTS
        });
        if node.is_leader() || !node.votes() {
            if let Some(term) = node.leads() {
                // One that is deposed begins to listen then.
                node.hear_leader(shared.now());
                members::finish_what_was_begun(&shared);
                // Its own connections were enough to win, and may be the only ones that there are.
                if last_led.replace(term) != Some(term) {
                    step_aside_if_unreachable(&shared, term).await;
                }
            }
            // Only a change of the view can make it a matter of this task.
            tokio::select! {
                changed = view.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(lease(timeout)), if !node.alone => {}
            }
            continue;
        }
        let silence = shared.now().since(*node.heard.lock());
        let wait = if node.leader().is_some() { patience.with_leader } else { patience.without };
        if silence < wait.min(lease(timeout)) {
            tokio::time::sleep(wait.min(lease(timeout)) - silence).await;
            continue;
        }
        if silence < wait && !is_gone(&shared, &node, wait - silence).await {
            let silence = shared.now().since(*node.heard.lock());
            tokio::time::sleep(wait.saturating_sub(silence).min(timeout / 5)).await;
            continue;
        }
        // Whoever else noticed the same does not ask in the same moment.
        tokio::time::sleep(random_part(timeout / 5)).await;
        let began = *node.heard.lock();
        let is_due = abstains_since.is_none() && shared.now().since(began) >= patience.without;
        let wanted = if is_due { pre_vote(&shared, &node).await } else { None };
        let Some(round_trip) = wanted else {
            tokio::time::sleep(timeout / 10).await;
            continue;
        };
        let jitter = (round_trip * JITTER_ROUND_TRIPS).min(timeout * 3 / 2);
        tokio::time::sleep(random_part(jitter)).await;
        ask(&shared, &node, began).await;
        patience = Patience::new(timeout);
    }
}

/// Silence after which a voter loses it, drawn for one attempt.
struct Patience {
    with_leader: Duration,
    /// Nobody has a lease then, and an election is a matter of a few syncs.
    without: Duration,
}

impl Patience {
    fn new(timeout: Duration) -> Self {
        Self { with_leader: timeout + random_part(timeout), without: timeout / 4 + random_part(timeout / 4) }
    }
}

async fn ask(shared: &Shared, node: &Node, began: Monotonic) {
    {
        let mut heard = node.heard.lock();
        if *heard != began || node.is_leader() || shared.fencing.is_checking() {
            return;
        }
        *heard = shared.now();
    }
    tracing::info!("metadata: the quorum has no leader that is heard, asking for votes");
    // Only a core that has ended refuses.
    let _ = node.raft.trigger().elect().await;
}

/// Nobody listens where the leader was, or it has forgotten that it led: a process leads for one life only.
async fn is_gone(shared: &Shared, node: &Node, within: Duration) -> bool {
    let Some(leader) = node.leader() else { return false };
    let asked = shared.ask(&leader, &Request::Identify, within).await;
    match asked.map(Identity::decode) {
        Ok(identity) => identity.is_ok_and(|identity| !identity.leads),
        Err(error) => matches!(error, TransportError::Unreachable { .. }),
    }
}

/// Checks that a majority of the voters, including this one, is reachable and has no leader. Returns the round trip to the voter
/// that completed the majority, or `None` if there is no such majority within one election timeout.
async fn pre_vote(shared: &Shared, node: &Node) -> Option<Duration> {
    let members = node.members();
    let others = members.voter_ids().filter(|id| *id != node.id);
    let others = others.filter_map(|id| Some((id, members.membership().get_node(&id)?)));
    let mut polls: FuturesUnordered<_> =
        others.map(|(id, voter)| until_leaderless(shared, id, voter)).collect();
    let needed = members.voter_ids().count() / 2;
    let majority = async {
        let mut round_trip = Duration::ZERO;
        for _ in 0..needed {
            round_trip = polls.next().await?;
        }
        Some(round_trip)
    };
    tokio::time::timeout(shared.options.election_timeout, majority).await.ok()?
}

/// Polls a voter until it reports that it has no leader, and returns the round trip of that poll. A broker with a new directory is
/// another node and cannot vote, so its response does not count.
async fn until_leaderless(shared: &Shared, id: NodeId, voter: &Voter) -> Duration {
    let timeout = shared.options.election_timeout;
    loop {
        let sent = shared.now();
        // Expires before the pre-vote does, so that the next poll tries the voter's next address.
        let identity = shared.identify(voter, timeout * 9 / 10).await;
        if identity.is_some_and(|identity| identity.node == id && !identity.content) {
            return shared.now().since(sent);
        }
        tokio::time::sleep(timeout / 10).await;
    }
}
