//! All partitions of this broker behind one cheap handle.

use super::{
    DeleteRecordsError, FetchError, FetchWaker, Lanes, OffsetAnswer, OffsetQuery, OnDeleted, OnProduced,
    PartitionStatus, ProduceError, ProduceRequest, Read, ReadRequest, ReplicasSetup, ReplicasStatus,
    ReplicationError,
    images::Follower,
    lanes::{LaneSet, Refused},
    links::Links,
    partition::Partition,
    produce::{Job, LaneWork},
    table::ReplicaTable,
};
use crate::{
    clock::{Monotonic, SharedClock},
    disk::DiskResult,
    ids::{BrokerEpoch, BrokerId, LeaderEpoch, MetadataIndex, Offset, TopicPartition},
    levels::FeatureLevel,
    metadata::{ClusterState, Command},
    storage::{ClockErrors, Log, ProducerFacts, RecoveryReport, Residency, Store, StoreListener, StoreSetup},
};
use cairn_proto::record::{BatchHeader, DecompressLimit};
use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;

/// All partitions of this broker. Cheap to clone.
#[derive(Clone)]
pub struct Replicas {
    pub(super) inner: Arc<Inner>,
}

pub(super) struct Inner {
    pub(super) store: Store,
    pub(super) table: Arc<ReplicaTable>,
    pub(super) links: Arc<Links>,
    work: Arc<LaneWork>,
    /// `None`: callers do the work themselves.
    lanes: Option<LaneSet<Job>>,
    follower: Mutex<Follower>,
    applied: watch::Sender<MetadataIndex>,
    /// Only the background thread takes it, for as long as a round of retention takes.
    retention_due: Mutex<Monotonic>,
    clock: SharedClock,
    retention_interval: Duration,
    stopping: AtomicBool,
}

impl std::fmt::Debug for Replicas {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Replicas").field("partitions", &self.inner.table.len()).finish_non_exhaustive()
    }
}

impl Replicas {
    /// Opens the store and recovers it. Nothing is led, and every request is answered `UnknownPartition`, until
    /// [`Replicas::apply_image`]. The report's suspect logs belong into the broker's registration. Blocking.
    ///
    /// # Errors
    /// The store does not open.
    pub fn open(setup: ReplicasSetup) -> Result<(Self, RecoveryReport), ReplicationError> {
        let ReplicasSetup { disk, path, broker, options, clock, driver, lanes } = setup;
        let links = Links::new(broker, Arc::clone(&clock), &options);
        #[cfg(feature = "planted-bugs")]
        let links = links.planted(options.plant);
        let links = Arc::new(links);
        let table = Arc::new(ReplicaTable::new(Arc::clone(&links)));
        let listener: Arc<dyn StoreListener> = Arc::clone(&table) as _;
        let store_clock = Arc::clone(&clock);
        let (store, report) = Store::open(StoreSetup {
            disk,
            path,
            options: options.store,
            clock: store_clock,
            driver,
            listener,
        })?;
        let limit = DecompressLimit { bytes_max: options.decompressed_bytes_max };
        let work = Arc::new(LaneWork {
            table: Arc::clone(&table),
            store: store.clone(),
            clock: Arc::clone(&clock),
            limit,
        });
        let lanes = match lanes {
            Lanes::Inline => None,
            Lanes::Threads(count) => {
                let work = Arc::clone(&work);
                let started =
                    LaneSet::start(count.max(1), options.lane_requests_max, move |job| work.run(job));
                Some(started.map_err(|error| ReplicationError::Thread(Arc::new(error)))?)
            }
        };
        let inner = Inner {
            follower: Mutex::new(Follower::new(
                store.clone(),
                Arc::clone(&table),
                Arc::clone(&links),
                &report.suspect_logs,
            )),
            applied: watch::Sender::new(MetadataIndex(0)),
            retention_due: Mutex::new(clock.now()),
            retention_interval: options.retention_interval,
            stopping: AtomicBool::new(false),
            store,
            table,
            links,
            work,
            lanes,
            clock,
        };
        Ok((Self { inner: Arc::new(inner) }, report))
    }

    /// Says under which registration this process acts. An image with a later one is another process's: whatever this one led, it
    /// leads no more.
    pub fn set_epoch(&self, epoch: BrokerEpoch) {
        self.inner.follower.lock().epoch = Some(epoch);
    }

