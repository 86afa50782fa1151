//! Stores the Raft log in a [`Log`] with its own journal. A batch's offset is its entry's index, and its leader epoch
//! is the term. Votes and entries become durable in the order in which they are written. An append's callback runs
//! after the journal has synced it.

#![expect(clippy::result_large_err, reason = "the Raft library's storage traits return this error")]

mod purge;

use super::{flushes::Flushes, maintenance::MaintenanceThread, voter_file::VoterRecord};
use crate::raft::codec::{
    entry,
    messages::BATCH_BYTES,
    types::{Entry, LogId, StorageError, Types, Vote, log_id, next_index},
};
use bytes::Bytes;
use cairn_base::{
    clock::SharedClock,
    ids::{LeaderEpoch, Offset},
};
use cairn_disk::{DiskResult, SharedDisk};
use cairn_record::{Batch, BatchBuilder, BatchError, BatchOptions};
use cairn_storage::{AppendError, CommitDriver, Log, Store};
use openraft::{
    AnyError, ErrorSubject, ErrorVerb, LogState, OptionalSend, RaftLogReader, StorageIOError,
    storage::{LogFlushed, RaftLogStorage},
};
use parking_lot::Mutex;
use std::{
    fmt::Debug,
    ops::{Bound, RangeBounds},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

/// The retry interval while waiting for disk space.
const SPACE_RETRY: Duration = Duration::from_millis(200);

/// The dependencies of a log store.
pub(crate) struct LogParts {
    pub(crate) store: Store,
    pub(crate) log: Log,
    pub(crate) disk: SharedDisk,
    pub(crate) path: PathBuf,
    pub(crate) clock: SharedClock,
    pub(crate) driver: CommitDriver,
    pub(crate) flushes: Arc<Flushes>,
    pub(crate) record: VoterRecord,
    /// The last entry that the snapshot on disk covers.
    pub(crate) snapshot_last: Option<LogId>,
}

/// The Raft log and vote storage. Cheap to clone. Any task may read it, but only the Raft core writes.
#[derive(Clone)]
pub(crate) struct LogStore {
    inner: Arc<Inner>,
}

struct Inner {
    parts: LogParts,
    maintenance: MaintenanceThread,
    state: Mutex<LogStoreState>,
    /// Held while the voter file is written, so that a concurrent change cannot overwrite a vote.
    record_lock: Mutex<()>,
}

struct LogStoreState {
    /// The content of the voter file.
    record: VoterRecord,
    last: Option<LogId>,
    /// The last entry that the Raft core has purged. An incoming snapshot advances it before that snapshot is on disk.
    purged: Option<LogId>,
    /// The last entry that the snapshot on disk covers.
    snapshot_last: Option<LogId>,
}

pub(in crate::raft) fn storage_error(
    subject: ErrorSubject<u64>,
    verb: ErrorVerb,
    error: impl std::fmt::Display,
) -> StorageError {
    StorageIOError::new(subject, verb, AnyError::error(error.to_string())).into()
}

fn read_error(error: impl std::fmt::Display) -> StorageError {
    storage_error(ErrorSubject::Logs, ErrorVerb::Read, error)
}

fn write_error(error: impl std::fmt::Display) -> StorageError {
    storage_error(ErrorSubject::Logs, ErrorVerb::Write, error)
}

impl LogStore {
    pub(crate) fn open(parts: LogParts) -> Result<Self, StorageError> {
        let maintenance =
            MaintenanceThread::start(parts.store.clone(), Arc::clone(&parts.clock)).map_err(read_error)?;
        let record = parts.record;
        let purged = parts.record.purged;
        let state =
            Mutex::new(LogStoreState { record, last: purged, purged, snapshot_last: parts.snapshot_last });
        let this = Self { inner: Arc::new(Inner { parts, maintenance, state, record_lock: Mutex::new(()) }) };
        let last = this.last_before(u64::MAX)?;
        this.inner.state.lock().last = last;
        Ok(this)
    }

    pub(crate) fn record(&self) -> VoterRecord {
        self.inner.state.lock().record
    }

    pub(crate) fn last(&self) -> Option<LogId> {
        self.inner.state.lock().last
    }

    fn purged(&self) -> Option<LogId> {
        self.inner.state.lock().purged
    }

    /// The index of the last damaged entry, if any.
    pub(crate) fn last_damaged(&self) -> Option<u64> {
        let log = &self.inner.parts.log;
        log.first_damaged()?;
        let end = log.damaged_ranges().last()?.to;
        u64::try_from(end.get() - 1).ok()
    }

    /// Approximate size of the entries that no snapshot covers.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.inner.parts.log.size_bytes()
    }

    /// Reads the existing entries in `from..to`, stopping at about `bytes_max` bytes.
    pub(crate) fn read(&self, from: u64, to: u64, bytes_max: usize) -> Result<Vec<Entry>, StorageError> {
        let log = &self.inner.parts.log;
        let first = next_index(self.purged().as_ref()).max(from);
        let mut next = offset(first)?.max(log.start());
        let end = offset(to.min(1 << 62))?.min(log.end());
        let mut entries = Vec::new();
        let mut read_bytes = 0;
        while next < end && read_bytes < bytes_max {
            let run = log
                .read(next, end, bytes_max - read_bytes, cairn_storage::Residency::MayBlock)
                .map_err(read_error)?;
            if run.next_offset <= next {
                break;
            }
            next = run.next_offset;
            read_bytes += run.bytes.len();
            let mut bytes = run.bytes;
            while let Some(batch) = Batch::split_first(&mut bytes).map_err(read_error)? {
                entries.push(decode_batch(&batch)?);
            }
        }
        Ok(entries)
    }

    /// The id of the last entry before `index`, whether in the log or purged.
    fn last_before(&self, index: u64) -> Result<Option<LogId>, StorageError> {
        let log = &self.inner.parts.log;
        let purged = self.purged();
        let end = offset(index.min(1 << 62))?.min(log.end());
        let last = Offset(end.get() - 1);
        if last < log.start() || last.get() < 0 || purged.is_some_and(|purged| offset_of(&purged) >= last) {
            return Ok(purged);
        }
        let index = u64::try_from(last.get()).map_err(read_error)?;
        Ok(self.read(index, index + 1, 1)?.first().map(|entry| entry.log_id))
    }

    /// Reserves space for the next entry, so that a full disk rejects the proposal instead of failing the store.
    pub(crate) fn reserve_space(&self, bytes: usize) -> Result<(), AppendError> {
        self.inner.parts.log.preallocate(bytes + 4096)
    }

    /// Appends one entry; it is durable after a sync.
    pub(crate) fn append_one(&self, entry: &Entry) -> Result<Offset, AppendError> {
        let Inner { parts, maintenance, state, .. } = &*self.inner;
        let Ok(term) = i32::try_from(entry.log_id.leader_id.term) else {
            return Err(AppendError::Closed("the term exceeds the largest leader epoch"));
        };
        let encode_error = |_| AppendError::Closed("an entry does not fit a batch");
        let batch = encode_batch(entry, parts.clock.wall_ms()).map_err(encode_error)?;
        let log = &parts.log;
        let base = offset_of(&entry.log_id);
        let appended = if base == log.end() {
            log.append(&batch, LeaderEpoch(term))?
        } else {
            // The entry follows a snapshot that extends past the end of this log.
            let stamped = batch.stamp(base.get(), term, None).to_bytes();
            log.append_as_follower(&Batch::parse(stamped).map_err(encode_error)?)?
        };
        maintenance.wake();
        assert!(appended.base_offset == base, "an entry's offset is its index: {appended:?}");
        state.lock().last = Some(entry.log_id);
        Ok(appended.end_offset)
    }

    /// Sets the node id and vote determined at startup, and writes them to disk if `durably`.
    pub(crate) fn set_record(&self, record: VoterRecord, durably: bool) -> DiskResult<()> {
        if durably {
            return self.update_record(|state| *state = record);
        }
        self.inner.state.lock().record = record;
        Ok(())
    }

    fn update_record(&self, change: impl FnOnce(&mut VoterRecord)) -> DiskResult<()> {
        let parts = &self.inner.parts;
        let _guard = self.inner.record_lock.lock();
        let mut record = self.record();
        change(&mut record);
        parts.store.with_reserve(|| record.write(&*parts.disk, &parts.path))?;
        self.inner.state.lock().record = record;
        Ok(())
    }

    /// Syncs everything, writes a checkpoint and closes the store.
    pub(crate) fn close(&self) -> Result<(), cairn_storage::StoreFailure> {
        self.inner.maintenance.stop();
        self.inner.parts.store.close()
    }

    pub(crate) fn store(&self) -> &Store {
        &self.inner.parts.store
    }
}

