//! The stores of a broker, one in each data directory. Each has its own journal and fails on its own.
//!
//! Invariants:
//! * A log is in at most one open store.
//! * If a log in a remembered directory has a newer copy, that copy is in the first directory, which is never missing. So
//!   while a directory is missing, new logs go to the first one, and outdated directories stay offline.

mod duplicates;
mod open;

pub use open::ExtraStore;

use crate::{
    AppendError, DeletionCause, DirectoryStatus, DiskLoad, Log, LogOptions, OpenError, Store, StoreFailure,
    StoreStatus, SyncStats, TruncateError,
};
use cairn_base::ids::{LogId, Offset};
use cairn_disk::{DiskError, DiskErrorKind, DiskResult};
use std::{cmp::Reverse, sync::Arc, time::Duration};

/// A store whose running journal write or sync has lasted this long gets a new log only if no other store can take it.
const HUNG_AFTER: Duration = Duration::from_secs(1);

/// The stores of all data directories. Cheap to clone.
#[derive(Clone, Debug)]
pub struct StoreSet {
    first: Store,
    /// The stores of the other directories, or why they could not be opened.
    extra: Arc<[Result<Store, String>]>,
    awaits_directory: bool,
}

impl StoreSet {
    /// The store of the first directory. It also answers for the feature level and the wall clock, which all stores share.
    pub fn first(&self) -> &Store {
        &self.first
    }

    /// Every store that was opened, including those that have failed since.
    pub fn all(&self) -> impl Iterator<Item = &Store> {
        std::iter::once(&self.first).chain(self.extra.iter().flatten())
    }

    /// The stores that accept writes.
    pub fn working(&self) -> impl Iterator<Item = &Store> {
        self.all().filter(|store| store.failure().is_none())
    }

    /// Returns a failure once no store accepts writes.
    pub fn failure(&self) -> Option<StoreFailure> {
        self.first.failure().filter(|_| self.working().next().is_none())
    }

    /// Fences the directory at this position in [`Self::directories`], as a failed write does.
    pub fn fail_directory(&self, position: usize, cause: DiskError) {
        if let Some(Ok(store)) = self.by_directory().nth(position) {
            store.fail(cause);
        }
    }

    /// Whether a remembered directory is offline. Any log that is not found may be intact there.
    pub fn awaits_directory(&self) -> bool {
        self.awaits_directory
    }

    /// Returns, for each directory in the configured order, whether it keeps replicas offline. One that was declared lost does not,
    /// unless another directory is missing too.
    pub fn blocking_directories(&self) -> Vec<bool> {
        self.by_directory()
            .map(|store| store.map_or(self.awaits_directory, |store| store.failure().is_some()))
            .collect()
    }

    /// Marks a log as suspect until [`Store::clear_suspect`]. The next checkpoint stores the mark.
    pub fn mark_suspect(&self, id: LogId) {
        self.all().for_each(|store| store.set_suspect(id, true));
    }

    /// Returns the log, if it exists.
    pub fn log(&self, id: LogId) -> Option<Log> {
        self.all().find_map(|store| store.log(id))
    }

    /// Returns the position of a log's directory in [`Self::directories`].
    pub fn directory_of(&self, id: LogId) -> Option<usize> {
        self.by_directory().position(|store| store.is_ok_and(|store| store.log(id).is_some()))
    }

    /// Returns a number whose remainder chooses a log's worker. If the number of workers is a multiple of the number of stores, each
    /// worker serves one store, so a slow disk delays no other.
    pub fn worker_key(&self, log: &Log) -> u64 {
        let position = self.all().position(|store| log.is_in(store.engine())).unwrap_or(0);
        let id = log.id().get();
        id - id % self.all().count() as u64 + position as u64
    }

    /// Creates a log in the working store with the most free space for each log, or returns the log if it exists. Avoids a store
    /// whose disk hangs, because the caller then waits for a sync.
    ///
    /// # Errors
    /// As [`Store::create_log`].
    pub fn create_log(&self, id: LogId, start: Offset, options: &LogOptions) -> Result<Log, AppendError> {
        // Until a deletion is complete, a crash may bring the old log back. The new one must then be in the same store.
        let holder = self.all().find(|store| store.log(id).is_some() || store.is_being_deleted(id));
        let roomiest = || {
            self.working().min_by_key(|store| Reverse((!is_hung(store)).then(|| free_bytes_per_log(store))))
        };
        let store =
            if self.extra.is_empty() || self.awaits_directory { holder } else { holder.or_else(roomiest) };
        store.unwrap_or(&self.first).create_log(id, start, options.clone())
    }

    /// See [`Store::delete_log`].
    ///
    /// # Errors
    /// The log's directory is fenced, or its store is closed.
    pub fn delete_log(&self, id: LogId, cause: DeletionCause) -> Result<(), TruncateError> {
        self.all().try_for_each(|store| store.delete_log(id, cause))
    }

    /// Removes a log that no replica uses, and moves its files to quarantine. Returns a message for operators.
    ///
    /// # Errors
    /// The log's directory is full or has failed.
    pub fn quarantine_log(&self, id: LogId, reason: &str) -> Result<Option<String>, OpenError> {
        let Some(store) = self.all().find(|store| store.log(id).is_some()) else { return Ok(None) };
        // Until a checkpoint, the newest records may be only in the journal.
        duplicates::checkpoint(store)?;
        duplicates::set_aside(store, id, reason)
    }

