//! Reads the timestamps of individual records, to compute a group's lag in time.

use super::{Consumer, ReadOptions, state::AssignedPartition};
use crate::{ConsumeError, OutOfRange, client::Handle, clock, consumer::builder::route_error};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The fetch buffer is small because only the first batch of each partition is needed.
const BUFFER_BYTES: usize = 64 * 1024;
/// Maximum partitions read concurrently.
const CONCURRENT_PARTITIONS_MAX: usize = 64;

/// A topic, partition and offset.
pub(crate) type RecordPosition = (String, u32, i64);

/// Returns the timestamp of the first record at or after each offset. Omits partitions that have no such record or
/// cannot be read in time.
pub(crate) async fn first_timestamps(
    client: &Arc<Handle>,
    positions: &[RecordPosition],
    timeout: Duration,
) -> Result<BTreeMap<(String, u32), i64>, ConsumeError> {
    let deadline = clock::after(timeout);
    let mut found = BTreeMap::new();
    for chunk in positions.chunks(CONCURRENT_PARTITIONS_MAX) {
        let mut partitions = Vec::with_capacity(chunk.len());
        for (topic, partition, offset) in chunk {
            let route = client.core.route(topic).await.map_err(|error| route_error(topic, error))?;
            partitions.push(AssignedPartition::new(&route, *partition, *offset, 0));
        }
        let options =
            ReadOptions { buffer_bytes: BUFFER_BYTES, policy: OutOfRange::Earliest, rack: String::new() };
        let mut consumer = Consumer::start(Arc::clone(client), partitions, options);
        let mut left = chunk.len();
        while left > 0 {
            let next = tokio::time::timeout_at(deadline.into(), consumer.next_record()).await;
            let record = match next {
                Ok(Some(Ok(record))) => record,
                // An unreadable record has no timestamp to report.
                Ok(Some(Err(_))) => {
                    left -= 1;
                    continue;
                }
                Ok(None) => return Err(ConsumeError::Closed),
                Err(_elapsed) => break,
            };
            consumer.uninstall(&record.topic, record.partition);
            found.insert((record.topic.to_string(), record.partition), record.timestamp_ms);
            left -= 1;
        }
    }
    Ok(found)
}
