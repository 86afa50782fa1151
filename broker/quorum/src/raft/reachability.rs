//! Handles a leader that can reach the other voters while they cannot connect to it. It would keep their votes but be
//! useless, because proposals and heartbeats arrive over connections that the others open. The leader therefore asks
//! them to call back, and goes silent if they cannot, so that they elect another leader.
//!
//! To the Raft core the silence looks like lost messages, so it cannot affect what is committed.

use super::{
    codec::{
        messages::{Request, decode_call_back_reply},
        types::NodeId,
    },
    shared::Shared,
};
use crate::Voter;
use cairn_metadata::CallBacks;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use std::sync::Arc;

/// The length of the silence, in election timeouts. The others wait for up to two, and their first election may fail.
const STEP_DOWN_TIMEOUTS: u32 = 5;

/// Goes silent as the leader of `term`, so that the other voters elect another leader if they can.
pub(crate) fn step_down(shared: &Arc<Shared>, term: u64) {
    if shared.network.begin_step_down(term) {
        tracing::warn!(
            "most voters cannot connect to this broker at {}, so it is giving up leadership of the metadata quorum: \
             check --advertise-internal and any firewalls",
            shared.me.address
        );
        let network = shared.network.clone();
        let duration = shared.options.election_timeout * STEP_DOWN_TIMEOUTS;
        shared.spawn(async move {
            tokio::time::sleep(duration).await;
            network.end_step_down(term);
        });
    }
}

/// Whether this broker can connect to the caller, at an address that it would normally use.
pub(super) async fn call_back(shared: &Shared, id: NodeId, caller: &Voter) -> bool {
    shared.network.find_address(id, caller, shared.options.election_timeout).await.is_some()
}

/// Requests the other voters to connect to this broker. If they can, this takes two round trips even when some are down.
pub(crate) async fn request_call_backs(shared: &Shared) -> CallBacks {
    let node = shared.node();
    let members = node.members();
    let Some(own) = members.membership().get_node(&node.id) else { return CallBacks::Inconclusive };
    let request = Request::CallBack(node.id, own.clone());
    let others = members.voter_ids().filter(|id| *id != node.id);
    let mut calls = FuturesUnordered::new();
    for voter in others.filter_map(|id| members.membership().get_node(&id)) {
        calls.push(shared.call(voter, &request, shared.options.election_timeout * 2));
    }
    let voters = members.voter_ids().count();
    let mut succeeded = 0;
    let mut failed = 0;
    while CallBacks::of(succeeded, failed, voters) == CallBacks::Inconclusive
        && let Some(reply) = calls.next().await
    {
        let has_reached = reply.ok().and_then(|reply| decode_call_back_reply(reply).ok());
        succeeded += usize::from(has_reached == Some(true));
        failed += usize::from(has_reached == Some(false));
    }
    CallBacks::of(succeeded, failed, voters)
}
