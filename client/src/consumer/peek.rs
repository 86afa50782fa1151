//! Finds the first unread record of partitions, to compute a group's lag in time.

use super::{
    Consumer, LogEnd, ReadOptions,
    start::{resolve_start, route_error},
    state::AssignedPartition,
};
use crate::{ConsumeError, Isolation, OutOfRange, StartAt, client_core::Handle};
use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Instant};

/// The fetch buffer is small because usually only the first batch of each partition is needed.
const BUFFER_BYTES: usize = 64 * 1024;
/// Maximum partitions read concurrently.
const CONCURRENT_PARTITIONS_MAX: usize = 64;

/// A topic and a partition number.
type Partition = (String, u32);

/// A partition and the offsets to search in it.
pub(crate) type UnreadRange = (Partition, Range<i64>);

/// What a range of offsets starts with, after any markers and aborted records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Peeked {
    /// A record with this timestamp.
    Record { timestamp_ms: i64 },
    /// An offset that an open transaction keeps unreadable.
    HeldBack { offset: i64 },
    /// Nothing: the range has no record.
    NoRecord,
}

/// Finds the first record of each range. Omits partitions that cannot be read before the deadline.
pub(crate) async fn peek(
    client: &Arc<Handle>,
    ranges: &[UnreadRange],
    isolation: Isolation,
    deadline: Instant,
) -> Result<BTreeMap<Partition, Peeked>, ConsumeError> {
    let mut found = BTreeMap::new();
    for chunk in ranges.chunks(CONCURRENT_PARTITIONS_MAX) {
        let search = peek_chunk(client, chunk, isolation, &mut found);
        match tokio::time::timeout_at(deadline.into(), search).await {
            Ok(searched) => searched?,
            Err(_elapsed) => break,
        }
    }
    Ok(found)
}

async fn peek_chunk(
    client: &Arc<Handle>,
    ranges: &[UnreadRange],
    isolation: Isolation,
    found: &mut BTreeMap<Partition, Peeked>,
) -> Result<(), ConsumeError> {
    let mut partitions = Vec::with_capacity(ranges.len());
    // The end of the range and the end of the log, for each partition that is being read.
    let mut searching: BTreeMap<Partition, (i64, LogEnd)> = BTreeMap::new();
    for of_topic in ranges.chunk_by(|((one, _), _), ((other, _), _)| one == other) {
        let Some(((topic, _), _)) = of_topic.first() else { continue };
        let route = client.core.route(topic).await.map_err(|error| route_error(topic, error))?;
        let numbers: Vec<u32> = of_topic.iter().map(|((_, number), _)| *number).collect();
        let Ok(ends) = resolve_start(&client.core, &[(topic, &numbers)], StartAt::End, isolation).await
        else {
            continue;
        };
        for ((partition, range), (_, end)) in of_topic.iter().zip(ends) {
            if let Some(peeked) = without_record(range.start, range.end, end.readable(isolation)) {
                found.insert(partition.clone(), peeked);
            } else {
                partitions.push(AssignedPartition::new(&route, partition.1, range.start, end));
                searching.insert(partition.clone(), (range.end, end));
            }
        }
    }
    let options = ReadOptions {
        buffer_bytes: BUFFER_BYTES,
        policy: OutOfRange::Earliest,
        isolation,
        rack: String::new(),
    };
    let mut consumer = Consumer::start(Arc::clone(client), partitions, options);
    let mut failed = 0;
    while searching.len() > failed {
        // An unreadable partition has no timestamp to report.
        let Ok(mut run) = consumer.next_batch().await.ok_or(ConsumeError::Closed)? else {
            failed += 1;
            continue;
        };
        let partition = (run.topic().to_string(), run.partition_number());
        let Some((range_end, end)) = searching.get(&partition).copied() else { continue };
        let peeked = match run.next() {
            Some(record) => record.ok().map(|record| Peeked::Record { timestamp_ms: record.timestamp_ms }),
            None => match without_record(run.next_offset(), range_end, end.readable(isolation)) {
                None => continue,
                peeked => peeked,
            },
        };
        consumer.uninstall(&partition.0, partition.1);
        searching.remove(&partition);
        found.extend(peeked.map(|peeked| (partition, peeked)));
    }
    Ok(())
}

/// Returns the result of a search that found no record before `offset`, or `None` if the search must continue.
fn without_record(offset: i64, range_end: i64, readable_end: i64) -> Option<Peeked> {
    if offset >= range_end {
        return Some(Peeked::NoRecord);
    }
    (offset >= readable_end).then_some(Peeked::HeldBack { offset })
}
