//! Opens a store and recovers it. Recovery reads the checkpoint, then reads the journal after it twice (for final
//! deletes, then for all frames), reconciles the directory with the result, and starts a new journal file generation.
//! It removes nothing that a second recovery would need, so it can be interrupted anywhere and restarted.

mod cache_id;
mod deferred;
pub(crate) mod missing;
pub(crate) mod replay;
mod rewrites;
pub(crate) mod salvage;
pub(crate) mod sweep;
pub(crate) mod truncations;

pub(crate) use sweep::quarantine;

use crate::{
    CommitDriver, OpenError, RecoveryReport, StoreFailure, StoreSetup,
    engine::{Engine, EngineParts, LogCore, copy_on_write, reserve::Reserve, torn_writes},
    journal::{Journal, JournalSetup, Scan, commits::Commits, frame::FrameBody},
    options::LogOptions,
    segment::{
        files::SegmentFiles,
        layout::{JOURNAL_DIRECTORY, LOGS_DIRECTORY, LogFile},
    },
    state::{
        LogState,
        checkpoint::{CHECKPOINT_FILE, Checkpoint, LoadedCheckpoint},
    },
};
use cairn_base::ids::{LogId, Offset};
use cairn_disk::{Disk, DiskError, DiskErrorKind, read_file};
use missing::MissingFrames;
use replay::{Replay, rebuild_at_startup};
use rewrites::Rewrites;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};
use sweep::Sweep;
use truncations::PendingRemovals;

/// A snapshot of a million producers is smaller than this.
const SNAPSHOT_BYTES_MAX: usize = 1 << 30;
/// If more journal files than this are partly used, recovery writes a checkpoint itself. Normally the first maintenance run
/// does, but each startup takes a file, and many consecutive runs of the broker may end before maintenance.
const FILES_IN_USE_MAX: u64 = 8;

/// The logs as reconstructed from the checkpoint and the journal.
pub(crate) struct Recovered {
    pub(crate) checkpoint: Checkpoint,
    pub(crate) scan: Scan,
    pub(crate) logs: BTreeMap<LogId, LogState>,
    pub(crate) deleted: BTreeSet<LogId>,
    pub(crate) report: RecoveryReport,
}

/// Opens a store.
pub(crate) fn open(setup: StoreSetup) -> Result<(Arc<Engine>, RecoveryReport), OpenError> {
    let StoreSetup { disk, path, options, clock, driver, listener } = setup;
    make_directories(&*disk, &path)?;
    let reserve = Reserve::open(&disk, &path, options.reserve_bytes)?;
    let files = copy_on_write::prepare(SegmentFiles::new(disk.clone(), &path, &options), &reserve);
    // Refill the reserve while there is space. This startup or the next may need it.
    reserve.restore()?;
    let mut recovered = recover(&files, &reserve, &options, clock.wall_ms())?;
    // Remove files and reuse journal files only after the frames and the checkpoint that allow it are durable. The
    // process that wrote them may have exited before syncing them.
    reserve.with_space(|| recovered.scan.rewrite_unsynced())?;
    recovered.scan.make_durable()?;
    if disk.exists(&path.join(CHECKPOINT_FILE))? {
        disk.sync_dir(&path)?;
    }
    torn_writes::save(&files, &reserve, &recovered.scan.torn_write, clock.wall_ms())?;
    sweep(&files, &reserve, &mut recovered)?;
    let Recovered { checkpoint, scan, logs, deleted, mut report } = recovered;
    report.cache_ids.insert(cache_id::update(&files, &reserve, &scan)?);
    let journal = reserve.with_space(|| {
        let disk = disk.clone();
        let directory = path.join(JOURNAL_DIRECTORY);
        let open_segments_max = options.open_segments_max;
        let options = options.journal.clone();
        let clock = clock.clone();
        let planted = files.planted;
        let staged = Arc::clone(&files.write_buffers.staged);
        let setup = JournalSetup { disk, directory, options, clock, planted, open_segments_max, staged };
        Journal::open(setup, &scan)
    })?;
    if let Some(parent) = path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        disk.sync_dir(parent)?;
    }
    report.logs = logs.len();
    let commits = Arc::new(Commits::new(listener));
    let is_new = journal.next_sequence() == 0;
    let parts = EngineParts { files, options, clock, driver, journal, commits, reserve, checkpoint };
    let engine = Arc::new(Engine::new(parts));
    if report.frames_replayed > 0 {
        engine.work.request_checkpoint();
    }
    engine.forget_deleted_logs(|log| deleted.contains(log) || logs.contains_key(log));
    let next_sequence = engine.journal.next_sequence();
    let ahead = install(&engine, logs, next_sequence);
    if !engine.journal.has_begun() {
        begin_without_space(&engine, &scan)?;
    }
    // If no frame after the checkpoint changed a log, consecutive startups do not use up the ring. A file with a sync
    // marker or a deleted log's frames is released only by a checkpoint that covers those frames.
    let is_damaged = !scan.damage.is_empty();
    let unchanged = report.frames_replayed == 0;
    let full_files = scan.bytes_read / engine.options.journal.file_bytes_max;
    let many_files = scan.files_in_use() as u64 > full_files + FILES_IN_USE_MAX;
    if ahead || is_damaged || many_files || (unchanged && !is_new) {
        // Or a checkpoint covered frames that were lost with the journal's tail. Their sequence numbers will be reused,
        // so no entry may claim to include them.
        let written = engine.write_covering_checkpoint().map_err(open_error)?;
        if (ahead || is_damaged) && !written {
            return Err(OpenError::Disk(no_space_after_salvage(&path)));
        }
    }
    let commits = Arc::clone(&engine.commits);
    match driver {
        CommitDriver::Thread => engine.journal.start_thread(commits)?,
        CommitDriver::Stepped => engine.journal.start_stepped(commits),
    }
    Ok((engine, report))
}

