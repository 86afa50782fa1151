//! Consumer lag in records and in time, computed from a group's committed offsets and the partition leaders' end
//! offsets.

use super::{
    Admin, GroupDescription, GroupOffset, OffsetAt, OffsetsError, PartitionOffset, offsets_with_timeout,
};
use crate::{
    ConsumeError, Isolation, clock,
    consumer::{Peeked, UnreadRange, offsets_error, peek},
    routing::RouteError,
};
use std::{collections::BTreeMap, time::Duration};

/// Timeout for reading the timestamps of the oldest unconsumed records.
const TIMESTAMPS_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for getting the start and end offsets from a topic's leaders.
const OFFSETS_TIMEOUT: Duration = Duration::from_secs(2);

/// A group's lag in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupLag {
    /// The topic name.
    pub topic: String,
    /// The partition number.
    pub partition: u32,
    /// The committed offset (the next offset to read), if there is one.
    pub committed: Option<i64>,
    /// Set if the log was truncated below the committed offset, and has newer records. The records that the group consumed
    /// from this offset on are gone, and the group resumes here.
    pub cut_at: Option<i64>,
    /// The log start offset, or -1 if the partition has no reachable leader.
    pub start: i64,
    /// The offset after the last readable record, or -1 if the partition has no reachable leader.
    pub end: i64,
    /// The number of unconsumed offsets in the log, or 0 if they hold only transaction markers and aborted records.
    /// `None` if nothing is committed, the end is unknown, or the offset [is beyond it](Self::is_beyond_end).
    pub records: Option<u64>,
    /// The age of the oldest unconsumed record. Zero if there is no such record, `None` if the age is unknown.
    pub behind: Option<Duration>,
}

