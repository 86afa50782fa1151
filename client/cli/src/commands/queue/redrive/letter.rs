//! Reads a dead letter's headers, and decides which record to send for it. Does no I/O.

use cairn_client::{ConsumedRecord, Record};

const HEADER_PREFIX: &str = "__dlq.errors.";

fn header(letter: &ConsumedRecord, name: &str) -> Option<String> {
    String::from_utf8(letter.headers.last(&format!("{HEADER_PREFIX}{name}"))?.value?.into()).ok()
}

/// Whether the record is a dead letter of `group`. Queues may share a dead-letter topic.
pub(super) fn belongs_to(letter: &ConsumedRecord, group: &str) -> bool {
    header(letter, "group").is_some_and(|found| found == group)
}

/// Whether the letter contains its record, instead of only naming it.
pub(super) fn has_copy(letter: &ConsumedRecord) -> bool {
    letter.key.is_some()
        || letter.value.is_some()
        || letter.headers.iter().any(|header| !header.key.starts_with(HEADER_PREFIX.as_bytes()))
}

/// The record that a dead letter stands for.
pub(super) struct Origin {
    pub(super) topic: String,
    /// The letters of earlier releases lack it.
    pub(super) topic_id: Option<String>,
    pub(super) partition: u32,
    pub(super) offset: i64,
}

impl Origin {
    /// Returns `None` if a header is missing or malformed.
    pub(super) fn of(letter: &ConsumedRecord) -> Option<Self> {
        Some(Self {
            topic: header(letter, "topic")?,
            topic_id: header(letter, "topic.id"),
            partition: header(letter, "partition")?.parse().ok()?,
            offset: header(letter, "offset")?.parse().ok()?,
        })
    }

    /// Whether the original's topic was deleted. `current_id` is that of the topic which has its name now.
    pub(super) fn is_deleted(&self, current_id: Option<&str>) -> bool {
        current_id.is_none_or(|current| self.topic_id.as_ref().is_some_and(|id| id != current))
    }

    /// Whether the record that is now at the original's offset may belong to a recreated topic. Without a topic id, the signs are
    /// a queue that has no dead record there, and a record that is newer than its letter. Neither is proof: a reset clears the
    /// queue's counts, and a producer's clock may be ahead.
    pub(super) fn may_be_replaced(&self, has_dead: bool, record_ms: i64, letter_ms: i64) -> bool {
        self.topic_id.is_none() && (!has_dead || record_ms > letter_ms)
    }

    /// Copies a record for the original partition, without the headers of a dead letter.
    pub(super) fn copy(self, source: ConsumedRecord) -> Record {
        let mut record = Record::to(self.topic).partition(self.partition);
        if let Some(key) = source.key {
            record = record.key(key);
        }
        if let Some(value) = source.value {
            record = record.value(value);
        }
        let headers =
            source.headers.iter().filter(|header| !header.key.starts_with(HEADER_PREFIX.as_bytes()));
        headers.fold(record, |record, header| match (String::from_utf8_lossy(&header.key), header.value) {
            (key, Some(value)) => record.header(key, value),
            (key, None) => record.null_header(key),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(topic_id: Option<&str>) -> Origin {
        Origin { topic: "jobs".into(), topic_id: topic_id.map(Into::into), partition: 0, offset: 0 }
    }

    #[test]
    fn topic_id_decides_whatever_the_clocks_say() {
        let letter = origin(Some("a"));
        assert_eq!([Some("a"), Some("b"), None].map(|id| letter.is_deleted(id)), [false, true, true]);
        assert!(!letter.may_be_replaced(false, 2, 1));
    }

    #[test]
    fn letter_without_a_topic_id_is_only_in_doubt() {
        let letter = origin(None);
        assert_eq!([Some("b"), None].map(|id| letter.is_deleted(id)), [false, true]);
        assert!(!letter.may_be_replaced(true, 1, 1));
        assert!(letter.may_be_replaced(true, 2, 1) && letter.may_be_replaced(false, 1, 1));
    }
}
