//! Statistics for metrics and diagnosis: traffic, syncs, disk load, and the lag of followers and consumers.

use super::Replicas;
use crate::{
    DiskLoad, DiskTraffic, FetchError, FollowerLag, Read, ReadRequest, Residency, SyncStats, Traffic,
    partition::Partition, stream::attention::Reason,
};
use bytes::Bytes;
use cairn_base::ids::{BrokerId, Offset, TopicId, TopicPartition};
use cairn_metadata::Delays;
use cairn_record::{Arrival, Batch, BatchHeader, Compression, DecompressLimit, TimestampType};
use cairn_storage::{DelayMean, Store};
use std::{collections::BTreeMap, sync::Arc};

/// One call of [`Replicas::unread`] reads at most this many batches from disk.
const DISK_READS_MAX: usize = 32;
/// One call of [`Replicas::unread`] stops reading batches after this many bytes, cached or not, or decompressed.
const READ_BYTES_MAX: usize = 32 << 20;
/// A lookup of unread records skips at most this many transaction markers.
const MARKERS_SKIPPED_MAX: usize = 64;
/// A lookup of an unread record decompresses a batch up to this size.
const DECOMPRESS_LIMIT: DecompressLimit = DecompressLimit { bytes_max: READ_BYTES_MAX };

/// Counts what a consumer receives from one partition. A fetch may read several times before it responds, so the read
/// itself counts nothing.
#[derive(Default)]
pub struct FetchMeter(Option<Arc<Partition>>);

impl FetchMeter {
    /// Counts a read from offset `from` that is sent to a consumer.
    pub fn count(&self, from: Offset, read: &Read) {
        if let Some(partition) = self.0.as_ref().filter(|_| !read.batches.is_empty()) {
            partition.traffic.count_fetched(read.batches.len(), read.next_offset.get() - from.get());
        }
    }
}

/// Requests what a consumer at `offset` has not read yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnreadQuery {
    /// The partition.
    pub partition: TopicPartition,
    /// The next offset that the consumer will read.
    pub offset: Offset,
    /// An offset whose timestamp the caller already has. The leader does not read it again.
    pub known: Option<Offset>,
}

/// The result of an [`UnreadQuery`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unread {
    /// The first offset of the log.
    pub log_start: Offset,
    /// The exclusive end of what consumers may read. If only transaction markers are unread, it is the first of them.
    pub high_watermark: Offset,
    /// The timestamp of the first unread record, in ms. `None` if the leader did not read its batch.
    pub timestamp_ms: Option<i64>,
    /// About when that batch arrived: its greatest timestamp, limited to the times at which its segment received records.
    pub arrived_ms: Option<i64>,
}

/// Returns the timestamp of a batch's first record at or after `offset`, and about how many bytes were decompressed to find it.
/// Uses the batch's greatest timestamp if the record cannot be decoded.
pub fn first_unread_timestamp(header: &BatchHeader, batch: Bytes, offset: Offset) -> (i64, usize) {
    if header.timestamp_type() == TimestampType::LogAppend {
        return (header.max_timestamp_ms, 0);
    }
    // Compaction may remove the first record, or replace the base timestamp with a delete horizon.
    let is_uncompacted = header.record_count > header.last_offset_delta && !header.has_delete_horizon();
    if is_uncompacted && offset.get() <= header.base_offset {
        return (header.base_timestamp_ms, 0);
    }
    let Ok(records) = Batch::parse(batch).and_then(|batch| batch.records(DECOMPRESS_LIMIT)) else {
        return (header.max_timestamp_ms, DECOMPRESS_LIMIT.bytes_max);
    };
    let mut first = None;
    let mut bytes = 0;
    for record in records.map_while(Result::ok) {
        first = first.or((record.offset >= offset.get()).then_some(record.timestamp_ms));
        bytes += record.key.iter().chain(&record.value).map(Bytes::len).sum::<usize>();
    }
    let is_plain = matches!(header.compression(), Ok(Compression::None));
    (first.unwrap_or(header.max_timestamp_ms), if is_plain { 0 } else { bytes })
}

/// A batch at or after a consumer's position.
#[derive(Clone, Copy)]
struct UnreadBatch {
    header: BatchHeader,
    arrival: Arrival,
    /// The timestamp of its first unread record.
    timestamp_ms: i64,
}

/// What one call of [`Replicas::unread`] may still read.
struct ReadBudget {
    disk_reads: usize,
    bytes: usize,
}

impl ReadBudget {
    /// Returns the first batch from `request` on that is not a marker, or the last marker. Returns
    /// `None` if the budget is spent or the read fails.
    fn first_data(
        &mut self,
        partition: &Partition,
        mut request: ReadRequest,
        end: Offset,
    ) -> Option<UnreadBatch> {
        let mut batch = self.batch(partition, &request)?;
        for _ in 0..MARKERS_SKIPPED_MAX {
            request.offset = Offset(batch.header.next_offset());
            if !batch.header.is_control() || request.offset >= end {
                break;
            }
            batch = self.batch(partition, &request)?;
        }
        Some(batch)
    }

    fn batch(&mut self, partition: &Partition, request: &ReadRequest) -> Option<UnreadBatch> {
        if self.bytes == 0 {
            return None;
        }
        let read = match partition.read(request, Residency::Required) {
            Err(FetchError::WouldBlock) => {
                self.disk_reads = self.disk_reads.checked_sub(1)?;
                partition.read(request, Residency::MayBlock)
            }
            read => read,
        };
        let Read { batches, arrival, .. } = read.ok()?;
        self.bytes = self.bytes.saturating_sub(batches.len());
        let header = BatchHeader::parse(&batches).ok()?;
        let batch = batches.slice(..header.total_bytes().min(batches.len()));
        let (timestamp_ms, decompressed) = first_unread_timestamp(&header, batch, request.offset);
        self.bytes = self.bytes.saturating_sub(decompressed);
        Some(UnreadBatch { header, arrival: arrival?, timestamp_ms })
    }
}

