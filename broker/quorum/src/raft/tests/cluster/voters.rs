//! Tests removing, restoring and replacing voters while brokers crash and return.

use super::*;
use crate::raft::{election::raise_term, membership::begin_joint_change, store::voter_file::VoterRecord};
use openraft::EntryPayload;
use std::{collections::BTreeSet, future::poll_fn, task::Poll};

#[tokio::test(flavor = "multi_thread")]
async fn winner_of_an_election_does_not_skip_terms() {
    let cluster = Cluster::formed_with(1..=3, stable_options()).await;
    // A node rejects all votes during the first lease.
    tokio::time::sleep(cluster.options.election_timeout * 3 / 5).await;
    let leader = cluster.leader().await;
    let node = cluster.running[&leader].shared().node();
    assert!(!raise_term(&node, 100_000, node.log.last()).await);
    cluster.assert_all_can_commit().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_grants_a_vote_only_after_the_lease_expires() {
    // The lease outlasts a stall of two seconds between two heartbeats.
    let options = MetadataOptions { election_timeout: Duration::from_secs(12), ..stable_options() };
    let cluster = Cluster::formed_with(1..=3, options).await;
    let follower = cluster.leader().await % 3 + 1;
    let node = cluster.running[&follower].shared().node();
    let last = cluster.running[&1].shared().node().log.last();
    with_timeout(node.machine.wait_until_applied(last)).await;
    assert!(!raise_term(&node, 100_000, node.log.last()).await);
    cluster.network.isolate(&voter(follower).address, true);
    with_timeout(async {
        while !raise_term(&node, 100_000, node.log.last()).await {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_voters_do_not_block_a_returning_majority() {
    let mut cluster = Cluster::formed(1..=5).await;
    let leader = cluster.leader().await;
    let others: Vec<u32> = (1..=5).filter(|broker| *broker != leader).collect();
    cluster.remove(others[0]).await;
    cluster.remove(others[1]).await;
    cluster.kill(others[2]).await;
    cluster.kill(others[3]).await;
    // Long enough for a node that still considers itself a voter to start several elections.
    tokio::time::sleep(Duration::from_secs(4)).await;
    cluster.start(others[2]).await;
    cluster.start(others[3]).await;
    cluster.assert_all_can_commit().await;
    for broker in 1..=5 {
        cluster.kill(broker).await;
    }
    for broker in 1..=5 {
        cluster.start(broker).await;
    }
    cluster.assert_all_can_commit().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_voter_with_a_higher_term_follows_and_can_be_added_again() {
    let mut cluster = Cluster::formed_with(1..=3, stable_options()).await;
    let leader = cluster.leader().await;
    let removed = (1..=3).find(|broker| *broker != leader).expect("two others");
    // The removed voter does not learn of the change.
    cluster.network.isolate(&voter(removed).address, true);
    cluster.remove(removed).await;
    let node = cluster.running[&removed].shared().node();
    for _ in 0..20 {
        node.raft.trigger().elect(false).await.expect("it runs");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cluster.network.isolate(&voter(removed).address, false);
    let term = cluster.running[&leader].quorum().borrow().term;
    cluster.assert_all_can_commit().await;
    cluster.kill(removed).await;
    let restarted = cluster.start(removed).await;
    let allocated = tokio::time::timeout(8 * cluster.options.election_timeout, allocate(&restarted)).await;
    assert!(
        allocated.is_ok_and(|allocated| allocated.is_ok()),
        "the restarted broker finds the leader quickly and gets the outcome"
    );
    cluster.assert_all_can_commit().await;
    assert_eq!(cluster.running[&leader].quorum().borrow().term, term, "the term did not change");
    cluster.add(removed).await;
    cluster.assert_all_can_commit().await;
    cluster.kill(leader).await;
    cluster.assert_all_can_commit().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn live_voter_cannot_be_removed_if_the_rest_has_no_majority() {
    let mut cluster = Cluster::formed(1..=3).await;
    let leader = cluster.leader().await;
    let others: Vec<u32> = (1..=3).filter(|broker| *broker != leader).collect();
    cluster.kill(others[0]).await;
    let rejected = with_timeout(async {
        loop {
            match cluster.running[&cluster.leader().await].remove_voter(BrokerId(others[1])).await {
                Err(MembershipError::NotLeader) => tokio::time::sleep(Duration::from_millis(50)).await,
                decided => return decided,
            }
        }
    });
    let Err(MembershipError::Rejected(reason)) = rejected.await else { panic!("nothing could be decided") };
    assert!(reason.contains(&format!("remove-voter {})", others[0])), "{reason}");
    cluster.assert_all_can_commit().await;
    cluster.remove(others[0]).await;
    cluster.assert_all_can_commit().await;
    let mut quorum = cluster.running[&leader].quorum();
    with_timeout(quorum.wait_for(|view| view.voters.len() == 2)).await.expect("it runs");
}

#[tokio::test(flavor = "multi_thread")]
async fn last_voter_keeps_leading_without_acknowledgements() {
    let cluster = Cluster::formed(1..=2).await;
    cluster.remove(2).await;
    // A leader with peers gives up after two election timeouts without an acknowledgement.
    tokio::time::sleep(cluster.options.election_timeout * 4).await;
    cluster.assert_all_can_commit().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn voter_removal_passes_through_a_joint_configuration() {
    let cluster = Cluster::formed_with(1..=3, stable_options()).await;
    let leader = cluster.leader().await;
    let log = cluster.running[&leader].shared().node().log.clone();
    cluster.remove(leader % 3 + 1).await;
    let mut sizes = Vec::new();
    for entry in log.read(0, u64::MAX, usize::MAX).expect("readable") {
        if let EntryPayload::Membership(members) = entry.payload {
            let voters: Vec<usize> = members.get_joint_config().iter().map(BTreeSet::len).collect();
            sizes.push((voters, members.nodes().count()));
        }
    }
    assert_eq!(sizes, [(vec![3], 3), (vec![3, 2], 3), (vec![2], 2)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_completes_an_interrupted_voter_change() {
    let cluster = Cluster::formed_with(1..=3, stable_options()).await;
    cluster.assert_all_can_commit().await;
    let leader = cluster.leader().await;
    let removed = (1..=3).find(|broker| *broker != leader).expect("two others");
    let removed_node = cluster.running[&removed].shared().node().id;
    let node = cluster.running[&leader].shared().node();
    let next: BTreeSet<_> = node.members().voter_ids().filter(|id| *id != removed_node).collect();
    // The caller of a change also drives its second step, which is left undone here.
    with_timeout(begin_joint_change(&node, &next)).await.expect("committed");
    let wait = node.raft.wait(None);
    let finished =
        wait.metrics(|metrics| *metrics.membership_config.get_joint_config() == [next.clone()], "");
    with_timeout(finished).await.expect("it runs");
    cluster.assert_all_can_commit().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unlisted_voter_regains_its_vote_with_an_empty_directory() {
    let mut cluster = Cluster::formed(1..=3).await;
    cluster.start(4).await;
    cluster.add(4).await;
    cluster.remove(3).await;
    cluster.kill(3).await;
    cluster.kill(4).await;
    cluster.wipe(4);
    let fourth = cluster.start(4).await;
    with_timeout(async {
        while !fourth.shared().node().is_voter() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    cluster.assert_all_can_commit().await;
    cluster.kill(1).await;
    cluster.assert_all_can_commit().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn voter_killed_while_joining_a_single_voter_does_not_lead() {
    let mut cluster = Cluster::of([1]);
    let first = cluster.start(1).await;
    form(&first).await;
    let founder = first.shared().node().id;
    cluster.kill(1).await;
    // The second broker has the initial entries, except the one that adds it.
    let first = cluster.directories.remove(&1).expect("there");
    let second = founder / 2 + 1;
    let record = VoterRecord { node: second, ..VoterRecord::default() };
    record.write(&*cluster.disk, &first.path().join("metadata")).expect("written");
    cluster.directories.insert(2, first);
    let node = cluster.start(2).await.shared().node();
    assert_eq!((node.id, node.is_single_voter(), node.is_leader()), (second, false, false));
}

#[tokio::test(flavor = "multi_thread")]
async fn single_voter_survives_add_voter_cancelled_at_any_point() {
    let mut polls = 0;
    let mut is_done = false;
    while !is_done {
        polls += 1;
        let mut cluster = Cluster::of([1]);
        let first = cluster.start(1).await;
        form(&first).await;
        cluster.start(2).await;
        let mut adding = Box::pin(first.add_voter(voter(2)));
        let mut polled = 0;
        is_done = with_timeout(poll_fn(|context| {
            polled += 1;
            match adding.as_mut().poll(context) {
                Poll::Pending if polled < polls => Poll::Pending,
                result => Poll::Ready(result.is_ready()),
            }
        }))
        .await;
        drop(adding);
        let allocated = allocate(&first).await;
        assert!(allocated.is_ok(), "cancelled after {polls} polls: {allocated:?}");
    }
}