/// The error for a full disk after data for missing frames was recovered. That data is in no journal, so a checkpoint
/// must record it before any further append.
fn no_space_after_salvage(path: &Path) -> DiskError {
    let detail =
        "the journal has lost frames, and there is no space for the checkpoint that makes that good: free some".into();
    DiskError { kind: DiskErrorKind::NoSpace, operation: "recover", path: path.to_path_buf(), detail }
}

/// Starts the journal on a full disk. If no journal file is free, first writes a checkpoint that covers everything
/// recovered, so that the new generation can reuse one of the files.
fn begin_without_space(engine: &Engine, scan: &Scan) -> Result<(), OpenError> {
    let begin = || engine.reserve.with_space(|| engine.journal.begin(scan));
    if !scan.damage.is_empty() {
        // If space allows, start the generation that records what is missing before the checkpoint that covers it.
        match begin() {
            Err(error) if error.kind == DiskErrorKind::NoSpace => {}
            begun => return Ok(begun?),
        }
    }
    engine.write_covering_checkpoint().map_err(open_error)?;
    Ok(begin()?)
}

fn open_error(failure: StoreFailure) -> OpenError {
    OpenError::Disk(DiskError::clone(&failure.cause))
}

/// Creates the store's directories. Their entries become durable once the journal is opened, which always syncs the
/// store's directory, and nothing relies on them earlier. Existing entries need that sync too: the process that created
/// them may have exited before syncing them.
fn make_directories(disk: &dyn Disk, path: &Path) -> Result<(), OpenError> {
    disk.create_dir(path)?;
    disk.create_dir(&path.join(LOGS_DIRECTORY))?;
    Ok(())
}

/// Adds the logs to the tables. Returns whether any log includes frames that the journal lacks.
fn install(engine: &Engine, logs: BTreeMap<LogId, LogState>, next_sequence: u64) -> bool {
    let mut table = engine.logs.write();
    let mut any_ahead = false;
    for (log, mut state) in logs {
        copy_on_write::roll_if_copy_on_write(&engine.files, log, &mut state);
        if state.covers > next_sequence {
            state.covers = next_sequence;
            state.dirty = true;
            any_ahead = true;
        }
        // Recovery only set the flag. `mark_dirty` sets it again and lists the log for the next checkpoint.
        if std::mem::take(&mut state.dirty) {
            engine.mark_dirty(log, &mut state);
        }
        if !state.segments.is_empty() {
            engine.work.record_data_to_scrub(!state.damaged.is_empty());
        }
        engine.insert(&mut table, &LogCore::new(log, state));
    }
    any_ahead
}

/// Establishes the state that every log must have after recovery.
fn finalize_log(state: &mut LogState) {
    state.high_watermark = state.high_watermark.clamp(state.start, state.end);
    if let Some(active) = state.segments.last_mut() {
        // The bytes after the log end are unknown, whether or not frames were replayed.
        active.trim_due = true;
        active.allocated = 0;
    }
}

