//! Consumer lag in records and in time, computed from a group's committed offsets and the partition leaders' end
//! offsets.

use super::{Admin, GroupDescription, GroupOffset, OffsetAt, OffsetsError, PartitionOffset, offsets_within};
use crate::{
    ConsumeError, clock,
    consumer::{first_timestamps, no_offset},
    routing::RouteError,
};
use std::{collections::BTreeMap, time::Duration};

/// Timeout for reading the timestamps of the oldest unconsumed records.
const TIMES_WITHIN: Duration = Duration::from_secs(5);

/// Timeout for getting the start and end offsets from a topic's leaders.
const ENDS_WITHIN: Duration = Duration::from_secs(2);

/// A group's lag in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupLag {
    /// The topic name.
    pub topic: String,
    /// The partition number.
    pub partition: u32,
    /// The committed offset (the next offset to read), if there is one.
    pub committed: Option<i64>,
    /// Set if the log was truncated below the committed offset. The records that the group consumed from this offset on
    /// are gone, and the group resumes here.
    pub cut_at: Option<i64>,
    /// The log start offset, or -1 if the partition has no reachable leader.
    pub start: i64,
    /// The offset after the last readable record, or -1 if the partition has no reachable leader.
    pub end: i64,
    /// The number of unconsumed offsets in the log. `None` if nothing is committed or the end is unknown.
    pub records: Option<u64>,
    /// The age of the oldest unconsumed record. Zero if there is no such record, `None` if the age is unknown.
    pub behind: Option<Duration>,
}

impl Admin {
    /// Returns a group's lag in records and in time.
    ///
    /// The result covers every partition of each topic in which the group has a committed offset or an assigned
    /// partition. The lag is unknown for a partition without a committed offset, because each consumer chooses its own
    /// starting point, and for a partition without a reachable leader.
    ///
    /// # Errors
    /// See [`ConsumeError`].
    pub async fn group_lag(&self, group: &GroupDescription) -> Result<Vec<GroupLag>, ConsumeError> {
        let mut committed: BTreeMap<&str, BTreeMap<u32, &GroupOffset>> = BTreeMap::new();
        for (topic, _) in group.members.iter().flat_map(|member| &member.partitions) {
            committed.entry(topic).or_default();
        }
        for one in &group.offsets {
            committed.entry(&one.topic).or_default().insert(one.partition, one);
        }
        let mut lags = Vec::new();
        for (topic, offsets) in committed {
            match self.topic_lag(topic, &offsets).await {
                Ok(found) => lags.extend(found),
                // The topic was deleted in the meantime.
                Err(OffsetsError::Route(RouteError::Missing)) => {}
                Err(error) => return Err(no_offset(topic, &[], error)),
            }
        }
        self.find_times(&mut lags).await?;
        Ok(lags)
    }

    /// Computes the lag of `offsets` in each partition of a topic.
    async fn topic_lag(
        &self,
        topic: &str,
        offsets: &BTreeMap<u32, &GroupOffset>,
    ) -> Result<Vec<GroupLag>, OffsetsError> {
        let core = &self.handle.core;
        let partitions = 0..core.route(topic).await.map_err(OffsetsError::Route)?.partition_count();
        // Three queries per partition: the start offset, the end offset, and the end of the committed leader epoch.
        let queries = partitions.clone().flat_map(|partition| {
            let epoch = offsets.get(&partition).and_then(|one| one.leader_epoch);
            let history = epoch.map_or(OffsetAt::Latest, OffsetAt::EpochEnd);
            [OffsetAt::Earliest, OffsetAt::Latest, history].map(|at| (partition, at))
        });
        let queries: Vec<(u32, OffsetAt)> = queries.collect();
        let (answers, _) = offsets_within(core, topic, &queries, ENDS_WITHIN).await?;
        let mut answers = answers.into_iter();
        let mut next = || answers.next().flatten().map(|answer: PartitionOffset| answer.offset);
        let lags = partitions.map(|partition| {
            let committed = offsets.get(&partition).map(|one| one.offset);
            let places = match (next(), next(), next()) {
                (Some(start), Some(end), Some(history)) => {
                    let end = end.unwrap_or(0);
                    Some((start.unwrap_or(0), end, history.unwrap_or(end)))
                }
                _ => None,
            };
            lag(topic, partition, committed, places)
        });
        Ok(lags.collect())
    }

    /// Sets the time lag of each lagging partition from the timestamp of its oldest unconsumed record.
    async fn find_times(&self, lags: &mut [GroupLag]) -> Result<(), ConsumeError> {
        let is_behind = |lag: &&GroupLag| lag.records.is_some_and(|records| records > 0);
        let spots: Vec<_> = lags
            .iter()
            .filter(is_behind)
            .filter_map(|lag| {
                Some((lag.topic.clone(), lag.partition, lag.cut_at.or(lag.committed)?.max(lag.start)))
            })
            .collect();
        let times = first_timestamps(&self.handle, &spots, TIMES_WITHIN).await?;
        let now_ms = clock::wall_ms();
        for lag in lags {
            let time_ms = times.get(&(lag.topic.clone(), lag.partition)).filter(|time_ms| **time_ms >= 0);
            if let Some(time_ms) = time_ms {
                // Clamp the age to zero in case the record's timestamp is ahead of the local clock.
                let age_ms = now_ms.saturating_sub(*time_ms).max(0).unsigned_abs();
                lag.behind = Some(Duration::from_millis(age_ms));
            }
        }
        Ok(())
    }
}

/// Computes one partition's lag. `places` holds the start offset, the end offset and the end of the committed leader
/// epoch, or is `None` if no leader responded. An epoch that ends before the committed offset means that the log was
/// truncated there.
fn lag(topic: &str, partition: u32, committed: Option<i64>, places: Option<(i64, i64, i64)>) -> GroupLag {
    let Some((start, end, history)) = places else {
        let topic = topic.to_owned();
        return GroupLag {
            topic,
            partition,
            committed,
            cut_at: None,
            start: -1,
            end: -1,
            records: None,
            behind: None,
        };
    };
    let cut_at = committed.filter(|offset| *offset > history).map(|_| history.max(start));
    let next = cut_at.or(committed);
    let records = next.map(|offset| end.saturating_sub(offset.max(start)).max(0).unsigned_abs());
    let behind = records.filter(|records| *records == 0).map(|_| Duration::ZERO);
    GroupLag { topic: topic.to_owned(), partition, committed, cut_at, start, end, records, behind }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_counts_records_that_replaced_truncated_ones() {
        let of = |committed, places| {
            let lag = lag("t", 0, committed, Some(places));
            (lag.cut_at, lag.records)
        };
        assert_eq!(of(Some(200), (0, 310, 310)), (None, Some(110)));
        assert_eq!(of(Some(200), (0, 310, 100)), (Some(100), Some(210)));
        assert_eq!(of(Some(200), (0, 110, 110)), (Some(110), Some(0)), "nothing has replaced them yet");
        assert_eq!(of(Some(200), (150, 310, 100)), (Some(150), Some(160)));
        assert_eq!(of(None, (0, 310, 310)), (None, None));
    }
}
