//! When a voter asks for votes. A leader that was silent for the election timeout, and a random time more, is given up; one
//! whose process is gone, as its closed port or its successor says, as soon as its lease is over. Nobody asks for votes while
//! most others are content with their leader, so that a broker which was cut off does not disturb them when it returns. Times
//! are drawn anew for every attempt: two candidates do not meet again and again.

use super::{
    members,
    messages::{Identity, Request},
    node::{Node, lease},
    reach::step_aside_if_unreachable,
    shared::{Shared, random_part},
};
use crate::{
    clock::Monotonic,
    metadata::{TransportError, Voter},
};
use std::{sync::Arc, time::Duration};
use tokio::task::JoinSet;

/// Runs as long as the quorum does.
pub(in crate::metadata) async fn run(shared: Arc<Shared>) {
    let timeout = shared.options.election_timeout;
    let mut view = shared.view.subscribe();
    let mut patience = Patience::new(timeout);
    let mut last_led = None;
    loop {
        let node = shared.node();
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
        if silence < wait && !is_gone(&shared, &node).await {
            tokio::time::sleep((wait - silence).min(timeout / 5)).await;
            continue;
        }
        // Whoever else noticed the same does not ask in the same moment.
        tokio::time::sleep(random_part(timeout / 5)).await;
        let began = *node.heard.lock();
        if shared.now().since(began) < patience.without || !is_wanted(&shared, &node).await {
            tokio::time::sleep(timeout / 10).await;
            continue;
        }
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
        if *heard != began {
            return;
        }
        *heard = shared.now();
    }
    tracing::info!("metadata: the quorum has no leader that is heard, asking for votes");
    // Only a core that has ended refuses.
    let _ = node.raft.trigger().elect().await;
}

/// Nobody listens where the leader was, or it has forgotten that it led: a process leads for one life only.
async fn is_gone(shared: &Shared, node: &Node) -> bool {
    let Some(leader) = node.leader() else { return false };
    let asked = shared.ask(&leader, &Request::Identify, shared.options.election_timeout / 5).await;
    match asked.map(Identity::decode) {
        Ok(identity) => identity.is_ok_and(|identity| !identity.leads),
        Err(error) => matches!(error, TransportError::Unreachable { .. }),
    }
}

/// Whether most voters, this one among them, are there and have no leader either.
async fn is_wanted(shared: &Arc<Shared>, node: &Node) -> bool {
    let members = node.members();
    let voters: Vec<Voter> =
        members.voter_ids().filter_map(|id| members.membership().get_node(&id).cloned()).collect();
    let most = voters.len() / 2 + 1;
    let mut asked = JoinSet::new();
    for voter in voters.into_iter().filter(|voter| voter.broker != shared.me.broker) {
        let shared = Arc::clone(shared);
        asked.spawn(async move {
            let patience = shared.options.election_timeout / 5;
            let reply = shared.ask(&voter, &Request::Identify, patience).await;
            reply.ok().and_then(|reply| Identity::decode(reply).ok())
        });
    }
    let mut wanting = 1;
    while wanting < most {
        match asked.join_next().await {
            Some(Ok(Some(identity))) if !identity.content => wanting += 1,
            Some(_) => {}
            None => return false,
        }
    }
    true
}