/// Reads the checkpoint and the journal. Modifies segments only to rewrite the batches of frames.
pub(crate) fn recover(
    files: &SegmentFiles,
    reserve: &Reserve,
    options: &crate::StoreOptions,
    now_ms: i64,
) -> Result<Recovered, OpenError> {
    let mut report = RecoveryReport::default();
    let found = Checkpoint::read(&*files.disk, &files.path)?;
    let checkpoint_missing = found.is_none();
    let LoadedCheckpoint { mut checkpoint, damaged_copy } =
        found.unwrap_or(LoadedCheckpoint { checkpoint: Checkpoint::default(), damaged_copy: None });
    report.problems.extend(damaged_copy.map(|damage| describe_damaged_copy(&files.path, &damage)));
    let mut logs = BTreeMap::new();
    let mut producer_deltas = Vec::new();
    for (log, entry) in &checkpoint.logs {
        let (state, producer_delta) = read_entry(files, *log, entry)?;
        producer_deltas.push((*log, producer_delta));
        logs.insert(*log, state);
    }
    let scan = deferred::scan_journal(files, reserve, &logs, checkpoint.covers)?;
    // Before replay, which writes to segments, so that the operator can still put the checkpoint back.
    if checkpoint_missing {
        check_missing_checkpoint(files, &scan)?;
    }
    let mut deleted: BTreeSet<LogId> = checkpoint.deleted.keys().copied().collect();
    let mut removals = PendingRemovals::default();
    let mut recreated = BTreeMap::new();
    // Collect the removals first. Replay would otherwise recreate deleted files, or look for bytes that a
    // later truncation removed.
    scan.replay(&mut |sequence, frame| {
        match frame.body {
            FrameBody::Delete { .. } => {
                deleted.insert(frame.log);
            }
            // The partition was recreated. The log's previous incarnation does not apply to it.
            FrameBody::Create { .. } if deleted.remove(&frame.log) => {
                removals.forget(frame.log);
                recreated.insert(frame.log, sequence);
            }
            FrameBody::Truncate { end, .. } => removals.record_truncation(frame.log, sequence, end),
            FrameBody::Append { segment_base, batch, .. } => {
                removals.record_batch(frame.log, segment_base, Offset(batch.header().next_offset()));
            }
            FrameBody::LogStart { start, .. } | FrameBody::Reset { start, .. } => {
                removals.record_start(frame.log, start);
            }
            _ => {}
        }
        Ok(())
    })?;
    let is_former =
        |log: &LogId, state: &LogState| recreated.get(log).is_some_and(|from| state.covers <= *from);
    logs.retain(|log, state| !deleted.contains(log) && !is_former(log, state));
    // The id may be in use again before the first pass ends. That pass covers the delete frame, and does not visit the new log.
    checkpoint.logs.retain(|log, _| logs.contains_key(log));
    // Only now, because the files of a deleted log may be gone.
    for (log, delta) in producer_deltas {
        if let Some(state) = logs.get_mut(&log) {
            load_producers(files, log, state, &delta, now_ms, &mut report)?;
        }
    }
    let mut replay = Replay {
        files,
        options,
        reserve,
        now_ms,
        logs,
        deleted,
        recreated,
        removals,
        rewrites: Rewrites::default(),
        frames: 0,
        next_sequence: checkpoint.covers,
        missing: MissingFrames::default(),
        problems: Vec::new(),
    };
    scan.replay(&mut |sequence, frame| replay.apply(sequence, frame))?;
    replay.finish()?;
    if !scan.damage.is_empty() {
        replay.missing.record_tail_gap(scan.next_sequence.saturating_sub(replay.next_sequence));
        replay.salvage_remaining()?;
    }
    let Replay { mut logs, deleted, frames, problems, missing, .. } = replay;
    report.frames_replayed = frames;
    describe_journal(&scan, &missing, &mut report);
    report.problems.extend(problems);
    report.suspect_logs = missing.suspects(&mut logs);
    logs.values_mut().for_each(finalize_log);
    Ok(Recovered { checkpoint, scan, logs, deleted, report })
}

fn describe_damaged_copy(path: &Path, damage: &(u64, String)) -> String {
    let (position, detail) = damage;
    let file = path.join(CHECKPOINT_FILE);
    format!("{} has a damaged copy at byte {position} ({detail}); its other copy is used", file.display())
}

