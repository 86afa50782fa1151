//! Turns the input's records into rows, and its gaps and truncations into losses.

use super::{Interruption, Session, cannot_load, cannot_write};
use crate::worker::{
    failure::Failure,
    function::now_ms,
    table::{
        input::READ,
        rollback::{self, Finding},
    },
};
use cairn_client::{ConsumeError, ConsumedRecord, Consumer, RecordRun, StartAt, epochs};
use cairn_pool::{Fault, LossCause};
use cairn_proto::record::schema_id::{Part, SchemaId};
use cairn_table::rows::{Appended, WriteError};
use futures_util::StreamExt as _;
use std::time::Duration;
use tokio::{
    task::block_in_place,
    time::{Instant, MissedTickBehavior, interval, interval_at},
};

/// The bytes that brokers may push ahead of a table.
const FETCH_BUFFER_BYTES: usize = 8 << 20;
/// How often a session checks whether a commit is due.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How often a session without uncommitted rows checks that its table is still there.
const RELOAD_INTERVAL: Duration = Duration::from_secs(60);

/// Why [`Session::append`] has returned.
enum Pause {
    EndOfRun,
    MemoryFull,
    /// The next record needs the memory that the uncommitted rows hold.
    NeedsMemory,
    NeedsSchema(Part, SchemaId),
    /// The next record cannot be parsed, although its batch has a valid checksum.
    Malformed,
}

