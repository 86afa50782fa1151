//! The service layer's connections to other brokers, on the simulated network.

use crate::simulator::host::SimulatedHost;
use bytes::Bytes;
use cairn_base::ids::{BrokerId, TopicPartition};
use cairn_coordinator::share::{StateCall, StateError, StateReply};
use cairn_quorum::PeerAddress;
use cairn_replication::{PeerCall, PeerResult};
use cairn_service::{Exchanged, SharePeers, ShareResults, TransactionPeers, queues::DeadLetterPeers};
use cairn_tier::Host as _;
use futures_util::future::{BoxFuture, Either, select};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::oneshot;

/// After this long a call between brokers counts as failed.
const CALL_TIMEOUT: Duration = Duration::from_millis(700);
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
    calls: Arc<Mutex<Calls>>,
}

#[derive(Default)]
struct Calls {
    last_number: u64,
    unsent: Vec<(BrokerId, u64, PeerRequest)>,
    waiting: BTreeMap<u64, oneshot::Sender<PeerResponse>>,
}

impl Peers {
    pub(super) fn new(host: &Arc<SimulatedHost>) -> Self {
        Self { host: Arc::clone(host), calls: Arc::default() }
    }

    /// Returns the new requests, each with its receiver and its number.
    pub(super) fn take_unsent(&self) -> Vec<(BrokerId, u64, PeerRequest)> {
        std::mem::take(&mut self.calls.lock().unsent)
    }

    /// Ignores a duplicate, and a response after the timeout.
    pub(super) fn on_response(&self, number: u64, response: PeerResponse) {
        if let Some(sender) = self.calls.lock().waiting.remove(&number) {
            let _ = sender.send(response);
        }
    }

    fn call(
        &self,
        peer: &PeerAddress,
        request: PeerRequest,
    ) -> impl Future<Output = Option<PeerResponse>> + use<> {
        let (sender, receiver) = oneshot::channel();
        let mut calls = self.calls.lock();
        calls.last_number += 1;
        let number = calls.last_number;
        calls.unsent.push((peer.broker, number, request));
        calls.waiting.insert(number, sender);
        let timeout = self.host.sleep(CALL_TIMEOUT);
        async move {
            match select(receiver, timeout).await {
                Either::Left((response, _)) => response.ok(),
                Either::Right(_) => None,
            }
        }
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