/// Rejects a store without a checkpoint unless its journal is complete from the first frame.
fn check_missing_checkpoint(files: &SegmentFiles, scan: &Scan) -> Result<(), OpenError> {
    if scan.first_sequence.is_none_or(|sequence| sequence == 0) {
        return Ok(());
    }
    Err(OpenError::Damaged {
        file: files.path.join(CHECKPOINT_FILE),
        position: 0,
        detail: "the checkpoint is missing, and the journal begins later than the logs. Nothing was changed: restore this \
                 file, or restore the directory from a replica or a backup"
            .to_string(),
    })
}

fn describe_journal(scan: &Scan, missing: &MissingFrames, report: &mut RecoveryReport) {
    report.journal_bytes_read = scan.bytes_read;
    report.torn_tail = scan.torn_tail.clone();
    for (file, position, detail) in &scan.minor_damage {
        report.problems.push(format!("{} at byte {position}: {detail}", file.display()));
    }
    for damage in &scan.damage {
        report.problems.push(format!(
            "{} is damaged at byte {}: {}",
            damage.file.display(),
            damage.position,
            damage.detail,
        ));
    }
    if missing.any() {
        let frames = missing.frames;
        let found = missing.recovered;
        let more = if missing.uncounted { " or more" } else { "" };
        report.problems.push(format!(
            "corruption in the journal destroyed {frames}{more} synced frames; {found} were recovered from the segments"
        ));
    }
}

/// Loads one log from the checkpoint. Also returns the changes of its producer state since its snapshot.
fn read_entry(files: &SegmentFiles, log: LogId, entry: &[u8]) -> Result<(LogState, Vec<u8>), OpenError> {
    let decoded = LogState::decode(entry, LogOptions::default(), files.index_interval_bytes);
    let (mut state, producer_delta) = decoded.map_err(|error| OpenError::Damaged {
        file: files.path.join(CHECKPOINT_FILE),
        position: 0,
        detail: format!("the entry of log {log} cannot be read though its checksum is right: {error}"),
    })?;
    for hole in state.holes.clone() {
        let mut range = hole.range(files, log);
        // A hole does not store the segment's version, and the scrubber applies a range only to the file that it names.
        if let Some(segment) = state.segment_of_base(hole.segment) {
            range.file = files.file(log, LogFile::Segment(segment.id()));
        }
        state.record_damage(range);
    }
    Ok((state, producer_delta))
}

/// Loads a log's producer snapshot and applies `delta`, or rebuilds the state from the batches.
fn load_producers(
    files: &SegmentFiles,
    log: LogId,
    state: &mut LogState,
    delta: &[u8],
    now_ms: i64,
    report: &mut RecoveryReport,
) -> Result<(), OpenError> {
    let Some(base) = state.snapshot_base else { return Ok(()) };
    let path = files.file(log, LogFile::Producers(base));
    let file = match read_file(&*files.disk, &path, SNAPSHOT_BYTES_MAX) {
        Err(error) if !error.implies_corruption() => return Err(error.into()),
        read => read,
    };
    // A truncation after the checkpoint removes the snapshot.
    let is_missing = matches!(&file, Err(error) if error.kind == DiskErrorKind::NotFound);
    let producers = file
        .map_err(|error| error.to_string())
        .and_then(|content| {
            crate::state::producers::Producers::decode_snapshot(&content, base).map_err(|e| e.to_string())
        })
        .and_then(|mut producers| {
            let mut bytes = crate::decode::Cursor::new(delta);
            producers.decode_onto(&mut bytes).map_err(|error| error.to_string())?;
            bytes.finish().map_err(|error| error.to_string())?;
            Ok(producers)
        });
    match producers {
        Ok(producers) => state.producers = producers,
        Err(problem) => {
            if !is_missing {
                report.problems.push(format!("{}: {problem}; built again from the batches", path.display()));
            }
            state.snapshot_base = None;
            state.producers = {
                let end = state.end;
                rebuild_at_startup(files, log, state, end, now_ms)?
            };
            state.dirty = true;
        }
    }
    Ok(())
}

fn sweep(files: &SegmentFiles, reserve: &Reserve, recovered: &mut Recovered) -> Result<(), OpenError> {
    let mut sweep = Sweep {
        files,
        reserve,
        deleted: &recovered.deleted,
        journal_damaged: !recovered.scan.damage.is_empty(),
        problems: Vec::new(),
    };
    sweep.run(&mut recovered.logs)?;
    recovered.report.problems.append(&mut sweep.problems);
    Ok(())
}
