//! Opens the journal for writing. Syncs what recovery accepted, then begins a generation higher than any before in a
//! fresh file, and syncs its header before anything else. This ensures that frames discarded by this recovery are not
//! accepted by the next one.
//!
//! Each startup uses up a file until a checkpoint frees it. If no file is left, startup writes its checkpoint first and
//! reuses one.

use super::{
    Journal, JournalSetup, Scan,
    append_timer::AppendTimer,
    committer::Committer,
    erase,
    file::{RingFile, UnfinishedFile},
    handle::Handle,
    header::{FileHeader, GenerationEnd},
    io_timer::IoTimer,
    leftovers::Leftovers,
    live_file::LiveFile,
    prepare::{CHUNK_BYTES, Preparation},
    queue::Queue,
    ring::{Ring, UsedFile, generation_start},
    shared::Shared,
};
use crate::{
    load::DiskMonitor,
    segment::layout::{TEMPORARY_SUFFIX, journal_file_number},
};
use cairn_base::clock::Monotonic;
use cairn_disk::{Disk, DiskErrorKind, DiskResult};
use parking_lot::Mutex;
use std::{
    collections::VecDeque,
    path::Path,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

/// The ring may take the file system's free space divided by this number.
const FREE_SPACE_DIVISOR: u64 = 8;

impl Journal {
    /// Begins a new generation after what the scan found. If there is no free file and no space for one, the caller
    /// must begin the generation later ([`Journal::has_begun`], [`Journal::begin`]). Nothing is committed until
    /// `start_thread` or `start_stepped` is called.
    ///
    /// # Errors
    /// A disk operation failed. `NoSpace` occurs only if the journal had no file at all: free some space and call
    /// again.
    pub(crate) fn open(setup: JournalSetup, scan: &Scan) -> DiskResult<Journal> {
        let JournalSetup { disk, directory, options, clock, planted, open_segments_max, staged } = setup;
        let mut next_number = clear_directory(&*disk, &directory)?;
        // An earlier startup may have crashed before the names of its new files were durable.
        disk.sync_dir(&directory)?;
        scan.make_durable()?;
        let existing_bytes: u64 =
            scan.live.iter().map(|live| &live.file).chain(&scan.free).map(|file| file.bytes).sum();
        let free_space = disk.free_bytes(&directory)? / FREE_SPACE_DIVISOR;
        let first_bytes = options.file_bytes_first;
        let start_bytes = options.file_bytes_at_start;
        let small_disk_max = (existing_bytes + free_space).max(2 * first_bytes);
        let ring_bytes_max = options.ring_bytes_max.min(small_disk_max);

        let mut free: VecDeque<RingFile> = scan.free.iter().cloned().collect();
        let begun = match free.pop_front() {
            Some(file) => begin_generation(file, scan).map(Some)?,
            None => {
                next_number += 1;
                match create_first_file(&*disk, &directory, next_number - 1, start_bytes, scan) {
                    Err(error) if error.kind == DiskErrorKind::NoSpace && !scan.live.is_empty() => None,
                    created => created.map(Some)?,
                }
            }
        };
        let mut used: VecDeque<UsedFile> = scan.live.iter().map(to_used_file).collect();
        let has_begun = begun.is_some();
        let (current, end) = match begun {
            Some((file, header)) => (file.clone(), generation_start(&file, &header)),
            None => {
                let Some(last) = used.pop_back() else { panic!("a journal without a file") };
                (last.file, GenerationEnd { sequence: scan.next_sequence, ..scan.end })
            }
        };
        let files = scan.live.iter().map(|live| &live.file).chain(&scan.free).chain([&current]);
        let largest = files.map(|file| file.bytes).max().unwrap_or(0);
        // The next file is twice as large as this.
        let last_bytes = if largest > start_bytes { largest } else { largest.max(first_bytes / 2) };
        // This startup, or an earlier one that crashed, may have created the directory without syncing its name.
        if let Some(parent) = directory.parent() {
            disk.sync_dir(parent)?;
        }
        let block_bytes = current.block_bytes();
        let leftovers =
            Leftovers::at_startup(scan.written.iter().cloned(), scan.generation_max, scan.next_sequence);
        let mut ring = Ring::new(used, current, end, free, leftovers);
        ring.erase_at = Some(Monotonic(clock.now().0.saturating_add(erase::DELAY)));
        let committer = Committer::new(&options, open_segments_max, staged)?;
        let shared = Shared {
            disk,
            directory,
            planted,
            monitor: DiskMonitor::new(clock.clone(), options.group_bytes_max),
            clock,
            ring_bytes_max,
            block_bytes,
            committer: Mutex::new(committer),
            queue: Queue::new(end.sequence, ring.append_room(), options.queue_bytes_max),
            options,
            ring: Mutex::new(ring),
            preparation: Mutex::new(Preparation {
                unfinished: None,
                next_number,
                last_bytes,
                chunk_bytes: CHUNK_BYTES,
                bytes_seen: 0,
            }),
            erasing: Mutex::new(Ok(())),
            erase_below: AtomicU64::new(0),
            urgent_below: AtomicU64::new(0),
            erased_below: AtomicU64::new(0),
            listener: Mutex::new(None),
            failure: OnceLock::new(),
            timer: IoTimer::default(),
            appends: AppendTimer::default(),
            bytes_uncovered: AtomicU64::new(0),
            wants_prepare: AtomicBool::new(false),
            has_begun: AtomicBool::new(has_begun),
        };
        shared.publish(&shared.ring.lock());
        Ok(Journal(Arc::new(Handle::new(shared))))
    }

    /// Whether this startup's generation has begun. If not, a checkpoint that covers everything, followed by
    /// [`Journal::recycle`], frees a file for [`Journal::begin`].
    pub(crate) fn has_begun(&self) -> bool {
        self.0.shared.has_begun.load(Ordering::Acquire)
    }

    /// Begins this startup's generation in a file that a checkpoint covers, or in a new one.
    ///
    /// # Errors
    /// As [`Journal::open`]: there is still no free file, and no space for one.
    pub(crate) fn begin(&self, scan: &Scan) -> DiskResult<()> {
        let shared = &self.0.shared;
        assert!(!self.has_begun(), "this startup has already begun its generation");
        let mut preparation = shared.preparation.lock();
        let mut ring = shared.ring.lock();
        let (file, header) = match ring.take_covered() {
            Some(file) => begin_generation(file, scan)?,
            None => {
                let number = preparation.next_number;
                let bytes = shared.options.file_bytes_at_start;
                let created = create_first_file(&*shared.disk, &shared.directory, number, bytes, scan)?;
                preparation.next_number = number + 1;
                created
            }
        };
        ring.begin_first(file, &header);
        shared.publish(&ring);
        shared.has_begun.store(true, Ordering::Release);
        Ok(())
    }
}

fn to_used_file(live: &LiveFile) -> UsedFile {
    UsedFile { file: live.file.clone(), free_at: live.free_at, bytes: live.bytes_used() }
}

fn begin_generation(file: RingFile, scan: &Scan) -> DiskResult<(RingFile, FileHeader)> {
    let header = first_header(scan, file.bytes, file.block_bytes());
    file.begin(&header)?;
    Ok((file, header))
}

fn first_header(scan: &Scan, file_bytes: u64, block_bytes: u64) -> FileHeader {
    FileHeader {
        generation: scan.generation_max + 1,
        file_bytes,
        block_bytes: u32::try_from(block_bytes).unwrap_or(u32::MAX),
        first_sequence: scan.next_sequence,
        predecessor: scan.end,
    }
}

/// Creates a file and begins a generation in it. The zeros and the header are synced before the file gets its name.
fn create_first_file(
    disk: &dyn Disk,
    directory: &Path,
    number: u32,
    bytes: u64,
    scan: &Scan,
) -> DiskResult<(RingFile, FileHeader)> {
    let created = create_file(disk, directory, number, bytes, scan);
    if created.is_err() {
        UnfinishedFile::discard(disk, directory, number);
    }
    created
}

fn create_file(
    disk: &dyn Disk,
    directory: &Path,
    number: u32,
    bytes: u64,
    scan: &Scan,
) -> DiskResult<(RingFile, FileHeader)> {
    let mut unfinished = UnfinishedFile::create(disk, directory, number, bytes)?;
    while unfinished.write_zeros(bytes)? {}
    let header = first_header(scan, unfinished.bytes(), unfinished.block_bytes());
    unfinished.write_header(&header)?;
    Ok((unfinished.finish(disk, directory)?, header))
}

/// Creates the directory, or removes unfinished files from it. Returns a file number above all existing ones.
fn clear_directory(disk: &dyn Disk, directory: &Path) -> DiskResult<u32> {
    if !disk.exists(directory)? {
        disk.create_dir(directory)?;
    }
    let mut next_number = 0;
    for entry in disk.read_dir(directory)? {
        if let Some(number) = journal_file_number(&entry.name) {
            next_number = next_number.max(number + 1);
        } else if entry.name.ends_with(TEMPORARY_SUFFIX) {
            disk.remove_file(&directory.join(&entry.name))?;
        }
    }
    Ok(next_number)
}
