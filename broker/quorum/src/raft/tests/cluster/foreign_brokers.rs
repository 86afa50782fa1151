//! Processes with a duplicate broker id or from another cluster must not affect the cluster's members.

use super::*;
use crate::{JoinError, Joined, join, raft::membership};
use cairn_base::ids::{DirectoryId, IncarnationId};
use cairn_metadata::{Endpoints, Registration};

#[tokio::test(flavor = "multi_thread")]
async fn second_process_with_a_voters_id_does_not_take_its_vote() {
    // A voter that stalls for two election timeouts loses its vote, and each duplicate takes ten of them to give up.
    let options = MetadataOptions { election_timeout: Duration::from_millis(1250), ..stable_options() };
    let cluster = Cluster::formed_with(1..=3, options).await;
    cluster.assert_all_can_commit().await;
    let leader = cluster.leader().await;
    let follower = (1..=3).find(|broker| *broker != leader).expect("two others");
    for duplicated in [follower, leader] {
        let directory = tempfile::tempdir().expect("a directory");
        let me = Voter { broker: BrokerId(duplicated), address: format!("second-{duplicated}") };
        let second = cluster.open(&me, directory.path()).await;
        let node = second.shared().node().id;
        let replaced = with_timeout(async {
            loop {
                let shared = cluster.running[&cluster.leader().await].shared();
                match membership::replace(shared, node, me.clone(), true).await {
                    Err(MembershipError::NotLeader) => tokio::time::sleep(Duration::from_millis(50)).await,
                    decided => return decided,
                }
            }
        })
        .await;
        assert!(matches!(replaced, Err(MembershipError::Rejected(_))), "{replaced:?}");
        let mut fatal = second.fatal();
        let failure = with_timeout(fatal.wait_for(Option::is_some)).await.expect("it runs").clone();
        assert!(
            failure.is_some_and(|failure| failure.to_string().contains("--broker-id")),
            "it ends, and says why"
        );
        for handle in cluster.running.values() {
            assert!(handle.shared().node().is_voter());
        }
        let closed = tokio::task::spawn_blocking(move || second.close()).await.expect("no panic");
        assert!(closed.is_err(), "it had failed");
    }
    cluster.assert_all_can_commit().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn voter_that_lost_its_disk_rejoins_at_another_address() {
    let mut cluster = Cluster::formed(1..=3).await;
    cluster.assert_all_can_commit().await;
    cluster.kill(2).await;
    let directory = tempfile::tempdir().expect("a directory");
    let moved = Voter { broker: BrokerId(2), address: "elsewhere".into() };
    let second = cluster.open(&moved, directory.path()).await;
    with_timeout(async {
        while !second.shared().node().is_voter() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    cluster.running.insert(2, second);
    cluster.assert_all_can_commit().await;
}

pub(super) fn registration(broker: u32) -> Registration {
    Registration {
        broker: BrokerId(broker),
        incarnation: IncarnationId(Uuid::from_u128(1)),
        follows: None,
        endpoints: Endpoints::default(),
        rack: None,
        directories: vec![DirectoryId(Uuid::from_u128(broker.into()))],
        clean_epoch: None,
        disk_epoch: None,
        boot_id: None,
        suspect_logs: Vec::new(),
        level_max: None,
    }
}

/// Joins with a directory that belongs to a cluster already.
async fn rejoin(metadata: &Handle, broker: u32, known: u128) -> Result<Joined, JoinError> {
    let known = ClusterId(Uuid::from_u128(known));
    let new = ClusterId(Uuid::from_u128(9));
    with_timeout(join(metadata, registration(broker), Some(known), new, Duration::from_secs(15))).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_of_another_cluster_is_not_registered() {
    let mut cluster = Cluster::formed(1..=3).await;
    let foreign = cluster.start(4).await;
    let rejected = rejoin(&foreign, 4, 2).await;
    assert!(matches!(rejected, Err(JoinError::OtherCluster { .. })), "{rejected:?}");
    cluster.assert_all_can_commit().await;
    assert!(cluster.running[&1].image().brokers.is_empty(), "nothing is known of it");
    // This broker has no image yet when it tries to join.
    let known = cluster.start(5).await;
    let joined = rejoin(&known, 5, 1).await.expect("it belongs here");
    assert_eq!(joined.cluster, ClusterId(Uuid::from_u128(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_of_a_forgotten_cluster_gets_an_error() {
    let mut cluster = Cluster::of(1..=3);
    for broker in 1..=3 {
        cluster.start(broker).await;
    }
    let rejected = rejoin(&cluster.running[&2], 2, 1).await;
    assert!(matches!(rejected, Err(JoinError::MetadataLost { .. })), "{rejected:?}");
}
