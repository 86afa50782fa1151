//! Checks an `Append` request, and adds the headers that identify its write. Does no I/O.

use crate::listener::records::{
    Failure,
    batches::{self, Defaults, PartitionBatch},
    partition_count,
};
use bytes::Bytes;
use cairn_base::ids::{PartitionIndex, TopicPartition};
use cairn_metadata::Topic;
use cairn_proto::{
    ENCODED_REQUEST_HEADER, UNENCODED_REQUEST_HEADER,
    v1::{self, ErrorCode},
};
use cairn_replication::{APPEND_DIGEST_HEADER, APPEND_ID_HEADER};

const APPEND_ID_BYTES_MAX: usize = 128;

/// A well-formed request.
pub(super) struct Write {
    pub(super) partition: TopicPartition,
    pub(super) expected: i64,
    /// The digest of the HTTP request from which the records were encoded.
    pub(super) digest: Option<Bytes>,
    /// Set if the records must not be appended. The request fails with it, unless an earlier attempt is stored.
    pub(super) rejection: Option<Failure>,
    records: Vec<v1::NewRecord>,
    /// The topic's partition count.
    partitions: u32,
}

impl Write {
    pub(super) fn parse(request: v1::AppendRequest, topic: &Topic) -> Result<Self, Failure> {
        let v1::AppendRequest { mut records, expected_offset, append_id, .. } = request;
        let expected = expected_offset.filter(|offset| *offset >= 0).ok_or_else(|| {
            invalid("set expected_offset to the offset that the first record must get: 0 or more")
        })?;
        let partitions = partition_count(topic);
        let (index, mut rejection) = match only_partition(&records, partitions) {
            Ok(index) => (index, None),
            // An earlier attempt may be from the time when the topic had one partition.
            Err(rejection) if only_partition(&records, 1) == Ok(0) => (0, Some(rejection)),
            Err(rejection) => return Err(rejection),
        };
        if !(1..=APPEND_ID_BYTES_MAX).contains(&append_id.len()) {
            return Err(invalid(format!(
                "set append_id to 1 to {APPEND_ID_BYTES_MAX} bytes that no other write uses, such as a UUID"
            )));
        }
        records.iter_mut().for_each(|record| record.partition = Some(index));

        let headers = &mut records.first_mut().ok_or_else(no_records)?.headers;
        let passed =
            headers.pop_if(|last| last.key == ENCODED_REQUEST_HEADER || last.key == UNENCODED_REQUEST_HEADER);
        if passed.as_ref().is_some_and(|header| header.key == UNENCODED_REQUEST_HEADER) {
            rejection = Some(invalid("the records are not encoded, and no earlier attempt is stored"));
        }
        let digest = passed.and_then(|header| header.value);
        headers.extend(digest.clone().map(|digest| header(APPEND_DIGEST_HEADER, digest)));
        headers.push(header(APPEND_ID_HEADER, append_id.into()));

        let partition = TopicPartition { topic: topic.id, partition: PartitionIndex(index) };
        Ok(Self { partition, expected, digest, rejection, records, partitions })
    }

    /// Builds the batch. Records without a timestamp get `now_ms`.
    pub(super) fn encode(&self, now_ms: i64) -> Result<PartitionBatch, Failure> {
        let keyless_partition = self.partition.partition.get();
        let defaults = Defaults { partitions: self.partitions, keyless_partition, timestamp_ms: now_ms };
        batches::encode(&self.records, defaults)?.pop().ok_or_else(no_records)
    }
}

/// Returns the partition of all records. A key does not select it, because a retry could then go to another one after the
/// topic has grown.
fn only_partition(records: &[v1::NewRecord], partitions: u32) -> Result<u32, Failure> {
    let mut named = records.iter().map(|record| record.partition.or((partitions == 1).then_some(0)));
    let first = named.next().ok_or_else(no_records)?;
    first.filter(|_| named.all(|partition| partition == first)).ok_or_else(|| {
        invalid(format!("a conditional append writes to one partition, and the topic has {partitions}: give every record the same partition"))
    })
}

fn header(key: &str, value: Bytes) -> v1::RecordHeader {
    v1::RecordHeader { key: key.into(), value: Some(value), ..Default::default() }
}

fn no_records() -> Failure {
    invalid("records is empty: send at least one record")
}

pub(super) fn invalid(message: impl Into<String>) -> Failure {
    Failure::new(ErrorCode::InvalidRequest, message)
}
