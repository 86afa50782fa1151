//! Keeps the [torn writes](crate::journal::torn) that recovery discards in quarantine, so that an operator can extract their records.
//!
//! A file has the journal's bytes, followed by the batches that its frames left in their segments. It mixes the records of many
//! logs, which may be deleted later. It therefore stays for a day at most, and only until a topic is deleted or a key is erased.

use super::reserve::Reserve;
use crate::{
    journal::{
        frame::{Frame, FrameBody},
        torn::{TORN_BYTES_MAX, TornWrite},
    },
    segment::{
        files::SegmentFiles,
        layout::{QUARANTINE_DIRECTORY, SegmentId, TEMPORARY_SUFFIX, torn_write_name, torn_write_time},
    },
};
use cairn_base::clock::{Clock, Monotonic};
use cairn_disk::{DiskErrorKind, DiskResult, OpenMode, replace_file};
use parking_lot::Mutex;
use std::time::Duration;

const FILES_MAX: usize = 4;
const KEEP_FOR: Duration = Duration::from_secs(24 * 60 * 60);
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// Saves a torn write durably, unless the disk is full. Call it before recovery removes a segment or begins a generation.
pub(crate) fn save(files: &SegmentFiles, reserve: &Reserve, torn: &TornWrite, now_ms: i64) -> DiskResult<()> {
    if torn.bytes.iter().all(|byte| *byte == 0) || !reserve.allows_allocation()? {
        return Ok(());
    }
    let mut content = torn.bytes.to_vec();
    for frame in &torn.frames {
        let room = TORN_BYTES_MAX.saturating_sub(content.len());
        content.extend(batch_in_place(files, frame, room).unwrap_or_default());
    }
    let disk = &*files.disk;
    let quarantine = files.path.join(QUARANTINE_DIRECTORY);
    let name = torn_write_name(now_ms);
    let write = || {
        disk.create_dir(&quarantine)?;
        disk.sync_dir(&files.path)?;
        remove_all_but(files, FILES_MAX - 1, |_| true)?;
        replace_file(disk, &quarantine, &name, &content)
    };
    match write() {
        Ok(()) => {
            tracing::info!(file = %quarantine.join(name).display(), "saved the journal's unfinished end for a day")
        }
        Err(error) if error.kind == DiskErrorKind::NoSpace => {
            tracing::info!(%error, "cannot save the journal's unfinished end");
            if let Err(error) = disk.remove_file(&quarantine.join(format!("{name}{TEMPORARY_SUFFIX}"))) {
                tracing::debug!(%error, "cannot remove an incomplete file from quarantine");
            }
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Reads up to `bytes_max` of the batch of an in-place frame. The frame may be corrupt, so a failure is no error.
fn batch_in_place(files: &SegmentFiles, frame: &Frame, bytes_max: usize) -> Option<Vec<u8>> {
    let FrameBody::InPlace { segment_base, position, header, .. } = frame.body else { return None };
    let file = files.open_unshared(frame.log, SegmentId::original(segment_base), OpenMode::Read).ok()?;
    let mut batch = vec![0; header.total_bytes().min(bytes_max)];
    let read = file.read_at(position, &mut batch).ok()?;
    batch.truncate(read);
    Some(batch)
}

/// Keeps the newest `count` files whose time `is_kept`, and removes the others. Returns the time of the oldest that remains.
fn remove_all_but(
    files: &SegmentFiles,
    count: usize,
    is_kept: impl Fn(i64) -> bool,
) -> DiskResult<Option<i64>> {
    let disk = &*files.disk;
    let quarantine = files.path.join(QUARANTINE_DIRECTORY);
    if !disk.exists(&quarantine)? {
        return Ok(None);
    }
    let entries = disk.read_dir(&quarantine)?.into_iter();
    let mut saved: Vec<_> =
        entries.filter_map(|entry| Some((torn_write_time(&entry.name)?, entry.name))).collect();
    saved.sort();
    let mut kept = Vec::new();
    for (saved_ms, name) in saved.into_iter().rev() {
        if kept.len() < count && is_kept(saved_ms) {
            kept.push(saved_ms);
        } else {
            disk.remove_file(&quarantine.join(name))?;
            disk.sync_dir(&quarantine)?;
        }
    }
    Ok(kept.pop())
}

/// When to remove a store's torn writes.
#[derive(Default)]
pub(crate) struct TornWrites(Mutex<Expiry>);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Expiry {
    /// Quarantine has not been listed since startup.
    #[default]
    Unknown,
    /// The oldest file expires then.
    At(Monotonic),
    /// A topic was deleted, or a key was erased.
    All,
    /// There are no files.
    Never,
}

impl TornWrites {
    /// Makes the next maintenance round remove all files, because they may hold deleted records.
    pub(crate) fn expire_all(&self) {
        let mut expiry = self.0.lock();
        if *expiry != Expiry::Never {
            *expiry = Expiry::All;
        }
    }

    /// Removes the expired files. Returns the time until the next call.
    pub(crate) fn remove_expired(&self, files: &SegmentFiles, clock: &dyn Clock) -> Option<Duration> {
        let now = clock.now();
        let before = *self.0.lock();
        match before {
            Expiry::Never => return None,
            Expiry::At(at) if now < at => return Some(at.since(now)),
            Expiry::Unknown | Expiry::At(_) | Expiry::All => {}
        }
        // A time in the future counts as an age too, so that a wrong clock cannot keep a file indefinitely.
        let time_left = |saved_ms: i64| {
            KEEP_FOR.saturating_sub(Duration::from_millis(clock.wall_ms().abs_diff(saved_ms)))
        };
        let count = if before == Expiry::All { 0 } else { FILES_MAX };
        let wait = match remove_all_but(files, count, |saved_ms| !time_left(saved_ms).is_zero()) {
            Ok(oldest) => oldest.map(time_left),
            Err(error) => {
                tracing::debug!(%error, "cannot remove an expired torn write from quarantine, will retry");
                return Some(RETRY_AFTER);
            }
        };
        let mut expiry = self.0.lock();
        // A topic may have been deleted meanwhile.
        if *expiry == before {
            *expiry = wait.map_or(Expiry::Never, |wait| Expiry::At(Monotonic(now.0.saturating_add(wait))));
        }
        wait
    }
}
