//! The task that polls the other voters for a later generation of the cluster, which fences this voter. See `fencing.rs`.

use super::{
    codec::types::NodeId,
    contact,
    fencing::{check_snapshot, own_cluster},
    observer,
    shared::Shared,
};
use crate::Voter;
use futures_util::future::join_all;
use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
};

/// The interval between two polls, in election timeouts.
const POLL_TIMEOUTS: u32 = 2;

/// Polls the other voters as long as the quorum runs. Also logs when the quorum is down because voters lost their directories.
pub(crate) async fn run(shared: Arc<Shared>) {
    shared.node.wait_for_peers().await;
    // A node id never moves to another generation, so one check of each is enough.
    let mut cleared = BTreeSet::new();
    let mut reported = Vec::new();
    loop {
        if shared.node().knows_cluster() {
            let others = shared.other_voters();
            let checked = join_all(others.iter().map(|voter| check_peer(&shared, voter, &cleared))).await;
            cleared.extend(checked.into_iter().flatten());
            contact::report_empty_voters(&shared, &mut reported).await;
        }
        tokio::time::sleep(shared.options.election_timeout * POLL_TIMEOUTS).await;
    }
}

/// Checks the snapshot of the node at a voter's address, unless that node is known. Returns its id if it is harmless.
async fn check_peer(shared: &Shared, voter: &Voter, cleared: &BTreeSet<NodeId>) -> Option<NodeId> {
    let timeout = shared.options.election_timeout;
    let peer = shared.identify(voter, timeout).await?;
    let is_member = shared.node().members().membership().get_node(&peer.node).is_some();
    if is_member || !peer.knows_cluster || cleared.contains(&peer.node) {
        return None;
    }
    let fetch = async {
        let address = shared.network.find_address(peer.node, voter, timeout).await?;
        observer::fetch_snapshot(shared, &shared.network.peer_at(voter, &address), own_cluster(shared))
            .await
            .ok()
    };
    shared.fencing.fetches.fetch_add(1, Ordering::Relaxed);
    let harmless = fetch
        .await
        .is_some_and(|peer_state| peer_state.last.is_some() && check_snapshot(shared, &peer_state).is_ok());
    shared.fencing.fetches.fetch_sub(1, Ordering::Relaxed);
    harmless.then_some(peer.node)
}