impl GroupLag {
    /// Whether the committed offset is beyond the log's end. Once the log has grown past it, the group can skip the records in
    /// between.
    pub fn is_beyond_end(&self) -> bool {
        self.end >= 0 && self.cut_at.or(self.committed).is_some_and(|next| next > self.end)
    }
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
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
    /// let group = admin.describe_group("billing").await?;
    /// for lag in admin.group_lag(&group).await? {
    ///     if let Some(records) = lag.records {
    ///         println!("{}/{} is {records} records behind", lag.topic, lag.partition);
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn group_lag(&self, group: &GroupDescription) -> Result<Vec<GroupLag>, ConsumeError> {
        let mut committed: BTreeMap<&str, BTreeMap<u32, &GroupOffset>> = BTreeMap::new();
        for (topic, _) in group.members.iter().flat_map(|member| &member.partitions) {
            committed.entry(topic).or_default();
        }
        for entry in &group.offsets {
            committed.entry(&entry.topic).or_default().insert(entry.partition, entry);
        }
        let mut lags = Vec::new();
        for (topic, offsets) in committed {
            match self.topic_lag(topic, &offsets).await {
                Ok(found) => lags.extend(found),
                // The topic was deleted in the meantime.
                Err(OffsetsError::Route(RouteError::Missing)) => {}
                Err(error) => return Err(offsets_error(topic, &[], error)),
            }
        }
        self.fill_time_lags(&mut lags).await?;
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
            let epoch = offsets.get(&partition).and_then(|entry| entry.leader_epoch);
            let epoch_end = epoch.map_or(OffsetAt::Latest, OffsetAt::EpochEnd);
            [OffsetAt::Earliest, OffsetAt::Latest, epoch_end].map(|at| (partition, at))
        });
        let queries: Vec<(u32, OffsetAt)> = queries.collect();
        let (results, _) = offsets_with_timeout(core, topic, &queries, OFFSETS_TIMEOUT).await?;
        let mut results = results.into_iter();
        let mut next = || results.next().flatten().map(|result: PartitionOffset| result.offset);
        let lags = partitions.map(|partition| {
            let committed = offsets.get(&partition).map(|entry| entry.offset);
            let bounds = match (next(), next(), next()) {
                (Some(start), Some(end), Some(epoch_end)) => {
                    let end = end.unwrap_or(0);
                    Some((start.unwrap_or(0), end, epoch_end.unwrap_or(end)))
                }
                _ => None,
            };
            lag(topic, partition, committed, bounds)
        });
        Ok(lags.collect())
    }

    /// Sets the time lag of each lagging partition from the timestamp of its oldest unconsumed record. Clears the lag of
    /// a partition that has no such record.
    async fn fill_time_lags(&self, lags: &mut [GroupLag]) -> Result<(), ConsumeError> {
        let deadline = clock::after(TIMESTAMPS_TIMEOUT);
        let unread = |lag: &GroupLag| {
            let start = lag.cut_at.or(lag.committed)?.max(lag.start);
            (start < lag.end).then(|| ((lag.topic.clone(), lag.partition), start..lag.end))
        };
        let ranges: Vec<UnreadRange> = lags.iter().filter_map(unread).collect();
        let mut peeked = peek(&self.handle, &ranges, Isolation::ReadCommitted, deadline).await?;
        // The oldest unconsumed record may be the first of an open transaction.
        let held_back = |(partition, range): UnreadRange| match peeked.get(&partition)? {
            Peeked::HeldBack { offset } => Some((partition, *offset..range.end)),
            Peeked::Record { .. } | Peeked::NoRecord => None,
        };
        let ranges: Vec<UnreadRange> = ranges.into_iter().filter_map(held_back).collect();
        peeked.extend(peek(&self.handle, &ranges, Isolation::ReadUncommitted, deadline).await?);
        let now_ms = clock::wall_ms();
        for lag in lags {
            match peeked.get(&(lag.topic.clone(), lag.partition)) {
                Some(Peeked::Record { timestamp_ms: time_ms @ 0.. }) => {
                    // Clamp the age to zero in case the record's timestamp is ahead of the local clock.
                    let age_ms = now_ms.saturating_sub(*time_ms).max(0).unsigned_abs();
                    lag.behind = Some(Duration::from_millis(age_ms));
                }
                Some(Peeked::NoRecord) => {
                    lag.records = Some(0);
                    lag.behind = Some(Duration::ZERO);
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Computes one partition's lag. `bounds` holds the start offset, the end offset and the end of the committed leader
/// epoch, or is `None` if no leader responded. An epoch that ends before the committed offset, and that another one
/// follows, means that the log was truncated there. The log's end alone proves no truncation: a client can commit any offset.
fn lag(topic: &str, partition: u32, committed: Option<i64>, bounds: Option<(i64, i64, i64)>) -> GroupLag {
    let Some((start, end, epoch_end)) = bounds else {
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
    let cut_at =
        committed.filter(|offset| *offset > epoch_end && epoch_end < end).map(|_| epoch_end.max(start));
    let next = cut_at.or(committed).filter(|offset| *offset <= end);
    let records = next.map(|offset| end.saturating_sub(offset.max(start)).max(0).unsigned_abs());
    let behind = records.filter(|records| *records == 0).map(|_| Duration::ZERO);
    GroupLag { topic: topic.to_owned(), partition, committed, cut_at, start, end, records, behind }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_counts_records_that_replaced_truncated_ones() {
        let lag_of = |committed, bounds| {
            let lag = lag("t", 0, committed, Some(bounds));
            (lag.cut_at, lag.records)
        };
        assert_eq!(lag_of(Some(200), (0, 310, 310)), (None, Some(110)));
        assert_eq!(lag_of(Some(200), (0, 310, 100)), (Some(100), Some(210)));
        assert_eq!(lag_of(Some(200), (0, 110, 100)), (Some(100), Some(10)));
        assert_eq!(lag_of(Some(200), (150, 310, 100)), (Some(150), Some(160)));
        assert_eq!(lag_of(None, (0, 310, 310)), (None, None));
    }

    #[test]
    fn offset_beyond_the_end_has_no_lag_and_proves_no_truncation() {
        let beyond = lag("t", 0, Some(15), Some((0, 10, 10)));
        assert_eq!(
            (beyond.is_beyond_end(), beyond.cut_at, beyond.records, beyond.behind),
            (true, None, None, None)
        );
        for (committed, bounds) in [(10, Some((0, 10, 10))), (15, Some((0, 10, 4))), (15, None)] {
            assert!(!lag("t", 0, Some(committed), bounds).is_beyond_end(), "{committed} {bounds:?}");
        }
    }
}
