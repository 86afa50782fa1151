//! Carries the calls between partition leaders and transaction coordinators. Calls that are waiting together and go to
//! the same broker share one request, and calls to this broker need none.

use crate::{ServiceBug, Transactions};
use cairn_base::ids::BrokerId;
use cairn_coordinator::transaction::{Outgoing, Route, route};
use cairn_metadata::ClusterState;
use cairn_quorum::PeerAddress;
use cairn_replication::{CallKind, PeerCall, PeerResult};
use futures_util::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, FusedFuture as _},
    stream::FuturesUnordered,
};
use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};
use tokio::sync::mpsc::UnboundedReceiver;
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

impl Transactions {
    /// Starts serving calls that were routed to this broker. The future yields one result per call.
    pub fn serve_calls(&self, calls: Vec<PeerCall>) -> Exchanged {
        let receivers = self.coordinator.serve(calls);
        let host = Arc::clone(&self.base.host);
        Box::pin(async move {
            let mut timeout = pin!(async { host.sleep(SERVE_TIMEOUT).await }.fuse());
            let mut results = Vec::with_capacity(receivers.len());
            for mut receiver in receivers {
                // After the timeout, only the calls that have already ended have a result.
                let result = match timeout.is_terminated() {
                    true => receiver.try_recv().ok(),
                    false => tokio::select! {
                        biased;
                        result = receiver => result.ok(),
                        () = &mut timeout => None,
                    },
                };
                results.push(result.unwrap_or(PeerResult::Unavailable));
            }
            results
        })
    }

    /// Sends this broker's calls and passes their results back, until `stop` is cancelled.
    pub async fn send_transaction_calls(
        self,
        mut queue: UnboundedReceiver<Outgoing>,
        peers: impl TransactionPeers,
        stop: CancellationToken,
    ) {
        let mut waiting = Vec::new();
        let mut in_flight = FuturesUnordered::new();
        let run = async {
            loop {
                tokio::select! {
                    biased;
                    Some(()) = in_flight.next() => continue,
                    count = queue.recv_many(&mut waiting, CALLS_MAX) => if count == 0 { return },
                }
                let image = self.base.image();
                for ((broker, _), request) in self.group_by_receiver(&image, waiting.drain(..)) {
                    let calls = request.iter().map(|outgoing| outgoing.call.clone()).collect();
                    let results = match PeerAddress::of(&image, broker) {
                        _ if broker == self.base.id => self.serve_calls(calls),
                        Some(peer) => peers.exchange(&peer, calls),
                        None => Box::pin(std::future::ready(Vec::new())),
                    };
                    in_flight.push(self.complete(request, results));
                }
            }
        };
        stop.run_until_cancelled(run).await;
    }

    /// Completes the calls that need no request. Markers get a request of their own, so that a producer's grant never waits
    /// for another partition's replicas.
    fn group_by_receiver(
        &self,
        image: &ClusterState,
        calls: impl Iterator<Item = Outgoing>,
    ) -> BTreeMap<(BrokerId, bool), Vec<Outgoing>> {
        let mut requests = BTreeMap::<_, Vec<_>>::new();
        for outgoing in calls {
            match route(image, &outgoing.call) {
                Route::To(broker) => requests.entry((broker, is_mark(&outgoing))).or_default().push(outgoing),
                Route::Done(result) => self.coordinator.complete(outgoing, result),
            }
        }
        requests
    }

    async fn complete(&self, request: Vec<Outgoing>, results: Exchanged) {
        let mut results = results.await.into_iter();
        for outgoing in request {
            let is_counted = self.base.planted.is(ServiceBug::FailedMarkerCounted) && is_mark(&outgoing);
            let missing = if is_counted { PeerResult::Marked } else { PeerResult::Unavailable };
            self.coordinator.complete(outgoing, results.next().unwrap_or(missing));
        }
    }
}

fn is_mark(outgoing: &Outgoing) -> bool {
    matches!(outgoing.call.kind, CallKind::Mark(_))
}
