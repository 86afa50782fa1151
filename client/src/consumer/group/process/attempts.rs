//! Handles one record: calls the handler, retries it, and finally calls the dead-letter function.

use super::{
    error::{HandlerError, ProcessError},
    policy::ErrorPolicy,
};
use crate::{ConsumedRecord, clock};
use futures_util::future::BoxFuture;
use std::{sync::Arc, time::Duration};
use tokio::{runtime::Handle, task::JoinError};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tracing::Instrument as _;

pub(super) type Handler =
    Arc<dyn Fn(ConsumedRecord) -> BoxFuture<'static, Result<(), HandlerError>> + Send + Sync>;

/// How the handling of a record ended.
#[derive(Debug)]
pub(super) enum Outcome {
    Finished,
    /// The record failed, and its retry is left to the partition's next owner.
    Interrupted,
    Failed(ProcessError),
}

/// The application's functions, and the time that one call may take.
pub(super) struct Attempts {
    pub(super) handler: Handler,
    pub(super) policy: ErrorPolicy,
    pub(super) timeout: Duration,
}

impl Attempts {
    /// Handles a record. Starts no retry once `interrupt` is cancelled.
    ///
    /// The application gets untracked copies, so only the outcome decides whether the record is finished.
    pub(super) async fn handle(&self, record: &ConsumedRecord, interrupt: &CancellationToken) -> Outcome {
        let partition = record.partition;
        let offset = record.offset;
        let topic = || record.topic.to_string();
        let timed_out = || {
            Outcome::Failed(ProcessError::TimedOut {
                topic: topic(),
                partition,
                offset,
                timeout: self.timeout,
            })
        };
        let mut retried = 0;
        let error = loop {
            let handler = Arc::clone(&self.handler);
            let copy = record.untracked_with(record.value.clone());
            let error = match self.call(async move { handler(copy).await }).await {
                Some(Ok(())) => return Outcome::Finished,
                Some(Err(error)) => error,
                None => return timed_out(),
            };
            let Some(wait) = self.policy.next_wait(retried) else { break error };
            tracing::warn!(
                topic = &*record.topic,
                partition,
                offset,
                "handler failed, retrying in {wait:?}: {error}"
            );
            retried += 1;
            tokio::select! {
                biased;
                () = interrupt.cancelled() => return Outcome::Interrupted,
                () = tokio::time::sleep(wait.min(clock::FOREVER)) => {}
            }
        };
        let Some(dead_letter) = self.policy.dead_letter.clone() else {
            return Outcome::Failed(ProcessError::Handler { topic: topic(), partition, offset, error });
        };
        tracing::warn!(
            topic = &*record.topic,
            partition,
            offset,
            "handler failed, making a dead letter: {error}"
        );
        let copy = record.untracked_with(record.value.clone());
        match self.call(async move { dead_letter(copy, error).await }).await {
            Some(Ok(())) => Outcome::Finished,
            Some(Err(error)) => {
                Outcome::Failed(ProcessError::DeadLetter { topic: topic(), partition, offset, error })
            }
            None => timed_out(),
        }
    }

    /// Runs application code as a task on the caller's runtime. Returns `None` after the timeout.
    async fn call(
        &self,
        call: impl Future<Output = Result<(), HandlerError>> + Send + 'static,
    ) -> Option<Result<(), HandlerError>> {
        let task = AbortOnDropHandle::new(Handle::current().spawn(call.in_current_span()));
        let joined = tokio::time::timeout(self.timeout.min(clock::FOREVER), task).await.ok()?;
        Some(joined.unwrap_or_else(|error: JoinError| Err(error.into())))
    }
}
