//! Requests to the coordinator of a group or a transactional id. Finds the coordinator and retries while it is
//! unreachable, loading its state or moving. Any request may be sent twice, so all of them must be
//! idempotent.

use crate::{
    BrokerChannel, GroupError,
    client_core::Core,
    clock,
    connection::{
        CallError, StreamSlot, Traffic, call, groups_client, reached_other_broker, transactions_client,
    },
    response::Answer,
    retry::{RETRY_BACKOFF, is_retryable},
};
use cairn_pacing::Backoff;
use cairn_proto::v1::{
    ErrorCode, FindCoordinatorRequest, FindCoordinatorResponse, TransactionalIdRequest,
    groups_client::GroupsClient,
};
use futures_util::TryFutureExt as _;
use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tonic::{Response, Status};

/// How long a request waits before the client first checks whether the coordinator has moved. The interval then doubles.
const MOVE_CHECK_DELAY: Duration = Duration::from_millis(500);

/// Why one attempt failed.
#[derive(Clone, Debug)]
pub(crate) enum AttemptError {
    /// A retry may succeed.
    Retry(String),
    /// The coordinator rejected the request.
    Rejected(ErrorCode, String),
}

/// Why a request failed after all its attempts.
#[derive(Clone, Debug)]
pub(crate) enum RequestError {
    /// No attempt succeeded before the deadline. One may have taken effect.
    Unreachable(String),
    /// The coordinator rejected the last attempt.
    Rejected(ErrorCode, String),
    /// The client is closed.
    Closed,
}

/// What a [`Coordinator`]'s name refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    Group,
    TransactionalId,
    /// The address of the broker with this id, for a request about everything that it coordinates or leads.
    Broker(u32),
}

/// Sends requests to one coordinator.
#[derive(Debug)]
pub(crate) struct Coordinator {
    pub(crate) core: Arc<Core>,
    subject: Subject,
    pub(crate) name: String,
    /// The cached address and channel of the coordinator. Heartbeats long-poll, so the channel holds a stream slot.
    cached: Mutex<Option<(String, StreamSlot)>>,
    /// Some request was sent whose outcome is unknown.
    had_unknown_outcome: AtomicBool,
}

impl Coordinator {
    pub(crate) fn new(core: Arc<Core>, group: String) -> Self {
        Self::of(core, Subject::Group, group)
    }

    pub(crate) fn of(core: Arc<Core>, subject: Subject, name: String) -> Self {
        Self { core, subject, name, cached: Mutex::new(None), had_unknown_outcome: AtomicBool::new(false) }
    }

