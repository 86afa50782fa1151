//! Prepares a store on a copy-on-write file system, so that a full disk rejects appends instead of failing a write into
//! allocated blocks. Runs at every startup. Where that cannot be ensured, it logs a warning and the store opens
//! anyway.
//!
//! A file that has data cannot turn copy-on-write off, so older journal files are copied and older segments take no
//! appends. Treating a failed write as a rejection would not do: after a failed sync, the journal's content is unknown.

use super::reserve::Reserve;
use crate::{
    segment::{
        files::SegmentFiles,
        layout::{JOURNAL_DIRECTORY, LOGS_DIRECTORY, TEMPORARY_SUFFIX, journal_file_number},
    },
    state::LogState,
};
use cairn_base::ids::LogId;
use cairn_disk::{Caching, CopyOnWrite, Disk, DiskResult, OpenMode};
use std::path::Path;

/// Bytes of a journal file that are copied at a time.
const CHUNK_BYTES: usize = 1 << 20;

/// Turns copy-on-write off for the store's new files and for its journal. Call it before recovery opens any file.
pub(crate) fn prepare(mut files: SegmentFiles, reserve: &Reserve) -> SegmentFiles {
    let disk = &*files.disk;
    let store = files.path.as_path();
    let journal = store.join(JOURNAL_DIRECTORY);
    match disable_in_directories(disk, store) {
        Ok(CopyOnWrite::Never) => {}
        Ok(CopyOnWrite::Disabled) => {
            files.may_have_copy_on_write = true;
            if let Err(error) = convert_journal(disk, &journal, reserve) {
                warn(
                    store,
                    &format!("the journal stays copy-on-write until a later startup can copy it: {error}"),
                );
            }
        }
        Ok(CopyOnWrite::Always(name)) => {
            warn(
                store,
                &format!("{name} is a copy-on-write file system and cannot reserve space for overwrites"),
            );
        }
        Err(error) => warn(store, &error.to_string()),
    }
    if disk.shares_blocks(&journal) {
        warn(
            store,
            "the journal shares blocks with a snapshot or a reflink copy, so overwriting it needs space",
        );
    }
    files
}

fn warn(store: &Path, cause: &str) {
    let store = store.display();
    tracing::warn!(
        "{cause}. If the disk fills up, {store} may be fenced until the broker restarts: keep space free"
    );
}

/// New files and directories inherit the mode. A directory that an older version created, or an operator restored, lacks it.
fn disable_in_directories(disk: &dyn Disk, store: &Path) -> DiskResult<CopyOnWrite> {
    let mode = disk.disable_copy_on_write(store)?;
    if mode != CopyOnWrite::Disabled {
        return Ok(mode);
    }
    let journal = store.join(JOURNAL_DIRECTORY);
    let logs = store.join(LOGS_DIRECTORY);
    if disk.exists(&journal)? {
        disk.disable_copy_on_write(&journal)?;
    }
    disk.disable_copy_on_write(&logs)?;
    for log in disk.read_dir(&logs)?.iter().filter(|entry| entry.is_directory) {
        disk.disable_copy_on_write(&logs.join(&log.name))?;
    }
    Ok(mode)
}

/// Replaces each copy-on-write journal file with a copy that is not. An existing file cannot change its mode.
fn convert_journal(disk: &dyn Disk, journal: &Path, reserve: &Reserve) -> DiskResult<()> {
    if !disk.exists(journal)? {
        return Ok(());
    }
    for entry in disk.read_dir(journal)? {
        if entry.name.ends_with(TEMPORARY_SUFFIX) {
            // It may be copy-on-write itself, and must not become a copy's file.
            disk.remove_file(&journal.join(&entry.name))?;
        }
    }
    for entry in disk.read_dir(journal)? {
        if journal_file_number(&entry.name).is_some() && disk.is_copy_on_write(&journal.join(&entry.name)) {
            reserve.with_space(|| replace_with_copy(disk, journal, &entry.name))?;
        }
    }
    Ok(())
}

/// Both files have the same bytes, so a crash at any point leaves a valid journal. The next startup removes a leftover copy.
fn replace_with_copy(disk: &dyn Disk, journal: &Path, name: &str) -> DiskResult<()> {
    let file = journal.join(name);
    let copy = journal.join(format!("{name}{TEMPORARY_SUFFIX}"));
    let replaced = copy_file(disk, &file, &copy).and_then(|()| disk.rename(&copy, &file));
    if replaced.is_err()
        && let Err(error) = disk.remove_file(&copy)
    {
        tracing::debug!(%error, "an unfinished copy of a journal file is left behind");
    }
    replaced?;
    tracing::info!(file = %file.display(), "replaced a copy-on-write journal file");
    disk.sync_dir(journal)
}

fn copy_file(disk: &dyn Disk, from: &Path, to: &Path) -> DiskResult<()> {
    let source = disk.open(from, OpenMode::Read, Caching::Buffered)?;
    let target = disk.open(to, OpenMode::CreateOrTruncate, Caching::Buffered)?;
    target.allocate(0, source.len()?)?;
    let mut chunk = vec![0; CHUNK_BYTES];
    let mut position = 0;
    loop {
        let bytes = source.read_at(position, &mut chunk)?;
        if bytes == 0 {
            break;
        }
        target.write_at(position, &[chunk.get(..bytes).unwrap_or_default()])?;
        position += bytes as u64;
    }
    target.sync_data()?;
    // The journal reads and writes it directly.
    target.release(0, position);
    Ok(())
}

/// Makes the next append begin a new segment if the active one is copy-on-write. Segments are too large to copy at startup.
pub(crate) fn roll_if_copy_on_write(files: &SegmentFiles, log: LogId, state: &mut LogState) {
    let Some(active) = state.segments.last().filter(|active| active.bytes > 0) else { return };
    state.roll_due |=
        files.may_have_copy_on_write && files.disk.is_copy_on_write(&files.file(log, active.name()));
}
