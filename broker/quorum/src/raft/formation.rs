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

const PAUSE: Duration = Duration::from_millis(100);
/// A voter that waits for others logs the reason once in this many rounds.
const TELL_EVERY: u32 = 100;
/// The minimum wait, in election timeouts, for an earlier process of this broker to exit and be detected as gone.
const RIVAL_TIMEOUTS: u32 = 10;
/// The same minimum in session timeouts: the earlier process's host may have died just before this process started.
const RIVAL_SESSIONS: u32 = 2;

/// The next step, given the other voters' responses.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Some voters are missing, or another voter has to initialize the cluster.
    Wait(String),
    Begin(BTreeMap<NodeId, Voter>),
    /// A cluster exists, and these voters know it.
    Join(Vec<Voter>),
}

/// Decides the next step from the responses in `heard`. Does no I/O.
fn decide(me: (&Identity, &Voter), listed: &[Voter], heard: &[(Voter, Identity)]) -> Step {
    let (identity, voter) = me;
    let knowing: Vec<Voter> =
        heard.iter().filter(|(_, other)| other.knows_cluster).map(|(voter, _)| voter.clone()).collect();
    if !knowing.is_empty() {
        return Step::Join(knowing);
    }
    let listed_brokers: BTreeSet<BrokerId> = listed.iter().map(|voter| voter.broker).collect();
    let mut nodes = BTreeMap::from([(identity.node, voter.clone())]);
    for (voter, other) in heard {
        if other.broker != voter.broker {
            return Step::Wait(format!("broker {} responds at {}", other.broker, voter.address));
        }
        if other.listed.iter().copied().collect::<BTreeSet<_>>() != listed_brokers {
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
    Step::Begin(nodes)
}

/// Why a new cluster cannot form, given the other voters' responses. `None` if it can, or if one of them knows a cluster.
pub(super) fn obstacle(shared: &Shared, heard: &[(Voter, Identity)]) -> Option<String> {
    let identity = super::serve::identity(shared, &shared.node());
    match decide((&identity, &shared.me), &shared.listed, heard) {
        Step::Wait(why) => Some(why),
        Step::Begin(_) | Step::Join(_) => None,
    }
}

/// Runs until this broker is a voter or learns that it is an observer.
pub(crate) async fn run(shared: Arc<Shared>) {
    let (mut rounds, mut rivalled) = (0, None);
    loop {
        let node = shared.node();
        if node.votes() {
            return;
        }
        match step(&shared, &node).await {
            Step::Begin(nodes) => {
                tracing::info!(
                    "all {} brokers of the metadata quorum are reachable, initializing it",
                    nodes.len()
                );
                if let Err(error) = node.raft.initialize(nodes).await {
                    tracing::debug!("metadata: cannot initialize the quorum: {error}");
                }
            }
            Step::Join(knowing) => match join(&shared, &node, knowing).await {
                Joining::Again => rivalled = None,
                Joining::Never(why) => {
                    tracing::info!(
                        "this broker follows the metadata as an observer and does not vote: {why}"
                    );
                    return;
                }
                Joining::Rivalled(why) => {
                    let since = *rivalled.get_or_insert(shared.now());
                    if shared.now().since(since) >= rival_patience(&shared.options) {
                        return view::fail(&shared, MetadataFailure::Rival(why));
                    }
                }
            },
            Step::Wait(why) => {
                if rounds % TELL_EVERY == TELL_EVERY / 5 {
                    tracing::info!("the metadata quorum cannot form yet: {why}");
                }
            }
        }
        rounds += 1;
        tokio::time::sleep(PAUSE).await;
    }
}

fn rival_patience(options: &MetadataOptions) -> Duration {
    (options.election_timeout * RIVAL_TIMEOUTS).max(options.session_timeout * RIVAL_SESSIONS)
}

async fn step(shared: &Arc<Shared>, node: &Node) -> Step {
    let identity = super::serve::identity(shared, node);
    let others = shared.listed.iter().filter(|voter| voter.broker != shared.me.broker);
    let asked =
        join_all(others.clone().map(|voter| shared.identify(voter, shared.options.election_timeout))).await;
    let heard: Vec<_> =
        others.zip(asked).filter_map(|(voter, other)| Some((voter.clone(), other?))).collect();
    decide((&identity, &shared.me), &shared.listed, &heard)
}

/// The result of a request to restore this broker's vote.
enum Joining {
    /// The change is in progress, or no leader responded.
    Again,
    /// This broker is not a voter, for the given reason.
    Never(String),
    /// Another process runs with this broker id.
    Rivalled(String),
}

/// Asks the leader to restore this broker's vote.
async fn join(shared: &Shared, node: &Node, mut knowing: Vec<Voter>) -> Joining {
    let request = Request::Join(node.id, shared.me.clone());
    let mut asked = 0;
    while let Some(voter) = knowing.pop() {
        asked += 1;
        // Before it responds, the leader probes for a rival process for up to one election timeout.
        match shared.ask_leader(&voter, &request, shared.options.election_timeout * 2).await {
            // The change takes time. The membership shows when it is complete.
            Ok(LeaderReply::Done(_)) => {
                tokio::time::sleep(shared.options.election_timeout).await;
                return Joining::Again;
            }
            Ok(LeaderReply::NotLeader(Some(leader))) if asked < 5 => knowing.push(leader),
            Ok(LeaderReply::Refused(why)) => return Joining::Never(why),
            Ok(LeaderReply::Later(why)) => return Joining::Rivalled(why),
            _ => {}
        }
    }
    Joining::Again
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voter(broker: u32) -> Voter {
        Voter { broker: BrokerId(broker), address: format!("host-{broker}:1") }
    }

    fn identity(broker: u32, node: NodeId, knows_cluster: bool) -> Identity {
        let listed = vec![BrokerId(3), BrokerId(1), BrokerId(2)];
        Identity { broker: BrokerId(broker), node, knows_cluster, listed, ..Identity::default() }
    }

    #[test]
    fn lowest_voter_initializes_only_when_all_are_reachable() {
        let listed = [voter(1), voter(2), voter(3)];
        let both = [(voter(2), identity(2, 20, false)), (voter(3), identity(3, 30, false))];
        let first = (&identity(1, 10, false), &voter(1));
        let all = BTreeMap::from([(10, voter(1)), (20, voter(2)), (30, voter(3))]);
        assert_eq!(decide(first, &listed, &both), Step::Begin(all));
        let Step::Wait(why) = decide(first, &listed, &both[..1]) else { panic!("one is missing") };
        assert!(why.contains("3 at host-3:1"), "{why}");
        let others = [(voter(1), identity(1, 10, false)), (voter(3), identity(3, 30, false))];
        let second = (&identity(2, 20, false), &voter(2));
        assert!(matches!(decide(second, &listed, &others), Step::Wait(_)));
    }

    #[test]
    fn rival_wait_outlasts_the_session_of_a_dead_process() {
        let patience = |session_timeout| {
            rival_patience(&MetadataOptions { session_timeout, ..MetadataOptions::default() })
        };
        assert_eq!(patience(Duration::from_secs(2)), Duration::from_secs(10));
        assert!(patience(Duration::from_secs(60)) > Duration::from_secs(60));
    }

    #[test]
    fn existing_cluster_or_different_voter_list_prevents_initialization() {
        let listed = [voter(1), voter(2), voter(3)];
        let first = (&identity(1, 10, false), &voter(1));
        let knowing = [(voter(2), identity(2, 20, true))];
        assert_eq!(decide(first, &listed, &knowing), Step::Join(vec![voter(2)]));
        let mut other = identity(3, 30, false);
        other.listed.pop();
        let both = [(voter(2), identity(2, 20, false)), (voter(3), other)];
        assert!(matches!(decide(first, &listed, &both), Step::Wait(_)));
    }
}
