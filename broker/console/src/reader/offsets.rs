//! Looks up offsets at the partitions' leaders, with one call for each leader.

use super::Start;
use crate::{
    caller::{Caller, GATHER_TIMEOUT},
    methods::LIST_OFFSETS,
    problem::{Problem, Result},
};
use cairn_proto::v1::{self, ErrorCode, offset_query::At};
use futures_util::future::join_all;
use std::collections::BTreeMap;

/// Brokers reject more queries than `offset-queries-max`.
const QUERIES_PER_CALL_MAX: usize = 1000;

/// The readable offsets of a partition. The end is the last stable offset.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) start: i64,
    pub(crate) end: i64,
}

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

impl Caller {
    /// Makes one attempt, and returns a result for each partition: the offset, or -1 if no record matches.
    pub(super) async fn try_offsets(
        &self,
        routing: &v1::TopicRouting,
        partitions: &[u32],
        at: At,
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
                calls.push(self.query_leader(*leader, routing, chunk, at));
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
    ) -> Vec<(u32, Result<i64>)> {
        let query = |partition: &u32| v1::OffsetQuery {
            topic_id: routing.topic_id.clone(),
            partition: *partition,
            leader_epoch: -1,
            isolation: v1::Isolation::ReadCommitted.into(),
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

    async fn offsets(&self, topic: &str, partitions: &[u32], at: At) -> Result<Vec<i64>> {
        self.retry(|| async move {
            self.try_offsets(&self.routing(topic).await?, partitions, at).await.into_iter().collect()
        })
        .await
    }

    /// Returns the bounds of each of some distinct partitions, and the offset that `start` selects in it. That offset is the end
    /// for a position that depends on more than the log.
    pub(crate) async fn locate(
        &self,
        topic: &str,
        partitions: &[u32],
        start: &Start,
    ) -> Result<Vec<(Bounds, i64)>> {
        let starts = self.offsets(topic, partitions, At::Earliest(true)).await?;
        // Look up the end before the time. The other order would skip a record that arrives between the two lookups.
        let ends = self.offsets(topic, partitions, At::Latest(true)).await?;
        let found = match start {
            Start::Beginning => starts.clone(),
            Start::Offset(offset) => vec![*offset; partitions.len()],
            Start::Time(time_ms) => self.offsets(topic, partitions, At::TimestampMs(*time_ms)).await?,
            Start::End | Start::Relative(_) | Start::Group(_) => ends.clone(),
        };
        let bounds = starts.into_iter().zip(ends).map(|(start, end)| Bounds { start, end: end.max(start) });
        Ok(bounds
            .zip(found)
            .map(|(bounds, found)| (bounds, if found < 0 { bounds.end } else { found }))
            .collect())
    }
}
