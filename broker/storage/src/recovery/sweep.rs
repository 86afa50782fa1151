//! Compares a store's directory with the recovered logs at startup. A recognized file that no log uses is removed,
//! because a durable frame made it obsolete. A missing file that a log uses is corruption. Anything else is moved to
//! quarantine and kept.

use crate::{
    DamagedRange,
    engine::reserve::Reserve,
    segment::{
        files::SegmentFiles,
        layout::{LOGS_DIRECTORY, LogFile, QUARANTINE_DIRECTORY, TEMPORARY_SUFFIX, log_of_directory},
    },
    state::LogState,
};
use cairn_base::ids::{LogId, Offset};
use cairn_disk::DiskResult;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

/// The inputs of a sweep, and the problems it found.
pub(crate) struct Sweep<'a> {
    pub(crate) files: &'a SegmentFiles,
    pub(crate) reserve: &'a Reserve,
    /// Logs that are deleted, by a durable frame or by the checkpoint.
    pub(crate) deleted: &'a BTreeSet<LogId>,
    /// Whether the journal is corrupt. If so, segments that no log lists may hold the lost data, and are quarantined
    /// instead of removed.
    pub(crate) journal_damaged: bool,
    pub(crate) problems: Vec<String>,
}

impl Sweep<'_> {
    /// Checks every entry of the `logs` directory.
    pub(crate) fn run(&mut self, logs: &mut BTreeMap<LogId, LogState>) -> DiskResult<()> {
        let directory = self.files.path.join(LOGS_DIRECTORY);
        let mut removed = false;
        for entry in self.files.disk.read_dir(&directory)? {
            let log = log_of_directory(&entry.name).filter(|_| entry.is_directory);
            match log {
                Some(log) if self.deleted.contains(&log) => {
                    self.files.remove_log(log)?;
                    removed = true;
                }
                Some(log) if logs.contains_key(&log) => {
                    if let Some(state) = logs.get_mut(&log) {
                        self.sweep_log(log, state)?;
                    }
                }
                _ => self.quarantine(&directory, &entry.name, "it belongs to no known log")?,
            }
        }
        if removed {
            self.files.disk.sync_dir(&directory)?;
        }
        for (log, state) in logs.iter_mut().filter(|(_, state)| !state.has_directory) {
            self.record_missing_segments(*log, state, &BTreeSet::new());
        }
        Ok(())
    }

    fn sweep_log(&mut self, sweep_log: LogId, state: &mut LogState) -> DiskResult<()> {
        state.has_directory = true;
        state.snapshots.clear();
        let directory = self.files.directory(sweep_log);
        let mut segments = BTreeSet::new();
        let mut removed = false;
        for entry in self.files.disk.read_dir(&directory)? {
            let mut is_version = false;
            let known = match LogFile::parse(&entry.name).filter(|_| !entry.is_directory) {
                Some(LogFile::Segment(id)) => {
                    let known = state.segment_of_base(id.base).is_some_and(|found| found.id() == id);
                    // The journal records only version 0, so data lost from it cannot be in a file of another version.
                    is_version |= !known && id.version > 0;
                    known && segments.insert(id.base)
                }
                Some(LogFile::Index(id)) => state
                    .segment_of_base(id.base)
                    .is_some_and(|found| found.id() == id && found.index_on_disk > 0),
                Some(LogFile::Producers(end)) => {
                    let known = end <= state.end;
                    if known {
                        state.snapshots.push(end);
                    }
                    known
                }
                None if entry.name.ends_with(TEMPORARY_SUFFIX) => false,
                None => {
                    self.quarantine(&directory, &entry.name, "its name is not a valid log file name")?;
                    continue;
                }
            };
            if !known && self.journal_damaged && !is_version && entry.name.ends_with(".log") {
                self.quarantine(
                    &directory,
                    &entry.name,
                    "the journal is damaged and the log does not list this segment",
                )?;
            } else if !known {
                self.files.disk.remove_file(&directory.join(&entry.name))?;
                removed = true;
            }
        }
        if removed {
            // A stale snapshot must not reappear after a crash, when the log may have grown past its offset.
            self.files.disk.sync_dir(&directory)?;
        }
        state.snapshots.sort();
        self.record_missing_segments(sweep_log, state, &segments);
        Ok(())
    }

    /// Records as corrupt the segments that the log lists but whose files are missing.
    fn record_missing_segments(&mut self, log: LogId, state: &mut LogState, found: &BTreeSet<Offset>) {
        let missing: Vec<_> = state
            .segments
            .iter()
            .filter(|segment| !found.contains(&segment.base))
            .map(|segment| (segment.base, segment.end, self.files.file(log, segment.name())))
            .collect();
        for (from, to, file) in missing {
            let detail = "the segment is missing".to_string();
            self.problems.push(format!("{}: {detail}: offsets {from} to {to} of log {log}", file.display()));
            state.record_damage(DamagedRange { from, to, file, position: 0, detail });
        }
        // If the active segment's file is missing, the next append starts a new segment.
        state.roll_due |= state.segments.last().is_some_and(|active| !found.contains(&active.base));
    }

    fn quarantine(&mut self, directory: &Path, name: &str, reason: &str) -> DiskResult<()> {
        self.problems.push(quarantine(self.files, self.reserve, directory, name, reason)?);
        Ok(())
    }
}

/// Moves a file or directory to quarantine, under a name that includes its original path. Returns a message for operators.
pub(crate) fn quarantine(
    files: &SegmentFiles,
    reserve: &Reserve,
    directory: &Path,
    name: &str,
    reason: &str,
) -> DiskResult<String> {
    let quarantine = files.path.join(QUARANTINE_DIRECTORY);
    reserve.with_space(|| files.disk.create_dir(&quarantine))?;
    // Before the move, or a power failure could lose the quarantine with all its files. An existing one needs the sync
    // too, because the process that created it may have exited first.
    files.disk.sync_dir(&files.path)?;
    let within = directory.strip_prefix(&files.path).unwrap_or(directory);
    let flat: Vec<_> = within.iter().map(|part| part.to_string_lossy().into_owned()).collect();
    let flat = format!("{}-{name}", flat.join("-"));
    let mut target = quarantine.join(&flat);
    let mut copy = 1_u32;
    while files.disk.exists(&target)? {
        target = quarantine.join(format!("{flat}.{copy}"));
        copy += 1;
    }
    let from = directory.join(name);
    files.disk.rename(&from, &target)?;
    // The new name first, or a power failure could leave the file in neither directory.
    files.disk.sync_dir(&quarantine)?;
    files.disk.sync_dir(directory)?;
    Ok(format!("{} was moved to {}: {reason}", from.display(), target.display()))
}
