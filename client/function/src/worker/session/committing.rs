//! A session's transactions: what they contain, and what follows when one does not commit.
//!
//! The counts of skipped and lost input are written before the commit, so a crash can make them too high, but never too
//! low. Inside the transaction, they would block all readers of statuses after a crash.
//!
//! The session reads the topics' settings only after a rejection, because a cached limit could fail a record that the topic
//! now accepts.

use super::{Flow, Session, receive};
use crate::worker::{
    dead_letter::Failed,
    failure::{Cause, Failure},
    function::now_ms,
    rules::{self, Rules},
    writer::WriteError,
};
use cairn_pool::{Counters, Fault, OnError};
use std::time::Duration;
use tokio::time::Instant;

/// The function is failing when this many consecutive transactions were aborted.
const ABORTS_MAX: u32 = 2;
/// The most failed records of one transaction that the function's log names.
const LOGGED_FAILURES_MAX: usize = 10;

impl Session<'_, '_> {
    /// Commits as many outcomes as the policy admits. Fails if the function must not pass its oldest record.
    pub(super) async fn commit_next(&mut self) -> Result<Flow, Failure> {
        match self.policy.admit(self.outcomes.list()) {
            0 => Err(self.halt()),
            count => self.commit(count, 0).await,
        }
    }

    /// Commits the outcomes that the sandbox has returned so far.
    pub(super) async fn commit_finished(&mut self) -> Result<Flow, Failure> {
        let unfinished = self.inputs.records().len() - self.outcomes.list().len();
        while self.inputs.records().len() > unfinished {
            if self.commit_next().await? == Flow::Rejoin {
                return Ok(Flow::Rejoin);
            }
        }
        Ok(Flow::Continue)
    }

    /// Runs one transaction for the first `count` outcomes, while the sandbox continues. It also passes `lost` deleted offsets.
    ///
    /// Skipped and lost input leaves no record, so the status topic must have its count before the commit (F1).
    pub(super) async fn commit(&mut self, count: usize, lost: u64) -> Result<Flow, Failure> {
        let started = Instant::now();
        let mut later = self.outcomes.continuation();
        let mut sandbox_failure = None;
        let function = self.function;
        let outcomes = self.outcomes.list().get(..count).unwrap_or_default();
        let skipped = match function.definition.spec.dead_letters() {
            Some(_) => 0,
            None => outcomes.iter().filter(|outcome| outcome.is_err()).count() as u64,
        };
        let is_counted = skipped > 0 || lost > 0;
        let write = async {
            if is_counted {
                function.update_status(|status| {
                    status.counters += Counters { skipped, lost, ..Counters::default() }
                });
                let failed =
                    |error| Failure::cannot("count skipped or lost input in the status topic", &error);
                function.shared.statuses.flush().await.map_err(|error| WriteError::Failed(failed(error)))?;
            }
            self.writer.commit(&self.consumer, &self.inputs, outcomes, self.health).await
        };
        let keep_receiving = async {
            while sandbox_failure.is_none() {
                sandbox_failure = receive(&mut self.sandbox, &mut later).await.err();
            }
            std::future::pending::<!>().await
        };
        let result = tokio::select! {
            biased;
            never = keep_receiving => match never {},
            result = Box::pin(write) => result,
        };
        self.outcomes.append(later);
        if count > 0 {
            self.commit_at = started;
        }
        match &result {
            Ok(()) => self.on_commit(count, started.elapsed()),
            Err(WriteError::Unknown(_)) => {}
            Err(_) if is_counted => function.update_status(|status| {
                status.counters.skipped -= skipped;
                status.counters.lost -= lost;
            }),
            Err(_) => {}
        }
        sandbox_failure.map_or(Ok(()), Err)?;
        match result {
            Ok(()) => Ok(Flow::Continue),
            Err(WriteError::Rejected { reason, is_too_large }) => {
                self.on_rejection(count, &reason, is_too_large).await.map(|()| Flow::Continue)
            }
            Err(WriteError::Aborted(failure)) => self.on_abort(count, started.elapsed(), failure).await,
            Err(WriteError::Failed(failure) | WriteError::Unknown(failure)) => Err(failure),
        }
    }

