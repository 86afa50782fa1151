//! Requests to a group's coordinator. Finds the coordinator and retries while it is unreachable, loading its state or
//! moving. Any request may be sent twice, so all of them must be idempotent.

use crate::{
    GroupError,
    answer::Answer,
    client::Core,
    clock,
    connection::{CallError, Traffic, call, groups_client},
    retry::{Backoff, code_name, refused_for_now},
};
use cairn_proto::v1::{
    ErrorCode, FindCoordinatorRequest, FindCoordinatorResponse, groups_client::GroupsClient,
};
use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tonic::{Response, Status, transport::Channel};

/// Why one attempt failed.
#[derive(Clone, Debug)]
pub(crate) enum Attempt {
    /// A retry may succeed.
    Again(String),
    /// The coordinator rejected the request.
    Refused(ErrorCode, String),
}

/// Sends requests to the coordinator of one group.
#[derive(Debug)]
pub(crate) struct Coordinator {
    pub(crate) core: Arc<Core>,
    pub(crate) group: String,
    /// The cached address and channel of the coordinator. Heartbeats long-poll, so the channel holds a stream slot.
    found: Mutex<Option<(String, Arc<Channel>)>>,
    /// Some request was sent whose outcome is unknown.
    has_lost: AtomicBool,
}

impl Coordinator {
    pub(crate) fn new(core: Arc<Core>, group: String) -> Self {
        Self { core, group, found: Mutex::new(None), has_lost: AtomicBool::new(false) }
    }

    /// Sends a request once, without retries.
    pub(crate) async fn attempt<T: Answer, F>(
        &self,
        timeout: Duration,
        request: impl FnOnce(GroupsClient<Channel>) -> F,
    ) -> Result<T, Attempt>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let (address, channel) = self.find().await?;
        let client = groups_client(Channel::clone(&channel));
        let answered = call(&address, timeout, request(client)).await;
        self.has_lost.fetch_or(is_unclear(&answered), Ordering::Relaxed);
        let outcome = decided(answered);
        if matches!(outcome, Err(Attempt::Again(_))) {
            *self.found.lock() = None;
        }
        outcome
    }

    /// Retries a request until it succeeds or is rejected, or until no time is left for another attempt.
    pub(crate) async fn ask<T: Answer, F>(
        &self,
        give_up: Instant,
        mut request: impl FnMut(GroupsClient<Channel>) -> F,
    ) -> Result<T, GroupError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let mut backoff = Backoff::retrying();
        loop {
            let left = give_up.saturating_duration_since(clock::now());
            let outcome = tokio::select! {
                () = self.core.stop.cancelled() => return Err(GroupError::Closed),
                outcome = self.attempt(left, &mut request) => outcome,
            };
            let reason = match outcome {
                Ok(answer) => return Ok(answer),
                Err(Attempt::Refused(code, reason)) => return Err(self.refusal(code, reason)),
                Err(Attempt::Again(reason)) => reason,
            };
            let wait = backoff.wait(rand::random());
            if clock::now() + wait >= give_up {
                return Err(GroupError::Unreachable(reason));
            }
            tokio::select! {
                () = self.core.stop.cancelled() => return Err(GroupError::Closed),
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    /// Whether some request had an unknown outcome and may therefore have taken effect.
    pub(crate) fn has_lost(&self) -> bool {
        self.has_lost.load(Ordering::Relaxed)
    }

    /// Converts a rejection to the error that the application sees.
    pub(crate) fn refusal(&self, code: ErrorCode, reason: String) -> GroupError {
        let group = self.group.clone();
        match code {
            ErrorCode::UnknownGroup => GroupError::Unknown { group },
            ErrorCode::GroupNotEmpty => GroupError::NotEmpty { group },
            ErrorCode::GroupOfOtherKind => GroupError::OtherKind { group },
            ErrorCode::FencedInstance => GroupError::Fenced { group },
            code => GroupError::Refused { code: code_name(code), reason },
        }
    }

    async fn find(&self) -> Result<(String, Arc<Channel>), Attempt> {
        if let Some(known) = self.found.lock().clone() {
            return Ok(known);
        }
        let ask = |channel| {
            let request = FindCoordinatorRequest { group: self.group.clone() };
            async move { groups_client(channel).find_coordinator(request).await }
        };
        let found: FindCoordinatorResponse = decided(self.core.ask_any(true, ask).await)?;
        let address = found.grpc_address;
        if address.is_empty() {
            let broker = found.broker_id;
            let text = format!(
                "the group's coordinator, broker {broker}, has no gRPC listener for clients (listen-grpc)"
            );
            return Err(Attempt::Again(text));
        }
        let channel = self.core.connections.channel_for_stream(&address, Traffic::Control);
        let found = (address, channel.map_err(|error| Attempt::Again(error.to_string()))?);
        *self.found.lock() = Some(found.clone());
        Ok(found)
    }
}

/// Whether the outcome of a request is unknown.
fn is_unclear<T: Answer>(answered: &Result<T, CallError>) -> bool {
    match answered {
        Ok(answer) => answer.error().0 == ErrorCode::OutcomeUnknown,
        Err(error) => matches!(error, CallError::Lost(_)),
    }
}

/// Classifies a response as a success, a retryable failure or a rejection.
pub(crate) fn decided<T: Answer>(answered: Result<T, CallError>) -> Result<T, Attempt> {
    let answer = answered.map_err(|error| match error {
        CallError::NotSent(reason) | CallError::Lost(reason) => Attempt::Again(reason),
        CallError::TurnedAway(reason) => Attempt::Refused(ErrorCode::InvalidRequest, reason),
    })?;
    match answer.error() {
        (ErrorCode::None, _) => Ok(answer),
        (code, reason)
            if refused_for_now(code) || matches!(code, ErrorCode::Unknown | ErrorCode::OutcomeUnknown) =>
        {
            Err(Attempt::Again(reason.to_owned()))
        }
        (code, reason) => Err(Attempt::Refused(code, reason.to_owned())),
    }
}
