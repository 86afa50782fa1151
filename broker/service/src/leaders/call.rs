//! One client's call: its deadline, and the routes to its leaders.

use super::{Leaders, failure::Failure};
use crate::{
    Access, AdmissionError, Context,
    host::QUORUM_WAIT,
    retry::{Cutoff, GaveUp, Retry},
};
use cairn_access::QuotaKey;
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerId, TopicPartition},
};
use cairn_pacing::Backoff;
use cairn_proto::{internal_v1::DelegatedCall, v1::ErrorCode};
use cairn_quorum::PeerAddress;
use prost::Message;
use std::{
    future::pending,
    ops::ControlFlow::{Break, Continue},
    pin::pin,
    time::Duration,
};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(200));
/// The longest time that a call reserves before the client's deadline to deliver its response.
const RESPONSE_MARGIN_MAX: Duration = Duration::from_secs(1);

/// Where a partition's leader is.
pub(super) enum Route {
    Local,
    Remote(PeerAddress),
}

/// One admitted call. Its methods that take a partition trust that the caller got the topic from [`Leaders::topic`].
#[derive(Debug)]
pub struct LeaderCall<'a> {
    pub(super) leaders: &'a Leaders,
    pub(super) context: &'a Context,
    pub(super) started: Monotonic,
    /// When to stop waiting for leaders. It precedes the client's deadline, so that the client learns the outcome.
    pub(super) deadline: Monotonic,
}

impl Leaders {
    /// Admits a call, and sets its deadline.
    pub fn start_call<'a>(&'a self, context: &'a Context) -> Result<LeaderCall<'a>, AdmissionError> {
        let timeout = self.base.admission.admit(context, Access::Authenticated)?;
        let timeout = timeout.saturating_sub((timeout / 10).min(RESPONSE_MARGIN_MAX));
        let started = self.base.clock.now();
        let deadline = Monotonic(started.0.saturating_add(timeout));
        Ok(LeaderCall { leaders: self, context, started, deadline })
    }
}

