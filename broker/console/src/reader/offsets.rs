//! Looks up offsets at the partitions' leaders, with one call for each leader.

mod last;

use crate::{
    caller::{Caller, GATHER_TIMEOUT},
    methods::LIST_OFFSETS,
    problem::{Problem, Result},
};
use cairn_proto::v1::{self, ErrorCode, Isolation, offset_query::At};
use cairn_values::{
    Position,
    reset::{PartitionOffsets, Target},
};
use futures_util::future::join_all;
use std::{collections::BTreeMap, ops::Range};

/// Brokers reject more queries than `offset-queries-max`.
const QUERIES_PER_CALL_MAX: usize = 1000;
/// The result of a lookup that no record matches.
const NO_OFFSET: i64 = -1;

/// Returns a partition's leader.
pub(crate) fn leader(routing: &v1::TopicRouting, partition: u32) -> Result<u32> {
    let count = routing.partitions.len();
    let found = routing.partitions.get(partition as usize).ok_or_else(|| {
        let detail = format!("the topic has no partition {partition}: it has {count}, numbered from 0");
        Problem::new(ErrorCode::UnknownTopicOrPartition, detail)
    })?;
    u32::try_from(found.leader)
        .or(Err(Problem::new(ErrorCode::NotLeader, format!("partition {partition} has no leader"))))
}

/// The error of a read that makes no progress before the last stable offset, as a new leader's may.
pub(super) fn not_committed(partition: u32, offset: i64) -> Problem {
    let detail = format!("partition {partition} has no committed record at offset {offset}");
    Problem::new(ErrorCode::OffsetNotAvailable, detail)
}

impl Caller {
    /// Makes one attempt, and returns a result for each partition: the offset, or -1 if no record matches.
    pub(super) async fn try_offsets(
        &self,
        routing: &v1::TopicRouting,
        partitions: &[u32],
        at: At,
        isolation: Isolation,
    ) -> Vec<Result<i64>> {
        let mut by_leader: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
        let mut results = BTreeMap::new();
        for &partition in partitions {
            match leader(routing, partition) {
                Ok(leader) => by_leader.entry(leader).or_default().push(partition),
                Err(problem) => drop(results.insert(partition, Err(problem))),
            }
        }
        let mut calls = Vec::new();
        for (leader, partitions) in &by_leader {
            for chunk in partitions.chunks(QUERIES_PER_CALL_MAX) {
                calls.push(self.query_leader(*leader, routing, chunk, at, isolation));
            }
        }
        results.extend(join_all(calls).await.into_iter().flatten());
        let missing = || Err(Problem::internal("the leader left out a partition"));
        partitions.iter().map(|partition| results.remove(partition).unwrap_or_else(missing)).collect()
    }

    async fn query_leader(
        &self,
        leader: u32,
        routing: &v1::TopicRouting,
        partitions: &[u32],
        at: At,
        isolation: Isolation,
    ) -> Vec<(u32, Result<i64>)> {
        let query = |partition: &u32| v1::OffsetQuery {
            topic_id: routing.topic_id.clone(),
            partition: *partition,
            leader_epoch: -1,
            isolation: isolation.into(),
            at: Some(at),
        };
        let request = v1::ListOffsetsRequest { queries: partitions.iter().map(query).collect() };
        let offset = |answer: v1::OffsetAnswer| match answer.error() {
            // The leader has not applied the topic's creation yet.
            ErrorCode::UnknownTopicOrPartition => Err(Problem::new(ErrorCode::NotLeader, answer.message)),
            _ => Problem::check(answer.error, &answer.message).map(|()| answer.offset),
        };
        match self.call_with(Some(leader), GATHER_TIMEOUT, LIST_OFFSETS, request).await {
            Ok(response) => {
                partitions.iter().copied().zip(response.answers.into_iter().map(offset)).collect()
            }
            Err(problem) => partitions.iter().map(|partition| (*partition, Err(problem.clone()))).collect(),
        }
    }

    async fn offsets(
        &self,
        topic: &str,
        partitions: &[u32],
        at: At,
        isolation: Isolation,
    ) -> Result<Vec<i64>> {
        self.retry(|| async move {
            self.try_offsets(&self.routing(topic).await?, partitions, at, isolation)
                .await
                .into_iter()
                .collect()
        })
        .await
    }