    /// Runs `operation` on every store, even after an error.
    ///
    /// # Errors
    /// The first one.
    pub fn on_each(
        &self,
        operation: impl Fn(&Store) -> Result<(), StoreFailure>,
    ) -> Result<(), StoreFailure> {
        self.all().map(operation).collect::<Vec<_>>().into_iter().collect()
    }

    /// Waits until everything queued in the working stores is synced.
    ///
    /// # Errors
    /// All directories are fenced.
    pub fn sync_working(&self) -> Result<(), StoreFailure> {
        self.sync_working_if(|_| true)
    }

    /// Like [`Self::sync_working`], but waits only for the stores that match, so that a hung disk elsewhere does not block.
    ///
    /// # Errors
    /// All directories are fenced.
    pub fn sync_working_if(&self, matches: impl Fn(&Store) -> bool) -> Result<(), StoreFailure> {
        self.sync_if(matches).or_else(|_| self.failure().map_or(Ok(()), Err))
    }

    /// Waits until everything queued in the matching stores is synced.
    ///
    /// # Errors
    /// Any directory is fenced, whether or not it matches.
    pub fn sync_if(&self, matches: impl Fn(&Store) -> bool) -> Result<(), StoreFailure> {
        self.on_each(|store| if matches(store) { store.sync() } else { store.failure().map_or(Ok(()), Err) })
    }

    /// Runs several appends, and wakes each journal's thread once after them instead of for the first. If `appends` blocks, a
    /// journal still commits within a few milliseconds.
    pub fn in_one_round<T>(&self, appends: impl FnOnce() -> T) -> T {
        self.all().for_each(|store| store.engine().journal.begin_round());
        let result = appends();
        self.all().for_each(|store| store.engine().journal.end_round());
        result
    }

    /// Runs a maintenance round in each store. See [`Store::maintain`].
    pub fn maintain(&self) -> Option<Duration> {
        self.all().filter_map(Store::maintain).min()
    }

    /// Like [`Store::with_reserve`], for a write in any of the directories.
    ///
    /// # Errors
    /// Those of `run`.
    pub fn with_reserve<T>(&self, mut run: impl FnMut() -> DiskResult<T>) -> DiskResult<T> {
        let first = self.first.with_reserve(&mut run);
        self.extra.iter().flatten().fold(first, |outcome, store| match outcome {
            Err(error) if error.kind == DiskErrorKind::NoSpace => store.with_reserve(&mut run),
            outcome => outcome,
        })
    }

    /// Returns the sync statistics of all journals together. Takes no lock.
    pub fn sync_stats(&self) -> SyncStats {
        self.all().map(Store::sync_stats).fold(SyncStats::default(), SyncStats::merged)
    }

    /// Returns the mean delay of appends since the last call, in the working directory where it is longest. Appends that still wait
    /// count with their age. Returns `None` if there were no appends. Never waits for a disk.
    pub fn take_append_delay_us(&self) -> Option<u64> {
        self.working().filter_map(|store| store.engine().journal.take_delays().micros()).max()
    }

    /// Returns the recent load of each directory in the configured order. Never waits for a disk.
    pub fn disk_loads(&self) -> Vec<DiskLoad> {
        self.by_directory().map(|store| store.map(Store::disk_load).unwrap_or_default()).collect()
    }

    /// Whether any store's commits have recently waited for its disk or for a processor.
    pub fn has_delayed_commits(&self) -> bool {
        self.by_directory().flatten().any(Store::has_delayed_commits)
    }

    /// Returns the totals of all stores, and the status of each directory in the configured order.
    pub fn directories(&self) -> (StoreStatus, Vec<DirectoryStatus>) {
        let mut totals = StoreStatus { reserve_present: true, ..StoreStatus::default() };
        let describe = |store: Result<&Store, &String>| match store {
            Ok(store) => {
                let status = store.status();
                let failure = store.failure().map(|failure| failure.to_string());
                let log_bytes = status.log_bytes;
                totals.add(status);
                DirectoryStatus { failure, log_bytes }
            }
            Err(problem) => DirectoryStatus { failure: Some(problem.clone()), log_bytes: 0 },
        };
        let directories = self.by_directory().map(describe).collect();
        (totals, directories)
    }

    fn by_directory(&self) -> impl Iterator<Item = Result<&Store, &String>> {
        std::iter::once(Ok(&self.first)).chain(self.extra.iter().map(Result::as_ref))
    }
}

fn is_hung(store: &Store) -> bool {
    store.sync_stats().in_flight.is_some_and(|age| age >= HUNG_AFTER)
}

/// A new log takes no space yet, so free space alone would put all partitions of a topic on one disk.
fn free_bytes_per_log(store: &Store) -> u64 {
    let engine = store.engine();
    let free_bytes = engine.files.disk.free_bytes(&engine.files.path).unwrap_or(0);
    free_bytes / (engine.logs.read().len() as u64 + 1)
}