    /// Sends a request of the `Groups` service once, without retries.
    pub(crate) async fn attempt<T: Answer, F>(
        &self,
        timeout: Duration,
        request: impl FnOnce(GroupsClient<BrokerChannel>) -> F,
    ) -> Result<T, AttemptError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.attempt_call(timeout, false, |channel| request(groups_client(channel))).await
    }

    /// With `follows_moves`, the attempt ends early if the cluster names another coordinator.
    async fn attempt_call<T: Answer, F>(
        &self,
        timeout: Duration,
        follows_moves: bool,
        request: impl FnOnce(BrokerChannel) -> F,
    ) -> Result<T, AttemptError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let (address, slot) = self.find().await?;
        let response = request(slot.channel.clone()).inspect_err(|status| {
            // The cluster has grown, which a client without a routing watch learns in no other way.
            if reached_other_broker(status) {
                self.core.has_one_broker.store(false, Ordering::Relaxed);
            }
        });
        let result = tokio::select! {
            result = call(&address, timeout, response) => result,
            () = self.wait_for_move(&address), if follows_moves => {
                Err(CallError::OutcomeUnknown(format!("{address} did not respond and is no longer the coordinator")))
            }
        };
        self.had_unknown_outcome.fetch_or(is_outcome_unknown(&result), Ordering::Relaxed);
        let outcome = classify(result);
        if matches!(outcome, Err(AttemptError::Retry(_))) {
            *self.cached.lock() = None;
        }
        outcome
    }

    /// Like [`call`](Self::call), for a request of the `Groups` service.
    pub(crate) async fn request<T: Answer, F>(
        &self,
        deadline: Instant,
        mut request: impl FnMut(GroupsClient<BrokerChannel>) -> F,
    ) -> Result<T, GroupError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let result = self.call(deadline, |channel| request(groups_client(channel))).await;
        result.map_err(|error| self.group_error(error))
    }

    /// Retries a request until it succeeds or is rejected, or until no time is left for another attempt.
    pub(crate) async fn call<T: Answer, F>(
        &self,
        deadline: Instant,
        mut request: impl FnMut(BrokerChannel) -> F,
    ) -> Result<T, RequestError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let mut backoff = RETRY_BACKOFF;
        loop {
            let left = deadline.saturating_duration_since(clock::now());
            let outcome = tokio::select! {
                () = self.core.stop.cancelled() => return Err(RequestError::Closed),
                outcome = self.attempt_call(left, true, &mut request) => outcome,
            };
            let reason = match outcome {
                Ok(response) => return Ok(response),
                Err(AttemptError::Rejected(code, reason)) => {
                    return Err(RequestError::Rejected(code, reason));
                }
                Err(AttemptError::Retry(reason)) => reason,
            };
            let wait = backoff.next_jittered(rand::random());
            if clock::now() + wait >= deadline {
                return Err(RequestError::Unreachable(reason));
            }
            tokio::select! {
                () = self.core.stop.cancelled() => return Err(RequestError::Closed),
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    /// Whether some request had an unknown outcome and may therefore have taken effect.
    pub(crate) fn had_unknown_outcome(&self) -> bool {
        self.had_unknown_outcome.load(Ordering::Relaxed)
    }

    /// Converts the failure of a request about a group to the error that the application sees.
    pub(crate) fn group_error(&self, error: RequestError) -> GroupError {
        match error {
            RequestError::Unreachable(reason) => GroupError::Unreachable(reason),
            RequestError::Rejected(code, reason) => self.rejection(code, reason),
            RequestError::Closed => GroupError::Closed,
        }
    }

    /// Like [`group_error`](Self::group_error), for a queue. [`GroupError::OtherKind`] is for callers that expect a consumer group.
    pub(crate) fn queue_error(&self, error: RequestError) -> GroupError {
        match error {
            RequestError::Rejected(code @ ErrorCode::GroupOfOtherKind, reason) => {
                GroupError::Rejected { code, reason }
            }
            error => self.group_error(error),
        }
    }

    /// Converts a rejection to the error that the application sees.
    pub(crate) fn rejection(&self, code: ErrorCode, reason: String) -> GroupError {
        let group = self.name.clone();
        match code {
            ErrorCode::UnknownGroup => GroupError::Unknown { group },
            ErrorCode::GroupNotEmpty => GroupError::NotEmpty { group },
            ErrorCode::GroupOfOtherKind => GroupError::OtherKind { group },
            ErrorCode::FencedInstance => GroupError::Fenced { group },
            code => GroupError::Rejected { code, reason },
        }
    }

    async fn find(&self) -> Result<(String, StreamSlot), AttemptError> {
        if let Some(known) = self.cached.lock().clone() {
            return Ok(known);
        }
        let (broker, address) = self.locate().await?;
        let slot = self.core.connections.stream_slot(Some(broker), &address, Traffic::Control);
        let found = (address, slot.map_err(|error| AttemptError::Retry(error.to_string()))?);
        *self.cached.lock() = Some(found.clone());
        Ok(found)
    }

    /// Returns once the coordinator is no longer at `address`. A restarted broker's old address may drop packets, and the
    /// request would otherwise wait for the connect timeout.
    async fn wait_for_move(&self, address: &str) {
        let mut backoff = Backoff::new(MOVE_CHECK_DELAY, Duration::MAX);
        loop {
            tokio::time::sleep(backoff.next_delay()).await;
            if Box::pin(self.locate()).await.is_ok_and(|(_, current)| current != address) {
                return;
            }
        }
    }

    async fn locate(&self) -> Result<(u32, String), AttemptError> {
        match self.subject {
            Subject::Group => self.look_up("group", find_for_group).await,
            Subject::TransactionalId => self.look_up("transaction", find_for_transactional_id).await,
            Subject::Broker(broker) => Ok((broker, self.name.clone())),
        }
    }

    /// Requests the coordinator's id and address from any broker.
    async fn look_up<F>(
        &self,
        noun: &str,
        find: fn(BrokerChannel, String) -> F,
    ) -> Result<(u32, String), AttemptError>
    where
        F: Future<Output = Result<Response<FindCoordinatorResponse>, Status>>,
    {
        let found = classify(self.core.request_any(true, |channel| find(channel, self.name.clone())).await)?;
        if found.grpc_address.is_empty() {
            let broker = found.broker_id;
            let text = format!(
                "the {noun}'s coordinator, broker {broker}, has no gRPC listener for clients (listen-grpc)"
            );
            return Err(AttemptError::Retry(text));
        }
        Ok((found.broker_id, self.core.broker_address(&found.grpc_address)))
    }
}

async fn find_for_group(
    channel: BrokerChannel,
    group: String,
) -> Result<Response<FindCoordinatorResponse>, Status> {
    groups_client(channel).find_coordinator(FindCoordinatorRequest { group }).await
}

async fn find_for_transactional_id(
    channel: BrokerChannel,
    transactional_id: String,
) -> Result<Response<FindCoordinatorResponse>, Status> {
    transactions_client(channel).find_coordinator(TransactionalIdRequest { transactional_id }).await
}

/// Whether the outcome of a request is unknown.
fn is_outcome_unknown<T: Answer>(result: &Result<T, CallError>) -> bool {
    match result {
        Ok(response) => response.error().0 == ErrorCode::OutcomeUnknown,
        Err(error) => matches!(error, CallError::OutcomeUnknown(_)),
    }
}

/// Classifies a response as a success, a retryable failure or a rejection.
pub(crate) fn classify<T: Answer>(result: Result<T, CallError>) -> Result<T, AttemptError> {
    let response = result.map_err(|error| match error {
        CallError::NotSent(reason) | CallError::OutcomeUnknown(reason) => AttemptError::Retry(reason),
        CallError::Rejected(code, reason) => AttemptError::Rejected(code, reason),
    })?;
    match response.error() {
        (ErrorCode::None, _) => Ok(response),
        (code, reason)
            if is_retryable(code) || matches!(code, ErrorCode::Unknown | ErrorCode::OutcomeUnknown) =>
        {
            Err(AttemptError::Retry(reason.to_owned()))
        }
        (code, reason) => Err(AttemptError::Rejected(code, reason.to_owned())),
    }
}