impl LeaderCall<'_> {
    /// The time until the call stops waiting for leaders.
    pub fn time_left(&self) -> Duration {
        self.deadline.since(self.leaders.base.clock.now())
    }

    /// Starts a wait for records, and returns a function that gives the rest of it. The wait is shorter than `requested` if an
    /// empty response would otherwise miss the deadline or the end of the caller's session.
    pub fn start_wait(&self, requested: Duration) -> impl Fn() -> Duration + Copy + Send + Sync {
        let time_left = self.time_left();
        let wait = requested.min(time_left - time_left / 10);
        let wait = self.leaders.base.security().wait_within_session(self.context, wait);
        move || self.time_left().saturating_sub(time_left - wait)
    }

    /// Waits until the client's earlier calls are within the quota `key`.
    pub async fn await_quota(&self, key: QuotaKey) -> Result<(), Failure> {
        let base = &self.leaders.base;
        let paid = base.with_timeout(self.time_left(), base.security().await_quota(self.context, key)).await;
        paid.ok_or_else(|| {
            Failure::new(
                ErrorCode::Throttled,
                format!("this client exceeds its quota {key}; nothing was done"),
            )
        })
    }

    /// Whether this broker leads the partition.
    pub fn is_leader(&self, partition: TopicPartition) -> bool {
        matches!(self.route(partition), Ok(Some(Route::Local)))
    }

    /// Repeats `attempt` on the current leader until it succeeds or fails permanently, the deadline passes, or retries are
    /// futile. It repeats only an attempt whose failure [`is_transient`], and drops one that is in flight at the deadline.
    pub(super) async fn on_leader<T, F>(
        &self,
        partition: TopicPartition,
        attempt: impl Fn(Route) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let base = &self.leaders.base;
        let attempt = &attempt;
        let routed_attempt = |previous: Option<String>| async move {
            let time_left = self.time_left();
            if !time_left.is_zero() {
                let route = match self.route(partition) {
                    Ok(Some(route)) => route,
                    Ok(None) => return Continue("the partition has no leader".to_owned()),
                    Err(failure) => return Break(Err(failure)),
                };
                let running = pin!(attempt(route));
                match base.with_timeout(time_left, running).await {
                    Some(Err(failure)) if is_transient(failure.code) => return Continue(failure.message),
                    Some(outcome) => return Break(outcome),
                    None => {}
                }
            }
            Break(Err(timed_out(partition, previous.as_deref().unwrap_or("the leader did not respond"))))
        };
        let started = base.clock.now();
        let retry = Retry { base, backoff: BACKOFF, deadline: self.deadline, cutoff: Cutoff::AtDeadline };
        let outcome = retry.run(routed_attempt, || self.is_retry_futile(started), |_| pending()).await;
        outcome.unwrap_or_else(|GaveUp { error: mut reason, is_futile }| {
            if is_futile {
                reason.push_str("; this broker has lost the metadata quorum, so try another broker");
            }
            Err(timed_out(partition, &reason))
        })
    }

    /// Whether a search for a leader that began at `started` should fail now. Without the quorum, this broker cannot learn of
    /// another leader.
    pub(super) fn is_retry_futile(&self, started: Monotonic) -> bool {
        let base = &self.leaders.base;
        base.clock.now().since(started) >= QUORUM_WAIT && base.host.has_lost_quorum()
    }

    /// Returns the route to the leader, or `None` while there is no leader.
    pub(super) fn route(&self, partition: TopicPartition) -> Result<Option<Route>, Failure> {
        let base = &self.leaders.base;
        let view = base.view(self.context)?;
        let deleted = || Failure::new(ErrorCode::UnknownTopicOrPartition, "the topic was deleted");
        Ok(match view.leader_of(partition).ok_or_else(deleted)? {
            Some(leader) if leader == base.id => Some(Route::Local),
            leader => leader.and_then(|leader| PeerAddress::of(&view.image, leader)).map(Route::Remote),
        })
    }

    /// Calls a method of the `Queues` service on another broker, once. Without a response, the failure is `OUTCOME_UNKNOWN`.
    pub(super) async fn delegate<R: Message + Default>(
        &self,
        leader: BrokerId,
        method: &str,
        request: impl Message,
        timeout: Duration,
    ) -> Result<R, Failure> {
        let principal = &self.context.principal;
        let unknown = |reason: &str| {
            let message = format!("no response from the leader, broker {leader}: {reason}");
            Failure::new(ErrorCode::OutcomeUnknown, message)
        };
        let peer = PeerAddress::of(&self.leaders.base.view(self.context)?.image, leader);
        let peer = peer.ok_or_else(|| unknown("it has no internal listener"))?;
        let call = DelegatedCall {
            principal: principal.name().to_owned(),
            groups: principal.groups().to_vec(),
            client_address: principal.address().map(|address| address.to_string()).unwrap_or_default(),
            listener: principal.listener_name().to_owned(),
            client_id: self.context.client_id.to_string(),
            method: format!("/cairn.v1.Queues/{method}"),
            request: request.encode_to_vec().into(),
            timeout_ms: u32::try_from(timeout.min(self.time_left()).as_millis()).unwrap_or(u32::MAX),
            transactional_id: None,
            software: self.context.tracker.software(),
            is_grpc: self.context.listener == crate::ListenerKind::Grpc,
        };
        let response = self.leaders.peers.delegate(&peer, call).await.map_err(|reason| unknown(&reason))?;
        R::decode(response).map_err(|error| unknown(&error.to_string()))
    }
}

/// Whether the attempt had no effect, and a later one or one on another leader may succeed.
fn is_transient(code: ErrorCode) -> bool {
    matches!(
        code,
        // The leader may not have applied the topic's creation yet. `route` detects a deletion.
        ErrorCode::UnknownTopicOrPartition
            | ErrorCode::NotLeader
            | ErrorCode::OffsetNotAvailable
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::ShuttingDown
            | ErrorCode::Throttled
    )
}

fn timed_out(partition: TopicPartition, reason: &str) -> Failure {
    Failure::new(
        ErrorCode::TimedOut,
        format!("timed out on partition {}: {reason}", partition.partition.get()),
    )
}
