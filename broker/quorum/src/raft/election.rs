//! Decides when a voter starts an election. It does so after the leader has been silent for the election timeout plus a
//! random delay. If a closed port or a restarted process shows that the leader is gone, it waits only for the leader's
//! lease to expire.
//!
//! A pre-vote blocks the election while a majority still has a leader, so a partitioned broker does not disrupt the
//! quorum when it returns. Delays are redrawn for every attempt, so two candidates do not collide repeatedly. The
//! random delay grows with the measured round trip, so that split votes stay rare on a slow link. A voter that waits for its disk
//! neither starts nor supports an election, so that a slow vote is not overtaken by the next term.

use super::{
    codec::{
        messages::{Identity, Request},
        types::{LogId, NodeId, Vote},
    },
    membership,
    node::{Node, lease},
    reachability::{request_call_backs, step_down},
    shared::{Shared, random_up_to},
};
use crate::{TransportError, Voter};
use cairn_base::clock::Monotonic;
use cairn_metadata::CallBacks;
use cairn_pacing::Backoff;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use openraft::{ServerState, raft::VoteRequest};
use std::{sync::Arc, time::Duration};

/// After the pre-vote, a candidate waits for a random time of up to this many round trips.
const JITTER_ROUND_TRIPS: u32 = 3;
/// A candidate that met a newer log stays out of elections for this many election timeouts, or until there is a leader. Otherwise
/// it can keep its term ahead of the only voter that is able to win. The time doubles with each repeat, because that voter may be slow.
const ABSTAIN_TIMEOUTS_MIN: u32 = 4;
const ABSTAIN_TIMEOUTS_MAX: u32 = 32;
/// How far a restarted candidate's term is ahead of its last entry's.
const TERM_GAP: u64 = 1000;

/// The election task. Runs for the lifetime of the quorum.
pub(crate) async fn run(shared: Arc<Shared>) {
    let timeout = shared.options.election_timeout;
    let mut view = shared.view.subscribe();
    let mut timeouts = ElectionTimeouts::new(timeout, 0);
    let mut last_led_term = None;
    let first_abstention = || Backoff::new(timeout * ABSTAIN_TIMEOUTS_MIN, timeout * ABSTAIN_TIMEOUTS_MAX);
    let mut abstention = first_abstention();
    let mut abstains_until = None;
    loop {
        let node = shared.node();
        if timeouts.attempts > 0 && node.leader().is_some() {
            timeouts = ElectionTimeouts::new(timeout, 0);
        }
        if shared.network.take_saw_newer_log() {
            abstains_until = Some(Monotonic(shared.now().0 + abstention.next_delay()));
        }
        if node.leader().is_some() {
            abstention = first_abstention();
        }
        abstains_until.take_if(|until| node.leader().is_some() || shared.now() >= *until);
        if node.is_leader() || !node.is_voter() {
            if let Some(term) = node.leader_term() {
                // If this leader is deposed, its election timer starts at that point.
                node.record_leader_contact(shared.now());
                membership::resume_interrupted_change(&shared);
                // Outgoing connections were enough to win, so check that incoming ones work too.
                if last_led_term.replace(term) != Some(term)
                    && request_call_backs(&shared).await == CallBacks::Failed
                {
                    step_down(&shared, term);
                }
            }
            // This task has nothing to do until the view changes.
            tokio::select! {
                changed = view.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(lease(timeout)), if !node.is_single_voter() => {}
            }
            continue;
        }
        let silence = node.silence(shared.now(), timeout);
        let wait = if node.leader().is_some() { timeouts.with_leader } else { timeouts.without_leader };
        if silence < wait.min(lease(timeout)) {
            tokio::time::sleep(wait.min(lease(timeout)) - silence).await;
            continue;
        }
        if silence < wait && !is_leader_gone(&shared, &node, wait - silence).await {
            let silence = node.silence(shared.now(), timeout);
            tokio::time::sleep(wait.saturating_sub(silence).min(timeout / 5)).await;
            continue;
        }
        // Avoid starting at the same moment as other voters that noticed the silence.
        tokio::time::sleep(random_up_to(timeout / 5)).await;
        let observed_contact = *node.last_heard.lock();
        let is_due =
            abstains_until.is_none() && node.silence(shared.now(), timeout) >= timeouts.without_leader;
        let pre_voted = if is_due { pre_vote(&shared, &node).await } else { None };
        let Some(round_trip) = pre_voted else {
            tokio::time::sleep(timeout / 10).await;
            continue;
        };
        let jitter = (round_trip * JITTER_ROUND_TRIPS).min(timeout * 3 / 2);
        tokio::time::sleep(random_up_to(jitter)).await;
        start_election(&shared, &node, observed_contact).await;
        timeouts = ElectionTimeouts::new(timeout, timeouts.attempts.saturating_add(1));
    }
}

