//! Carries the calls from partition leaders to the coordinators of share groups. Calls that are waiting together and go to
//! the same broker share one request, and calls to this broker need none. Nothing here retries.

use crate::{Queues, groups::timeout_error};
use cairn_base::{
    ids::{BrokerId, LeaderEpoch, Offset, TopicPartition},
    levels::Feature,
};
use cairn_coordinator::{
    CoordinatorError,
    share::{Opened, ShareError, StateCall, StateCallKind, StateError, StateReply, Token, delivery::Write},
};
use cairn_quorum::PeerAddress;
use futures_util::{
    StreamExt as _,
    future::{BoxFuture, join_all},
    stream::FuturesUnordered,
};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

/// Maximum number of calls in one request. With the largest snapshots, it and its response stay below 64 MiB.
const CALLS_MAX: usize = 128;

type CallResult = Result<StateReply, StateError>;

/// One result per call, or why the request failed.
pub type ShareResults = BoxFuture<'static, Result<Vec<CallResult>, String>>;

/// Sends calls to other brokers.
pub trait SharePeers: Send + Sync {
    /// Sends one request to another broker. The future must complete within a few seconds.
    fn exchange(&self, peer: &PeerAddress, calls: Vec<StateCall>) -> ShareResults;
}

struct Outgoing {
    coordinator: BrokerId,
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
    /// Opens a share group's state in a partition that this broker leads. `start` applies only if there is no state.
    pub(crate) async fn open_share_state(
        &self,
        group: &str,
        partition: TopicPartition,
        leader_epoch: LeaderEpoch,
        start: Offset,
    ) -> Result<Opened, StateError> {
        match self.call_coordinator(group, partition, StateCallKind::Open { leader_epoch, start }).await? {
            StateReply::Opened(opened) => Ok(opened),
            StateReply::Written => Err(StateError::Unavailable("the coordinator returned no state".into())),
        }
    }

    /// Stores a share group's state in a partition, or only checks the token. The state is durable when this returns.
    pub(crate) async fn write_share_state(
        &self,
        group: &str,
        partition: TopicPartition,
        token: Token,
        write: Write,
    ) -> Result<(), StateError> {
        let kind =
            StateCallKind::Write { token, sequence: write.sequence, snapshot: write.snapshot.map(Arc::new) };
        self.call_coordinator(group, partition, kind).await.map(drop)
    }

    async fn call_coordinator(
        &self,
        group: &str,
        partition: TopicPartition,
        kind: StateCallKind,
    ) -> CallResult {
        if !self.base.image().feature_level.allows(Feature::ShareGroups) {
            return Err(CoordinatorError::from(ShareError::NeedsLevel).into());
        }
        if self.coordinator.partition_of(group)?.is_none() {
            let created = self.topics.ensure_offsets_topic(self.options.serve_timeout).await;
            created.map_err(|error| {
                StateError::Unavailable(format!("cannot create the offsets topic: {error}"))
            })?;
            let _ = self.base.with_timeout(self.options.serve_timeout, self.coordinator.ready(group)).await;
        }
        let coordinator = self.groups.coordinator_of(group)?;
        let call = StateCall { group: group.into(), partition, kind };
        if coordinator == self.base.id {
            return self.serve_share_call(call).await;
        }
        let (responder, receiver) = oneshot::channel();
        // The sender has stopped if either channel is closed.
        let _ = self.share_calls.sender.send(Outgoing { coordinator, call, responder });
        receiver.await.unwrap_or_else(|_closed| Err(StateError::Unavailable("the broker is stopping".into())))
    }

    /// Serves the calls of another broker. Returns one result per call.
    #[doc(hidden)]
    pub async fn serve_share_calls(&self, calls: Vec<StateCall>) -> Vec<CallResult> {
        join_all(calls.into_iter().map(|call| self.serve_share_call(call)).collect::<Vec<_>>()).await
    }

    async fn serve_share_call(&self, call: StateCall) -> CallResult {
        let serve = async {
            self.coordinator.ready(&call.group).await?;
            self.coordinator.share_state(call).await
        };
        self.base
            .with_timeout(self.options.serve_timeout, serve)
            .await
            .unwrap_or_else(|| Err(timeout_error().into()))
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
                for Outgoing { coordinator, call, responder } in waiting.drain(..) {
                    requests.entry(coordinator).or_default().extend([(call, responder)]);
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
    let failure =
        || Err(StateError::Unavailable(format!("cannot reach the coordinator, broker {broker}: {problem}")));
    let mut results = results.into_iter();
    for responder in responders {
        let _ = responder.send(results.next().unwrap_or_else(failure));
    }
}
