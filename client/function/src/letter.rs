//! Reads a function's dead letter, and builds the one that replaces it when a retry fails. Does no I/O.

use cairn_client::{
    ConsumedRecord, Record,
    dead_letter::{
        HEADER_PREFIX, Origin, added_name, added_value, belongs_to, copy_content, is_copied,
        remove_mirror_headers,
    },
};
use cairn_sandbox::Input;
use std::sync::Arc;

/// Ends the message of a dead letter that lacks its record's key, value and headers. Released workers write it too.
pub(crate) const WITHOUT_COPY: &str = "; the record is too large to copy";

/// A dead letter of one function.
#[derive(Debug)]
pub(crate) struct Letter {
    /// The letter itself, in the dead-letter topic.
    pub(crate) record: ConsumedRecord,
    /// The partition of the record that failed.
    pub(crate) partition: u32,
    /// The offset of that record.
    pub(crate) offset: i64,
    /// The timestamp of that record. The letters of release 0.1.1 lack it.
    pub(crate) timestamp_ms: Option<i64>,
    /// Whether a mirror has copied the letter from another cluster.
    is_mirrored: bool,
}

impl Letter {
    /// Returns `None` unless `group` has written the record about the topic `input`. Functions and queues may share a dead-letter topic.
    pub(crate) fn parse(mut record: ConsumedRecord, group: &str, input: &str) -> Option<Self> {
        if !belongs_to(&record.headers, group) {
            return None;
        }
        let Origin { partition, offset, .. } =
            Origin::of(&record.headers).filter(|origin| origin.topic == input && origin.offset >= 0)?;
        let timestamp_ms = added_value(&record.headers, "timestamp");
        let is_mirrored = remove_mirror_headers(&mut record.headers);
        Some(Self { record, partition, offset, timestamp_ms, is_mirrored })
    }

    /// Whether to retry a letter that no redrive of this cluster has passed. A redrive in another cluster may have retried a
    /// mirrored one, so the result for that is `None` without a time from which to retry them.
    pub(crate) fn is_due(&self, mirrored_since_ms: Option<i64>) -> Option<bool> {
        if !self.is_mirrored {
            return Some(true);
        }
        mirrored_since_ms.map(|since_ms| self.record.timestamp_ms >= since_ms)
    }

    /// Returns the record that failed, or `None` if the letter has no copy of it.
    pub(crate) fn copy(&self) -> Option<Input> {
        if self.lacks_copy() {
            return None;
        }
        let headers = self.record.headers.iter();
        Some(Input {
            partition: self.partition,
            offset: self.offset,
            timestamp_ms: self.input_timestamp_ms(),
            key: self.record.key.clone(),
            value: self.record.value.clone(),
            headers: headers.filter(is_copied).collect(),
        })
    }

    /// Whether a record of the input topic is the one that failed. A restored or recreated topic may have another at its offset.
    pub(crate) fn is_about(&self, original: &ConsumedRecord) -> bool {
        original.offset == self.offset
            && match self.timestamp_ms {
                Some(timestamp_ms) => original.timestamp_ms == timestamp_ms,
                None => original.timestamp_ms <= self.record.timestamp_ms,
            }
    }

    /// Returns the same letter again. It gets the current time, like every dead letter.
    pub(crate) fn unchanged(&self) -> Record {
        self.without(&[])
    }

    /// Returns the letter for another failure of the record.
    pub(crate) fn failed_again(&self, reason: &str) -> Record {
        let count = added_value::<u32>(&self.record.headers, "delivery.count").unwrap_or(1).saturating_add(1);
        let message = if self.lacks_copy() { format!("{reason}{WITHOUT_COPY}") } else { reason.to_owned() };
        let replaced = [
            ("timestamp", self.input_timestamp_ms().to_string()),
            ("delivery.count", count.to_string()),
            ("message", message),
        ];
        let names: Vec<&[u8]> = replaced.iter().map(|(name, _)| name.as_bytes()).collect();
        let mut letter = self.without(&names);
        for (name, value) in replaced {
            letter = letter.header(format!("{HEADER_PREFIX}{name}"), value);
        }
        letter
    }

    fn without(&self, names: &[&[u8]]) -> Record {
        copy_content(Record::to(Arc::clone(&self.record.topic)), &self.record, |header| {
            added_name(header).is_none_or(|name| !names.contains(&name))
        })
    }