impl Session<'_> {
    /// Reads and commits until the revision ends.
    pub(super) async fn read(&mut self) -> Result<(), Interruption> {
        let task = self.task;
        let mut consumer = self.start_consumer().await?;
        let mut checks = interval(CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut reloads = interval_at(Instant::now() + RELOAD_INTERVAL, RELOAD_INTERVAL);
        reloads.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut ended = Box::pin(task.ended());
        loop {
            tokio::select! {
                biased;
                () = &mut ended => return Ok(()),
                Ok(()) = self.probes.changed() => self.check_probe()?,
                _ = checks.tick() => self.commit_if_due().await?,
                Some(()) = self.unchecked.next() => consumer = self.start_consumer().await?,
                _ = reloads.tick(), if self.changed_at.is_none() => tokio::select! {
                    () = &mut ended => return Ok(()),
                    current = Box::pin(self.table.is_current()) => {
                        if !current.map_err(cannot_load)? {
                            return Err(Interruption::Superseded);
                        }
                    }
                },
                item = consumer.next_batch() => {
                    if !self.input.is_in_cluster(task) {
                        return Err(Interruption::InputChanged);
                    }
                    match item.unwrap_or(Err(ConsumeError::Closed)) {
                        Ok(run) => Box::pin(self.on_run(run, &mut consumer)).await?,
                        Err(error) => Box::pin(self.on_error(error, &mut consumer)).await?,
                    }
                }
            }
        }
    }

    /// Starts a `read_committed` consumer at the positions. With their epochs, each leader checks that its log has not been truncated.
    async fn start_consumer(&mut self) -> Result<Consumer, Interruption> {
        let task = self.task;
        self.checked.clear();
        self.paused.clear();
        self.unchecked.clear();
        let mut builder = task.shared.client.consumer().buffer_bytes(FETCH_BUFFER_BYTES);
        for partition in 0..self.input.partitions {
            let position = self.positions.get(partition);
            let epoch = epochs::last_before(&position.epochs, position.offset);
            builder = builder.assign_at(task.input(), partition, position.offset, epoch);
        }
        let consumer = Box::pin(builder.build()).await.map_err(|error| Failure::cannot(READ, &error))?;
        self.require_same_input().await?;
        Ok(consumer)
    }

    fn check_probe(&mut self) -> Result<(), Interruption> {
        let Some(probe) = self.probes.borrow().clone() else { return Ok(()) };
        let ends = &probe.ends.offsets;
        if probe.topic_id != self.input.topic_id || ends.len() > self.input.partitions as usize {
            return Err(Interruption::InputChanged);
        }
        let stalled = self.stall.observe(&self.positions.offsets(), ends);
        self.task.set_stall(stalled.map(|(partition, offset)| {
            let reason = format!(
                "partition {partition} delivers no records from offset {offset} on; run `cairn doctor`"
            );
            Failure::cannot(READ, &reason)
        }));
        Ok(())
    }

    async fn on_run(&mut self, mut run: RecordRun, consumer: &mut Consumer) -> Result<(), Interruption> {
        let task = self.task;
        let partition = run.partition_number();
        let subscription = run.subscription_id();
        if self.checked.insert(partition, subscription) != Some(subscription)
            && !Box::pin(self.check_for_rollback(consumer, partition)).await?
        {
            return Ok(());
        }
        self.positions.add_epochs(partition, run.leader_epochs());
        let mut waiting = None;
        loop {
            match block_in_place(|| self.append(&mut run, &mut waiting))? {
                Pause::EndOfRun => return Ok(()),
                Pause::MemoryFull => self.commit_if_due().await?,
                Pause::NeedsMemory => Box::pin(self.commit()).await?,
                Pause::NeedsSchema(part, id) => {
                    let offset = waiting.as_ref().map_or(0, |record| record.offset);
                    let schema = tokio::select! {
                        biased;
                        () = task.ended() => return Err(Interruption::Ended),
                        schema = Box::pin(self.imports.look_up(task, &self.input, partition, offset, part, id)) => schema?,
                    };
                    // Another cluster may have another schema under this id.
                    if !self.input.is_in_cluster(task) {
                        return Err(Interruption::InputChanged);
                    }
                    self.writer.insert_schema(part, id, schema);
                }
                // The end of the batch is unknown, and the run's later batches may be intact.
                Pause::Malformed => {
                    let next = self.positions.get(partition).offset.saturating_add(1);
                    return self.skip_to(consumer, partition, next, LossCause::Corrupt).await;
                }
            }
        }
    }

    /// Returns whether the partition's next run continues the table. Otherwise the consumer has been replaced, or has paused it.
    async fn check_for_rollback(
        &mut self,
        consumer: &mut Consumer,
        partition: u32,
    ) -> Result<bool, Interruption> {
        let task = self.task;
        let position = self.positions.get(partition);
        let finding = tokio::select! {
            biased;
            () = task.ended() => return Err(Interruption::Ended),
            finding = Box::pin(rollback::check_and_show_wait(task, partition, &position)) => finding,
        };
        // The other partitions have waited for the check, so a probe from that time shows no stall.
        self.probes.mark_unchanged();
        if !matches!(finding, Ok(Finding::Intact)) {
            // A deleted or recreated topic explains both an error and other records.
            self.require_same_input().await?;
        }
        match finding {
            Ok(Finding::Intact) => return Ok(true),
            Ok(Finding::Unread(offset)) => {
                self.positions.return_to(partition, offset);
                self.mark_changed();
                *consumer = self.start_consumer().await?;
            }
            Ok(Finding::Replaced(offset)) => Box::pin(self.rewind_to(consumer, partition, offset)).await?,
            Err(failure) => {
                self.pause(consumer, partition, failure)?;
                self.unchecked.push(Box::pin(rollback::await_check(task, partition, position)));
            }
        }
        Ok(false)
    }

    /// Pauses a partition that cannot be checked. Its record may be in a remote store that is down, which must not stop the others.
    fn pause(&mut self, consumer: &mut Consumer, partition: u32, failure: Failure) -> Result<(), Failure> {
        self.task.fail(failure);
        self.paused.insert(partition);
        consumer.pause(self.task.input(), partition).map_err(|error| Failure::cannot(READ, &error))
    }

    /// Appends records, and moves the position over them. `waiting` holds the record that needs a schema or memory. Computes for long.
    fn append(
        &mut self,
        run: &mut RecordRun,
        waiting: &mut Option<ConsumedRecord>,
    ) -> Result<Pause, Failure> {
        let partition = run.partition_number();
        let mut next_offset = None;
        let mut misfits = 0;
        let mut last_misfit = None;
        let mut last_record = None;
        let pause = loop {
            let record = match waiting.take().map(Ok).or_else(|| run.next()) {
                Some(Ok(record)) => record,
                Some(Err(_)) => break Pause::Malformed,
                None => {
                    next_offset = Some(run.next_offset());
                    break Pause::EndOfRun;
                }
            };
            match self.append_record(&record).map_err(cannot_write)? {
                Appended::Row => {}
                Appended::Misfit(reason) => {
                    misfits += 1;
                    last_misfit = Some((record.offset, reason));
                }
                Appended::NeedsMemory(_) => {
                    *waiting = Some(record);
                    break Pause::NeedsMemory;
                }
                Appended::NeedsSchema(part, id) => {
                    *waiting = Some(record);
                    break Pause::NeedsSchema(part, id);
                }
            }
            next_offset = Some(record.offset.saturating_add(1));
            self.positions.add_if_first_row(partition, &record);
            last_record = Some(record);
            self.memory.set(self.writer.memory_bytes());
            if self.memory.is_full() {
                break Pause::MemoryFull;
            }
        };
        if let Some(record) = last_record {
            self.positions.set_last(partition, &record);
        }
        if let Some(offset) = next_offset.filter(|offset| *offset > self.positions.get(partition).offset) {
            self.positions.advance(partition, offset);
            self.mark_changed();
        }
        if let Some((offset, message)) = last_misfit {
            let fault = Fault {
                message,
                partition: Some(partition),
                offset: Some(offset),
                timestamp_ms: now_ms(),
                ..Fault::default()
            };
            self.task.report_misfits(misfits, fault);
        }
        Ok(pause)
    }

    /// Returns [`Appended::NeedsMemory`] only if the table must commit first.
    fn append_record(&mut self, record: &ConsumedRecord) -> Result<Appended, WriteError> {
        let appended = self.writer.append(record)?;
        let Appended::NeedsMemory(bytes) = appended else { return Ok(appended) };
        let rows = self.writer.rows();
        self.memory.with_reserved(bytes, rows, || self.writer.append_large(record)).unwrap_or(Ok(appended))
    }

    async fn on_error(&mut self, error: ConsumeError, consumer: &mut Consumer) -> Result<(), Interruption> {
        match error {
            // The pause has dropped the records before this error. The next consumer reads them, and gets the error again.
            ConsumeError::Damaged { partition, .. } if self.paused.contains(&partition) => Ok(()),
            ConsumeError::OffsetOutOfRange { partition, log_start, .. }
                if self.positions.get(partition).offset < log_start =>
            {
                self.skip_to(consumer, partition, log_start, LossCause::Deleted).await
            }
            ConsumeError::Damaged { partition, damaged_to, .. }
                if self.positions.get(partition).offset < damaged_to =>
            {
                self.skip_to(consumer, partition, damaged_to, LossCause::Corrupt).await
            }
            ConsumeError::OffsetOutOfRange { partition, .. }
            | ConsumeError::LogTruncated { partition, .. } => {
                let position = self.positions.get(partition);
                let divergence = tokio::select! {
                    biased;
                    () = self.task.ended() => return Err(Interruption::Ended),
                    end = Box::pin(rollback::shared_end(self.task, partition, &position, false)) => end,
                };
                self.probes.mark_unchanged();
                self.require_same_input().await?;
                let divergence = match divergence {
                    Ok(divergence) => divergence,
                    Err(failure) => {
                        self.pause(consumer, partition, failure)?;
                        self.unchecked
                            .push(Box::pin(rollback::await_shared_end(self.task, partition, position)));
                        return Ok(());
                    }
                };
                // Only a deposed leader can have rejected a position that the log contains.
                if divergence >= position.offset {
                    return Err(Failure::cannot(READ, &error).into());
                }
                Box::pin(self.rewind_to(consumer, partition, divergence)).await
            }
            ConsumeError::UnknownTopic { .. } => Err(Interruption::InputChanged),
            _ => Err(Failure::cannot(READ, &error).into()),
        }
    }

    async fn rewind_to(
        &mut self,
        consumer: &mut Consumer,
        partition: u32,
        offset: i64,
    ) -> Result<(), Interruption> {
        self.positions.rewind_to(partition, offset, self.task.finder());
        self.mark_changed();
        *consumer = self.start_consumer().await?;
        Ok(())
    }

    async fn skip_to(
        &mut self,
        consumer: &mut Consumer,
        partition: u32,
        offset: i64,
        cause: LossCause,
    ) -> Result<(), Interruption> {
        let task = self.task;
        let sought = Box::pin(consumer.seek(task.input(), partition, StartAt::Offset(offset))).await;
        sought.map_err(|error| Failure::cannot(READ, &error))?;
        // A seek follows a recreated topic.
        self.require_same_input().await?;
        self.positions.skip_to(partition, offset, cause, task.finder());
        self.mark_changed();
        Ok(())
    }
}