fn offset(index: u64) -> Result<Offset, StorageError> {
    i64::try_from(index).map(Offset).map_err(read_error)
}

pub(in crate::raft) fn offset_of(id: &LogId) -> Offset {
    match i64::try_from(id.index) {
        Ok(offset) => Offset(offset),
        Err(_) => panic!("an entry's index is an offset: {id}"),
    }
}

fn encode_batch(entry: &Entry, wall_ms: i64) -> Result<Batch, BatchError> {
    let value = entry::encode(&entry.payload);
    let capacity_bytes = value.len() + 128;
    let mut builder = BatchBuilder::new(BatchOptions { capacity_bytes, ..Default::default() });
    builder.append(wall_ms.max(0), None, Some(&value), &[])?;
    Batch::parse(builder.finish()?)
}

fn decode_batch(batch: &Batch) -> Result<Entry, StorageError> {
    batch.check_crc().map_err(read_error)?;
    let header = batch.header();
    let term = u64::try_from(header.leader_epoch).map_err(read_error)?;
    let index = u64::try_from(header.base_offset).map_err(read_error)?;
    let value: Bytes = crate::raft::codec::value::single_value(batch).map_err(read_error)?;
    entry::decode(log_id(term, index), value)
        .map_err(|error| read_error(format!("entry {index} of the metadata log: {error}")))
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, StorageError> {
        let from = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        self.read(from, to, usize::MAX)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, StorageError> {
        self.read(start, end, BATCH_BYTES)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, StorageError> {
        let state = self.inner.state.lock();
        Ok(LogState { last_purged_log_id: state.purged, last_log_id: state.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        let saved = self.update_record(|record| record.vote = Some(*vote));
        saved.map_err(|error| storage_error(ErrorSubject::Vote, ErrorVerb::Write, error))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        Ok(self.record().vote)
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<Types>) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let parts = &self.inner.parts;
        let mut end = parts.log.end();
        self.wait_for_snapshot().await;
        for entry in &entries {
            if offset_of(&entry.log_id) < parts.log.end() {
                // Only entries that a snapshot has replaced can still be at this offset.
                parts.log.truncate(offset_of(&entry.log_id)).map_err(write_error)?;
            }
            end = loop {
                match self.append_one(entry) {
                    Ok(end) => break end,
                    Err(AppendError::NoSpace(error)) => {
                        tracing::warn!("metadata: no space for the log, waiting for it: {error}");
                        tokio::time::sleep(SPACE_RETRY).await;
                    }
                    Err(error) => return Err(write_error(error)),
                }
            };
        }
        parts.flushes.when_durable(&parts.log, end, callback);
        if parts.driver == CommitDriver::Stepped {
            parts.store.sync().map_err(write_error)?;
        }
        Ok(())
    }

    async fn truncate(&mut self, id: LogId) -> Result<(), StorageError> {
        let log = &self.inner.parts.log;
        let end = offset_of(&id).max(log.start());
        // Read the last remaining entry first. If it is unreadable, fail: truncation would cut at the start of the
        // damage.
        let last = self.last_before(id.index)?;
        if end < log.end() {
            log.truncate(end).map_err(write_error)?;
        }
        self.inner.state.lock().last = last;
        Ok(())
    }

    async fn purge(&mut self, id: LogId) -> Result<(), StorageError> {
        self.request_purge(id)
    }
}
