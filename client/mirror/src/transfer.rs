//! Fills one transaction with records, and works out the checkpoints that belong to it.

use crate::{
    Loss, LossCause,
    Side::{Source, Target},
    context::{Context, millis, unix_time},
    error::{ClientError as _, Interruption, OnSide as _},
    origin::Route,
    pacing::RateLimiter,
    reader::{self, Item, Reader},
    schemas::SchemaCheck,
    settings::{self, MESSAGE_BYTES_MAX},
    state::{Changes, PartitionKey, State},
    target::{self, Routes},
};
use cairn_client::{Delivery, RecordRun, Transaction, TransactionError};
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// While the source has a backlog, a transaction takes records for this long, or for the commit interval if that is longer.
const FILL_TIME: Duration = Duration::from_secs(1);
/// While a transaction is not complete, the mirror checks its target partitions this often.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(8);
/// About what a record takes in a batch in addition to its key, value and headers.
const RECORD_OVERHEAD_BYTES: usize = 16;
/// Upper bounds of what a batch and each header add to the size of a record.
const BATCH_OVERHEAD_BYTES: usize = 128;
const HEADER_OVERHEAD_BYTES: usize = 10;

/// What outlives a transaction, as long as none fails.
#[derive(Debug)]
pub(crate) struct Pipeline {
    pub(crate) reader: Reader,
    pub(crate) routes: Routes,
    /// The rest of a run that did not fit in the previous transaction, or the item that starts the next one.
    pub(crate) next: Option<Item>,
}

/// Records that have consecutive source offsets and are in one batch for the target.
#[derive(Debug)]
struct Sent {
    key: PartitionKey,
    source: Range<i64>,
    first: Delivery,
}

/// The source topics of one transaction, with their partition counts.
#[derive(Debug, Default)]
pub(crate) struct Topics(Mutex<BTreeMap<Arc<str>, u32>>);

impl Topics {
    /// Resolves if one of the copies cannot be written, which would block the other topics until the delivery timeout.
    pub(crate) async fn stalled(&self, context: &Context) -> Interruption {
        loop {
            sleep(STALL_CHECK_INTERVAL).await;
            let topics = self.0.lock().clone();
            for (topic, partitions) in topics {
                let described =
                    context.target.admin().describe_topic(&context.options.target_name(&topic)).await;
                if let Ok(Err(error)) = described.map(|copy| target::check_writable(&copy, partitions)) {
                    return error.in_topic(&topic);
                }
            }
        }
    }
}

/// One transaction that is being filled.
pub(crate) struct Transfer<'a, 'b> {
    context: &'a Context,
    state: &'a State,
    transaction: &'a mut Transaction<'b>,
    changes: Changes,
    sent: Vec<Sent>,
    topics: &'a Topics,
    schemas: &'a mut SchemaCheck,
    /// The size of the records, and of the memory that tracks them.
    pub(crate) weight: usize,
    /// The reader is no longer at the checkpoints' positions, so the mirror must start a new one after the commit.
    pub(crate) needs_new_reader: bool,
}

impl<'a, 'b> Transfer<'a, 'b> {
    pub(crate) fn new(
        context: &'a Context,
        state: &'a State,
        changes: Changes,
        transaction: &'a mut Transaction<'b>,
        topics: &'a Topics,
        schemas: &'a mut SchemaCheck,
    ) -> Self {
        let sent = Vec::new();
        Self {
            context,
            state,
            transaction,
            changes,
            sent,
            topics,
            schemas,
            weight: 0,
            needs_new_reader: false,
        }
    }

    /// Sends records until the transaction is full, or the commit interval has passed and no record is waiting.
    pub(crate) async fn fill(
        &mut self,
        pipeline: &mut Pipeline,
        limiter: &mut RateLimiter,
        bytes_max: usize,
    ) -> Result<(), Interruption> {
        let started = Instant::now();
        let interval = self.context.options.commit_interval;
        let idle_deadline = started + interval;
        let deadline = started + interval.max(FILL_TIME);
        loop {
            let item = match pipeline.next.take() {
                Some(item) => item,
                None => match timeout_at(idle_deadline, pipeline.reader.next()).await {
                    Ok(item) => item,
                    Err(_elapsed) => return Ok(()),
                },
            };
            match item {
                Ok(run) => {
                    let bytes = self.send_chunk(run, pipeline, limiter.chunk_bytes()).await?;
                    limiter.charge(bytes, Instant::now());
                }
                Err(error) => {
                    let recovery =
                        pipeline.reader.recover(self.context, error, self.state, &mut self.changes);
                    self.needs_new_reader = !Box::pin(recovery).await?;
                }
            }
            let now = Instant::now();
            if self.needs_new_reader || self.weight >= bytes_max || now.max(limiter.ready_at()) >= deadline {
                return Ok(());
            }
            if limiter.ready_at() > now {
                sleep_until(limiter.ready_at()).await;
            }
        }
    }

