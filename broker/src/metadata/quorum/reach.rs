//! A leader that reaches the other voters, while they cannot connect to it, keeps their votes and serves nobody: proposals and
//! heartbeats come over the others' connections. So it asks them to call back, and falls silent for them to elect another one.
//!
//! What always holds: it steps aside only where those who cannot reach it are a majority by themselves, and once in a term. Silence
//! is lost messages to the quorum's core, so that nothing here bears on what is committed.

use super::{
    messages::{Request, decode_call_back_reply},
    node::Node,
    shared::Shared,
    types::NodeId,
};
use crate::metadata::Voter;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use std::sync::Arc;

/// It is silent for so many election timeouts: the others wait for up to two, and their first attempt may fail.
const SILENT_TIMEOUTS: u32 = 5;

/// Whether the leader of this term is silent from now on, because most voters cannot connect to it. Where they can, this takes two
/// round trips, whoever else is dead.
pub(in crate::metadata) async fn step_aside_if_unreachable(shared: &Arc<Shared>, term: u64) -> bool {
    if is_unreachable(shared, &shared.node()).await && shared.network.fall_silent(term) {
        tracing::warn!(
            "most voters cannot connect to this broker at {}, so it leaves the metadata quorum's lead to another one: check --advertise-internal, and firewalls in front of it",
            shared.me.address
        );
        let (network, silence) = (shared.network.clone(), shared.options.election_timeout * SILENT_TIMEOUTS);
        shared.spawn(async move {
            tokio::time::sleep(silence).await;
            network.speak_again(term);
        });
    }
    shared.network.is_silent(term)
}

/// Whether this broker reaches the one that asks, at an address that it would use itself.
pub(super) async fn call_back(shared: &Shared, id: NodeId, caller: &Voter) -> bool {
    shared.network.find(id, caller, shared.options.election_timeout).await.is_some()
}

async fn is_unreachable(shared: &Shared, node: &Node) -> bool {
    let members = node.members();
    let Some(own) = members.membership().get_node(&node.id) else { return false };
    let request = Request::CallBack(node.id, own.clone());
    let others = members.voter_ids().filter(|id| *id != node.id);
    let mut asked = FuturesUnordered::new();
    for voter in others.filter_map(|id| members.membership().get_node(&id)) {
        asked.push(shared.ask(voter, &request, shared.options.election_timeout * 2));
    }
    let mut missing = members.voter_ids().count() / 2 + 1;
    while (1..=asked.len()).contains(&missing)
        && let Some(reply) = asked.next().await
    {
        // Who does not answer elects nobody.
        let has_reached = reply.ok().and_then(|reply| decode_call_back_reply(reply).ok());
        missing -= usize::from(has_reached == Some(false));
    }
    missing == 0
}