/// The randomized election timeouts of one attempt.
struct ElectionTimeouts {
    /// The elections that this voter has started since it last knew a leader.
    attempts: u32,
    with_leader: Duration,
    /// The timeout without a leader. It is short, because there is no lease and an election takes only a few syncs. It
    /// doubles with each failed election, up to between two and four election timeouts. Otherwise, on slow disks, every
    /// election would interrupt the previous one.
    without_leader: Duration,
}

impl ElectionTimeouts {
    fn new(timeout: Duration, attempts: u32) -> Self {
        let base = Backoff::new(timeout / 4, timeout * 2).delay(attempts.saturating_sub(1));
        Self {
            attempts,
            with_leader: timeout + random_up_to(timeout),
            without_leader: base + random_up_to(base),
        }
    }
}

/// Raises the term of a voter that has seen no leader since its startup. A member of its majority may run on an earlier state of
/// its disk, and have forgotten terms whose entries a stopped voter still holds. Those entries must be older than all new ones
/// (decision 100). Returns whether the election may start.
async fn skip_terms(node: &Node) -> bool {
    // After a crash during the installation of a snapshot, the log can end before it.
    let last_log_id = node.log.last().max(node.machine.applied_copy().last);
    let last_term = last_log_id.map_or(0, |last| last.leader_id.term);
    let term = last_term + TERM_GAP;
    let current_term = node.metrics().current_term;
    // A quorum that is still forming has only an entry of term 0.
    if node.has_seen_leader() || last_term == 0 || current_term >= term {
        return true;
    }
    raise_term(node, term, last_log_id).await
}

/// Raises the term unless this node leads, and returns whether it did. A leader would become a candidate that still sends its
/// old term's heartbeats, which block every election.
pub(super) async fn raise_term(node: &Node, term: u64, last_log_id: Option<LogId>) -> bool {
    // The metrics show a won election only after its first entry is synced. If the node wins after this check, that entry
    // makes the Raft core reject `last_log_id`.
    let is_leader = node.raft.with_raft_state(|state| state.server_state == ServerState::Leader).await;
    if is_leader.unwrap_or(true) {
        return false;
    }
    // The Raft library has no call that sets the term, so this node grants itself a vote.
    let request = VoteRequest::new(Vote::new(term, node.id), last_log_id);
    node.vote(request).await.is_ok_and(|reply| reply.vote_granted)
}

async fn start_election(shared: &Shared, node: &Node, observed_contact: Monotonic) {
    let is_due = |last_heard: Monotonic| {
        last_heard == observed_contact && !node.is_leader() && !shared.fencing.is_checking()
    };
    let contact = *node.last_heard.lock();
    // This voter may have synced a vote for another candidate, and not have recorded that contact yet.
    let last_busy = node.log.write_timer().last_busy(shared.now());
    let has_just_written = shared.now().since(last_busy) < shared.options.election_timeout / 4;
    if has_just_written || !is_due(contact) || !skip_terms(node).await {
        return;
    }
    {
        let mut last_heard = node.last_heard.lock();
        if !is_due(*last_heard) {
            return;
        }
        *last_heard = shared.now();
    }
    tracing::info!("metadata: no contact with a quorum leader, starting an election");
    // This fails only if the Raft core has stopped.
    let _ = node.raft.trigger().elect(false).await;
}

/// Whether the leader's port is closed, or its process reports that it does not lead. Leadership never survives a
/// restart.
async fn is_leader_gone(shared: &Shared, node: &Node, within: Duration) -> bool {
    let Some(leader) = node.leader() else { return false };
    let response = shared.call(&leader, &Request::Identify, within).await;
    match response.map(Identity::decode) {
        Ok(identity) => identity.is_ok_and(|identity| !identity.is_leader),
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
        if identity.is_some_and(|identity| identity.node == id && !identity.opposes_election) {
            return shared.now().since(sent);
        }
        tokio::time::sleep(timeout / 10).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_elections_lengthen_the_timeout_up_to_a_limit() {
        for (attempts, min_ms) in [(0, 250), (1, 250), (2, 500), (4, 2_000), (u32::MAX, 2_000)] {
            let timeout = ElectionTimeouts::new(Duration::from_secs(1), attempts).without_leader;
            assert!((min_ms..=2 * min_ms).contains(&timeout.as_millis()), "{attempts}: {timeout:?}");
        }
    }
}
