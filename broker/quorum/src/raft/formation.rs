//! Forms a quorum of several voters. Each listed voter has a new node id. The voter with the lowest broker id
//! initializes the cluster once it has reached all the others and none of them knows a cluster.
//!
//! A broker with an empty directory neither votes nor initializes anything if others know a cluster. Whether listed or
//! not, it may be a voter that lost its disk, so it asks the leader to restore its vote.

use super::{
    codec::{
        messages::{Identity, LeaderReply, Request},
        types::NodeId,
    },
    node::Node,
    shared::Shared,
    view,
};
use crate::{MetadataOptions, Voter};
use cairn_base::ids::BrokerId;
use cairn_metadata::MetadataFailure;
use futures_util::future::join_all;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

const RETRY_DELAY: Duration = Duration::from_millis(100);
/// A voter that waits for others logs the reason once in this many rounds.
const LOG_EVERY_ROUNDS: u32 = 100;
/// The minimum wait, in election timeouts, for an earlier process of this broker to exit and be detected as gone.
const DUPLICATE_WAIT_TIMEOUTS: u32 = 10;
/// The same minimum in session timeouts: the earlier process's host may have died just before this process started.
const DUPLICATE_WAIT_SESSIONS: u32 = 2;

/// The next step, given the other voters' responses.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Some voters are missing, or another voter has to initialize the cluster.
    Wait(String),
    Initialize(BTreeMap<NodeId, Voter>),
    /// A cluster exists, and these voters know it.
    Join(Vec<Voter>),
}

/// Decides the next step from the responses in `responses`. Does no I/O.
fn decide(identity: &Identity, voter: &Voter, listed: &[Voter], responses: &[(Voter, Identity)]) -> Step {
    let members: Vec<Voter> =
        responses.iter().filter(|(_, other)| other.knows_cluster).map(|(voter, _)| voter.clone()).collect();
    if !members.is_empty() {
        return Step::Join(members);
    }
    let listed_brokers: BTreeSet<BrokerId> = listed.iter().map(|voter| voter.broker).collect();
    let mut nodes = BTreeMap::from([(identity.node, voter.clone())]);
    for (voter, other) in responses {
        if other.broker != voter.broker {
            return Step::Wait(format!("broker {} responds at {}", other.broker, voter.address));
        }
        if other.configured_voters.iter().copied().collect::<BTreeSet<_>>() != listed_brokers {
            return Step::Wait(format!("broker {} was started with another --quorum", voter.broker));
        }
        nodes.insert(other.node, voter.clone());
    }
    let missing: Vec<String> = listed
        .iter()
        .filter(|listed| !nodes.values().any(|voter| voter.broker == listed.broker))
        .map(|voter| format!("{} at {}", voter.broker, voter.address))
        .collect();
    if !missing.is_empty() {
        return Step::Wait(format!("broker {} cannot be reached", missing.join(", ")));
    }
    if listed_brokers.first() != Some(&voter.broker) {
        return Step::Wait("the voter with the lowest id has not initialized it yet".into());
    }
    Step::Initialize(nodes)
}

/// Why a new cluster cannot form, given the other voters' responses. `None` if it can, or if one of them knows a cluster.
pub(super) fn blocker(shared: &Shared, responses: &[(Voter, Identity)]) -> Option<String> {
    let identity = shared.identity(&shared.node());
    match decide(&identity, &shared.me, &shared.configured_voters, responses) {
        Step::Wait(reason) => Some(reason),
        Step::Initialize(_) | Step::Join(_) => None,
    }
}

