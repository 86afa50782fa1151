//! A recovered voter beside a majority of old voters that still has a quorum of its own.

use super::{Cluster, allocate, foreign_brokers::registration, voter, with_timeout};
use crate::{JoinError, join, raft};
use cairn_base::ids::{BrokerEpoch, ClusterId, MetadataIndex};
use cairn_metadata::{Generation, Registration};
use std::time::Duration;
use uuid::Uuid;

#[tokio::test(flavor = "multi_thread")]
async fn old_quorum_is_not_followed_and_is_fenced_once_it_reaches_a_recovered_voter() {
    let mut cluster = Cluster::formed(1..=3).await;
    cluster.wait_for_convergence().await;
    // Broker 3 may have its image from following another voter, before the leader has replicated the log to it.
    with_timeout(async {
        while cluster.running[&3].shared().node().machine.applied_copy().state.cluster.is_none() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    cluster.kill(3).await;
    let setup = cluster.setup(&voter(3), cluster.directories[&3].path());
    let stored = raft::read_stored(&setup).expect("readable");
    let mut state = stored.state.clone();
    state.index = MetadataIndex(Generation(1).first());
    raft::reset(&setup, &stored, &state).expect("written");

    // Broker 3 reaches the old voters, but they cannot reach it. Its messages must not fence them.
    cluster.network.block_inbound(&voter(3).address);
    let recovered = cluster.start(3).await;
    for _ in 0..5 {
        allocate(&cluster.running[&1]).await.expect("the old quorum goes on");
    }
    assert_eq!(allocate(&recovered).await.expect("the recovered quorum goes on"), 0);
    assert_eq!(recovered.quorum().borrow().voters, [voter(3)]);

    // A broker that has seen the recovery does not register with the old quorum.
    let known = Some(ClusterId(Uuid::from_u128(1)));
    let newer = Registration { disk_epoch: Some(BrokerEpoch(state.index.get() + 1)), ..registration(4) };
    let new = ClusterId(Uuid::nil());
    let timeout = Duration::from_millis(100);
    let rejected = join(&cluster.running[&1], newer, known, new, timeout).await;
    assert!(matches!(rejected, Err(JoinError::OlderQuorum { .. })), "{rejected:?}");
    assert!(cluster.running.values().all(|handle| handle.fatal().borrow().is_none()));

    cluster.network.unblock_inbound();
    for old in [1, 2] {
        let mut fatal = cluster.running[&old].fatal();
        let failure = with_timeout(fatal.wait_for(Option::is_some)).await.expect("it runs").clone();
        assert!(failure.is_some_and(|failure| failure.to_string().contains("this voter is fenced")));
    }
    assert_eq!(allocate(&recovered).await.expect("accepted"), 10);
}
