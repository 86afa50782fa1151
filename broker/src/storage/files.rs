//! Open segment files: at most so many over all logs, whatever the number of logs. A segment keeps a weak reference; the
//! cache keeps the file open while it is used. Names are made and removed here too, so that there is one place that knows
//! which directory has to be synced.

use super::{
    StoreOptions,
    index::Index,
    layout::{LogFile, SegmentId, log_directory},
    tail::{Seat, TailedFile, Tails},
};
#[cfg(feature = "planted-bugs")]
use crate::storage::options::StorePlant;
use crate::{
    disk::{
        Caching, DirectoryEntry, Disk, DiskError, DiskErrorKind, DiskFile, DiskResult, OpenMode, SharedDisk,
    },
    ids::{LogId, Offset},
};
use parking_lot::Mutex;
use std::{
    collections::VecDeque,
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
};

/// An open segment file.
pub(super) struct OpenSegment {
    pub(super) file: Arc<dyn DiskFile>,
    /// The same, for appends that go past the page cache.
    pub(super) tailed: Arc<TailedFile>,
    /// The whole index of a sealed segment, once somebody needed it.
    pub(super) index: OnceLock<Arc<Index>>,
    used: AtomicBool,
    /// Whether its name is known to be durable.
    is_named: AtomicBool,
    /// Held during a sync: whether one has failed.
    sync_failed: Mutex<bool>,
    #[cfg(feature = "planted-bugs")]
    plant: Option<StorePlant>,
}

/// The files of all logs of one store.
pub(super) struct SegmentFiles {
    pub(super) disk: SharedDisk,
    /// The store's directory.
    pub(super) path: PathBuf,
    /// The smallest and the largest step in which space is allocated.
    pub(super) allocate_bytes: (u64, u64),
    pub(super) index_interval_bytes: u64,
    pub(super) tails: Tails,
    /// New files are overwritten in place, but older ones may be copy-on-write.
    pub(super) may_have_copy_on_write: bool,
    open_max: usize,
    generations: AtomicU32,
    open: Mutex<VecDeque<Arc<OpenSegment>>>,
    #[cfg(feature = "planted-bugs")]
    plant: Option<StorePlant>,
}

impl SegmentFiles {
    pub(super) fn new(disk: SharedDisk, path: &Path, options: &StoreOptions) -> Self {
        let step_min = options.allocate_bytes_min.max(1);
        Self {
            disk,
            path: path.to_path_buf(),
            allocate_bytes: (step_min, options.allocate_bytes_max.max(step_min)),
            index_interval_bytes: options.index_interval_bytes,
            tails: Tails::new(&options.tail),
            may_have_copy_on_write: false,
            open_max: options.open_segments_max.max(1),
            generations: AtomicU32::new(0),
            open: Mutex::new(VecDeque::new()),
            #[cfg(feature = "planted-bugs")]
            plant: options.plant,
        }
    }

    /// A number that no other file of this process life has: it tells files that had the same name one after the other.
    pub(super) fn next_generation(&self) -> u32 {
        self.generations.fetch_add(1, Ordering::Relaxed).wrapping_add(1)
    }

    /// The directory of a log.
    pub(super) fn directory(&self, log: LogId) -> PathBuf {
        log_directory(&self.path, log)
    }

    /// Where a file of a log is.
    pub(super) fn file(&self, log: LogId, file: LogFile) -> PathBuf {
        self.directory(log).join(file.name())
    }

    /// Opens a segment for the caller alone. It has all that was appended so far.
    pub(super) fn open_apart(
        &self,
        log: LogId,
        id: SegmentId,
        mode: OpenMode,
    ) -> DiskResult<Arc<dyn DiskFile>> {
        let path = self.file(log, LogFile::Segment(id));
        self.tails.end_at(&path)?;
        self.disk.open(&path, mode, Caching::Buffered)
    }

    /// Opens an existing segment.
    pub(super) fn open_segment(&self, log: LogId, id: SegmentId) -> DiskResult<Arc<OpenSegment>> {
        Ok(self.keep(self.open_apart(log, id, OpenMode::ReadWrite)?))
    }

    /// Creates an empty segment. A file of that name is one that nobody knows of: it is emptied.
    pub(super) fn create_segment(&self, log: LogId, id: SegmentId) -> DiskResult<Arc<OpenSegment>> {
        Ok(self.keep(self.open_apart(log, id, OpenMode::CreateOrTruncate)?))
    }