    /// The level whose formats this broker may store. It lags the cluster's level until `cairn.meta` records that one.
    pub fn level(&self) -> FeatureLevel {
        self.inner.store.level()
    }

    /// Allows the stored formats of `level`. The caller must first have recorded that level durably in `cairn.meta`.
    pub fn raise_level(&self, level: FeatureLevel) {
        self.inner.store.raise_level(level);
    }

    /// Follows an image: creates logs that were never created here, deletes those of topics recorded as deleted, leads
    /// what the image says this broker leads, takes new settings. Blocking (it may sync), idempotent, one caller at a
    /// time; older images than the last are ignored, and all that have not the registration of [`Replicas::set_epoch`].
    ///
    /// Returns what the metadata must be told, to be proposed in this order; the next image then has the answers. As long
    /// as it returns something, apply the newest image again: some commands are repeated until an image has them.
    pub fn apply_image(&self, image: &ClusterState) -> Vec<Command> {
        let applied = self.inner.follower.lock().apply(image);
        if let Some(index) = applied.settled {
            self.inner.applied.send_if_modified(|known| {
                let newer = index > *known;
                *known = index.max(*known);
                newer
            });
        }
        applied.commands
    }

    /// Rises to the index of an applied image once everything in it can be used; who created a topic waits here. With new
    /// topics that takes a second image, the one that has what [`Replicas::apply_image`] returned.
    pub fn applied(&self) -> watch::Receiver<MetadataIndex> {
        self.inner.applied.subscribe()
    }

    /// Rises when [`Replicas::apply_image`] has something to tell that no new image brings about: apply the same one again.
    pub fn news(&self) -> watch::Receiver<u64> {
        self.inner.links.news.subscribe()
    }

    /// Hands a batch to its partition's lane. Never blocks (but with [`Lanes::Inline`]); fails only through `done`.
    pub fn produce(&self, request: ProduceRequest, done: OnProduced) {
        if self.inner.stopping.load(Ordering::Acquire) {
            return done(Err(ProduceError::ShuttingDown));
        }
        match self.inner.table.get(request.partition) {
            Some(partition) => self.submit(&partition.clone(), Job::Produce { partition, request, done }),
            None => {
                self.record_rejection(&request.batch);
                done(Err(ProduceError::UnknownPartition));
            }
        }
    }

    /// Records that a batch was rejected before it reached a partition, so that no later batch of its producer is appended first.
    pub fn record_rejection(&self, batch: &[u8]) {
        if let Ok(header) = BatchHeader::parse(batch) {
            self.inner.links.record_rejection(None, &header);
        }
    }

    fn submit(&self, partition: &Partition, job: Job) {
        let Some(lanes) = &self.inner.lanes else { return self.inner.work.run(job) };
        match lanes.submit(partition.log_id.get(), job) {
            Ok(()) => {}
            Err(Refused::Full(job)) => job.refuse(Some(lanes.jobs_max())),
            Err(Refused::Closed(job)) => job.refuse(None),
        }
    }

    fn partition(&self, id: TopicPartition) -> Result<Arc<Partition>, FetchError> {
        self.inner.table.get(id).ok_or(FetchError::UnknownPartition)
    }

    /// Reads below the high watermark. With [`Residency::MayBlock`] it may block.
    ///
    /// # Errors
    /// See [`FetchError`].
    pub fn read(&self, request: &ReadRequest, residency: Residency) -> Result<Read, FetchError> {
        self.partition(request.partition)?.read(request, residency)
    }

    /// Whether the partition's log waits for the disk: a read that may block would wait with it.
    pub fn is_held_up(&self, partition: TopicPartition) -> bool {
        let partition = self.inner.table.get(partition);
        partition.is_some_and(|partition| partition.log.as_ref().is_some_and(Log::is_held_up))
    }

    /// Whether a reader can go on at this offset of a follower's log. Only for a partition that this broker leads.
    pub fn follower_has(&self, partition: TopicPartition, follower: BrokerId, offset: Offset) -> bool {
        self.inner.table.get(partition).is_some_and(|partition| partition.follower_has(follower, offset))
    }

