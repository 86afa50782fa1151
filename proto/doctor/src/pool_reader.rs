//! Reads the definitions and the status of one pool of functions. The caller sends the requests and limits the time.
//!
//! The reader never requests the partition that holds the modules. It keeps only the last value of each key and parses that
//! at the end, so records that compaction has not removed yet cost neither memory nor parsing.

use cairn_pool::{DEFINITIONS_PARTITION, Pool, TextBatch, definitions_topic, status_topic};
use cairn_proto::v1::{
    ReadRecordsRequest, ReadRecordsResponse, StoredRecord, TextsRequest, TopicText,
    read_records_request::Start,
};
use std::collections::BTreeMap;

const PAGE_BYTES_MAX: u32 = 1 << 20;
/// The limit on the current keys and values of both topics together.
const RETAINED_BYTES_MAX: usize = 32 << 20;
const DEFINITIONS_MAX: usize = 2000;
const STATUS_KEYS_MAX: usize = 20_000;

/// The last value and timestamp of each key.
type Latest = BTreeMap<Vec<u8>, (Vec<u8>, i64)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Definitions,
    Status,
    Done,
}

/// Pages through a pool's topics. Send each [`Self::request`], and pass its successful response to [`Self::accept`].
#[derive(Debug)]
pub struct PoolReader {
    name: String,
    stage: Stage,
    /// `None` before the first page of a topic.
    offset: Option<i64>,
    definitions: Latest,
    status: Latest,
    retained_bytes: usize,
}

impl PoolReader {
    /// Starts at the first definition of the pool `name`.
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            stage: Stage::Definitions,
            offset: None,
            definitions: Latest::new(),
            status: Latest::new(),
            retained_bytes: 0,
        }
    }

    /// Returns the next request, or `None` after the last one.
    pub fn request(&self) -> Option<ReadRecordsRequest> {
        let (topic, partition) = match self.stage {
            Stage::Definitions => (definitions_topic(&self.name), DEFINITIONS_PARTITION),
            Stage::Status => (status_topic(&self.name), 0),
            Stage::Done => return None,
        };
        let start = self.offset.map(Start::Offset);
        Some(ReadRecordsRequest { topic, partition, start, max_bytes: PAGE_BYTES_MAX, ..Default::default() })
    }

    /// Takes one page.
    ///
    /// # Errors
    /// The pool exceeds a limit of the reader.
    pub fn accept(&mut self, page: ReadRecordsResponse) -> Result<(), String> {
        page.records.into_iter().try_for_each(|record| self.keep(record))?;
        // An open transaction stops the read before the high watermark.
        if page.next_offset >= page.high_watermark || self.offset == Some(page.next_offset) {
            let has_functions = self.stage == Stage::Definitions && !self.definitions.is_empty();
            self.stage = if has_functions { Stage::Status } else { Stage::Done };
            self.offset = None;
        } else {
            self.offset = Some(page.next_offset);
        }
        Ok(())
    }

    fn keep(&mut self, record: StoredRecord) -> Result<(), String> {
        let Some(key) = record.key else { return Ok(()) };
        let (latest, keys_max, noun) = match self.stage {
            Stage::Definitions => (&mut self.definitions, DEFINITIONS_MAX, "definitions"),
            Stage::Status | Stage::Done => (&mut self.status, STATUS_KEYS_MAX, "status records"),
        };
        if let Some((replaced, _)) = latest.remove(&*key) {
            self.retained_bytes -= key.len() + replaced.len();
        }
        let Some(value) = record.value else { return Ok(()) };
        self.retained_bytes += key.len() + value.len();
        if self.retained_bytes > RETAINED_BYTES_MAX {
            return Err(format!("its current records exceed {} MiB", RETAINED_BYTES_MAX >> 20));
        }
        if latest.len() >= keys_max {
            return Err(format!("it has more than {keys_max} {noun}"));
        }
        // A slice of the response would keep its whole page in memory.
        latest.insert(key.to_vec(), (value.to_vec(), record.timestamp_ms));
        Ok(())
    }

    /// Parses the records. A malformed one affects only its own key.
    pub fn finish(self) -> Pool {
        let mut pool = Pool::default();
        for (key, (value, _)) in self.definitions {
            pool.apply_definition(Some(&key), Some(&value));
        }
        for (key, (value, timestamp_ms)) in self.status {
            pool.apply_status(Some(&key), Some(&value), timestamp_ms);
        }
        pool
    }
}

/// Returns the request that decrypts a batch of a pool's private texts.
pub fn decryption_request(batch: &TextBatch<'_>) -> TextsRequest {
    TextsRequest {
        texts: batch.request().into_iter().map(|(topic, text)| TopicText { topic, text }).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(records: &[(&str, Option<&str>)], next_offset: i64, high_watermark: i64) -> ReadRecordsResponse {
        let record = |(key, value): &(&str, Option<&str>)| StoredRecord {
            key: Some((*key).to_owned().into()),
            value: value.map(|value| value.to_owned().into()),
            ..Default::default()
        };
        let records = records.iter().map(record).collect();
        ReadRecordsResponse { records, next_offset, high_watermark, ..Default::default() }
    }

    #[test]
    fn reads_both_topics_and_stops_at_an_open_transaction() {
        let mut reader = PoolReader::new("p");
        let steps = [
            ("cairn-functions-p", None, page(&[("a", Some("?")), ("b", Some("?"))], 2, 9)),
            ("cairn-functions-p", Some(2), page(&[("a", None)], 3, 9)),
            ("cairn-functions-p", Some(3), page(&[], 3, 9)),
            ("cairn-function-status-p", None, page(&[("/w", Some("{}")), ("garbage", Some(""))], 2, 2)),
        ];
        for (topic, offset, response) in steps {
            let request = reader.request().unwrap();
            assert_eq!((&*request.topic, request.partition), (topic, 0));
            assert_eq!(request.start, offset.map(Start::Offset));
            reader.accept(response).unwrap();
        }
        assert_eq!(reader.request(), None);
        let pool = reader.finish();
        assert_eq!(pool.definitions.keys().collect::<Vec<_>>(), ["b"]);
        assert_eq!(pool.live_workers(0), ["w"]);
    }

    #[test]
    fn only_current_records_count_towards_the_limits() {
        let first_error = |value: &str, key_of: fn(i64) -> i64| {
            let mut reader = PoolReader::new("p");
            let count = if value.is_empty() { 3000 } else { 40 };
            let mut accept =
                |at| reader.accept(page(&[(&key_of(at).to_string(), Some(value))], at + 1, i64::MAX));
            (0..count).find_map(|at| accept(at).err())
        };
        let large = "x".repeat(1 << 20);
        assert_eq!([first_error(&large, |_| 0), first_error("", |_| 0)], [None, None]);
        assert_eq!(first_error(&large, |at| at).unwrap(), "its current records exceed 32 MiB");
        assert_eq!(first_error("", |at| at).unwrap(), "it has more than 2000 definitions");
    }
}
