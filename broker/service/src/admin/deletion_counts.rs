//! Counts the records that a [`DeletionRule`] covers, at each partition's leader. A count is a number of offsets, so it
//! includes transaction markers and the gaps of a compacted log.

use crate::{Admin, OffsetRequest, with_timeout};
use bytes::Bytes;
use cairn_base::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use cairn_metadata::{ClusterState, DeletionRule, TierKind, TierPointer};
use cairn_proto::internal_v1::{
    DeletionCount, DeletionCounts, DeletionQueries, DeletionQuery, deletion_query::Rule,
};
use cairn_quorum::PeerAddress;
use cairn_replication::{Isolation, OffsetQuery, PartitionStatus};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use std::{collections::BTreeMap, ops::Range, time::Duration};

/// How long a change of settings waits for the counts.
const COUNT_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before leaders that were not ready get their queries again.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Bounds one request, and the time for which it holds a read permit.
const QUERIES_MAX: usize = 1_000;

type Query = (TopicPartition, DeletionRule);

impl Admin {
    /// Returns one count for each query; `None` if the partition has no leader, or that one does not respond in time. A leader
    /// responds only in the leader epoch that this broker knows.
    pub(crate) async fn count_deletions(&self, queries: &[Query]) -> Vec<Option<u64>> {
        let mut counts = vec![None; queries.len()];
        let count_all = async {
            while self.count_missing(queries, &mut counts).await {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        };
        with_timeout(COUNT_TIMEOUT, count_all).await;
        counts
    }

    /// Sends each query without a count to its leader. Returns whether any leader failed to count.
    async fn count_missing(&self, queries: &[Query], counts: &mut [Option<u64>]) -> bool {
        let image = self.base.image();
        let mut by_leader = BTreeMap::<BrokerId, Vec<(Query, &mut Option<u64>)>>::new();
        for (query, count) in queries.iter().zip(counts).filter(|(_, count)| count.is_none()) {
            if let Some(leader) = image.partition(query.0).and_then(|record| record.leader) {
                by_leader.entry(leader).or_default().push((*query, count));
            }
        }
        let mut calls = FuturesUnordered::new();
        for (leader, missing) in by_leader {
            calls.push(self.count_at(leader, missing));
        }
        let mut has_failed = false;
        while let Some(is_complete) = calls.next().await {
            has_failed |= !is_complete;
        }
        has_failed
    }

    /// Fills in the counts of one leader. Returns whether it has counted all.
    async fn count_at(&self, leader: BrokerId, mut missing: Vec<(Query, &mut Option<u64>)>) -> bool {
        for chunk in missing.chunks_mut(QUERIES_MAX) {
            let image = self.base.image();
            let request =
                DeletionQueries { queries: chunk.iter().map(|(query, _)| encode(*query, &image)).collect() };
            let response = if leader == self.base.id {
                Some(self.serve_deletion_counts(request).await)
            } else if let Some(peer) = PeerAddress::of(&image, leader) {
                self.lag_source.count_deletions(&peer, request).await
            } else {
                None
            };
            for ((_, count), found) in chunk.iter_mut().zip(response.unwrap_or_default().counts) {
                **count = found.records;
            }
        }
        missing.iter().all(|(_, count)| count.is_some())
    }

    /// Counts in the partitions that this broker leads.
    pub async fn serve_deletion_counts(&self, request: DeletionQueries) -> DeletionCounts {
        let queries: Vec<Option<Query>> = request.queries.iter().map(decode).collect();
        let now_ms = self.base.clock.wall_ms();
        // Except for `Earliest`, the lookup also fails on a new leader that does not know its high watermark yet.
        let lookup = |wire: &DeletionQuery| {
            let (partition, rule) = decode(wire)?;
            let query = match rule {
                DeletionRule::OlderThan(ms) => OffsetQuery::Timestamp(now_ms.saturating_sub(ms).max(0)),
                DeletionRule::RemoteOnly => OffsetQuery::Earliest,
                _ => OffsetQuery::Latest,
            };
            let leader_epoch = wire.leader_epoch.map(LeaderEpoch);
            Some(OffsetRequest { partition, leader_epoch, query, isolation: Isolation::ReadUncommitted })
        };
        let lookups = request.queries.iter().filter_map(lookup).collect();
        let mut found = self.partitions.look_up_offsets(lookups).await.into_iter();
        let image = self.base.image();
        let mut count = |(partition, rule): Query| {
            let offset = found.next()?.ok()?.offset;
            let status = self.replicas.describe(partition).filter(|status| status.leading)?;
            let pointer = image.tiering.pointer(partition).filter(|pointer| pointer.kind == TierKind::Tier);
            let mut end = offset.unwrap_or(status.high_watermark);
            if let DeletionRule::OlderThan(ms) = rule {
                let limit_ms = now_ms.saturating_sub(ms);
                let oldest_object_ms = pointer.and_then(|pointer| pointer.oldest_timestamp_ms);
                let remote =
                    oldest_object_ms.filter(|oldest_ms| *oldest_ms < limit_ms).map(|_| status.local_start);
                let local = self.replicas.log(partition).and_then(|log| log.arrived_before(limit_ms));
                let expired = self.replicas.expired_below(partition, ms).unwrap_or_default();
                let possible = expired..local.max(remote).unwrap_or_default();
                end = aged_end(possible, end, status.log_start).min(status.high_watermark);
            }
            Some(count_records(rule, &status, pointer, end))
        };
        let counts = queries.into_iter().map(|query| DeletionCount { records: query.and_then(&mut count) });
        DeletionCounts { counts: counts.collect() }
    }
}

/// Estimates the end of the records that arrived too long ago. Segments and objects show only that it lies in `possible`, so the
/// first offset with a young timestamp narrows it down, unless that would count nothing: timestamps may lie in the future.
fn aged_end(possible: Range<Offset>, by_timestamp: Offset, log_start: Offset) -> Offset {
    let end = if by_timestamp > log_start { by_timestamp.min(possible.end) } else { possible.end };
    end.max(possible.start)
}

/// `end` is the first offset that is young enough for an age limit, and otherwise the high watermark. `RemoteOnly` ignores it.
fn count_records(
    rule: DeletionRule,
    log: &PartitionStatus,
    pointer: Option<&TierPointer>,
    end: Offset,
) -> u64 {
    let span = |from: Offset, to: Offset| u64::try_from(to.get() - from.get()).unwrap_or(0);
    let remote_only = span(log.log_start, log.local_start);
    match rule {
        DeletionRule::RemoteOnly => remote_only,
        DeletionRule::OlderThan(_) | DeletionRule::Any => span(log.log_start, end),
        // Assumes that all records have the same size.
        DeletionRule::Beyond(limit) => {
            let remote_bytes = pointer
                .map_or(0, |pointer| share(pointer.bytes, remote_only, span(pointer.start, pointer.end)));
            let bytes = log.size_bytes.saturating_add(remote_bytes);
            share(span(log.log_start, end), bytes.saturating_sub(limit), bytes)
        }
    }
}

/// Returns `total * part / whole`, rounded up.
fn share(total: u64, part: u64, whole: u64) -> u64 {
    let product = u128::from(total) * u128::from(part);
    u64::try_from(product.div_ceil(whole.max(1).into())).unwrap_or(total).min(total)
}

fn encode(query: Query, image: &ClusterState) -> DeletionQuery {
    let (partition, rule) = query;
    DeletionQuery {
        topic_id: Bytes::copy_from_slice(partition.topic.as_bytes()),
        partition: partition.partition.get(),
        rule: match rule {
            DeletionRule::RemoteOnly => Some(Rule::RemoteOnly(true)),
            DeletionRule::OlderThan(ms) => Some(Rule::OlderThanMs(ms)),
            DeletionRule::Beyond(bytes) => Some(Rule::BeyondBytes(bytes)),
            DeletionRule::Any => None,
        },
        leader_epoch: image.partition(partition).map(|record| record.leader_epoch.0),
    }
}

fn decode(query: &DeletionQuery) -> Option<Query> {
    let topic = TopicId::from_slice(&query.topic_id)?;
    let rule = match query.rule {
        Some(Rule::RemoteOnly(_)) => DeletionRule::RemoteOnly,
        Some(Rule::OlderThanMs(ms)) => DeletionRule::OlderThan(ms),
        Some(Rule::BeyondBytes(bytes)) => DeletionRule::Beyond(bytes),
        None => DeletionRule::Any,
    };
    Some((TopicPartition { topic, partition: PartitionIndex(query.partition) }, rule))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_only_narrow_what_the_arrival_times_allow() {
        let end = |from, to, by_timestamp| {
            aged_end(Offset(from)..Offset(to), Offset(by_timestamp), Offset(5)).get()
        };
        assert_eq!(end(0, 0, 90), 0, "new records with old timestamps");
        assert_eq!([end(20, 40, 90), end(20, 40, 30), end(20, 40, 10)], [40, 30, 20]);
        assert_eq!(end(0, 40, 5), 40, "old records with timestamps in the future");
    }
}
