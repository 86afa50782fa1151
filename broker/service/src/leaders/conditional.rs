//! Appends one batch at an expected offset, on its partition's leader (decision 069).
//!
//! The condition lets at most one attempt succeed, so this broker sends the batch again whenever an outcome is unknown. After
//! a conflict it reads the batch at the expected offset, to learn whether an earlier attempt caused it. The caller's `identify`
//! compares that batch with its own, because the comparison may have to decompress it.
//!
//! Invariant: while an attempt's outcome is unknown, the call reports only success, a final conflict or `OUTCOME_UNKNOWN`.

use super::{
    Leaders,
    call::{LeaderCall, Route},
    failure::{ApiError as _, Failure},
    peers::topic_id,
    read::Position,
};
use crate::{Context, audit::WriteAudit};
use bytes::Bytes;
use cairn_base::ids::{Offset, TopicPartition};
use cairn_proto::{
    internal_v1::{ConditionalBatch, ConditionalResult},
    v1::ErrorCode,
};
use cairn_replication::{Isolation, ProduceError, StoredWrite};
use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

/// Where a conditional batch must go.
#[derive(Clone, Copy, Debug)]
pub struct ConditionalWrite {
    /// The partition.
    pub partition: TopicPartition,
    /// The offset that the batch's first record must get.
    pub expected: i64,
}

/// What the leader decided about a valid batch.
pub enum ConditionalOutcome {
    /// The last attempt appended it.
    Appended {
        /// The timestamp of its records, if the topic uses the append time.
        append_time_ms: Option<i64>,
    },
    /// The partition ends elsewhere.
    Conflict {
        /// The partition's committed end.
        end_offset: i64,
        /// The write at the expected offset.
        stored: StoredWrite,
    },
}

impl Leaders {
    /// Runs one attempt on this broker, which should be the partition's leader. The caller has checked the permission.
    pub async fn append_at_locally(
        &self,
        context: &Context,
        write: ConditionalWrite,
        batch: Bytes,
    ) -> ConditionalResult {
        let outcome =
            self.partitions.produce_at(context, write.partition, Offset(write.expected), batch).await;
        let (Failure { code, message }, end_offset) = match outcome {
            Ok(Ok(produced)) => {
                return ConditionalResult { append_time_ms: produced.append_time_ms, ..Default::default() };
            }
            Ok(Err(error @ ProduceError::OffsetConflict { end, .. })) => {
                (Failure::new(error.api_code(), ""), Some(end.get()))
            }
            Ok(Err(error)) => (error.into(), None),
            Err(rejection) => (rejection.into(), None),
        };
        ConditionalResult { error: code.into(), message, append_time_ms: None, end_offset }
    }
}