    /// Sends about `chunk_bytes` of a run, and leaves the rest in the pipeline. Returns the bytes sent.
    async fn send_chunk(
        &mut self,
        mut run: RecordRun,
        pipeline: &mut Pipeline,
        chunk_bytes: usize,
    ) -> Result<usize, Interruption> {
        let key = (Arc::clone(run.topic()), run.partition_number());
        let route = pipeline.routes.get(&key.0).ok_or(Interruption::Reconfigure)?;
        let in_topic = |error: Interruption| error.in_topic(&key.0);
        let mut position = self.begin_chunk(&key, &run, route)?;
        let mut bytes = 0;
        let is_finished = loop {
            if bytes >= chunk_bytes {
                break false;
            }
            let Some(record) = run.next() else { break true };
            let record = record.map_err(|error| reader::interruption(&error))?;
            let offset = record.offset;
            let headers = record.headers.len() + 1;
            let has_key = record.key.is_some();
            position = offset + 1;
            let unchecked = self.schemas.select(&record);
            let Some(copy) = route.copy(record) else {
                self.changes.returned_records += 1;
                continue;
            };
            if route.needs_keys && !has_key {
                Box::pin(self.omit_keyless(&key, route, offset)).await.map_err(in_topic)?;
                continue;
            }
            if let Some(record) = unchecked {
                let check = self.schemas.check(self.context, &pipeline.routes, &record, &route.target_topic);
                Box::pin(check).await.map_err(in_topic)?;
            }
            let batch_bytes = copy.payload_bytes() + headers * HEADER_OVERHEAD_BYTES + BATCH_OVERHEAD_BYTES;
            if batch_bytes > route.message_bytes_max {
                Box::pin(raise_size_limit(self.context, &key.0, batch_bytes)).await.map_err(in_topic)?;
            }
            bytes += copy.payload_bytes() + RECORD_OVERHEAD_BYTES;
            match self.transaction.send_with_delivery(copy).await {
                Ok(delivery) => self.track(&key, offset, delivery),
                Err(error) => return Err(self.attribute(&error, Some((key.clone(), offset)))),
            }
        };
        self.changes.checkpoint(self.state, &key).position =
            if is_finished { run.next_offset() } else { position };
        self.changes.bytes += u64::try_from(bytes).unwrap_or(0);
        self.weight += bytes;
        pipeline.next = (!is_finished).then_some(Ok(run));
        Ok(bytes)
    }

    /// Records a run's topic, leader epochs and possibly expired tombstones. Returns the position.
    fn begin_chunk(
        &mut self,
        key: &PartitionKey,
        run: &RecordRun,
        route: &Route,
    ) -> Result<i64, Interruption> {
        self.topics.0.lock().insert(Arc::clone(&key.0), route.partitions);
        let checkpoint = self.changes.checkpoint(self.state, key);
        checkpoint.add_epochs(run.leader_epochs());
        let position = checkpoint.position;
        // An earlier chunk of the run has checked a gap before the position.
        let gap = run.compacted_from().filter(|from| *from >= position);
        if checkpoint.check_tombstones(gap.is_some(), route.tombstone_retention_ms, millis(unix_time())) {
            let topic = key.0.to_string();
            let cause = LossCause::TombstonesExpired;
            let from = gap.unwrap_or(position);
            let loss = Loss { topic, partition: key.1, cause, from, to: None };
            self.changes.losses.push(self.context.accept(loss)?);
        }
        Ok(position)
    }

    /// Adds a record without a key to the transaction's one such loss for its partition.
    async fn omit_keyless(
        &mut self,
        key: &PartitionKey,
        route: &Route,
        offset: i64,
    ) -> Result<(), Interruption> {
        let context = self.context;
        let topic = &*key.0;
        let partition = key.1;
        let cause = LossCause::MissingKey;
        let is_same =
            |loss: &&mut Loss| (&*loss.topic, loss.partition, loss.cause) == (topic, partition, cause);
        if let Some(loss) = self.changes.losses.iter_mut().find(is_same) {
            loss.to = Some(offset + 1);
            return Ok(());
        }
        // The record can be copied if an operator has just turned compaction off on either side.
        let source = context.source.admin().describe_topic(topic).await.on(Source)?;
        let copy = context.target.admin().describe_topic(&route.target_topic).await.on(Target)?;
        let known = self.state.topics.get(topic).map(|known| &known.settings);
        if !settings::is_compacted(&copy.configs) || known != Some(&settings::copied(&source.configs)) {
            return Err(Interruption::Reconfigure);
        }
        let loss = Loss { topic: topic.to_owned(), partition, cause, from: offset, to: Some(offset + 1) };
        self.changes.losses.push(context.accept(loss)?);
        Ok(())
    }