    /// Has `waker` called once with `token` when there is something to read at `offset`, or when the partition's
    /// leadership or existence changes. `false`: there is already, nothing was parked.
    pub fn wait_readable(
        &self,
        partition: TopicPartition,
        offset: Offset,
        waker: &Arc<dyn FetchWaker>,
        token: u64,
    ) -> bool {
        self.inner.table.get(partition).is_some_and(|partition| partition.park_fetch(offset, waker, token))
    }

    /// Forgets what [`Replicas::wait_readable`] parked; a wake that is under way may still come.
    pub fn cancel_wait(&self, partition: TopicPartition, waker: &Arc<dyn FetchWaker>, token: u64) {
        if let Some(partition) = self.inner.table.get(partition) {
            partition.cancel_fetch(waker, token);
        }
    }

    /// Finds an offset. The two timestamp queries may block.
    ///
    /// # Errors
    /// See [`FetchError`].
    pub fn list_offset(
        &self,
        partition: TopicPartition,
        query: OffsetQuery,
        leader_epoch: Option<LeaderEpoch>,
    ) -> Result<OffsetAnswer, FetchError> {
        self.partition(partition)?.list_offset(query, leader_epoch)
    }

    /// Where a leader epoch ends here (KIP-101): that epoch, or the largest one below it, and the offset behind its last
    /// record. `None` for an epoch above the current one. With [`Residency::MayBlock`] it may block.
    ///
    /// # Errors
    /// See [`FetchError`].
    pub fn epoch_end(
        &self,
        partition: TopicPartition,
        epoch: LeaderEpoch,
        leader_epoch: Option<LeaderEpoch>,
        residency: Residency,
    ) -> Result<Option<(LeaderEpoch, Offset)>, FetchError> {
        self.partition(partition)?.epoch_end(epoch, leader_epoch, residency)
    }

    /// Moves the log start to `before`, or to the high watermark. Never blocks; `done` is called once it is durable. A
    /// start that is beyond `before` already is a success.
    pub fn delete_records(&self, partition: TopicPartition, before: Option<Offset>, done: OnDeleted) {
        if self.inner.stopping.load(Ordering::Acquire) {
            return done(Err(DeleteRecordsError::ShuttingDown));
        }
        match self.inner.table.get(partition) {
            Some(partition) => {
                self.submit(&partition.clone(), Job::DeleteRecords { partition, before, done })
            }
            None => done(Err(DeleteRecordsError::UnknownPartition)),
        }
    }

    /// One partition; `None` if it has no replica here. May block.
    pub fn describe(&self, partition: TopicPartition) -> Option<PartitionStatus> {
        Some(self.inner.table.get(partition)?.status())
    }

    /// A partition's log itself, for checkers: they see what no reader is shown.
    #[doc(hidden)]
    pub fn log(&self, partition: TopicPartition) -> Option<Log> {
        self.inner.table.get(partition)?.log.clone()
    }

    /// The producers that a partition remembers. May block.
    ///
    /// # Errors
    /// This broker does not lead it: what it knows may be old. See [`FetchError`].
    pub fn producers(&self, partition: TopicPartition) -> Result<Vec<ProducerFacts>, FetchError> {
        let partition = self.partition(partition)?;
        let (log, _) = partition.reading(None, false)?;
        Ok(log.producers())
    }

    /// Runs something that a start or a shutdown must write, also on a full disk: in the space of the store's reserve.
    ///
    /// # Errors
    /// Those of `run`.
    pub fn with_reserve<T>(&self, run: impl FnMut() -> DiskResult<T>) -> DiskResult<T> {
        self.inner.store.with_reserve(run)
    }

    /// The largest batch that the journal takes, if one of so many bytes is larger.
    pub fn beyond_journal(&self, bytes: usize) -> Option<usize> {
        self.inner.store.beyond_journal(bytes)
    }

