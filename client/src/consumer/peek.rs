//! Reads the timestamps of individual records, to compute a group's lag in time.

use super::{Consumer, ReadOptions, state::Assigned};
use crate::{ConsumeError, OutOfRange, client::Handle, clock, consumer::builder::no_route};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The fetch buffer is small because only the first batch of each partition is needed.
const BUFFER_BYTES: usize = 64 * 1024;
/// Maximum partitions read concurrently.
const AT_A_TIME: usize = 64;

/// A topic, partition and offset.
pub(crate) type Spot = (String, u32, i64);

/// Returns the timestamp of the first record at or after each offset. Omits partitions that have no such record or
/// cannot be read in time.
pub(crate) async fn first_timestamps(
    client: &Arc<Handle>,
    spots: &[Spot],
    within: Duration,
) -> Result<BTreeMap<(String, u32), i64>, ConsumeError> {
    let give_up = clock::after(within);
    let mut found = BTreeMap::new();
    for some in spots.chunks(AT_A_TIME) {
        let mut partitions = Vec::with_capacity(some.len());
        for (topic, partition, offset) in some {
            let route = client.core.route(topic).await.map_err(|error| no_route(topic, error))?;
            partitions.push(Assigned::new(&route, *partition, *offset, 0));
        }
        let options =
            ReadOptions { buffer_bytes: BUFFER_BYTES, policy: OutOfRange::Earliest, rack: String::new() };
        let mut consumer = Consumer::start(Arc::clone(client), partitions, options);
        let mut left = some.len();
        while left > 0 {
            let next = tokio::time::timeout_at(give_up.into(), consumer.next_record()).await;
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