    fn on_commit(&mut self, count: usize, time: Duration) {
        self.aborts = 0;
        if count == 0 {
            return;
        }
        let inputs = self.inputs.records().get(..count).unwrap_or_default();
        let outcomes = self.outcomes.list().get(..count).unwrap_or_default();
        self.policy.on_commit(outcomes, time, self.function.shared.options.transaction_timeout);
        self.health.on_commit(inputs);
        let mut counters = Counters::default();
        let mut faults = Vec::new();
        let has_dead_letters = self.function.definition.spec.dead_letters().is_some();
        for (input, outcome) in inputs.iter().zip(outcomes).rev() {
            counters.input += 1;
            match outcome {
                Ok(outputs) => counters.output += outputs.len() as u64,
                Err(_) => counters.dead_letters += u64::from(has_dead_letters),
            }
            if let Err(failed) = outcome
                && faults.len() < LOGGED_FAILURES_MAX
            {
                let fault = Fault {
                    message: failed.reason.clone(),
                    partition: Some(input.partition),
                    offset: Some(input.offset),
                    timestamp_ms: now_ms(),
                    ..Fault::default()
                };
                faults.push(fault.hide(failed.summary));
            }
        }
        let is_healthy = self.health.is_healthy();
        self.function.update_status(|status| {
            status.counters += counters;
            faults.iter().rev().for_each(|fault| status.log_fault("", fault));
            status.error = faults.into_iter().next().filter(|_| is_healthy).or(status.error.take());
        });
        let failures = outcomes.iter().filter(|outcome| outcome.is_err()).count() as u64;
        if failures > 0 {
            self.function.shared.statuses.add_failures(&self.function.name, failures, Instant::now());
        }
        self.inputs.remove_first(count);
        self.outcomes.remove_first(count);
    }

    /// Finds the input whose record a topic has rejected. If the topics' rules do not name it, the next transaction takes half of
    /// the inputs, until one is left.
    async fn on_rejection(&mut self, count: usize, reason: &str, is_too_large: bool) -> Result<(), Failure> {
        let spec = &self.function.definition.spec;
        let rules = Rules::load(&self.function.shared.client, &spec.outputs).await;
        if self.outcomes.modify(|outcomes| rules::apply(&rules, outcomes)).is_some_and(|first| first < count)
        {
            return Ok(());
        }
        if count > 1 {
            self.policy.shrink(count, 2);
            return Ok(());
        }
        let can_continue =
            self.outcomes.modify(|outcomes| match outcomes.first_mut().filter(|_| count == 1) {
                Some(Err(failed)) => is_too_large && failed.shrink(),
                Some(outcome) => {
                    *outcome = Err(Failed::rejected(format!("an output topic rejected an output: {reason}")));
                    true
                }
                None => false,
            });
        if can_continue {
            return Ok(());
        }
        let action = format!("write a dead letter to {}", spec.dead_letter_topic);
        Err(Failure::cannot(&action, &reason).private(format!("cannot {action}: the topic rejects it")))
    }

    async fn on_abort(&mut self, count: usize, time: Duration, failure: Failure) -> Result<Flow, Failure> {
        if time > self.function.shared.options.transaction_timeout / 2 {
            // The link is slow, or a partition accepts no writes, for example because of a full disk.
            self.policy.shrink(count, 8);
            self.health.report(failure.clone());
        }
        if self.health.failure().is_some() {
            self.block_window();
        }
        self.aborts += 1;
        if self.aborts >= ABORTS_MAX { Err(failure) } else { self.rewind().await }
    }

    /// Returns the failure for the oldest record, which begins a run of failed records that reaches the limit.
    fn halt(&mut self) -> Failure {
        self.policy.on_halt();
        let spec = &self.function.definition.spec;
        let (partition, offset) =
            self.inputs.records().first().map_or((0, 0), |input| (input.partition, input.offset));
        let failed = self.outcomes.list().first().and_then(|outcome| outcome.as_ref().err());
        let message = |reason: &str| match spec.on_error {
            OnError::Stop => {
                let skip =
                    format!("{} --partition {partition} --to {}", self.function.reset_command(), offset + 1);
                format!("{reason}; deploy corrected code, or skip the record with `{skip}`")
            }
            OnError::DeadLetter | OnError::Skip => format!(
                "{} consecutive records failed: {reason}; deploy corrected code, or deploy with \
                 --max-consecutive-failures 0 to continue past bad records",
                spec.max_consecutive_failures
            ),
        };
        let cause = if spec.on_error == OnError::Stop { Cause::Stop } else { Cause::Code };
        let reason = failed.map_or("", |failed| &failed.reason);
        let summary = failed.map_or("", |failed| failed.summary);
        Failure::new(cause, message(reason)).private(message(summary)).at(partition, offset)
    }
}