impl LeaderCall<'_> {
    /// Sends the batch to the current leader until its outcome is known or the deadline passes.
    pub async fn append_at<F>(
        &self,
        write: ConditionalWrite,
        batch: &Bytes,
        identify: &impl Fn(Bytes) -> F,
    ) -> Result<ConditionalOutcome, Failure>
    where
        F: Future<Output = Result<StoredWrite, Failure>>,
    {
        let ConditionalWrite { partition, expected } = write;
        // The attempts that may have appended the batch.
        let unresolved = &AtomicU32::new(0);
        let attempt = |route: Route| async move {
            unresolved.fetch_add(1, Ordering::Relaxed);
            let audit = match route {
                Route::Local => None,
                Route::Remote(_) => self.leaders.partitions.begin_forwarded(self.context, partition, batch),
            };
            let result = self.send_conditionally(route, write, batch.clone()).await;
            // The error says whether the batch was certainly not appended.
            let appended = match &result {
                Ok(ConditionalResult { end_offset: None, .. }) => Ok(()),
                Ok(_conflict) => Err(true),
                Err(failure) => Err(failure.is_rejection()),
            };
            WriteAudit::finish(audit, &appended, |is_rejection| *is_rejection);
            if appended == Err(false) {
                return Err(leader_changed());
            }
            unresolved.fetch_sub(1, Ordering::Relaxed);
            let ConditionalResult { append_time_ms, end_offset, .. } = result?;
            Ok(match end_offset {
                None => ConditionalOutcome::Appended { append_time_ms },
                Some(end_offset) if end_offset < expected => {
                    ConditionalOutcome::Conflict { end_offset, stored: StoredWrite::Unknown }
                }
                Some(end_offset) => {
                    let stored = self.stored_batches(write).await?;
                    ConditionalOutcome::Conflict { end_offset, stored: identify(stored).await? }
                }
            })
        };
        let reason = match self.on_leader(partition, attempt).await {
            outcome if unresolved.load(Ordering::Relaxed) == 0 => return outcome,
            Ok(ConditionalOutcome::Conflict { stored: StoredWrite::Unknown, .. }) => {
                format!("the partition has no record at offset {expected}")
            }
            Ok(outcome) => return Ok(outcome),
            Err(failure) => failure.message,
        };
        let message = format!("outcome unknown ({reason}): repeat the request with the same append_id");
        Err(Failure::new(ErrorCode::OutcomeUnknown, message))
    }

    /// Identifies the write at the expected offset, without appending anything.
    pub async fn find_write<F>(
        &self,
        write: ConditionalWrite,
        identify: &impl Fn(Bytes) -> F,
    ) -> Result<StoredWrite, Failure>
    where
        F: Future<Output = Result<StoredWrite, Failure>>,
    {
        // No log ends at a negative offset, so the leader responds with a conflict, which has its proved and committed end.
        let probe = ConditionalWrite { expected: -1, ..write };
        let attempt = |route: Route| async move {
            match self.send_conditionally(route, probe, Bytes::new()).await {
                Ok(ConditionalResult { end_offset: Some(end), .. }) if end > write.expected => {
                    let stored = self.stored_batches(write).await?;
                    identify(stored).await
                }
                // A leader of an earlier release rejects the empty batch.
                Ok(_) | Err(Failure { code: ErrorCode::CorruptBatch, .. }) => Ok(StoredWrite::Unknown),
                Err(Failure { code: ErrorCode::OutcomeUnknown, .. }) => Err(leader_changed()),
                Err(failure) => Err(failure),
            }
        };
        self.on_leader(write.partition, attempt).await
    }

    /// Makes one attempt. A conflict is not a failure.
    async fn send_conditionally(
        &self,
        route: Route,
        write: ConditionalWrite,
        batch: Bytes,
    ) -> Result<ConditionalResult, Failure> {
        let result = match route {
            Route::Local => self.leaders.append_at_locally(self.context, write, batch).await,
            Route::Remote(leader) => {
                let request = ConditionalBatch {
                    topic_id: topic_id(write.partition),
                    partition: write.partition.partition.get(),
                    expected_offset: write.expected,
                    batch,
                };
                let result = self.leaders.peers.append_at(&leader, request).await;
                result.map_err(|error| error.into_failure(&leader))?
            }
        };
        if result.end_offset.is_none() {
            Failure::check(result.error, &result.message)?;
        }
        Ok(result)
    }

    /// Reads at the expected offset, which a conflict has shown to be committed. The result is empty if that record is gone.
    async fn stored_batches(&self, write: ConditionalWrite) -> Result<Bytes, Failure> {
        let ConditionalWrite { partition, expected } = write;
        let position = Position { offset: expected, last_epoch: None };
        // An open transaction before that offset must not hide the record.
        let read = self.fetch(Isolation::ReadUncommitted, partition, position, 1, &|| Duration::ZERO).await?;
        let is_gone = read.error() == ErrorCode::Damaged || read.log_start_offset > expected;
        if read.batches.is_empty() && !is_gone {
            let message = format!("cannot read offset {expected} yet");
            return Err(Failure::new(ErrorCode::OffsetNotAvailable, message));
        }
        Ok(read.batches)
    }
}

fn leader_changed() -> Failure {
    Failure::new(ErrorCode::NotLeader, "the leader failed or changed")
}
