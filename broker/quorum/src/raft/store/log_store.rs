//! Stores the Raft log in a [`Log`] with its own journal. A batch's offset is its entry's index, and its leader epoch
//! is the term.
//!
//! Votes, appends and truncations are durable when they return. openraft would let an append return earlier, but waiting blocks
//! the Raft core, and Cairn relies on that:
//! * Votes and entries become durable in the order in which they are written, although they are in different files.
//! * A node replicates and applies only entries that it has synced.
//! * A leader whose disk hangs sends no heartbeats, so the other voters replace it.

use super::{
    flushes::Flushes, maintenance::MaintenanceThread, voter_file::VoterRecord, write_timer::WriteTimer,
};
use crate::raft::codec::{
    entry,
    messages::BATCH_BYTES,
    types::{Entry, LogId, Types, Vote, log_id, next_index},
};
use bytes::Bytes;
use cairn_base::{
    activity::Activity,
    clock::SharedClock,
    ids::{LeaderEpoch, Offset},
};
use cairn_disk::{DiskResult, SharedDisk};
use cairn_record::{Batch, BatchBuilder, BatchError, BatchOptions};
use cairn_storage::{AppendError, CommitDriver, DeletionCause, Log, Store};
use openraft::{
    LogState, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};
use parking_lot::Mutex;
use std::{
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

/// The retry interval while waiting for disk space.
const SPACE_RETRY: Duration = Duration::from_millis(200);
/// An upper bound on the size of a blank entry's batch.
const BLANK_BATCH_BYTES: usize = 128;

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
    write_timer: Mutex<WriteTimer>,
}

struct LogStoreState {
    /// The content of the voter file.
    record: VoterRecord,
    last: Option<LogId>,
    /// See [`LogStore::keep_votes_in_memory`].
    keeps_votes_in_memory: bool,
}

