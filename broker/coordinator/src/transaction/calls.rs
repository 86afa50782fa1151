//! The calls between partition leaders and transaction coordinators: where each goes, how it is served, and what its result
//! does. The owner of the coordinator carries them between brokers.

use super::{
    TRANSACTION_TOPIC, TransactionCoordinator,
    shard::{Responder, Shard},
};
use cairn_base::ids::BrokerId;
use cairn_metadata::ClusterState;
use cairn_replication::{CallKind, OpenTransaction, PeerCall, PeerResult};
use std::sync::{Arc, Weak};
use tokio::sync::oneshot;

/// A call to send. Its result must be passed to [`TransactionCoordinator::complete`], also after a failure or a timeout.
pub struct Outgoing {
    /// The call.
    pub call: PeerCall,
    pub(super) reply_to: ReplyTo,
}

/// What waits for the result of a call.
pub(super) enum ReplyTo {
    /// The partition's batches, under this ticket.
    Partition(u64),
    /// The check of this open transaction.
    Resolver(OpenTransaction),
    /// This transactional id.
    Shard(Weak<Shard>, Arc<str>),
}

/// Where a call goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    /// To this broker, which may be the caller.
    To(BrokerId),
    /// Nowhere: this is its result.
    Done(PeerResult),
}

/// Finds the receiver of a call. `image` must be the newest one that the coordinator has.
pub fn route(image: &ClusterState, call: &PeerCall) -> Route {
    let record = match call.kind {
        // The topic was deleted: a coordinator registers only partitions in its image, and every later one has a later image.
        CallKind::Mark(_) if image.topic(call.partition.topic).is_none() => {
            return Route::Done(PeerResult::Marked);
        }
        CallKind::Mark(_) => image.partition(call.partition),
        _ => match image
            .topic_by_name(TRANSACTION_TOPIC)
            .map(|topic| topic.partition(call.producer_id.shard()))
        {
            // No coordinator can have issued this producer id.
            Some(None) => return Route::Done(PeerResult::Fenced),
            record => record.flatten(),
        },
    };
    record.and_then(|record| record.leader).map_or(Route::Done(PeerResult::Unavailable), Route::To)
}

impl TransactionCoordinator {
    /// Starts serving calls that were routed to this broker. Returns one receiver per call; a closed one means
    /// [`PeerResult::Unavailable`]. Registrations in one shard share a write.
    pub fn serve(&self, calls: impl IntoIterator<Item = PeerCall>) -> Vec<oneshot::Receiver<PeerResult>> {
        let host = &self.context.host;
        let mut shards = Vec::new();
        let image = Arc::clone(&host.images.borrow());
        let mut start = |call: PeerCall| {
            let (sender, receiver) = oneshot::channel();
            if let CallKind::Mark(marks) = call.kind {
                let on_written = Arc::clone(&host.on_written);
                let done = move |result: Result<_, _>| {
                    on_written();
                    let _ = sender.send(result.map_or(PeerResult::Unavailable, |_| PeerResult::Marked));
                };
                host.replicas.mark(call.partition, call.producer_id, marks, Box::new(done));
            } else if image.partition(call.partition).is_some()
                && let Some(shard) = self.context.shard(call.producer_id.shard())
            {
                let _ = self.update(&shard, false, |state, now, now_ms| {
                    let waiter = state.register(Responder::Peer(sender));
                    state.ids.call(waiter, &call, now, now_ms);
                });
                shards.push(shard);
            }
            receiver
        };
        let receivers = calls.into_iter().map(&mut start).collect();
        shards.dedup_by_key(|shard| shard.partition);
        for shard in shards {
            let _ = self.update(&shard, true, |_, _, _| ());
        }
        receivers
    }

    /// Passes the result of a call to what waits for it.
    pub fn complete(&self, Outgoing { call, reply_to }: Outgoing, result: PeerResult) {
        let host = &self.context.host;
        match reply_to {
            ReplyTo::Partition(ticket) => host.replicas.on_grant(&call, ticket, result),
            ReplyTo::Resolver(open) if result == PeerResult::Abort => {
                host.replicas.abort_hanging(call.partition, open);
                (host.on_written)();
            }
            ReplyTo::Resolver(_) => {}
            ReplyTo::Shard(shard, id) => {
                let Some(shard) = shard.upgrade() else { return };
                let is_marked = result == PeerResult::Marked;
                let _ = self.update(&shard, true, |state, now, _| {
                    state.ids.on_mark_result(&id, &call, is_marked, now)
                });
            }
        }
    }
}
