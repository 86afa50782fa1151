//! Stops a voter whose directory is older than a recovery of its cluster.
//!
//! Such a voter cannot affect the recovered quorum, which has other node ids and ignores snapshots of earlier generations. But a
//! majority of old voters could elect a leader and serve stale data. So every voter polls the others. When it finds a node that is
//! not a member, it fetches that node's snapshot. A later generation of the same cluster makes it write the file `fenced` and fail.
//!
//! A voter is fenced only by what it fetches from its own peers, never by a message that it receives. A backup that is restored on
//! another host therefore cannot stop the cluster that it was taken from.

use super::{
    shared::Shared,
    store::{applier::AppliedState, fence_file::generation_of},
    view,
};
use cairn_base::ids::ClusterId;
use cairn_metadata::MetadataFailure;

/// Fences this voter and returns an error if another broker's snapshot shows that the cluster was recovered without it.
pub(super) fn check_snapshot(shared: &Shared, peer_state: &AppliedState) -> Result<(), String> {
    let node = shared.node();
    let later = generation_of(peer_state.last);
    if !node.knows_cluster() || later <= generation_of(node.log.last()) {
        return Ok(());
    }
    if own_cluster(shared).is_some_and(|own| peer_state.state.cluster != Some(own)) {
        return Err("it belongs to another cluster".into());
    }
    // Write the file before failing. The failure ends the process, and without the file the voter could start again.
    let reason = shared.fencing.record(node.log.store(), later);
    view::fail(shared, MetadataFailure::Rival(reason.clone()));
    Err(reason)
}

pub(super) fn own_cluster(shared: &Shared) -> Option<ClusterId> {
    shared.fencing.cluster.or(shared.publisher.images.borrow().cluster)
}