    /// Finds the topic that failed the transaction, if the failure concerns only one. `unsent` is the record being sent.
    fn attribute(&mut self, error: &TransactionError, unsent: Option<(PartitionKey, i64)>) -> Interruption {
        let results =
            self.sent.drain(..).map(|sent| (sent.first.now_or_never(), (sent.key, sent.source.start)));
        let (delivered, mut failed): (Vec<_>, Vec<_>) =
            results.partition(|(result, _)| matches!(result, Some(Ok(_))));
        let culprit = match error {
            // The other batches fail with a different error.
            TransactionError::Produce(cause) => {
                failed.retain(|(result, _)| matches!(result, Some(Err(own)) if own == cause));
                failed.into_iter().next().map(|(_, record)| record).or(unsent)
            }
            // The target works if it has accepted records of another topic.
            TransactionError::Aborted { .. } => {
                let oldest = failed.into_iter().next().map(|(_, record)| record);
                oldest.filter(|(key, _)| delivered.iter().any(|(_, (other, _))| other.0 != key.0))
            }
            _ => None,
        };
        let Some(((topic, partition), offset)) = culprit else { return error.on(Target) };
        let reason = format!("target: partition {partition}, at or after source offset {offset}: {error}");
        Interruption::Topic { topic, reason, is_permanent: error.is_permanent() }
    }

    fn track(&mut self, key: &PartitionKey, offset: i64, delivery: Delivery) {
        self.changes.records += 1;
        match self.sent.last_mut() {
            Some(sent) if sent.source.end == offset && sent.first.shares_batch_with(&delivery) => {
                sent.source.end = offset + 1;
            }
            _ => {
                self.sent.push(Sent { key: key.clone(), source: offset..offset + 1, first: delivery });
                self.weight += size_of::<Sent>();
            }
        }
    }

    /// Waits for the records' target offsets, and returns the changes to commit with them.
    pub(crate) async fn finish(mut self, routes: &Routes) -> Result<Changes, Interruption> {
        if let Err(error) = self.transaction.flush().await {
            return Err(self.attribute(&error, None));
        }
        let mut copies = Vec::new();
        let mut is_truncated = false;
        for Sent { key, source, first } in std::mem::take(&mut self.sent) {
            let first = offset_of(first).await?;
            // The abort hides a truncation, so each partition must be checked first.
            if self.state.checkpoints.get(&key).is_some_and(|checkpoint| first < checkpoint.target_end) {
                self.context.truncations.suspect(&key);
                is_truncated = true;
            }
            copies.push((key, source, first));
        }
        if is_truncated {
            // The lost records must precede these ones.
            return Err(Interruption::Reconfigure);
        }
        let mut seen = BTreeSet::new();
        for (key, source, first) in copies {
            if seen.insert(key.clone()) {
                let route = routes.get(&key.0).ok_or(Interruption::Reconfigure)?;
                Box::pin(self.check_first_offset(&key, route, first))
                    .await
                    .map_err(|error| error.in_topic(&key.0))?;
            } else if first != self.changes.checkpoint(self.state, &key).target_end {
                self.changes.checkpoint(self.state, &key).mark_shared();
            }
            self.changes.checkpoint(self.state, &key).add_copy(source, first);
        }
        Ok(self.changes)
    }

    /// Finds out whether another producer has written to a target partition, if the transaction's first record is not where the
    /// previous transaction ended.
    async fn check_first_offset(
        &mut self,
        key: &PartitionKey,
        route: &Route,
        first: i64,
    ) -> Result<(), Interruption> {
        let context = self.context;
        let topic = &*route.target_topic;
        target::check_id(context, &key.0, route).await?;
        let checkpoint = self.changes.checkpoint(self.state, key);
        if let Some(offsets) = checkpoint.unexplained_before(first)
            && target::has_records(context, topic, key.1, offsets).await?
        {
            checkpoint.mark_shared();
        }
        Ok(())
    }
}

async fn offset_of(delivery: Delivery) -> Result<i64, Interruption> {
    delivery
        .await
        .map(|delivered| delivered.offset)
        .map_err(|error| Interruption::Retry(format!("target: {error}")))
}

/// Raises the target's `max.message.bytes` for a record that the source accepted, and interrupts the transaction. The
/// copy can be larger because of its origin header, or because the source stores it compressed.
async fn raise_size_limit(context: &Context, topic: &str, batch_bytes: usize) -> Result<(), Interruption> {
    if context.options.settings.contains_key(MESSAGE_BYTES_MAX) {
        return Ok(());
    }
    let limit = batch_bytes.saturating_add(batch_bytes / 8).to_string();
    target::change_settings(context, topic, [(MESSAGE_BYTES_MAX.to_owned(), Some(limit))].into()).await?;
    Err(Interruption::Reconfigure)
}