impl LogStore {
    pub(crate) fn open(parts: LogParts) -> io::Result<Self> {
        let maintenance = MaintenanceThread::start(parts.store.clone(), Arc::clone(&parts.clock))
            .map_err(io::Error::other)?;
        let record = parts.record;
        let state = Mutex::new(LogStoreState { record, last: record.purged, keeps_votes_in_memory: false });
        let inner =
            Inner { parts, maintenance, state, record_lock: Mutex::new(()), write_timer: Mutex::default() };
        let this = Self { inner: Arc::new(inner) };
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

    pub(crate) fn write_timer(&self) -> WriteTimer {
        *self.inner.write_timer.lock()
    }

    /// Runs a write of the Raft core and records its duration.
    async fn timed(&self, write: impl Future<Output = io::Result<()>>) -> io::Result<()> {
        let Inner { parts, write_timer, .. } = &*self.inner;
        write_timer.lock().start(parts.clock.now());
        let written = write.await;
        write_timer.lock().end(parts.clock.now());
        written
    }

    /// See [`Flushes::writing`].
    pub(super) fn writing(&self) -> &Activity {
        &self.inner.parts.flushes.writing
    }

    fn purged(&self) -> Option<LogId> {
        self.record().purged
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
    pub(crate) fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let log = &self.inner.parts.log;
        let first = next_index(self.purged().as_ref()).max(from);
        let mut next = offset(first)?.max(log.start());
        let end = offset(to.min(1 << 62))?.min(log.end());
        let mut entries = Vec::new();
        let mut read_bytes = 0;
        while next < end && read_bytes < bytes_max {
            let run = log
                .read(next, end, bytes_max - read_bytes, cairn_storage::Residency::MayBlock)
                .map_err(io::Error::other)?;
            if run.next_offset <= next {
                break;
            }
            next = run.next_offset;
            read_bytes += run.bytes.len();
            let mut bytes = run.bytes;
            while let Some(batch) = Batch::split_first(&mut bytes).map_err(io::Error::other)? {
                entries.push(decode_batch(&batch)?);
            }
        }
        Ok(entries)
    }

    /// The id of the last entry before `index`, whether in the log or purged.
    fn last_before(&self, index: u64) -> io::Result<Option<LogId>> {
        let log = &self.inner.parts.log;
        let purged = self.purged();
        let end = offset(index.min(1 << 62))?.min(log.end());
        let last = Offset(end.get() - 1);
        if last < log.start() || last.get() < 0 || purged.is_some_and(|purged| offset_of(&purged) >= last) {
            return Ok(purged);
        }
        let index = u64::try_from(last.get()).map_err(io::Error::other)?;
        Ok(self.read(index, index + 1, 1)?.first().map(|entry| entry.log_id))
    }

    /// Reserves space for the next entry, so that a full disk rejects the proposal instead of failing the store.
    pub(crate) fn reserve_space(&self, bytes: usize) -> Result<(), AppendError> {
        self.inner.parts.log.preallocate(bytes + 4096)
    }

    /// Reserves space for a leader's first entry and no more, so that a broker can start on a nearly full disk.
    pub(crate) fn reserve_blank_entry(&self) -> Result<(), AppendError> {
        self.inner.parts.log.preallocate(BLANK_BATCH_BYTES)
    }

    /// Appends one entry; it is durable after a sync.
    pub(crate) fn append_one(&self, entry: &Entry) -> Result<Offset, AppendError> {
        let Inner { parts, maintenance, state, .. } = &*self.inner;
        let _writing = parts.flushes.writing.begin();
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

    /// Sets whether a vote bypasses the voter file. That is safe only while a single voter elects itself: its first entry
    /// records the term, and anything that others could observe is synced after that entry.
    pub(crate) fn keep_votes_in_memory(&self, in_memory: bool) {
        self.inner.state.lock().keeps_votes_in_memory = in_memory;
    }

    /// Writes the current node id, vote and purge point to the voter file.
    pub(crate) fn write_record(&self) -> DiskResult<()> {
        self.update_record(|_| {})
    }

    fn update_record(&self, change: impl FnOnce(&mut VoterRecord)) -> DiskResult<()> {
        let parts = &self.inner.parts;
        let _writing = parts.flushes.writing.begin();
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

fn offset(index: u64) -> io::Result<Offset> {
    i64::try_from(index).map(Offset).map_err(io::Error::other)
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

fn decode_batch(batch: &Batch) -> io::Result<Entry> {
    batch.check_crc().map_err(io::Error::other)?;
    let header = batch.header();
    let term = u64::try_from(header.leader_epoch).map_err(io::Error::other)?;
    let index = u64::try_from(header.base_offset).map_err(io::Error::other)?;
    let value: Bytes = crate::raft::codec::value::single_value(batch).map_err(io::Error::other)?;
    entry::decode(log_id(term, index), value)
        .map_err(|error| io::Error::other(format!("entry {index} of the metadata log: {error}")))
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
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

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start, end, BATCH_BYTES)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.record().vote)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let state = self.inner.state.lock();
        Ok(LogState { last_purged_log_id: state.record.purged, last_log_id: state.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        {
            let mut state = self.inner.state.lock();
            if state.keeps_votes_in_memory {
                state.record.vote = Some(*vote);
                return Ok(());
            }
        }
        self.timed(async { self.update_record(|record| record.vote = Some(*vote)).map_err(io::Error::other) })
            .await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let parts = &self.inner.parts;
        let mut end = parts.log.end();
        for entry in &entries {
            if offset_of(&entry.log_id) < parts.log.end() {
                // Only entries that a snapshot has replaced can still be at this offset.
                parts.log.truncate(offset_of(&entry.log_id)).map_err(io::Error::other)?;
            }
            end = loop {
                match self.append_one(entry) {
                    Ok(end) => break end,
                    Err(AppendError::NoSpace(error)) => {
                        tracing::warn!("metadata: no space for the log, waiting for it: {error}");
                        tokio::time::sleep(SPACE_RETRY).await;
                    }
                    Err(error) => return Err(io::Error::other(error)),
                }
            };
        }
        if parts.driver == CommitDriver::Stepped {
            parts.store.sync().map_err(io::Error::other)?;
        }
        self.timed(parts.flushes.wait_until_durable(&parts.log, end)).await?;
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last_kept: Option<LogId>) -> io::Result<()> {
        let log = &self.inner.parts.log;
        let first_removed = next_index(last_kept.as_ref());
        let end = offset(first_removed)?.max(log.start());
        // Read the last remaining entry first. If it is unreadable, fail: truncation would cut at the start of the
        // damage.
        let last = self.last_before(first_removed)?;
        if end < log.end() {
            log.truncate(end).map_err(io::Error::other)?;
        }
        self.inner.state.lock().last = last;
        Ok(())
    }

    /// Removes the entries up to and including `id`. The Raft core calls this only after the state machine has written a
    /// snapshot that covers them, so a voter that crashes during an installation keeps its old log and snapshot.
    async fn purge(&mut self, id: LogId) -> io::Result<()> {
        if id.index < next_index(self.purged().as_ref()) {
            return Ok(());
        }
        // Record the purge first. Otherwise a crash could leave the Raft core expecting entries that the log has deleted.
        self.update_record(|record| record.purged = Some(id)).map_err(io::Error::other)?;
        if next_index(self.last().as_ref()) <= id.index {
            self.inner.state.lock().last = Some(id);
        }
        let log = &self.inner.parts.log;
        let start = offset_of(&id).next().min(log.end());
        log.advance_start(start, DeletionCause::Snapshot).map_err(io::Error::other)
    }
}
