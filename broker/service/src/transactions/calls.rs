//! Carries the calls between partition leaders and transaction coordinators. Calls that are waiting together and go to
//! the same broker share one request, and calls to this broker need none.

use crate::Broker;
use cairn_base::ids::BrokerId;
use cairn_coordinator::transaction::{Outgoing, Route, TransactionCoordinator, route};
use cairn_quorum::PeerAddress;
use cairn_replication::{CallKind, PeerCall, PeerResult};
use futures_util::future::BoxFuture;
use std::{collections::BTreeMap, time::Duration};
use tokio::{sync::mpsc::UnboundedReceiver, task::JoinSet};
use tokio_util::sync::CancellationToken;

/// Maximum number of calls that are taken from the queue at once.
const CALLS_MAX: usize = 1024;
/// How long the receiver waits for the calls of one request. A stalled partition delays the others at most this long.
const SERVE_TIMEOUT: Duration = Duration::from_secs(2);

/// One result per call, or none if the request failed.
pub type Exchanged = BoxFuture<'static, Vec<PeerResult>>;

/// Sends calls to other brokers.
pub trait TransactionPeers: Send + Sync {
    /// Sends one request to another broker. The future must complete within a few seconds.
    fn exchange(&self, peer: &PeerAddress, calls: Vec<PeerCall>) -> Exchanged;
}

/// Starts serving calls that were routed to this broker. The future yields one result per call.
#[doc(hidden)]
pub fn serve_calls(coordinator: &TransactionCoordinator, calls: Vec<PeerCall>) -> Exchanged {
    let receivers = coordinator.serve(calls);
    Box::pin(async move {
        let mut timeout = std::pin::pin!(tokio::time::sleep(SERVE_TIMEOUT));
        let mut results = Vec::with_capacity(receivers.len());
        for receiver in receivers {
            results.push(tokio::select! {
                biased;
                result = receiver => result.unwrap_or(PeerResult::Unavailable),
                () = &mut timeout => PeerResult::Unavailable,
            });
        }
        results
    })
}

impl Broker {
    /// Sends this broker's calls and passes their results back, until `stop` is cancelled.
    pub async fn send_transaction_calls(
        self,
        mut queue: UnboundedReceiver<Outgoing>,
        peers: impl TransactionPeers,
        stop: CancellationToken,
    ) {
        let mut waiting = Vec::new();
        let mut in_flight = JoinSet::new();
        while stop
            .run_until_cancelled(queue.recv_many(&mut waiting, CALLS_MAX))
            .await
            .is_some_and(|count| count > 0)
        {
            while in_flight.try_join_next().is_some() {}
            let image = self.image();
            let coordinator = self.transactions();
            // Markers have their own request, so that a producer's grant never waits for another partition's replicas.
            let mut requests: BTreeMap<(BrokerId, bool), Vec<Outgoing>> = BTreeMap::new();
            for outgoing in waiting.drain(..) {
                let is_mark = matches!(outgoing.call.kind, CallKind::Mark(_));
                match route(&image, &outgoing.call) {
                    Route::To(broker) => requests.entry((broker, is_mark)).or_default().push(outgoing),
                    Route::Done(result) => coordinator.complete(outgoing, result),
                }
            }
            for ((broker, _), request) in requests {
                let calls = request.iter().map(|outgoing| outgoing.call.clone()).collect();
                let results = match PeerAddress::of(&image, broker) {
                    _ if broker == self.id() => serve_calls(coordinator, calls),
                    Some(peer) => peers.exchange(&peer, calls),
                    None => Box::pin(std::future::ready(Vec::new())),
                };
                let coordinator = coordinator.clone();
                in_flight.spawn(async move {
                    let mut results = results.await.into_iter();
                    for outgoing in request {
                        coordinator.complete(outgoing, results.next().unwrap_or(PeerResult::Unavailable));
                    }
                });
            }
        }
    }
}
