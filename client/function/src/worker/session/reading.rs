//! A session's input: reading records, rebalances, new partitions, and offsets that are no longer readable.

use super::{Flow, Session, TICK_INTERVAL};
use crate::worker::{
    EventKind,
    failure::Failure,
    function::now_ms,
    window::{Inputs, Outcomes},
};
use cairn_client::{ConsumeError, GroupConsumer, GroupEvent, GroupPartition, StartAt};
use cairn_pool::Loss;
use futures_util::FutureExt as _;
use tokio::{task::coop::unconstrained, time::Instant};

/// The most records that one call reads, so that the sandbox gets the first of them early.
const READ_RECORDS_MAX: usize = 2048;

/// Waits for the consumer, and adds the records that it has ready. Returns any other event. Cancel-safe.
pub(super) async fn read(
    consumer: &mut GroupConsumer,
    inputs: &mut Inputs,
) -> Option<Result<GroupEvent, ConsumeError>> {
    let mut next = consumer.next_event().await;
    let mut count = 0;
    loop {
        match next {
            Some(Ok(GroupEvent::Record(record))) => inputs.push(record),
            other => return Some(other.unwrap_or(Err(ConsumeError::Closed))),
        }
        count += 1;
        if count == READ_RECORDS_MAX || !inputs.has_room() {
            return None;
        }
        next = unconstrained(consumer.next_event()).now_or_never()?;
    }
}

impl Session<'_, '_> {
    /// Puts the assignment into the status, without the `revoked` partitions.
    pub(super) fn report_partitions(&self, revoked: &[GroupPartition]) {
        let kept = self.consumer.assignment().into_iter().filter(|entry| !revoked.contains(entry));
        self.function.update_status(|status| status.partitions = kept.map(|entry| entry.partition).collect());
    }

    /// Commits the finished records and gives up the others, before the consumer releases revoked partitions.
    pub(super) async fn release(&mut self) -> Result<Flow, Failure> {
        self.was_revoked = true;
        if self.commit_finished().await? == Flow::Rejoin {
            return Ok(Flow::Rejoin);
        }
        if self.inputs.records().is_empty() { Ok(Flow::Continue) } else { self.rewind().await }
    }

    /// Discards the uncommitted records, so that the consumer returns them again.
    pub(super) async fn rewind(&mut self) -> Result<Flow, Failure> {
        if self.read_error.is_some() {
            // A rewind does not restart a stopped partition that is at its committed offset.
            return Ok(Flow::Rejoin);
        }
        if self.sandbox.as_ref().is_some_and(|sandbox| sandbox.pending() > 0) {
            self.stop_sandbox();
        }
        self.inputs = Inputs::default();
        self.outcomes = Outcomes::default();
        self.idle_positions.clear();
        self.consumer
            .rewind()
            .await
            .map_err(|error| Failure::cannot("fetch the committed offsets", &error))?;
        // Before the records return, a tick would take the function for idle, and its empty commit would reset the count of aborts.
        self.tick_at = Instant::now() + TICK_INTERVAL;
        Ok(Flow::Continue)
    }

    /// Starts a partition without a committed offset at offset 0, if the partition is newer than the deployment.
    pub(super) async fn start_partition(&mut self, partition: u32) -> Result<(), Failure> {
        let function = self.function;
        if partition < function.definition.input_partitions && !function.is_input_recreated().await? {
            return Err(function.offsets_missing());
        }
        // If retention has already deleted records, the consumer reports that, and they count as lost.
        self.seek(partition, 0).await
    }

    /// Continues after deleted records and counts them. Any other error of the consumer needs an operator or a new session.
    pub(super) async fn resolve(&mut self, error: ConsumeError) -> Result<Flow, Failure> {
        let (partition, problem, target) = match error {
            ConsumeError::OffsetOutOfRange { partition, offset, log_start, .. } if offset < log_start => {
                let revision = self.function.definition.revision;
                let timestamp_ms = now_ms();
                return self
                    .skip_deleted(Loss { partition, from: offset, to: log_start, revision, timestamp_ms })
                    .await;
            }
            ConsumeError::Damaged { partition, damaged_to, .. } => {
                (partition, format!("the input is corrupt up to offset {damaged_to}"), damaged_to.to_string())
            }
            ConsumeError::OffsetOutOfRange { partition, .. }
            | ConsumeError::LogTruncated { partition, .. } => {
                (partition, "the input no longer has the function's position".to_owned(), "OFFSET".to_owned())
            }
            error => return Err(Failure::cannot("read the input topic", &error)),
        };
        let advice =
            format!("move it with `{} --partition {partition} --to {target}`", self.function.reset_command());
        let failure = Failure::cannot("continue at this position", &format!("{problem}; {advice}"));
        let position = self.consumer.position(&self.function.definition.spec.input, partition);
        Err(failure.at(partition, position.unwrap_or(0)))
    }

    async fn skip_deleted(&mut self, loss: Loss) -> Result<Flow, Failure> {
        let Loss { partition, from, to, .. } = loss;
        // Seek first: the commit stores the consumer's position, and with the old one the loss would be counted again.
        self.seek(partition, to).await?;
        let message = format!(
            "partition {partition}: offsets {from} to {} were deleted before the function read them",
            to - 1
        );
        self.function.update_status(|status| status.last_loss = Some(loss));
        self.function.report(EventKind::Loss, message);
        self.commit(0, to.abs_diff(from)).await
    }

    async fn seek(&mut self, partition: u32, offset: i64) -> Result<(), Failure> {
        let result =
            self.consumer.seek(&self.function.definition.spec.input, partition, StartAt::Offset(offset));
        result.await.map_err(|error| Failure::cannot("read the input topic", &error))
    }
}
