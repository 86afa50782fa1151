//! How a quorum of several begins. Each listed voter has a new node; the one with the smallest number begins the cluster once
//! all of them were reached and none knows one. An empty directory among others that know a cluster neither votes nor begins
//! anything: it may be that of a voter that lost its disk, listed or not, and asks to take its old place.

use super::{
    messages::{Identity, LeaderReply, Request},
    node::Node,
    shared::Shared,
    types::NodeId,
    view,
};
use crate::{
    ids::BrokerId,
    metadata::{MetadataFailure, MetadataOptions, Voter},
};
use futures_util::future::join_all;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

const PAUSE: Duration = Duration::from_millis(100);
/// A voter that waits for others says so this often.
const TELL_EVERY: u32 = 100;
/// An earlier process of this broker gets so many election timeouts to end, and to be missed.
const RIVAL_TIMEOUTS: u32 = 10;
/// And so many session timeouts: its host may have died just before this process began.
const RIVAL_SESSIONS: u32 = 2;

/// What to do next, from what the others say.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Some are missing, or it is not ours to begin.
    Wait(String),
    Begin(BTreeMap<NodeId, Voter>),
    /// There is a cluster; any of these knows it.
    Join(Vec<Voter>),
}

/// Pure: `heard` is who answered.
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
            return Step::Wait(format!("broker {} answers at {}", other.broker, voter.address));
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
        return Step::Wait("the first of them has not begun yet".into());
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

/// Runs until this broker votes, or is told that it does not.
pub(in crate::metadata) async fn run(shared: Arc<Shared>) {
    let (mut rounds, mut rivalled) = (0, None);
    loop {
        let node = shared.node();
        if node.votes() {
            return;
        }
        match step(&shared, &node).await {
            Step::Begin(nodes) => {
                tracing::info!("all {} brokers of the metadata quorum are there: it begins", nodes.len());
                if let Err(error) = node.raft.initialize(nodes).await {
                    tracing::debug!("metadata: not begun: {error}");
                }
            }
            Step::Join(knowing) => match join(&shared, &node, knowing).await {
                Joining::Again => rivalled = None,
                Joining::Never(why) => {
                    tracing::info!("this broker does not vote on metadata, it follows: {why}");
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
                    tracing::info!("the metadata quorum does not begin yet: {why}");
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

/// What came of asking for the old place.
enum Joining {
    /// It takes a while, or nobody could say.
    Again,
    /// There is none, with the reason.
    Never(String),
    /// Another process has it.
    Rivalled(String),
}

/// Asks to take the old place.
async fn join(shared: &Shared, node: &Node, mut knowing: Vec<Voter>) -> Joining {
    let request = Request::Join(node.id, shared.me.clone());
    let mut asked = 0;
    while let Some(voter) = knowing.pop() {
        asked += 1;
        // Before it responds, the leader probes for a rival process for up to one election timeout.
        match shared.ask_leader(&voter, &request, shared.options.election_timeout * 2).await {
            // It takes a while; the members say when it is done.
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
    fn only_the_first_begins_and_only_with_everybody_there() {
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
    fn a_process_that_died_is_missed_before_its_number_counts_as_taken() {
        let patience = |session_timeout| {
            rival_patience(&MetadataOptions { session_timeout, ..MetadataOptions::default() })
        };
        assert_eq!(patience(Duration::from_secs(2)), Duration::from_secs(10));
        assert!(patience(Duration::from_secs(60)) > Duration::from_secs(60));
    }

    #[test]
    fn nobody_begins_where_somebody_knows_a_cluster_or_lists_others() {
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
