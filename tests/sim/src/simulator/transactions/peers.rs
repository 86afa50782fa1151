//! The service layer's connections to other brokers, on the simulated network. The real router chooses their routes.

use crate::simulator::host::SimulatedHost;
use bytes::Bytes;
use cairn_base::ids::TopicPartition;
use cairn_coordinator::share::{StateCall, StateError, StateReply};
use cairn_quorum::PeerAddress;
use cairn_replication::{PeerCall, PeerResult};
use cairn_service::{
    Exchanged, PeerRoute, PeerRouter, SharePeers, ShareResults, TransactionPeers, queues::DeadLetterPeers,
};
use cairn_tier::Host as _;
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Either, select},
};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::oneshot;

/// After this long a call between brokers counts as failed.
const CALL_TIMEOUT: Duration = Duration::from_millis(700);
/// A call without a route fails after this long, so that virtual time passes between its retries.
const REFUSAL_DELAY: Duration = Duration::from_millis(20);
const NO_RESPONSE: &str = "no response";

#[derive(Clone, Debug)]
pub(in crate::simulator) enum PeerRequest {
    Transactions(Vec<PeerCall>),
    Shares(Vec<StateCall>),
    DeadLetters(TopicPartition, Bytes),
}

#[derive(Clone, Debug)]
pub(in crate::simulator) enum PeerResponse {
    Transactions(Vec<PeerResult>),
    Shares(Vec<Result<StateReply, StateError>>),
    DeadLetters(Result<(), String>),
}

/// The calls of one process. Cheap to clone.
#[derive(Clone)]
pub(super) struct Peers {
    host: Arc<SimulatedHost>,
    pub(super) router: PeerRouter,
    calls: Arc<Mutex<Calls>>,
}

#[derive(Default)]
struct Calls {
    last_number: u64,
    unsent: Vec<(PeerRoute, u64, PeerRequest)>,
    waiting: BTreeMap<u64, oneshot::Sender<PeerResponse>>,
}

impl Peers {
    pub(super) fn new(host: &Arc<SimulatedHost>, router: PeerRouter) -> Self {
        Self { host: Arc::clone(host), router, calls: Arc::default() }
    }

    /// Returns the new requests, each with its route and its number.
    pub(super) fn take_unsent(&self) -> Vec<(PeerRoute, u64, PeerRequest)> {
        std::mem::take(&mut self.calls.lock().unsent)
    }

    /// Ignores a duplicate, and a response after the timeout.
    pub(super) fn on_response(&self, number: u64, response: PeerResponse) {
        if let Some(sender) = self.calls.lock().waiting.remove(&number) {
            let _ = sender.send(response);
        }
    }

    fn call(&self, peer: &PeerAddress, request: PeerRequest) -> BoxFuture<'static, Option<PeerResponse>> {
        let Ok(route) = self.router.route(peer) else {
            return self.host.sleep(REFUSAL_DELAY).map(|()| None).boxed();
        };
        let (sender, receiver) = oneshot::channel();
        let mut calls = self.calls.lock();
        calls.last_number += 1;
        let number = calls.last_number;
        calls.unsent.push((route.clone(), number, request));
        calls.waiting.insert(number, sender);
        let timeout = self.host.sleep(CALL_TIMEOUT);
        let router = self.router.clone();
        let lost = router.lost(&route);
        let (responder, response) = oneshot::channel();
        // `lost` waits on `watch` channels, which wake in random order. Only separate tasks then run in a fixed one.
        let wait = async move {
            let response = match select(receiver, select(timeout, lost)).await {
                Either::Left((response, _)) => response.ok(),
                Either::Right((Either::Left(_), _)) => {
                    router.record_failure(&route);
                    None
                }
                Either::Right((Either::Right(_), _)) => None,
            };
            let _ = responder.send(response);
        };
        cairn_service::Host::spawn(&*self.host, Box::pin(wait));
        Box::pin(async move { response.await.ok().flatten() })
    }
}

impl TransactionPeers for Peers {
    fn exchange(&self, peer: &PeerAddress, calls: Vec<PeerCall>) -> Exchanged {
        let response = self.call(peer, PeerRequest::Transactions(calls));
        Box::pin(async move {
            match response.await {
                Some(PeerResponse::Transactions(results)) => results,
                _ => Vec::new(),
            }
        })
    }
}

impl SharePeers for Peers {
    fn exchange(&self, peer: &PeerAddress, calls: Vec<StateCall>) -> ShareResults {
        let response = self.call(peer, PeerRequest::Shares(calls));
        Box::pin(async move {
            match response.await {
                Some(PeerResponse::Shares(results)) => Ok(results),
                _ => Err(NO_RESPONSE.into()),
            }
        })
    }
}

impl DeadLetterPeers for Peers {
    fn produce(
        &self,
        leader: PeerAddress,
        partition: TopicPartition,
        batch: Bytes,
    ) -> BoxFuture<'_, Result<(), String>> {
        let response = self.call(&leader, PeerRequest::DeadLetters(partition, batch));
        Box::pin(async move {
            match response.await {
                Some(PeerResponse::DeadLetters(result)) => result,
                _ => Err(NO_RESPONSE.into()),
            }
        })
    }
}
