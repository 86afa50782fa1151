//! Turns a source record into its copy, and recognizes records that came from the target. Does no I/O.
//!
//! Each copy gets a header that names the topic that it was read from, by a part of the topic's id. A mirror omits a
//! record that has such a header for its target topic. A cluster's id would not do: applications pass headers on to the
//! records that they derive, and the mirror must copy those.

use crate::{
    settings::{self, MESSAGE_BYTES_MAX},
    source::SourceTopic,
};
use bytes::Bytes;
use cairn_client::{ConsumedRecord, Record, TopicDescription, dead_letter::MIRROR_HEADER as HEADER};
use std::sync::Arc;

/// The last 16 hexadecimal digits of a random UUID have 62 random bits.
const TAG_DIGITS: usize = 16;

/// Where the records of one source topic go.
#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) target_topic: Arc<str>,
    pub(crate) target_id: String,
    pub(crate) partitions: u32,
    /// The target's `max.message.bytes`.
    pub(crate) message_bytes_max: usize,
    /// Whether the target rejects records without a key.
    pub(crate) needs_keys: bool,
    /// The source's `delete.retention.ms`.
    pub(crate) tombstone_retention_ms: u64,
    /// How many elections with a possible loss each partition of the target has had.
    pub(crate) loss_events: Vec<usize>,
    header: Option<(Arc<str>, Bytes)>,
    target_tag: Bytes,
}

fn tag(topic_id: &str) -> Bytes {
    let digits: Vec<u8> = topic_id.bytes().filter(u8::is_ascii_hexdigit).collect();
    Bytes::from(digits.rchunks(TAG_DIGITS).next().unwrap_or_default().to_vec())
}

impl Route {
    pub(crate) fn new(source: &SourceTopic, target: &TopicDescription, adds_header: bool) -> Self {
        Self {
            target_topic: target.summary.name.as_str().into(),
            target_id: target.summary.topic_id.clone(),
            partitions: source.partitions,
            message_bytes_max: settings::value(&target.configs, MESSAGE_BYTES_MAX).unwrap_or(usize::MAX),
            needs_keys: settings::is_compacted(&target.configs),
            tombstone_retention_ms: source.tombstone_retention_ms,
            loss_events: target.partitions.iter().map(|partition| partition.loss_events.len()).collect(),
            header: adds_header.then(|| (HEADER.into(), tag(&source.id))),
            target_tag: tag(&target.summary.topic_id),
        }
    }

    /// Returns whether a record of the target is a copy from the source topic. Without the header, every record may be one.
    pub(crate) fn is_copy(&self, record: &ConsumedRecord) -> bool {
        let Some((_, tag)) = &self.header else { return true };
        let last = record.headers.iter().last();
        last.is_some_and(|header| header.key == HEADER.as_bytes() && header.value.as_ref() == Some(tag))
    }

    /// Returns the copy of a record, or `None` if the record came from the target topic.
    pub(crate) fn copy(&self, record: ConsumedRecord) -> Option<Record> {
        let mut copy = Record::to(Arc::clone(&self.target_topic))
            .partition(record.partition)
            .timestamp_ms(record.timestamp_ms);
        for header in &record.headers {
            if header.key == HEADER.as_bytes() && header.value.as_ref() == Some(&self.target_tag) {
                return None;
            }
            copy = copy.raw_header(header);
        }
        if let Some((key, value)) = &self.header {
            copy = copy.header(Arc::clone(key), value.clone());
        }
        if let Some(key) = record.key {
            copy = copy.key(key);
        }
        if let Some(value) = record.value {
            copy = copy.value(value);
        }
        Some(copy)
    }
}