    /// Ends of the producer snapshots that a log has on disk, ascending.
    pub(super) fn snapshots(&self, log: LogId) -> DiskResult<Vec<Offset>> {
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
    pub(super) fn create_directory(&self, log: LogId) -> DiskResult<()> {
        self.disk.create_dir(&self.directory(log))
    }

    /// Before a file is made in a log's directory: it comes with the first one.
    pub(super) fn make_directory(&self, log: LogId, is_there: &mut bool) -> DiskResult<()> {
        if !*is_there {
            self.create_directory(log)?;
            *is_there = true;
        }
        Ok(())
    }

    /// Removes a file of a log; one that is not there is no error.
    pub(super) fn remove(&self, log: LogId, file: LogFile) -> DiskResult<()> {
        missing_is_fine(self.disk.remove_file(&self.file(log, file)))
    }

    /// Removes everything of a log. The caller has a durable cause, and syncs the directory of all logs.
    pub(super) fn remove_log(&self, log: LogId) -> DiskResult<()> {
        let directory = self.directory(log);
        if !self.disk.exists(&directory)? {
            return Ok(());
        }
        for entry in self.disk.read_dir(&directory)? {
            missing_is_fine(self.disk.remove_file(&directory.join(entry.name)))?;
        }
        missing_is_fine(self.disk.remove_dir(&directory))
    }

    /// Closes a segment's file as soon as nobody uses it.
    pub(super) fn forget(&self, segment: &Arc<OpenSegment>) {
        self.open.lock().retain(|open| !Arc::ptr_eq(open, segment));
    }

    /// Files kept open.
    pub(super) fn open_count(&self) -> usize {
        self.open.lock().len()
    }

    /// Second chance: the oldest file that nobody used since it was last looked at goes.
    fn keep(&self, file: Arc<dyn DiskFile>) -> Arc<OpenSegment> {
        let tailed = TailedFile::new(file);
        #[cfg(feature = "planted-bugs")]
        let tailed = tailed.planted(self.plant == Some(StorePlant::TailNotSynced));
        let tailed = Arc::new(tailed);
        let opened = Arc::new(OpenSegment {
            file: Arc::clone(&tailed) as _,
            tailed,
            index: OnceLock::new(),
            used: AtomicBool::new(true),
            is_named: AtomicBool::new(false),
            sync_failed: Mutex::new(false),
            #[cfg(feature = "planted-bugs")]
            plant: self.plant,
        });
        let mut open = self.open.lock();
        while open.len() >= self.open_max {
            match open.pop_front() {
                Some(oldest) if oldest.used.swap(false, Ordering::Relaxed) => open.push_back(oldest),
                _ => {}
            }
        }
        open.push_back(Arc::clone(&opened));
        opened
    }
}

impl OpenSegment {
    /// Notes a use, so that the file stays open.
    pub(super) fn touch(&self) {
        self.used.store(true, Ordering::Relaxed);
    }

    /// Writes at the log's end: with a seat to its tail, else to the page cache.
    pub(super) fn append(&self, seat: Option<Arc<Seat>>, position: u64, parts: &[&[u8]]) -> DiskResult<()> {
        match seat {
            Some(seat) => seat.append(position, parts),
            None => self.file.write_at(position, parts),
        }
    }

    /// Makes the file's bytes durable.
    ///
    /// # Errors
    /// The disk's, also where an earlier sync failed: the system tells of a lost page only once, and not everybody who
    /// waits for it.
    pub(super) fn sync(&self) -> DiskResult<()> {
        let mut failed = self.sync_failed.lock();
        if *failed {
            let (path, detail) = (self.file.path().to_path_buf(), "an earlier sync of it failed".to_string());
            return Err(DiskError { kind: DiskErrorKind::Failed, operation: "sync", path, detail });
        }
        self.file.sync_data().inspect_err(|_| *failed = true)
    }

    /// Makes the bytes durable, and the way to them: the file's name in its log's directory, and that directory's name.
    ///
    /// # Errors
    /// As [`OpenSegment::sync`].
    pub(super) fn sync_with_name(&self, disk: &dyn Disk) -> DiskResult<()> {
        #[cfg(feature = "planted-bugs")]
        match self.plant {
            Some(StorePlant::InPlaceNotSynced) => return Ok(()),
            Some(StorePlant::InPlaceNotNamed) => return self.sync(),
            _ => {}
        }
        self.sync()?;
        if !self.is_named.load(Ordering::Acquire) {
            self.file
                .path()
                .ancestors()
                .skip(1)
                .take(2)
                .try_for_each(|directory| disk.sync_dir(directory))?;
            self.is_named.store(true, Ordering::Release);
        }
        Ok(())
    }
}

fn missing_is_fine(result: DiskResult<()>) -> DiskResult<()> {
    match result {
        Err(DiskError { kind: DiskErrorKind::NotFound, .. }) => Ok(()),
        other => other,
    }
}
