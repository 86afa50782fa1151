//! Dead letters (KIP-1191): which records need one, and the batch that carries them.

use super::{Cause, DECOMPRESS_LIMIT, Delivery, spans::State};
use bytes::Bytes;
use cairn_base::ids::{Offset, PartitionIndex, TopicId};
use cairn_record::{Batch, BatchBuilder, BatchError, BatchOptions, HeaderRef, Record};
use cairn_replication::Read;
use std::{borrow::Cow, collections::BTreeMap};

const HEADER_PREFIX: &str = "__dlq.errors.";

/// A record whose dead letter is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    /// The record's offset.
    pub offset: Offset,
    /// How often it was delivered.
    pub delivery_count: u16,
    /// Why it is dead.
    pub cause: Cause,
}

/// The queue that dead letters come from.
#[derive(Clone, Copy, Debug)]
pub struct Origin<'a> {
    /// The group's id.
    pub group: &'a str,
    /// The topic's name.
    pub topic: &'a str,
    /// The topic's id, which distinguishes it from a later topic of the same name.
    pub topic_id: TopicId,
    /// The partition's index.
    pub partition: PartitionIndex,
}

impl Delivery {
    /// Up to `max` records whose archiving state is durable, in ascending order.
    pub fn dead_letters(&self, max: usize) -> Vec<DeadLetter> {
        if self.is_archiving_final() {
            return Vec::new();
        }
        let due = self.spans.0.iter().filter_map(|span| match span.state {
            State::Archiving { write, cause } if self.is_durable(write) => Some((span, cause)),
            _ => None,
        });
        let letters = due.flat_map(|(span, cause)| {
            let letter = move |offset| DeadLetter {
                offset: Offset(offset),
                delivery_count: span.delivery_count,
                cause,
            };
            (span.first.get()..span.end.get()).map(letter)
        });
        letters.take(max).collect()
    }

    /// Makes archiving records dead jobs. If the group has a dead-letter topic, their letters must be durable.
    pub fn on_archived(&mut self, letters: &[DeadLetter]) {
        self.finish_archiving(letters, true);
    }

    /// Finishes archiving records that compaction has removed. They do not count as dead.
    pub fn on_removed(&mut self, letters: &[DeadLetter]) {
        self.finish_archiving(letters, false);
    }

    fn finish_archiving(&mut self, letters: &[DeadLetter], are_dead: bool) {
        if self.is_archiving_final() {
            return;
        }
        let durable = self.writes.durable;
        let mut has_changed = false;
        let (spans, mut failures) = self.spans_and_failures();
        for letter in letters {
            // After a redrive, the record may be archiving again.
            if let [span] = spans.within(letter.offset..letter.offset.next())
                && let State::Archiving { write, cause } = span.state
                && write <= durable
            {
                has_changed = true;
                span.state = State::Finished;
                if are_dead {
                    failures.keep(span, cause);
                }
            }
        }
        spans.compact();
        self.writes.is_dirty |= has_changed;
        self.make_room_for_dead_jobs();
    }
}

/// Builds one batch for a prefix of `letters`, and returns it with the prefix's length, which is at least 1.
///
/// `source` is a read at the first letter's offset, and may have to be decompressed. Without it, the dead letters have only
/// the headers that name their records. So does that of a record which `source` lacks, or which exceeds `bytes_max`.
///
/// # Errors
/// `letters` is empty.
pub fn dead_letter_batch(
    origin: Origin<'_>,
    letters: &[DeadLetter],
    source: Option<&Read>,
    bytes_max: usize,
    now_ms: i64,
) -> Result<(Bytes, usize), BatchError> {
    let covered = source
        .map_or(letters.len(), |read| letters.partition_point(|letter| letter.offset < read.next_offset));
    let mut records = Records {
        batches: source.map(|read| read.batches.clone()).unwrap_or_default(),
        ..Records::default()
    };
    let mut builder = BatchBuilder::new(BatchOptions::default());
    let mut count = 0;
    for letter in letters.iter().take(covered.max(1)) {
        let record = records.take(letter.offset, letters);
        let note =
            if source.is_some() && record.is_none() { "; the record is no longer readable" } else { "" };
        let content = Content { origin, letter, record: record.as_ref(), note };
        if !content.append(&mut builder, bytes_max, now_ms)? {
            if count > 0 {
                break;
            }
            let note = if record.is_some() { "; the record is too large to copy" } else { note };
            Content { record: None, note, ..content }.append(&mut builder, usize::MAX, now_ms)?;
        }
        count += 1;
    }
    Ok((builder.finish()?, count))
}

/// Finds the records of ascending letters, and decodes one batch at a time.
#[derive(Default)]
struct Records {
    batches: Bytes,
    /// The offset after the last batch that was taken from `batches`.
    end: i64,
    decoded: BTreeMap<i64, Record>,
}

impl Records {
    fn take(&mut self, offset: Offset, letters: &[DeadLetter]) -> Option<Record> {
        while self.end <= offset.get() {
            let batch = Batch::split_first(&mut self.batches).ok()??;
            self.end = batch.header().next_offset();
            if self.end > offset.get() {
                let is_dead = |record: &Record| {
                    letters.binary_search_by_key(&record.offset, |letter| letter.offset.get()).is_ok()
                };
                let records = batch.records(DECOMPRESS_LIMIT).ok()?.map_while(Result::ok);
                self.decoded = records.filter(is_dead).map(|record| (record.offset, record)).collect();
            }
        }
        self.decoded.remove(&offset.get())
    }
}

#[derive(Clone, Copy)]
struct Content<'a> {
    origin: Origin<'a>,
    letter: &'a DeadLetter,
    record: Option<&'a Record>,
    /// Continues the header `message`.
    note: &'a str,
}

impl Content<'_> {
    /// Appends the dead letter unless the batch would then exceed `bytes_max`. Returns whether it did.
    fn append(&self, builder: &mut BatchBuilder, bytes_max: usize, now_ms: i64) -> Result<bool, BatchError> {
        let Self { origin, letter, record, note } = *self;
        let cause = match letter.cause {
            Cause::Rejected => "a member rejected the record",
            Cause::DeliveryLimit => "the record reached the delivery limit",
        };
        let added = [
            ("__dlq.errors.topic", origin.topic.to_owned()),
            ("__dlq.errors.partition", origin.partition.to_string()),
            ("__dlq.errors.offset", letter.offset.to_string()),
            ("__dlq.errors.group", origin.group.to_owned()),
            ("__dlq.errors.delivery.count", letter.delivery_count.to_string()),
            ("__dlq.errors.message", format!("{cause}{note}")),
            ("__dlq.errors.topic.id", origin.topic_id.to_string()),
        ];
        // A record that was a dead letter before must not name two origins.
        let original = record.iter().flat_map(|record| record.headers.iter());
        let original: Vec<_> =
            original.filter(|header| !header.key.starts_with(HEADER_PREFIX.as_bytes())).collect();
        let keys: Vec<Cow<'_, str>> =
            original.iter().map(|header| String::from_utf8_lossy(&header.key)).collect();
        let copied = keys.iter().zip(&original).map(|(key, header)| (&**key, header.value.as_deref()));
        let headers: Vec<HeaderRef<'_>> =
            copied.chain(added.iter().map(|(key, value)| (*key, Some(value.as_bytes())))).collect();
        let (key, value) =
            record.map_or((None, None), |record| (record.key.as_deref(), record.value.as_deref()));
        let fits = builder.bytes_with(now_ms, key, value, headers.iter().copied())? <= bytes_max;
        if fits {
            builder.append(now_ms, key, value, &headers)?;
        }
        Ok(fits)
    }
}