impl Replicas {
    /// Like [`Replicas::read`] with [`Residency::Required`]. Also points `meter` at the partition's counters, which
    /// saves the caller a second lookup.
    ///
    /// # Errors
    /// See [`FetchError`].
    pub fn read_metered(&self, request: &ReadRequest, meter: &mut FetchMeter) -> Result<Read, FetchError> {
        meter.0.insert(self.partition(request.partition)?).read(request, Residency::Required)
    }

    /// Returns the journals' sync statistics. Takes no lock.
    pub fn sync_stats(&self) -> SyncStats {
        self.inner.stores.sync_stats()
    }

    /// Like [`Replicas::sync_stats`], for each data directory that was opened.
    pub fn sync_stats_by_directory(&self) -> Vec<SyncStats> {
        self.inner.stores.all().map(Store::sync_stats).collect()
    }

    /// Returns how long appends have waited for this broker's disks and for its followers since the last call. Appends that still wait
    /// count with their age. Visits only the partitions that had appends, and never waits for a disk.
    pub fn take_delays(&self) -> Delays {
        let now = self.inner.clock.now();
        let mut followers = BTreeMap::<BrokerId, DelayMean>::new();
        for partition in self.inner.table.take_queued(Reason::Delays) {
            partition.take_follower_delays(now, |follower, delays| {
                *followers.entry(follower).or_default() += delays
            });
        }
        let means = followers.into_iter().filter_map(|(follower, delays)| Some((follower, delays.micros()?)));
        Delays { disk_us: self.inner.stores.take_append_delay_us(), followers_us: means.collect() }
    }

    /// Returns the recent load of each data directory, in the configured order. Never waits for a disk.
    pub fn disk_loads(&self) -> Vec<DiskLoad> {
        self.inner.stores.disk_loads()
    }

    /// Whether commits have recently waited for a disk or for a processor, so that background work should yield.
    pub fn has_delayed_commits(&self) -> bool {
        self.inner.stores.has_delayed_commits()
    }

    /// Returns each replica's use of its disk since this process opened it. Omits the replicas that have not used it.
    pub fn disk_traffic(&self) -> Vec<(TopicPartition, DiskTraffic)> {
        let partitions = self.inner.table.all();
        let totals = partitions.iter().map(|partition| (partition.id, partition.traffic.disk_traffic()));
        totals.filter(|(_, total)| total.accesses > 0).collect()
    }

    /// Returns each replica's traffic since this process opened it.
    pub fn partition_traffic(&self) -> Vec<(TopicPartition, Traffic)> {
        self.inner.table.all().iter().map(|partition| (partition.id, partition.traffic.read())).collect()
    }

    /// Returns the traffic of each topic that has a replica here.
    pub fn topic_traffic(&self) -> BTreeMap<TopicId, Traffic> {
        self.inner.shared.traffic.by_topic()
    }

    /// Returns the number of records that this process has appended as a leader. Takes no lock.
    pub fn produced_records(&self) -> u64 {
        self.inner.shared.traffic.produced_records()
    }

    /// Returns each follower's lag over the partitions that this broker leads: the total records and the longest time.
    pub fn follower_lag(&self) -> BTreeMap<BrokerId, FollowerLag> {
        let mut totals = BTreeMap::<BrokerId, FollowerLag>::new();
        let now = self.inner.clock.now();
        for partition in self.inner.table.all() {
            partition.visit_follower_lag(now, |follower, lag| {
                let total = totals.entry(follower).or_default();
                total.records += lag.records;
                total.time = total.time.max(lag.time);
            });
        }
        totals
    }

    /// Returns one result per query, or `None` where this broker cannot serve consumers as the leader. Reads timestamps
    /// in query order, until it has made 32 disk reads or read 32 MiB. May block.
    pub fn unread(&self, queries: &[UnreadQuery]) -> Vec<Option<Unread>> {
        let mut budget = ReadBudget { disk_reads: DISK_READS_MAX, bytes: READ_BYTES_MAX };
        let lookup = |query: &UnreadQuery| {
            let partition = self.inner.table.get(query.partition)?;
            let (_, view) = partition.read_view(None, false).ok()?;
            let log_start = view.start;
            let high_watermark = view.visible_high_watermark?;
            let offset = query.offset.max(log_start);
            let request = ReadRequest {
                partition: query.partition,
                offset,
                leader_epoch: None,
                last_epoch: None,
                bytes_max: 1,
                from_follower: false,
                isolation: crate::Isolation::ReadUncommitted,
            };
            let is_wanted = offset < high_watermark && query.known != Some(offset);
            let first = is_wanted.then(|| budget.first_data(&partition, request, high_watermark)).flatten();
            // A consumer commits the offset after its last record, which may be that of a marker.
            if first.is_some_and(|last| {
                last.header.is_control() && last.header.next_offset() >= high_watermark.get()
            }) {
                return Some(Unread {
                    log_start,
                    high_watermark: offset,
                    timestamp_ms: None,
                    arrived_ms: None,
                });
            }
            let timestamp_ms =
                first.map(|first| first.timestamp_ms).filter(|timestamp_ms| *timestamp_ms >= 0);
            let arrived_ms = first.map(|first| {
                first.header.max_timestamp_ms.max(first.arrival.first_ms).min(first.arrival.last_ms)
            });
            Some(Unread { log_start, high_watermark, timestamp_ms, arrived_ms })
        };
        queries.iter().map(lookup).collect()
    }
}
