//! [`Replicas`], the handle to all partitions of this broker.

pub(crate) mod append_workers;
mod backlog;
mod deletions;
pub(crate) mod directories;
pub(crate) mod erasure;
pub(crate) mod feature_level;
mod high_watermarks;
mod imports;
mod inline;
pub(crate) mod isr_changes;
mod links;
pub(crate) mod produce;
mod producers;
mod proofs;
mod reads;
pub(crate) mod receiver;
pub(crate) mod reconciler;
pub(crate) mod remote_copy;
pub(crate) mod repair;
mod schema_cache;
pub(crate) mod schemas;
pub(crate) mod sender;
mod stalls;
pub(crate) mod stats;
pub(crate) mod table;
mod tiering;
pub(crate) mod transactions;

use crate::{
    AppendWorkers, FetchError, OnProduced, PartitionStatus, ProduceError, ProduceRequest, ReplicasSetup,
    ReplicasStatus, ReplicationError, TransactionalWriter,
    partition::{Partition, SharedState},
};
use append_workers::{Round, SubmitError, WorkerPool};
use cairn_base::{
    clock::{Monotonic, SharedClock},
    ids::{BrokerEpoch, BrokerId, MetadataIndex, Offset, TopicPartition},
};
use cairn_metadata::{ClusterState, Command};
use cairn_record::{BatchHeader, DecompressLimit};
use cairn_storage::{
    DirectoryStatus, ExtraStore, Log, ProducerInfo, RecoveryReport, Store, StoreListener, StoreSet,
    StoreSetup,
};
use parking_lot::Mutex;
use produce::{Job, JobRunner, ProduceJob};
use reconciler::Reconciler;
use schema_cache::SchemaCache;
use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use table::ReplicaTable;
use tokio::sync::watch;

/// The most unassigned logs that a status lists. The broker logs a warning for each one.
const KEPT_LOGS_LISTED_MAX: usize = 100;

/// All partitions of this broker. Cheap to clone.
#[derive(Clone)]
pub struct Replicas {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) stores: StoreSet,
    pub(crate) table: Arc<ReplicaTable>,
    pub(crate) shared: Arc<SharedState>,
    runner: Arc<JobRunner>,
    /// `None` if callers run the jobs inline.
    workers: Option<WorkerPool<Job>>,
    reconciler: Mutex<Reconciler>,
    applied: watch::Sender<MetadataIndex>,
    /// For each store. Only its retention thread takes the lock, and holds it for a whole pass.
    retention_due: Vec<Mutex<Monotonic>>,
    clock: SharedClock,
    retention_interval: Duration,
    stopping: AtomicBool,
    remote_copies: OnceLock<Box<dyn remote_copy::RemoteCopies>>,
}

impl std::fmt::Debug for Replicas {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Replicas").field("partitions", &self.inner.table.len()).finish_non_exhaustive()
    }
}

impl Replicas {
    /// Opens and recovers the store. Until [`Replicas::apply_image`] runs, no partition is led and every request fails
    /// with `UnknownPartition`. The caller must include the report's suspect logs in the broker's registration.
    /// Blocking.
    ///
    /// # Errors
    /// The store cannot be opened.
    pub fn open(setup: ReplicasSetup) -> Result<(Self, RecoveryReport), ReplicationError> {
        Self::open_with(setup, None, &[])
    }

