//! Finds the last copy in a restored target partition, and its original on the source.
//!
//! A copy does not name its source offset, but it has the original's timestamp, key and value. Several records can be equal in
//! those. The mirror copies in order, so the nth such copy belongs to the nth such original.

use crate::{
    Side::{self, Source, Target},
    context::{Context, READ_TIMEOUT},
    error::{Interruption, OnSide as _},
    origin::Route,
    state::PartitionKey,
};
use cairn_client::{ConsumedRecord, OffsetAt, StartAt};
use std::ops::{ControlFlow, Range};
use tokio::time::timeout;

/// One partition, and a pair of offsets up to which its source and target are known to correspond.
pub(super) struct Search<'a> {
    pub(super) context: &'a Context,
    pub(super) key: &'a PartitionKey,
    pub(super) route: &'a Route,
    pub(super) source_from: i64,
    pub(super) target_from: i64,
}

/// The restored records that no checkpoint accounts for.
#[derive(Default)]
pub(super) struct Tail {
    pub(super) last_copy: Option<ConsumedRecord>,
    /// Whether another producer wrote any of them.
    pub(super) has_other_records: bool,
}

impl Search<'_> {
    /// Reads the target up to `end`.
    pub(super) async fn read_target(&self, end: i64) -> Result<Tail, Interruption> {
        let mut tail = Tail::default();
        if self.target_from >= end {
            return Ok(tail);
        }
        let start = self.look_up(Target, OffsetAt::Earliest).await?.unwrap_or(0).max(self.target_from);
        let visit = |record: ConsumedRecord| {
            match self.route.is_copy(&record) {
                true => tail.last_copy = Some(record),
                false => tail.has_other_records = true,
            }
            ControlFlow::Continue(())
        };
        self.scan(Target, start..end, visit).await?;
        Ok(tail)
    }

    /// Returns whether the target has a committed copy at this stable offset, or retention or compaction may have removed one.
    pub(super) async fn has_copy_at(&self, offset: i64) -> Result<bool, Interruption> {
        if self.look_up(Target, OffsetAt::Earliest).await? > Some(offset) {
            return Ok(true);
        }
        let topic = self.topic(Target);
        let consumer = self.context.target.consumer().assign(topic, [self.key.1]);
        let mut consumer =
            Box::pin(consumer.from(StartAt::Offset(offset)).buffer_bytes(1).build()).await.on(Target)?;
        let Ok(Some(run)) = timeout(READ_TIMEOUT, consumer.next_batch()).await else {
            return Err(Interruption::Retry(format!("target: timed out reading {topic}/{}", self.key.1)));
        };
        let mut run = run.on(Target)?;
        let is_compacted = run.compacted_from().is_some_and(|from| from <= offset);
        let record = run.next().transpose().on(Target)?;
        Ok(is_compacted
            || record.is_some_and(|record| record.offset == offset && self.route.is_copy(&record)))
    }

    /// Returns the source offset of a copy's original, or `None` if the source lacks it or it is ambiguous.
    pub(super) async fn find_original(&self, copy: &ConsumedRecord) -> Result<Option<i64>, Interruption> {
        let is_equal = |record: &ConsumedRecord| {
            record.timestamp_ms == copy.timestamp_ms && record.key == copy.key && record.value == copy.value
        };
        let target_start = self.first_candidate(Target, self.target_from, copy.timestamp_ms).await?;
        let source_start = self.first_candidate(Source, self.source_from, copy.timestamp_ms).await?;
        let Some((target_start, source_start)) = target_start.zip(source_start) else { return Ok(None) };
        let mut earlier = 0_u64;
        let count = |record: ConsumedRecord| {
            earlier += u64::from(is_equal(&record) && self.route.is_copy(&record));
            ControlFlow::Continue(())
        };
        self.scan(Target, target_start..copy.offset, count).await?;
        let mut original = None;
        let find = |record: ConsumedRecord| {
            let offset = record.offset;
            if is_equal(&record) && self.route.copy(record).is_some() {
                if earlier == 0 {
                    original = Some(offset);
                    return ControlFlow::Break(());
                }
                earlier -= 1;
            }
            ControlFlow::Continue(())
        };
        self.scan(Source, source_start..i64::MAX, find).await?;
        Ok(original)
    }

    /// Returns an offset from `from` on that precedes all records with this timestamp. Returns `None` if there is no such record,
    /// or if retention may have deleted some of them, which would make the two sides count differently.
    async fn first_candidate(
        &self,
        side: Side,
        from: i64,
        timestamp_ms: i64,
    ) -> Result<Option<i64>, Interruption> {
        let log_start = self.look_up(side, OffsetAt::Earliest).await?.unwrap_or(0);
        let first = match timestamp_ms {
            0.. => self.look_up(side, OffsetAt::Timestamp(timestamp_ms)).await?,
            _ => Some(log_start),
        };
        Ok(first.filter(|first| from >= log_start || *first > log_start).map(|first| first.max(from)))
    }

    fn topic(&self, side: Side) -> &str {
        if side == Source { &self.key.0 } else { &self.route.target_topic }
    }

    pub(super) async fn look_up(&self, side: Side, at: OffsetAt) -> Result<Option<i64>, Interruption> {
        let admin = self.context.client(side).admin();
        let found = Box::pin(admin.list_offsets(self.topic(side), &[self.key.1], at)).await.on(side)?;
        Ok(found.first().and_then(|found| found.offset))
    }

    /// Passes the committed records in `offsets` to `visit`. On the source, it stops at the last stable offset.
    async fn scan(
        &self,
        side: Side,
        offsets: Range<i64>,
        mut visit: impl FnMut(ConsumedRecord) -> ControlFlow<()>,
    ) -> Result<(), Interruption> {
        if offsets.is_empty() {
            return Ok(());
        }
        let topic = self.topic(side);
        let partition = self.key.1;
        let consumer = self.context.client(side).consumer().assign(topic, [partition]);
        let consumer = consumer.from(StartAt::Offset(offsets.start)).buffer_bytes(4 << 20);
        let mut consumer = Box::pin(consumer.build()).await.on(side)?;
        let end = match side {
            Source => consumer.end_offset(topic, partition).unwrap_or(0).min(offsets.end),
            Target => offsets.end,
        };
        while consumer.position(topic, partition) < Some(end) {
            let Ok(Some(run)) = timeout(READ_TIMEOUT, consumer.next_batch()).await else {
                return Err(Interruption::Retry(format!("{side}: timed out reading {topic}/{partition}")));
            };
            for record in run.on(side)? {
                let record = record.on(side)?;
                if record.offset >= end || visit(record).is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}
