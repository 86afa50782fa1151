//! Fills one transaction with records, and works out the checkpoints that belong to it.

use crate::{
    Event, Loss, LossCause,
    Side::{Source, Target},
    context::Context,
    error::{Interruption, OnSide as _},
    origin::Route,
    pacing::RateLimiter,
    reader::{Item, Reader},
    settings::MESSAGE_BYTES_MAX,
    state::{Changes, PartitionKey, State},
    target::{self, Routes},
};
use cairn_client::{Delivery, RecordRun, Transaction};
use std::{collections::BTreeSet, ops::Range, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep_until, timeout_at};

/// While the source has a backlog, a transaction takes records for this long, or for the commit interval if that is longer.
const FILL_TIME: Duration = Duration::from_secs(1);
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
    /// The topics for which a replaced header key has been reported.
    pub(crate) replaced_keys: BTreeSet<Arc<str>>,
}

/// Records that have consecutive source offsets and were sent one after the other.
#[derive(Debug)]
struct Sent {
    key: PartitionKey,
    source: Range<i64>,
    first: Delivery,
    last: Option<Delivery>,
}

/// One transaction that is being filled.
pub(crate) struct Transfer<'a, 'b> {
    context: &'a Context,
    state: &'a State,
    transaction: &'a mut Transaction<'b>,
    changes: Changes,
    sent: Vec<Sent>,
    /// The size of the records, and of the memory that tracks them.
    pub(crate) weight: usize,
    /// The reader is no longer at the checkpoints' positions, so the mirror must start a new one after the commit.
    pub(crate) needs_new_reader: bool,
}

impl<'a, 'b> Transfer<'a, 'b> {
    pub(crate) fn new(context: &'a Context, state: &'a State, transaction: &'a mut Transaction<'b>) -> Self {
        let (changes, sent) = (Changes::default(), Vec::new());
        Self { context, state, transaction, changes, sent, weight: 0, needs_new_reader: false }
    }

    /// Sends records until the transaction is full, or the commit interval has passed and no record is waiting.
    pub(crate) async fn fill(
        &mut self,
        pipeline: &mut Pipeline,
        limiter: &mut RateLimiter,
        bytes_max: usize,
    ) -> Result<(), Interruption> {
        let (started, interval) = (Instant::now(), self.context.options.commit_interval);
        let (idle_deadline, deadline) = (started + interval, started + interval.max(FILL_TIME));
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
                        pipeline.reader.recover(self.context, error, (self.state, &mut self.changes));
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
        let checkpoint = self.changes.checkpoint(self.state, &key);
        checkpoint.add_epochs(run.leader_epochs());
        let (mut position, mut bytes) = (checkpoint.position, 0);
        let is_finished = loop {
            if bytes >= chunk_bytes {
                break false;
            }
            let Some(record) = run.next() else { break true };
            let record = record.on(Source)?;
            let (offset, headers) = (record.offset, record.headers.len() + 1);
            position = offset + 1;
            let Some((copy, is_key_replaced)) = route.copy(record) else {
                self.changes.returned_records += 1;
                continue;
            };
            if is_key_replaced && pipeline.replaced_keys.insert(Arc::clone(&key.0)) {
                self.context.report(Event::HeaderKeyReplaced {
                    topic: key.0.to_string(),
                    partition: key.1,
                    offset,
                });
            }
            let batch_bytes = copy.payload_bytes() + headers * HEADER_OVERHEAD_BYTES + BATCH_OVERHEAD_BYTES;
            if batch_bytes > route.message_bytes_max {
                Box::pin(raise_size_limit(self.context, &key.0, batch_bytes)).await?;
            }
            bytes += copy.payload_bytes() + RECORD_OVERHEAD_BYTES;
            let delivery = self.transaction.send_with_delivery(copy).await.on(Target)?;
            self.track(&key, offset, delivery);
        };
        self.changes.checkpoint(self.state, &key).position =
            if is_finished { run.next_offset() } else { position };
        self.changes.bytes += u64::try_from(bytes).unwrap_or(0);
        self.weight += bytes;
        pipeline.next = (!is_finished).then_some(Ok(run));
        Ok(bytes)
    }

    fn track(&mut self, key: &PartitionKey, offset: i64, delivery: Delivery) {
        self.changes.records += 1;
        match self.sent.last_mut() {
            Some(sent) if sent.source.end == offset && sent.key == *key => {
                (sent.source.end, sent.last) = (offset + 1, Some(delivery));
            }
            _ => {
                self.sent.push(Sent {
                    key: key.clone(),
                    source: offset..offset + 1,
                    first: delivery,
                    last: None,
                });
                self.weight += size_of::<Sent>();
            }
        }
    }

    /// Waits for the records' target offsets, and returns the changes to commit with them.
    pub(crate) async fn finish(mut self, routes: &Routes) -> Result<Changes, Interruption> {
        self.transaction.flush().await.on(Target)?;
        let mut seen = BTreeSet::new();
        for Sent { key, source, first, last } in std::mem::take(&mut self.sent) {
            let first = offset_of(first).await?;
            let last = match last {
                Some(last) => offset_of(last).await?,
                None => first,
            };
            if seen.insert(key.clone()) {
                let route = routes.get(&key.0).ok_or(Interruption::Reconfigure)?;
                Box::pin(self.check_first_offset(&key, route, first)).await?;
            } else if first != self.changes.checkpoint(self.state, &key).target_end {
                self.changes.checkpoint(self.state, &key).mark_shared();
            }
            self.changes.checkpoint(self.state, &key).add_copy(source, first, last);
        }
        Ok(self.changes)
    }

    /// Finds out what happened to a target partition if the transaction's first record is not where the previous
    /// transaction ended.
    async fn check_first_offset(
        &mut self,
        key: &PartitionKey,
        route: &Route,
        first: i64,
    ) -> Result<(), Interruption> {
        let (context, topic) = (self.context, &*route.target_topic);
        let checkpoint = self.changes.checkpoint(self.state, key);
        if first < checkpoint.target_end {
            if context.target.admin().describe_topic(topic).await.on(Target)?.summary.topic_id
                != route.target_id
            {
                return Err(Interruption::Reconfigure);
            }
            let (from, to) = (checkpoint.map.source_before(first), Some(self.state.position(key)));
            checkpoint.forget_target();
            let loss = Loss {
                topic: key.0.to_string(),
                partition: key.1,
                cause: LossCause::TargetTruncated,
                from,
                to,
            };
            self.changes.losses.push(context.accept(loss)?);
        }
        let checkpoint = self.changes.checkpoint(self.state, key);
        if let Some(offsets) = checkpoint.unexplained_before(first)
            && target::has_records(context, (topic, key.1), offsets).await?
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