/// Runs until this broker is a voter or learns that it is an observer.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut rounds = 0;
    let mut duplicate_since = None;
    loop {
        let node = shared.node();
        if node.is_voter() {
            return;
        }
        match step(&shared, &node).await {
            Step::Initialize(nodes) => {
                tracing::info!(
                    "all {} brokers of the metadata quorum are reachable, initializing it",
                    nodes.len()
                );
                if let Err(error) = node.raft.initialize(nodes).await {
                    tracing::debug!("metadata: cannot initialize the quorum: {error}");
                }
            }
            Step::Join(members) => match join(&shared, &node, members).await {
                JoinOutcome::Retry => duplicate_since = None,
                JoinOutcome::NotVoter(reason) => {
                    tracing::info!(
                        "this broker follows the metadata as an observer and does not vote: {reason}"
                    );
                    return;
                }
                JoinOutcome::DuplicateId(reason) => {
                    let since = *duplicate_since.get_or_insert(shared.now());
                    if shared.now().since(since) >= duplicate_id_timeout(&shared.options) {
                        return view::fail(&shared, MetadataFailure::Rival(reason));
                    }
                }
            },
            Step::Wait(reason) => {
                if rounds % LOG_EVERY_ROUNDS == LOG_EVERY_ROUNDS / 5 {
                    tracing::info!("the metadata quorum cannot form yet: {reason}");
                }
            }
        }
        rounds += 1;
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

fn duplicate_id_timeout(options: &MetadataOptions) -> Duration {
    (options.election_timeout * DUPLICATE_WAIT_TIMEOUTS)
        .max(options.session_timeout * DUPLICATE_WAIT_SESSIONS)
}

async fn step(shared: &Arc<Shared>, node: &Node) -> Step {
    let identity = shared.identity(node);
    let others = shared.configured_voters.iter().filter(|voter| voter.broker != shared.me.broker);
    let replies =
        join_all(others.clone().map(|voter| shared.identify(voter, shared.options.election_timeout))).await;
    let responses: Vec<_> =
        others.zip(replies).filter_map(|(voter, other)| Some((voter.clone(), other?))).collect();
    decide(&identity, &shared.me, &shared.configured_voters, &responses)
}

/// The result of a request to restore this broker's vote.
enum JoinOutcome {
    /// The change is in progress, or no leader responded.
    Retry,
    /// This broker is not a voter, for the given reason.
    NotVoter(String),
    /// Another process runs with this broker id.
    DuplicateId(String),
}

/// Asks the leader to restore this broker's vote.
async fn join(shared: &Shared, node: &Node, mut members: Vec<Voter>) -> JoinOutcome {
    let request = Request::Join(node.id, shared.me.clone());
    let mut attempts = 0;
    while let Some(voter) = members.pop() {
        attempts += 1;
        // Before it responds, the leader probes for a rival process for up to one election timeout.
        match shared.call_leader(&voter, &request, shared.options.election_timeout * 2).await {
            // The change takes time. The membership shows when it is complete.
            Ok(LeaderReply::Accepted(_)) => {
                tokio::time::sleep(shared.options.election_timeout).await;
                return JoinOutcome::Retry;
            }
            Ok(LeaderReply::NotLeader(Some(leader))) if attempts < 5 => members.push(leader),
            Ok(LeaderReply::Rejected(reason)) => return JoinOutcome::NotVoter(reason),
            Ok(LeaderReply::RetryLater(reason)) => return JoinOutcome::DuplicateId(reason),
            _ => {}
        }
    }
    JoinOutcome::Retry
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voter(broker: u32) -> Voter {
        Voter { broker: BrokerId(broker), address: format!("host-{broker}:1") }
    }

    fn identity(broker: u32, node: NodeId, knows_cluster: bool) -> Identity {
        let listed = vec![BrokerId(3), BrokerId(1), BrokerId(2)];
        Identity {
            broker: BrokerId(broker),
            node,
            knows_cluster,
            configured_voters: listed,
            ..Identity::default()
        }
    }

    #[test]
    fn lowest_voter_initializes_only_when_all_are_reachable() {
        let listed = [voter(1), voter(2), voter(3)];
        let both = [(voter(2), identity(2, 20, false)), (voter(3), identity(3, 30, false))];
        let first = identity(1, 10, false);
        let all = BTreeMap::from([(10, voter(1)), (20, voter(2)), (30, voter(3))]);
        assert_eq!(decide(&first, &voter(1), &listed, &both), Step::Initialize(all));
        let Step::Wait(reason) = decide(&first, &voter(1), &listed, &both[..1]) else {
            panic!("one is missing")
        };
        assert!(reason.contains("3 at host-3:1"), "{reason}");
        let others = [(voter(1), identity(1, 10, false)), (voter(3), identity(3, 30, false))];
        let second = identity(2, 20, false);
        assert!(matches!(decide(&second, &voter(2), &listed, &others), Step::Wait(_)));
    }

    #[test]
    fn rival_wait_outlasts_the_session_of_a_dead_process() {
        let timeout = |session_timeout| {
            duplicate_id_timeout(&MetadataOptions { session_timeout, ..MetadataOptions::default() })
        };
        assert_eq!(timeout(Duration::from_secs(2)), Duration::from_secs(10));
        assert!(timeout(Duration::from_secs(60)) > Duration::from_secs(60));
    }

    #[test]
    fn existing_cluster_or_different_voter_list_prevents_initialization() {
        let listed = [voter(1), voter(2), voter(3)];
        let first = identity(1, 10, false);
        let members = [(voter(2), identity(2, 20, true))];
        assert_eq!(decide(&first, &voter(1), &listed, &members), Step::Join(vec![voter(2)]));
        let mut other = identity(3, 30, false);
        other.configured_voters.pop();
        let both = [(voter(2), identity(2, 20, false)), (voter(3), other)];
        assert!(matches!(decide(&first, &voter(1), &listed, &both), Step::Wait(_)));
    }
}