    /// Like [`Replicas::open`], with a store in each further data directory. See [`StoreSet::open`].
    ///
    /// # Errors
    /// The stores cannot be opened.
    pub fn open_with(
        setup: ReplicasSetup,
        last_epoch: Option<BrokerEpoch>,
        extra: &[ExtraStore],
    ) -> Result<(Self, RecoveryReport), ReplicationError> {
        let ReplicasSetup { disk, path, broker, options, clock, driver, workers } = setup;
        let shared = Arc::new(SharedState::new(broker, Arc::clone(&clock), &options));
        let table = Arc::new(ReplicaTable::new(Arc::clone(&shared), !extra.is_empty()));
        let listener: Arc<dyn StoreListener> = Arc::clone(&table) as _;
        let first =
            StoreSetup { disk, path, options: options.store, clock: Arc::clone(&clock), driver, listener };
        let (stores, report) = StoreSet::open(&first, last_epoch, extra)?;
        let limit = DecompressLimit { bytes_max: options.decompressed_bytes_max };
        let schemas = SchemaCache::new();
        let runner =
            Arc::new(JobRunner { table: Arc::clone(&table), clock: Arc::clone(&clock), limit, schemas });
        let workers = match workers {
            AppendWorkers::Inline => None,
            AppendWorkers::Threads(count) => {
                let runner = Arc::clone(&runner);
                let count = count.max(1).next_multiple_of(stores.all().count());
                let stores = stores.clone();
                let run_round = move |jobs: Round<'_, Job>| {
                    let is_single = jobs.is_single;
                    let run = || jobs.for_each(|job| job.dequeue(|job| runner.run(job)));
                    if is_single { run() } else { stores.in_one_round(run) }
                };
                let started = WorkerPool::start(count, options.worker_requests_max, Job::room, run_round);
                Some(started.map_err(|error| ReplicationError::Thread(Arc::new(error)))?)
            }
        };
        *shared.tiers.stores.lock() = Some(stores.clone());
        let inner = Inner {
            reconciler: Mutex::new(Reconciler::new(
                stores.clone(),
                Arc::clone(&table),
                Arc::clone(&shared),
                &report.suspect_logs,
            )),
            applied: watch::Sender::new(MetadataIndex(0)),
            retention_due: stores.all().map(|_| Mutex::new(clock.now())).collect(),
            retention_interval: options.retention_interval,
            stopping: AtomicBool::new(false),
            remote_copies: OnceLock::new(),
            stores,
            table,
            shared,
            runner,
            workers,
            clock,
        };
        Ok((Self { inner: Arc::new(inner) }, report))
    }

    /// Sets the broker epoch of this process. An image with a later epoch belongs to another process, and this one then
    /// leads nothing any more.
    pub fn set_epoch(&self, epoch: BrokerEpoch) {
        self.inner.reconciler.lock().epoch = Some(epoch);
    }

    /// Applies an image: creates logs that were never created here, deletes those of topics recorded as deleted, takes
    /// the leaderships that the image assigns, and applies new settings. Blocking (it may sync) and idempotent, for one
    /// caller at a time. Ignores images that are older than the last one or lack the broker epoch of
    /// [`Replicas::set_epoch`].
    ///
    /// Returns commands to propose to the metadata, in order. The next image has their results. While it returns
    /// commands, apply the newest image again: some commands are repeated until an image reflects them.
    pub fn apply_image(&self, image: &ClusterState) -> Vec<Command> {
        let _running = self.inner.shared.reconciling.activity.begin();
        let applied = self.inner.reconciler.lock().apply(image);
        self.fail_backlog();
        if let Some(index) = applied.usable_index {
            self.inner.applied.send_if_modified(|known| {
                let newer = index > *known;
                *known = index.max(*known);
                newer
            });
        }
        // The image may have deleted logs, and only maintenance frees their space.
        self.inner.table.request_maintenance();
        applied.commands
    }

    /// The index of the latest image that is applied and fully usable. Topic creation waits on it. New topics need a
    /// second image, which reflects the commands that [`Replicas::apply_image`] returned.
    pub fn applied(&self) -> watch::Receiver<MetadataIndex> {
        self.inner.applied.subscribe()
    }

    /// A counter that increases when [`Replicas::apply_image`] has commands that no new image triggered. The caller
    /// then applies the same image again.
    pub fn report_events(&self) -> watch::Receiver<u64> {
        self.inner.shared.attention.report_events.subscribe()
    }

    /// Queues a batch on its partition's append worker. Never blocks, except with [`AppendWorkers::Inline`]. Reports errors
    /// only through `done`.
    pub fn produce(&self, request: ProduceRequest, done: OnProduced) {
        self.produce_observed(request, None, None, done);
    }

    /// Like [`Replicas::produce`], and reports the batch's progress to `observer`. A transactional batch needs a `writer`.
    pub fn produce_observed(
        &self,
        request: ProduceRequest,
        writer: Option<TransactionalWriter>,
        observer: Option<Arc<dyn crate::ProduceObserver>>,
        done: OnProduced,
    ) {
        self.produce_at(request, None, writer, observer, done);
    }

    /// Like [`Replicas::produce_observed`]. With `expected`, fails with [`ProduceError::OffsetConflict`] unless the first
    /// record gets that offset. Such a batch has no `writer`. A repeated batch conflicts with its own first copy, which
    /// [`identify_write`](crate::identify_write) recognizes.
    pub fn produce_at(
        &self,
        request: ProduceRequest,
        expected: Option<Offset>,
        writer: Option<TransactionalWriter>,
        observer: Option<Arc<dyn crate::ProduceObserver>>,
        done: OnProduced,
    ) {
        assert!(expected.is_none() || writer.is_none(), "a transactional batch cannot be conditional");
        if self.inner.stopping.load(Ordering::Acquire) {
            return done(Err(ProduceError::ShuttingDown));
        }
        match self.inner.table.get(request.partition) {
            Some(partition) => {
                let job = ProduceJob {
                    partition: Arc::clone(&partition),
                    request,
                    expected,
                    writer,
                    observer,
                    done,
                };
                if self.rejects_before_queueing(&partition) {
                    job.reject(ProduceError::NotLeader);
                } else {
                    self.submit(&partition, Job::Produce(job));
                }
            }
            None => {
                self.record_rejection(&request.batch);
                done(Err(ProduceError::UnknownPartition));
            }
        }
    }

    /// Records that a batch was rejected before it reached a partition, so that no later batch of its producer is appended first.
    pub fn record_rejection(&self, batch: &[u8]) {
        if let Ok(header) = BatchHeader::parse(batch) {
            self.inner.shared.record_rejection(None, &header);
        }
    }

    fn submit(&self, partition: &Partition, job: Job) {
        let Some(workers) = &self.inner.workers else { return self.inner.runner.run(job) };
        // The batches that wait for these jobs hold memory, so a full queue must not reject them.
        let is_limited = !matches!(job, Job::Transaction { .. } | Job::RecheckSchemas { .. });
        let key = partition.log.as_ref().map_or(0, |log| self.inner.stores.worker_key(log));
        job.replica().queued_jobs.fetch_add(1, Ordering::Relaxed);
        match workers.submit(key, job, is_limited) {
            Ok(()) => {}
            Err(SubmitError::Full(job)) => job.dequeue(|job| job.reject(Some(workers.jobs_max()))),
            Err(SubmitError::Closed(job)) => job.dequeue(|job| job.reject(None)),
        }
    }

    /// Returns a partition's status, or `None` if it has no replica here. May block.
    pub fn describe(&self, partition: TopicPartition) -> Option<PartitionStatus> {
        Some(self.inner.table.get(partition)?.status())
    }

    /// Returns a partition's log, for test checkers and the schema registry's repair, which must see what consumers cannot.
    pub fn log(&self, partition: TopicPartition) -> Option<Log> {
        self.inner.table.get(partition)?.log.clone()
    }

    /// Returns a stored log whether or not it is assigned to this broker, for test checkers.
    pub fn stored_log(&self, log: cairn_base::ids::LogId) -> Option<Log> {
        self.inner.stores.log(log)
    }

    /// The producers in this broker's replica of a partition. A follower's may lag. May block.
    ///
    /// # Errors
    /// This broker has no usable replica. See [`FetchError`].
    pub fn producers(&self, partition: TopicPartition) -> Result<Vec<ProducerInfo>, FetchError> {
        Ok(self.partition(partition)?.local_log()?.producers())
    }

    /// Returns the leaders whose connections broke within this duration and are still down, each with the broker epoch
    /// of that connection. They are dead, about to return, or already running under a later epoch.
    pub fn lost_leaders(&self, within: Duration) -> Vec<(BrokerId, BrokerEpoch)> {
        self.inner.shared.lost_leaders(within)
    }

    /// Returns why this broker accepts no appends, if its storage has failed.
    pub fn failure(&self) -> Option<String> {
        self.inner.stores.failure().map(|failure| failure.to_string())
    }

    /// Returns what is wrong with the replicas, as sentences for an operator.
    pub fn problems(&self) -> Vec<String> {
        // A blocked reconciler holds its lock.
        if let Some(reason) = self.stall_reason() {
            return vec![reason.into()];
        }
        let reconciler = self.inner.reconciler.lock();
        let mut problems = reconciler.problems.clone();
        problems.extend(reconciler.kept_logs.values().take(KEPT_LOGS_LISTED_MAX).cloned());
        let shared = &self.inner.shared;
        problems.extend(shared.read_failures.lock().problem(shared.clock.now()));
        problems
    }

    /// Returns the status of each data directory, in the configured order. Visits every log.
    pub fn directories(&self) -> Vec<DirectoryStatus> {
        self.inner.stores.directories().1
    }

    /// See [`StoreSet::blocking_directories`].
    pub fn blocking_directories(&self) -> Vec<bool> {
        self.inner.stores.blocking_directories()
    }

    /// Stops all writes to the directory at this position in [`Self::directories`], until the broker restarts.
    pub fn fail_directory(&self, position: usize, cause: cairn_disk::DiskError) {
        self.inner.stores.fail_directory(position, cause);
    }

    /// Returns a summary of all partitions and the store. Visits every partition and every log.
    pub fn status(&self) -> ReplicasStatus {
        let inner = &*self.inner;
        let partitions = inner.table.all();
        let (store, directories) = inner.stores.directories();
        ReplicasStatus {
            partitions: partitions.len(),
            leading: partitions.iter().filter(|partition| partition.is_leading()).count(),
            worker_requests: inner.workers.as_ref().map_or(0, WorkerPool::waiting),
            parked_acks: partitions.iter().map(|partition| partition.waiting()).sum(),
            failure: self.failure(),
            problems: self.problems(),
            store,
            directories,
        }
    }

    /// Commits one group; `false` when there was nothing to do. Only with [`CommitDriver::Stepped`](cairn_storage::CommitDriver::Stepped).
    pub fn step(&self) -> bool {
        self.inner.stores.all().filter(|store| store.step()).count() > 0
    }

    /// Rejects new batches from now on. Queued and parked batches still complete.
    pub fn begin_shutdown(&self) {
        self.inner.stopping.store(true, Ordering::Release);
    }

    /// Stops accepting batches, appends the queued ones and waits until they are durable. The caller must keep calling
    /// [`Self::maintain`] meanwhile, because only a checkpoint frees space in a full journal ring.
    ///
    /// # Errors
    /// The directory failed.
    pub fn finish_appends(&self) -> Result<(), ReplicationError> {
        self.begin_shutdown();
        if let Some(workers) = &self.inner.workers {
            workers.close();
        }
        // After the workers have stopped, or one could add a batch to the schema queues that nothing would complete.
        self.reject_waiting_batches();
        Ok(self.inner.stores.on_each(Store::sync)?)
    }

    /// Completes a shutdown after [`Replicas::begin_shutdown`]: drains the append workers, syncs and responds to
    /// everything, writes the checkpoint and snapshots, and stops the threads. Reads work until then and fail with
    /// `UnknownPartition` afterwards. Blocking and idempotent.
    ///
    /// # Errors
    /// The directory failed, so the shutdown was not clean.
    pub fn close(&self) -> Result<(), ReplicationError> {
        // This sync completes the parked requests, so the high watermarks stored next are final.
        let synced = self.finish_appends();
        self.inner.table.store_high_watermarks();
        let closed = self.inner.stores.on_each(Store::close);
        self.inner.table.clear();
        synced?;
        Ok(closed?)
    }
}

impl Drop for Inner {
    /// Breaks a reference cycle: the store holds the table as its listener, and the table's partitions hold the store's
    /// logs.
    fn drop(&mut self) {
        if let Some(workers) = &self.workers {
            workers.close();
        }
        self.table.clear();
    }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod cluster_tests;