    /// Returns the offset at which a reader starts in each of some distinct partitions. A reader's end is the last stable
    /// offset.
    pub(super) async fn locate(
        &self,
        topic: &str,
        partitions: &[u32],
        position: Position,
    ) -> Result<Vec<i64>> {
        if let Position::Last(count) = position {
            return Box::pin(last::offsets(self, topic, partitions, count)).await;
        }
        let look_up = |at| self.offsets(topic, partitions, at, Isolation::ReadCommitted);
        let unused = || vec![NO_OFFSET; partitions.len()];
        let starts = match position {
            Position::End => unused(),
            _ => look_up(At::Earliest(true)).await?,
        };
        // Look up the end before the time. The other order would skip a record that arrives between the two lookups.
        let ends = match position {
            Position::Beginning => unused(),
            _ => look_up(At::Latest(true)).await?,
        };
        let found = match position {
            Position::Time(time_ms) => look_up(at_time(time_ms)).await?,
            _ => unused(),
        };
        let offsets = starts.into_iter().zip(ends).zip(found).map(|((start, end), found)| match position {
            Position::Beginning => start,
            Position::End | Position::Last(_) => end,
            Position::Offset(offset) => offset,
            Position::Time(_) if found < 0 => end.max(start),
            Position::Time(_) => found,
        });
        Ok(offsets.collect())
    }

    /// Returns the offsets from the log start to the last stable offset in each of some distinct partitions.
    pub(crate) async fn committed_ranges(&self, topic: &str, partitions: &[u32]) -> Result<Vec<Range<i64>>> {
        let ends = self.offsets(topic, partitions, At::Latest(true), Isolation::ReadCommitted).await?;
        let starts = self.offsets(topic, partitions, At::Earliest(true), Isolation::ReadCommitted).await?;
        Ok(starts.into_iter().zip(ends).map(|(start, end)| start..end).collect())
    }

    /// Returns those of some distinct partitions in which an open transaction hides the newest records from readers.
    pub(crate) async fn with_open_transaction(&self, topic: &str, partitions: &[u32]) -> Result<Vec<u32>> {
        // In the other order, a record that arrives between the two lookups would seem hidden.
        let written = self.offsets(topic, partitions, At::Latest(true), Isolation::ReadUncommitted).await?;
        let stable = self.offsets(topic, partitions, At::Latest(true), Isolation::ReadCommitted).await?;
        let ends = partitions.iter().zip(written.into_iter().zip(stable));
        Ok(ends
            .filter_map(|(partition, (written, stable))| (stable < written).then_some(*partition))
            .collect())
    }

    /// Looks up the offsets that a reset to `target` needs, in every partition of a topic.
    pub(crate) async fn offsets_for_reset<'a>(
        &self,
        topic: &'a str,
        target: Target,
        committed: Option<&BTreeMap<u32, i64>>,
    ) -> Result<Vec<PartitionOffsets<'a>>> {
        let partitions: Vec<u32> =
            self.routing(topic).await?.partitions.iter().map(|found| found.partition).collect();
        let look_up = |at, isolation| self.offsets(topic, &partitions, at, isolation);
        let starts = look_up(At::Earliest(true), Isolation::ReadUncommitted).await?;
        let ends = look_up(At::Latest(true), Isolation::ReadUncommitted).await?;
        let found = match target {
            Target::Time(time_ms) => look_up(at_time(time_ms), Isolation::ReadUncommitted).await?,
            Target::End => look_up(At::Latest(true), Isolation::ReadCommitted).await?,
            _ => vec![NO_OFFSET; partitions.len()],
        };
        let offsets = partitions.iter().zip(starts).zip(ends).zip(found);
        let offsets = offsets.map(|(((partition, log_start), high_watermark), found)| PartitionOffsets {
            topic,
            partition: *partition,
            committed: committed.and_then(|offsets| offsets.get(partition)).copied(),
            log_start,
            high_watermark,
            found: (found >= 0).then_some(found),
        });
        Ok(offsets.collect())
    }
}

/// Brokers reject a negative timestamp, so a time before 1970 becomes 0.
fn at_time(time_ms: i64) -> At {
    At::TimestampMs(time_ms.max(0))
}
