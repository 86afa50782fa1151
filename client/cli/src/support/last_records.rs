//! Resolves the position `-N`. It counts records and not offsets, so it reads the end of each partition.

use crate::support::{failure::Failure, session::Session};
use cairn_client::{ConsumeError, Isolation, OffsetAt, OutOfRange};
use cairn_values::LastRecords;
use std::{collections::BTreeMap, sync::Arc};

/// A topic and a partition number.
type Partition = (Arc<str>, u32);

/// Small, because brokers send this much beyond the offsets that are counted.
const BUFFER_BYTES: usize = 1 << 20;

/// Returns the offset before the last `count` records of each partition. `ends` has the readable ends, grouped by topic.
pub(crate) async fn offsets(
    count: u64,
    ends: &[(Partition, i64)],
    isolation: Isolation,
    session: &Session,
) -> Result<Vec<i64>, Failure> {
    let mut searches = Vec::with_capacity(ends.len());
    for of_topic in ends.chunk_by(|(one, _), (other, _)| one.0 == other.0) {
        let Some(((topic, _), _)) = of_topic.first() else { continue };
        let numbers = Vec::from_iter(of_topic.iter().map(|(partition, _)| partition.1));
        let starts = session.client.admin().list_offsets(topic, &numbers, OffsetAt::Earliest).await?;
        for ((partition, end), start) in of_topic.iter().zip(starts) {
            searches.push((partition, LastRecords::new(start.offset.unwrap_or(0)..*end, count)));
        }
    }
    while searches.iter().any(|(_, search)| search.window().is_some()) {
        Box::pin(count_windows(&mut searches, isolation, session)).await?;
    }
    Ok(searches.iter().map(|(_, search)| search.offset()).collect())
}

/// Advances each search that has not ended by one window.
async fn count_windows(
    searches: &mut [(&Partition, LastRecords)],
    isolation: Isolation,
    session: &Session,
) -> Result<(), Failure> {
    let mut builder = session
        .client
        .consumer()
        .isolation(isolation)
        .out_of_range(OutOfRange::Earliest)
        .buffer_bytes(BUFFER_BYTES);
    // Each search with the end of its window, and the records that it has seen there.
    let mut counting = BTreeMap::new();
    for (partition, search) in searches {
        if let Some(window) = search.window() {
            builder = builder.assign_at(&*partition.0, partition.1, window.start, None);
            counting.insert(Partition::clone(partition), (search, window.end, 0));
        }
    }
    let mut consumer = builder.build().await?;
    while !counting.is_empty() {
        let run = consumer.next_batch().await.ok_or(ConsumeError::Closed)??;
        let partition = (run.topic().clone(), run.partition_number());
        let Some((search, end, records)) = counting.get_mut(&partition) else { continue };
        let is_complete = run.next_offset() >= *end;
        for record in run {
            *records += i64::from(record?.offset < *end);
        }
        if is_complete || search.is_exceeded_by(*records) {
            search.advance(*records);
            consumer.pause(&partition.0, partition.1)?;
            counting.remove(&partition);
        }
    }
    Ok(())
}
