//! Tells a function that was never redriven from one whose redrive position is missing, because its group was deleted or left behind
//! by a failover.
//!
//! Before its first outputs, a redrive writes a marker to the dead-letter topic, and aborts it. Consumers of committed letters never
//! get the marker. It follows every letter that its redrive can retry, so it lasts at least as long as they do.

use crate::{
    PoolError,
    letter::Letter,
    read::{BUFFER_BYTES, next_run},
};
use cairn_client::{Client, Isolation, Record, StartAt};
use std::ops::Range;

/// The marker's only header. Its value is the group that stores the position.
const HEADER: &str = "cairn-redrive";

/// Returns the marker for one partition of the dead-letter topic. A compacted topic needs the key.
pub(super) fn record(topic: &str, partition: u32, position_group: &str) -> Record {
    Record::to(topic).partition(partition).key(HEADER).header_copy(HEADER, position_group)
}

/// Whose letters and markers to look for.
pub(super) struct Owner<'a> {
    pub(super) function_group: &'a str,
    pub(super) input: &'a str,
    pub(super) position_group: &'a str,
}

/// Returns whether an earlier redrive may have retried a letter at these offsets of each partition.
pub(super) async fn follows_a_letter(
    client: &Client,
    topic: &str,
    partitions: &[Range<i64>],
    owner: &Owner<'_>,
) -> Result<bool, PoolError> {
    for (partition, range) in (0_u32..).zip(partitions).filter(|(_, range)| !range.is_empty()) {
        let builder = client.consumer().assign(topic, [partition]).from(StartAt::Offset(range.start));
        let builder = builder.isolation(Isolation::ReadUncommitted).buffer_bytes(BUFFER_BYTES);
        let mut consumer = Box::pin(builder.build()).await?;
        // A marker is above the last stable offset until its abort is complete.
        let end = consumer.end_offset(topic, partition).unwrap_or(range.end);
        let mut has_letter = false;
        while consumer.position(topic, partition).is_some_and(|position| position < end) {
            for record in next_run(&mut consumer, topic).await? {
                let record = record?;
                let marked = record.headers.last(HEADER).and_then(|header| header.value);
                if has_letter && marked.is_some_and(|group| group == owner.position_group) {
                    return Ok(true);
                }
                has_letter |= Letter::parse(record, owner.function_group, owner.input).is_some();
            }
        }
    }
    Ok(false)
}
