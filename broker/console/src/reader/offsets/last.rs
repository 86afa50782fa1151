//! Resolves the position `-N`. It counts records and not offsets, so it reads the end of each partition.

use crate::{
    caller::{Caller, FAILOVER_TIMEOUT},
    methods::READ,
    problem::{Problem, Result},
    reader::{POLL_BYTES_MAX, cursor::READS_MAX},
};
use cairn_proto::v1::{self, read_records_request::Start};
use cairn_values::LastRecords;
use futures_util::future::try_join_all;
use std::time::Duration;

/// Bounds the reading that one request causes.
const COUNT_TIME_MAX: Duration = Duration::from_secs(20);

/// Returns the offset before the last `count` committed records of each of some distinct partitions.
pub(super) async fn offsets(
    caller: &Caller,
    topic: &str,
    partitions: &[u32],
    count: u64,
) -> Result<Vec<i64>> {
    let deadline = caller.backend.elapsed() + COUNT_TIME_MAX;
    let logs =
        Vec::from_iter(partitions.iter().copied().zip(caller.committed_ranges(topic, partitions).await?));
    let mut offsets = Vec::with_capacity(logs.len());
    for chunk in logs.chunks(READS_MAX) {
        let mut searches = Vec::with_capacity(chunk.len());
        for (partition, log) in chunk {
            searches.push(search(caller, topic, *partition, LastRecords::new(log.clone(), count), deadline));
        }
        offsets.extend(try_join_all(searches).await?);
    }
    Ok(offsets)
}

async fn search(
    caller: &Caller,
    topic: &str,
    partition: u32,
    mut search: LastRecords,
    deadline: Duration,
) -> Result<i64> {
    while let Some(mut unread) = search.window() {
        let mut records = 0;
        while !unread.is_empty() && !search.is_exceeded_by(records) {
            if caller.backend.elapsed() >= deadline {
                return Err(Problem::invalid(format!(
                    "counting the last records took more than {} s: ask for fewer, or start at an offset or a time",
                    COUNT_TIME_MAX.as_secs()
                )));
            }
            let request = v1::ReadRecordsRequest {
                topic: topic.to_owned(),
                partition,
                start: Some(Start::Offset(unread.start)),
                max_records: u32::try_from(unread.end - unread.start).unwrap_or(u32::MAX),
                max_bytes: u32::try_from(POLL_BYTES_MAX / READS_MAX).unwrap_or(u32::MAX),
                // A new leader may not show the window yet.
                wait_ms: 100,
                ..Default::default()
            };
            let page = caller.call_with(None, FAILOVER_TIMEOUT, READ, request).await?;
            records += page.records.iter().map(|record| i64::from(record.offset < unread.end)).sum::<i64>();
            unread.start = page.next_offset;
        }
        search.advance(records);
    }
    Ok(search.offset())
}
