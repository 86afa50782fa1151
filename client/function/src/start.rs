//! Resolves a new function's start position to an offset in each input partition.
//!
//! The deployment commits these offsets before the definition. A worker that resolved the end itself would skip the records
//! since the deployment, and could not tell a new function from one whose offsets have expired.

use crate::PoolError;
use cairn_client::{Admin, OffsetAt, PartitionOffset, TopicSummary};
use cairn_values::{
    Position,
    reset::{self, PartitionOffsets, Rejection},
};

/// Returns the offsets to commit for the function's group. Without `start`, the input must be empty: the function would otherwise
/// skip records or repeat their outputs, and only the user knows which is right.
pub(crate) async fn resolve(
    admin: &Admin,
    input: &TopicSummary,
    start: Option<Position>,
    now_ms: i64,
) -> Result<Vec<(String, u32, i64)>, PoolError> {
    let topic = input.name.as_str();
    let partitions = Vec::from_iter(0..input.partitions);
    let starts = admin.list_offsets(topic, &partitions, OffsetAt::Earliest).await?;
    let ends = admin.list_offsets(topic, &partitions, OffsetAt::Latest).await?;
    if start.is_none() && starts.iter().zip(&ends).any(|(start, end)| start.offset < end.offset) {
        return Err(PoolError::StartRequired(topic.to_owned()));
    }
    let start = start.unwrap_or(Position::Beginning);
    let found = match start {
        Position::Time(time_ms) => {
            admin.list_offsets(topic, &partitions, OffsetAt::Timestamp(time_ms)).await?
        }
        _ => admin.last_stable_offsets(topic, &partitions).await?,
    };
    let offsets =
        |((start, end), found): ((PartitionOffset, PartitionOffset), PartitionOffset)| PartitionOffsets {
            topic,
            partition: start.partition,
            committed: None,
            log_start: start.offset.unwrap_or(0),
            high_watermark: end.offset.unwrap_or(0),
            found: found.offset,
        };
    let offsets: Vec<_> = starts.into_iter().zip(ends).zip(found).map(offsets).collect();
    match reset::plan_start(start, offsets, now_ms) {
        Ok(plan) => Ok(plan.iter().map(|change| (topic.to_owned(), change.partition, change.to)).collect()),
        Err(Rejection::ProbableTime(probable)) => Err(PoolError::ProbableTime(probable)),
        Err(Rejection::NoCommittedOffset { .. }) => Err(PoolError::Timeout(topic.to_owned())),
    }
}
