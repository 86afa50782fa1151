//! The two files of the timeline. Events are appended to the current file, which replaces the previous one when it is
//! full. A line that is torn or corrupt costs only that event.

use super::{Encoded, Event, FILE_BYTES_MAX};
use cairn_disk::{Caching, DiskErrorKind, DiskResult, OpenMode, SharedDisk, read_file};
use std::path::PathBuf;

pub(super) const CURRENT: &str = "events.jsonl";
pub(super) const PREVIOUS: &str = "events.previous.jsonl";

/// The timeline's files in a data directory. They are open only during a call.
pub(super) struct Files {
    disk: SharedDisk,
    directory: PathBuf,
}

impl Files {
    pub(super) fn new(disk: SharedDisk, directory: PathBuf) -> Self {
        Self { disk, directory }
    }

    /// Returns all readable events, oldest first.
    pub(super) fn load(&self) -> Vec<Event> {
        let mut events = Vec::new();
        for name in [PREVIOUS, CURRENT] {
            match read_file(&*self.disk, &self.directory.join(name), FILE_BYTES_MAX) {
                // After a power failure, a lost page reads as zeros.
                Ok(content) => events.extend(
                    content
                        .split(|byte| matches!(byte, b'\n' | 0))
                        .filter(|line| !line.is_empty())
                        .filter_map(|line| serde_json::from_slice(line).ok()),
                ),
                Err(error) if error.kind == DiskErrorKind::NotFound => {}
                Err(error) => tracing::warn!(%error, "skipping an unreadable file of the event timeline"),
            }
        }
        events
    }

    /// Appends lines durably. Returns how many were stored, and the error that stopped the rest.
    pub(super) fn append(&self, lines: &[Encoded]) -> (usize, DiskResult<()>) {
        let mut written = 0;
        while let Some(rest) = lines.get(written..).filter(|rest| !rest.is_empty()) {
            match self.fill_current(rest) {
                Ok(count) => written += count,
                Err(error) => return (written, Err(error)),
            }
        }
        (written, Ok(()))
    }

    /// Appends the lines that fit in the current file, and returns their number. Rotates the files if none fits.
    fn fill_current(&self, lines: &[Encoded]) -> DiskResult<usize> {
        let path = self.directory.join(CURRENT);
        let is_new = !self.disk.exists(&path)?;
        let mode = if is_new { OpenMode::CreateNew } else { OpenMode::ReadWrite };
        let file = self.disk.open(&path, mode, Caching::Buffered)?;
        let end = file.len()?;
        let mut last = *b"\n";
        if let Some(position) = end.checked_sub(1) {
            file.read_at(position, &mut last)?;
        }
        // Terminate a torn line, so that it does not spoil the next one.
        let mut content = if last == *b"\n" { Vec::new() } else { vec![b'\n'] };
        let room = FILE_BYTES_MAX.saturating_sub(usize::try_from(end).unwrap_or(usize::MAX));
        let mut count = 0;
        for line in lines {
            // An empty file takes any line, so that every rotation makes progress.
            if content.len() + line.len() > room && (end > 0 || count > 0) {
                break;
            }
            content.extend_from_slice(line);
            count += 1;
        }
        if count == 0 {
            return self.disk.rename(&path, &self.directory.join(PREVIOUS)).map(|()| 0);
        }
        let stored = file.write_at(end, &[&content]).and_then(|()| file.sync_data());
        if stored.is_err() {
            // Remove a partial write, whose complete lines the retry would repeat.
            let _ = file.set_len(end);
        } else if is_new {
            // The lines are in the file, so a failure here must not cause a retry.
            let _ = self.disk.sync_dir(&self.directory);
        }
        stored.map(|()| count)
    }
}