    /// One round of background work, blocking: retention and the store's own. Returns when to call again at the latest;
    /// `None`: not before something is appended.
    pub fn maintain(&self) -> Option<Duration> {
        let retention = self.retain();
        self.inner.table.note_high_watermarks();
        let store = self.inner.store.maintain();
        match (retention, store) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (one, other) => one.or(other),
        }
    }

    /// Looks at every log that has records, once an interval.
    fn retain(&self) -> Option<Duration> {
        let inner = &*self.inner;
        let logs = inner.table.logs_with_records();
        if logs.is_empty() {
            return None;
        }
        let mut retention_due = inner.retention_due.lock();
        let now = inner.clock.now();
        if now < *retention_due {
            return Some(retention_due.since(now));
        }
        // Also where nothing goes by age: the clocks are compared often, so that it is known when one has jumped.
        self.trusts_age();
        for partition in logs.into_iter().filter_map(|log| inner.table.by_log(log)) {
            partition.apply_retention();
        }
        *retention_due = Monotonic(now.0.saturating_add(inner.retention_interval));
        Some(inner.retention_interval)
    }

    /// Whether anything may be deleted for its age now: not for a while after the wall clock has jumped.
    pub fn trusts_age(&self) -> bool {
        self.inner.store.trusts_age()
    }

    /// How wrong the wall clock was before its jumps, for whoever counts an age from a stamp.
    pub fn clock_errors(&self) -> ClockErrors {
        self.inner.store.clock_errors()
    }

    /// Brokers whose links this one has lost within this time, and has not got back: they are dead, or about to return.
    pub fn lost_leaders(&self, within: Duration) -> Vec<BrokerId> {
        self.inner.links.lost_leaders(within)
    }

    /// Whether the directory has failed: it takes nothing any more.
    pub fn has_failed(&self) -> bool {
        self.inner.links.failure.get().is_some()
    }

    /// Whether an append found no space on the disk within this time.
    pub fn refused_appends(&self, within: Duration) -> bool {
        let refused_at = self.inner.store.refused_at();
        refused_at.is_some_and(|at| self.inner.clock.now().since(at) < within)
    }

    /// Whether there is space for more than the next append. Asks the file system.
    pub fn has_space(&self) -> bool {
        self.inner.store.has_space()
    }

    /// The whole.
    pub fn status(&self) -> ReplicasStatus {
        let inner = &*self.inner;
        let partitions = inner.table.all();
        let mut problems = inner.follower.lock().problems.clone();
        problems.extend(inner.store.clock_problem());
        ReplicasStatus {
            partitions: partitions.len(),
            leading: partitions.iter().filter(|partition| partition.is_leading()).count(),
            lane_requests: inner.lanes.as_ref().map_or(0, LaneSet::waiting),
            parked_acks: partitions.iter().map(|partition| partition.waiting()).sum(),
            failure: inner.links.failure.get().map(ToString::to_string),
            problems,
            store: inner.store.status(),
        }
    }

    /// Commits one group; `false` when there was nothing to do. Only with [`CommitDriver::Stepped`](crate::storage::CommitDriver::Stepped).
    pub fn step(&self) -> bool {
        self.inner.store.step()
    }

    /// Refuses new batches from here on; what is on a lane or parked still finishes.
    pub fn begin_shutdown(&self) {
        self.inner.stopping.store(true, Ordering::Release);
    }

    /// Takes no more, appends what the lanes hold and waits until it is durable. [`Self::maintain`] must still be called
    /// meanwhile: where the journal's ring is full, only a checkpoint makes room.
    ///
    /// # Errors
    /// The directory failed.
    pub fn finish_appends(&self) -> Result<(), ReplicationError> {
        self.begin_shutdown();
        if let Some(lanes) = &self.inner.lanes {
            lanes.close();
        }
        Ok(self.inner.store.sync()?)
    }

    /// After [`Replicas::begin_shutdown`]: lanes run empty, everything is synced and answered, checkpoint and snapshots
    /// are written, threads end. Reads go on until then, and are answered `UnknownPartition` afterwards. Blocking,
    /// idempotent.
    ///
    /// # Errors
    /// The directory failed: it was not a clean shutdown.
    pub fn close(&self) -> Result<(), ReplicationError> {
        // What is parked is answered by this sync, so that the watermarks are the last ones.
        let synced = self.finish_appends();
        self.inner.table.note_high_watermarks();
        let closed = self.inner.store.close();
        self.inner.table.clear();
        synced?;
        Ok(closed?)
    }
}

impl Drop for Inner {
    /// The store speaks to the table, whose partitions hold its logs: without this they would keep each other.
    fn drop(&mut self) {
        if let Some(lanes) = &self.lanes {
            lanes.close();
        }
        self.table.clear();
    }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod cluster_tests;
