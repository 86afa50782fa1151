//! A cache of open segment files, with one limit for all logs. A segment holds a weak reference, and the cache keeps
//! the file open while it is in use. This module also creates and removes the files, so that one place knows which
//! directory must be synced.
//!
//! Open segments only through `SegmentFiles`, and never replace a live handle: only the appender's handle knows the
//! segment's write buffer.

use super::{
    index::Index,
    layout::{LogFile, SegmentId, log_directory},
    write_buffer::{BufferLease, DirectWriteFile, WriteBuffers},
};
use crate::options::{Planted, StoreBug, StoreOptions};
use cairn_base::ids::{LogId, Offset};
use cairn_disk::{
    Caching, DirectoryEntry, Disk, DiskError, DiskErrorKind, DiskFile, DiskResult, OpenMode, SharedDisk,
};
use parking_lot::Mutex;
use std::{
    collections::VecDeque,
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
};

/// An open segment file.
pub(crate) struct OpenSegment {
    pub(crate) file: Arc<dyn DiskFile>,
    /// The same file, for appends that bypass the page cache.
    pub(crate) direct: Arc<DirectWriteFile>,
    /// The full index of a sealed segment, loaded on first use.
    pub(crate) index: OnceLock<Arc<Index>>,
    used: AtomicBool,
    /// Whether the file's directory entry is known to be durable.
    is_dir_synced: AtomicBool,
    /// Whether the journal has left batches in this file without copying them.
    is_in_place: AtomicBool,
    /// Whether a sync has failed. Locked during a sync.
    sync_failed: Mutex<bool>,
    planted: Planted,
}

/// The files of all logs of one store.
pub(crate) struct SegmentFiles {
    pub(crate) disk: SharedDisk,
    /// The store's directory.
    pub(crate) path: PathBuf,
    /// The smallest and the largest step in which space is allocated.
    pub(crate) allocate_bytes: (u64, u64),
    pub(crate) index_interval_bytes: u64,
    pub(crate) write_buffers: WriteBuffers,
    /// New files are overwritten in place, but older ones may be copy-on-write.
    pub(crate) may_have_copy_on_write: bool,
    open_max: usize,
    generations: AtomicU32,
    open: Mutex<VecDeque<Arc<OpenSegment>>>,
    pub(crate) planted: Planted,
}

impl SegmentFiles {
    pub(crate) fn new(disk: SharedDisk, path: &Path, options: &StoreOptions) -> Self {
        let step_min = options.allocate_bytes_min.max(1);
        Self {
            disk,
            path: path.to_path_buf(),
            allocate_bytes: (step_min, options.allocate_bytes_max.max(step_min)),
            index_interval_bytes: options.index_interval_bytes,
            write_buffers: WriteBuffers::new(&options.write_buffer),
            may_have_copy_on_write: false,
            open_max: options.open_segments_max.max(1),
            generations: AtomicU32::new(0),
            open: Mutex::new(VecDeque::new()),
            planted: options.planted(),
        }
    }

    /// Returns a number that is unique within this process. It distinguishes successive files with the same name.
    pub(crate) fn next_generation(&self) -> u32 {
        self.generations.fetch_add(1, Ordering::Relaxed).wrapping_add(1)
    }

    /// The directory of a log.
    pub(crate) fn directory(&self, log: LogId) -> PathBuf {
        log_directory(&self.path, log)
    }

    /// Returns the path of one of a log's files.
    pub(crate) fn file(&self, log: LogId, file: LogFile) -> PathBuf {
        self.directory(log).join(file.name())
    }

    /// Opens a segment outside the cache, for the caller only. The file contains everything appended so far.
    pub(crate) fn open_unshared(
        &self,
        log: LogId,
        id: SegmentId,
        mode: OpenMode,
    ) -> DiskResult<Arc<dyn DiskFile>> {
        let path = self.file(log, LogFile::Segment(id));
        self.write_buffers.close_buffer_of(&path)?;
        self.disk.open(&path, mode, Caching::Buffered)
    }

    /// Opens an existing segment. The caller must store the handle in the segment or evict it. Otherwise the cache keeps the
    /// file's space in use after its removal.
    pub(crate) fn open_segment(&self, log: LogId, id: SegmentId) -> DiskResult<Arc<OpenSegment>> {
        Ok(self.cache(self.open_unshared(log, id, OpenMode::ReadWrite)?))
    }

    /// Creates an empty segment. An existing file with that name is an orphan and is emptied.
    pub(crate) fn create_segment(&self, log: LogId, id: SegmentId) -> DiskResult<Arc<OpenSegment>> {
        Ok(self.cache(self.open_unshared(log, id, OpenMode::CreateOrTruncate)?))
    }

    /// Returns the end offsets of a log's producer snapshots on disk, in ascending order.
    pub(crate) fn snapshots(&self, log: LogId) -> DiskResult<Vec<Offset>> {
        let entries = match self.disk.read_dir(&self.directory(log)) {
            Err(error) if error.kind == DiskErrorKind::NotFound => return Ok(Vec::new()),
            other => other?,
        };
        let end = |entry: &DirectoryEntry| match LogFile::parse(&entry.name) {
            Some(LogFile::Producers(end)) => Some(end),
            _ => None,
        };
        Ok(entries.iter().filter_map(end).collect())
    }

    /// Creates the directory of a log.
    pub(crate) fn create_directory(&self, log: LogId) -> DiskResult<()> {
        self.disk.create_dir(&self.directory(log))
    }

    /// Creates a log's directory unless `exists` is set. The directory is created together with its first file.
    pub(crate) fn ensure_directory(&self, log: LogId, exists: &mut bool) -> DiskResult<()> {
        if !*exists {
            self.create_directory(log)?;
            *exists = true;
        }
        Ok(())
    }

