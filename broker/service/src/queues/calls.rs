//! Carries the calls between partition leaders and the coordinators of share groups. Calls that are waiting together and go
//! to the same broker share one request. Nothing here retries.

use crate::Queues;
use cairn_base::ids::BrokerId;
use cairn_coordinator::share::{StateCall, StateError, StateReply};
use cairn_quorum::PeerAddress;
use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

/// Maximum number of calls in one request. With the largest snapshots, it and its response stay below 64 MiB.
const CALLS_MAX: usize = 128;

pub(super) type CallResult = Result<StateReply, StateError>;

/// One result per call, or why the request failed.
pub type ShareResults = BoxFuture<'static, Result<Vec<CallResult>, String>>;

/// Sends calls to other brokers.
pub trait SharePeers: Send + Sync {
    /// Sends one request to another broker. The future must complete within a few seconds.
    fn exchange(&self, peer: &PeerAddress, calls: Vec<StateCall>) -> ShareResults;
}

struct Outgoing {
    broker: BrokerId,
    call: StateCall,
    responder: oneshot::Sender<CallResult>,
}

/// The calls that wait to be sent. Each open partition of a group has at most one.
pub(super) struct ShareCalls {
    sender: mpsc::UnboundedSender<Outgoing>,
    /// [`Queues::send_share_calls`] takes it.
    receiver: Mutex<Option<mpsc::UnboundedReceiver<Outgoing>>>,
}

impl Default for ShareCalls {
    fn default() -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        Self { sender, receiver: Mutex::new(Some(receiver)) }
    }
}

impl Queues {
    /// Sends a call to another broker.
    pub(super) async fn call_broker(&self, broker: BrokerId, call: StateCall) -> CallResult {
        let (responder, receiver) = oneshot::channel();
        // The sender has stopped if either channel is closed.
        let _ = self.share_calls.sender.send(Outgoing { broker, call, responder });
        receiver.await.unwrap_or_else(|_closed| Err(StateError::Unavailable("the broker is stopping".into())))
    }

    /// Sends this broker's calls and passes their results back, until `stop` is cancelled.
    pub async fn send_share_calls(self, peers: impl SharePeers, stop: CancellationToken) {
        let Some(mut queue) = self.share_calls.receiver.lock().take() else { return };
        let mut waiting = Vec::new();
        let mut in_flight = FuturesUnordered::new();
        let run = async {
            loop {
                tokio::select! {
                    biased;
                    Some(()) = in_flight.next() => continue,
                    _ = queue.recv_many(&mut waiting, CALLS_MAX) => {}
                }
                let mut requests: BTreeMap<BrokerId, (Vec<_>, Vec<_>)> = BTreeMap::new();
                for Outgoing { broker, call, responder } in waiting.drain(..) {
                    requests.entry(broker).or_default().extend([(call, responder)]);
                }
                for (broker, (calls, responders)) in requests {
                    let results = match PeerAddress::of(&self.base.image(), broker) {
                        Some(peer) => peers.exchange(&peer, calls),
                        None => Box::pin(std::future::ready(Err("it has no address".into()))),
                    };
                    in_flight.push(respond(broker, results, responders));
                }
            }
        };
        stop.run_until_cancelled(run).await;
    }
}

async fn respond(broker: BrokerId, results: ShareResults, responders: Vec<oneshot::Sender<CallResult>>) {
    let (results, problem) = match results.await {
        Ok(results) => (results, "its response is incomplete".to_owned()),
        Err(problem) => (Vec::new(), problem),
    };
    let failure = || Err(StateError::Unavailable(format!("cannot reach broker {broker}: {problem}")));
    let mut results = results.into_iter();
    for responder in responders {
        let _ = responder.send(results.next().unwrap_or_else(failure));
    }
}