    fn lacks_copy(&self) -> bool {
        self.record.key.is_none()
            && self.record.value.is_none()
            && added_value::<String>(&self.record.headers, "message")
                .is_some_and(|message| message.ends_with(WITHOUT_COPY))
    }

    fn input_timestamp_ms(&self) -> i64 {
        self.timestamp_ms.unwrap_or(self.record.timestamp_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_client::Header;

    /// A letter as release 0.1.1 wrote it, without the record's timestamp.
    fn record(value: Option<&'static str>, message: &str) -> ConsumedRecord {
        let added = [
            ("topic", "orders"),
            ("partition", "2"),
            ("offset", "7"),
            ("group", "g"),
            ("delivery.count", "1"),
            ("message", message),
        ];
        let added = added.map(|(name, value)| (format!("{HEADER_PREFIX}{name}"), value.to_owned()));
        let headers = [("trace".to_owned(), "t".to_owned())].into_iter().chain(added);
        let mut record = ConsumedRecord::new("dead", 0, 0);
        record.timestamp_ms = 100;
        record.value = value.map(Into::into);
        record.headers =
            headers.map(|(key, value)| Header { key: key.into(), value: Some(value.into()) }).collect();
        record
    }

    fn letter(value: Option<&'static str>, message: &str) -> Letter {
        Letter::parse(record(value, message), "g", "orders").unwrap()
    }

    #[test]
    fn letters_of_other_groups_and_inputs_are_ignored() {
        assert!(Letter::parse(record(None, ""), "other", "orders").is_none());
        assert!(Letter::parse(record(None, ""), "g", "payments").is_none());
    }

    #[test]
    fn copy_has_the_origin_and_only_the_records_own_headers() {
        let input = letter(Some("1"), "no").copy().unwrap();
        assert_eq!((input.partition, input.offset, input.timestamp_ms), (2, 7, 100));
        assert_eq!(input.headers, [Header { key: "trace".into(), value: Some("t".into()) }]);
        assert!(letter(None, "no").copy().is_some(), "a record may have neither key nor value");
        assert!(letter(None, &format!("no{WITHOUT_COPY}")).copy().is_none());
    }

    #[test]
    fn mirrored_letter_needs_a_time_and_its_successor_does_not() {
        let local = letter(Some("1"), "no");
        assert_eq!([None, Some(101)].map(|since_ms| local.is_due(since_ms)), [Some(true); 2]);
        let mut copy = record(Some("1"), "no");
        copy.headers = copy.headers.iter().chain([Header { key: "cairn-via".into(), value: None }]).collect();
        let mirrored = Letter::parse(copy, "g", "orders").unwrap();
        let due = [None, Some(100), Some(101)].map(|since_ms| mirrored.is_due(since_ms));
        assert_eq!(due, [None, Some(true), Some(false)]);
        assert_eq!(mirrored.unchanged(), local.unchanged());
    }

    #[test]
    fn later_record_at_the_same_offset_is_not_the_original() {
        let mut letter = letter(None, WITHOUT_COPY);
        let original = |offset, timestamp_ms| {
            let mut original = record(None, "");
            original.offset = offset;
            original.timestamp_ms = timestamp_ms;
            original
        };
        assert!(letter.is_about(&original(7, 90)));
        assert!(!letter.is_about(&original(8, 90)) && !letter.is_about(&original(7, 101)));
        letter.timestamp_ms = Some(80);
        assert!(letter.is_about(&original(7, 80)) && !letter.is_about(&original(7, 90)));
    }

    #[test]
    fn new_letter_counts_the_failure_and_still_shows_that_it_lacks_a_copy() {
        let expected = Record::to("dead")
            .header("trace", "t")
            .header("__dlq.errors.topic", "orders")
            .header("__dlq.errors.partition", "2")
            .header("__dlq.errors.offset", "7")
            .header("__dlq.errors.group", "g")
            .header("__dlq.errors.timestamp", "100")
            .header("__dlq.errors.delivery.count", "2")
            .header("__dlq.errors.message", "again; the record is too large to copy");
        assert_eq!(letter(None, WITHOUT_COPY).failed_again("again"), expected);
    }
}