    /// Removes one of a log's files. A missing file is not an error.
    pub(crate) fn remove(&self, log: LogId, file: LogFile) -> DiskResult<()> {
        ignore_not_found(self.disk.remove_file(&self.file(log, file)))
    }

    /// Removes all files of a log. The caller must have made the cause durable, and must sync the logs directory.
    pub(crate) fn remove_log(&self, log: LogId) -> DiskResult<()> {
        let directory = self.directory(log);
        if !self.disk.exists(&directory)? {
            return Ok(());
        }
        for entry in self.disk.read_dir(&directory)? {
            ignore_not_found(self.disk.remove_file(&directory.join(entry.name)))?;
        }
        ignore_not_found(self.disk.remove_dir(&directory))
    }

    /// Evicts a segment from the cache. Its file closes when the last user drops it.
    pub(crate) fn evict(&self, segment: &Arc<OpenSegment>) {
        self.open.lock().retain(|open| !Arc::ptr_eq(open, segment));
    }

    /// Trims the map of each open file.
    pub(crate) fn trim_maps(&self) {
        let open: Vec<_> = self.open.lock().iter().map(Arc::downgrade).collect();
        open.iter().filter_map(Weak::upgrade).for_each(|open| open.file.trim_map());
    }

    /// Returns the number of files that the cache keeps open.
    pub(crate) fn open_count(&self) -> usize {
        self.open.lock().len()
    }

    /// Whether opening another segment would evict one.
    pub(crate) fn is_full(&self) -> bool {
        self.open_count() >= self.open_max
    }

    /// Adds a file to the cache. Eviction is second-chance: it removes the oldest file not used since its last check.
    fn cache(&self, file: Arc<dyn DiskFile>) -> Arc<OpenSegment> {
        let direct = Arc::new(DirectWriteFile::new(file, self.planted));
        let opened = Arc::new(OpenSegment {
            file: Arc::clone(&direct) as _,
            direct,
            index: OnceLock::new(),
            used: AtomicBool::new(true),
            is_dir_synced: AtomicBool::new(false),
            is_in_place: AtomicBool::new(false),
            sync_failed: Mutex::new(false),
            planted: self.planted,
        });
        // Declared before the guard, so that the evicted file is unmapped and closed after the lock is released.
        let mut _evicted = None;
        let mut open = self.open.lock();
        while open.len() >= self.open_max {
            match open.pop_front() {
                Some(oldest) if oldest.used.swap(false, Ordering::Relaxed) => open.push_back(oldest),
                oldest => _evicted = oldest,
            }
        }
        open.push_back(Arc::clone(&opened));
        opened
    }
}

impl OpenSegment {
    /// Marks the file as recently used, so that it stays open.
    pub(crate) fn touch(&self) {
        self.used.store(true, Ordering::Relaxed);
    }

    pub(crate) fn mark_in_place(&self) {
        self.is_in_place.store(true, Ordering::Relaxed);
    }

    /// Whether commits sync this file, so that every byte written to it soon reaches the disk.
    pub(crate) fn is_in_place(&self) -> bool {
        self.is_in_place.load(Ordering::Relaxed)
    }

    /// Whether the file's name is known to be durable.
    pub(crate) fn is_dir_synced(&self) -> bool {
        self.is_dir_synced.load(Ordering::Acquire)
    }

    /// Writes at the log end: to the direct I/O write buffer if `lease` holds a lease, otherwise to the page cache.
    pub(crate) fn append(
        &self,
        lease: Option<Arc<BufferLease>>,
        position: u64,
        parts: &[&[u8]],
    ) -> DiskResult<()> {
        match lease {
            Some(lease) => lease.append(position, parts),
            None => self.file.write_at(position, parts),
        }
    }

    /// Makes the file's bytes durable.
    ///
    /// # Errors
    /// An I/O error, also if an earlier sync failed. The kernel reports a lost page only once, and not to every waiter.
    pub(crate) fn sync(&self) -> DiskResult<()> {
        self.flush(|| self.file.sync_data())
    }

    /// Waits for the write-back of a range.
    ///
    /// # Errors
    /// As [`OpenSegment::sync`].
    pub(crate) fn finish_writeback(&self, position: u64, length: u64) -> DiskResult<()> {
        self.flush(|| self.file.finish_writeback(position, length))
    }

    /// Runs a call that reports lost pages, and remembers a failure for all later ones.
    fn flush(&self, call: impl FnOnce() -> DiskResult<()>) -> DiskResult<()> {
        let mut failed = self.sync_failed.lock();
        if *failed {
            let path = self.file.path().to_path_buf();
            let detail = "an earlier sync of it failed".to_string();
            return Err(DiskError { kind: DiskErrorKind::Failed, operation: "sync", path, detail });
        }
        call().inspect_err(|_| *failed = true)
    }

    /// Syncs the file's bytes, its entry in the log's directory, and that directory's own entry.
    ///
    /// # Errors
    /// As [`OpenSegment::sync`].
    pub(crate) fn sync_with_directory(&self, disk: &dyn Disk) -> DiskResult<()> {
        if self.planted.is(StoreBug::InPlaceNotSynced) {
            return Ok(());
        }
        self.sync()?;
        if !self.is_dir_synced() && !self.planted.is(StoreBug::InPlaceDirNotSynced) {
            self.file
                .path()
                .ancestors()
                .skip(1)
                .take(2)
                .try_for_each(|directory| disk.sync_dir(directory))?;
            self.is_dir_synced.store(true, Ordering::Release);
        }
        Ok(())
    }
}

fn ignore_not_found(result: DiskResult<()>) -> DiskResult<()> {
    match result {
        Err(DiskError { kind: DiskErrorKind::NotFound, .. }) => Ok(()),
        other => other,
    }
}
