//! `cairn verify --data-dir`: reads all data directories of a broker and lists corruption by file and position. It modifies nothing.

use super::args::VerifyArgs;
use crate::support::{
    failure::Failure,
    output::Output,
    progress::Progress,
    table::{self, Align, Table},
};
use cairn_disk::{
    Disk, DiskErrorKind, OsDisk,
    dir::{DirectoryRecord, Located, META_FILE},
};
use cairn_quorum::{DamagedFile, METADATA_DIRECTORY};
use cairn_storage::{OpenError, VerifyDamage, VerifyReport};
use serde_json::{Value, json};
use std::{
    fmt::Write,
    path::{Path, PathBuf},
};

/// The finding for a remembered directory that is not at its path.
const MISSING: &str = "the data directory is missing, unreadable or outdated";

/// Verifies the directories and prints the findings. Fails if it finds corruption.
pub(crate) fn run(args: &VerifyArgs, output: Output) -> Result<(), Failure> {
    let disk = OsDisk::shared();
    let Some(directory) = args.data_dir.as_deref() else {
        return Err(Failure::usage("specify the data directory with --data-dir DIR"));
    };
    let mut report = lock_and_verify(&*disk, directory)?;
    // The report already lists a record that cannot be read.
    let Located { present, missing } = DirectoryRecord::locate(&*disk, directory, &args.extra_data_dirs)
        .unwrap_or_else(|_| Located { present: args.extra_data_dirs.clone(), missing: Vec::new() });
    for extra in present {
        add_extra(&mut report, &extra, lock_and_verify(&*disk, &extra)?);
    }
    let damage = |file| VerifyDamage { file, position: 0, offsets: None, detail: MISSING.into() };
    report.damage.extend(missing.iter().cloned().map(damage));
    output.print(&report_json(&report), || report_text(&report))?;
    match report.damage.len() {
        0 => Ok(()),
        damaged => Err(Failure::failed(format!(
            "corruption found in '{}' (locations: {damaged})",
            directory.display()
        ))
        .advise(advice_for(&report, &missing))
        .detail("damaged", damaged)),
    }
}

fn lock_and_verify(disk: &dyn Disk, directory: &Path) -> Result<VerifyReport, Failure> {
    require_data_directory(disk, directory)?;
    let _lock = match disk.lock_dir(directory) {
        Ok(lock) => Some(lock),
        Err(error) if error.kind == DiskErrorKind::Locked => {
            return Err(Failure::failed(format!("a broker is using '{}'", directory.display()))
                .advise("stop the broker first, or verify a copy of the directory"));
        }
        // A broker needs write access, so it cannot be using a directory that is not writable.
        Err(_) => None,
    };
    verify_directory(disk, directory)
}

/// Adds the findings of an extra directory. A broker starts without one that it cannot open.
fn add_extra(report: &mut VerifyReport, path: &Path, extra: VerifyReport) {
    report.logs += extra.logs;
    report.files += extra.files;
    report.batches += extra.batches;
    report.journal_frames += extra.journal_frames;
    report.bytes += extra.bytes;
    report.damage.extend(extra.damage);
    let state = if extra.refuses_start { ", which a broker cannot open" } else { "" };
    report.notes.push(format!("includes the data directory {}{state}", path.display()));
    report.notes.extend(extra.notes);
}

fn advice_for(report: &VerifyReport, missing_directories: &[PathBuf]) -> &'static str {
    match report.refuses_start {
        true => "a broker refuses to start on this directory until it is repaired; no files were modified",
        false if !missing_directories.is_empty() => {
            "mount the missing directory, or give its path in --extra-data-dirs; no files were modified"
        }
        false if report.damage.iter().any(|damage| damage.offsets.is_some()) => {
            "the broker returns an error for the corrupt offsets and serves all others; no files were modified"
        }
        false => {
            "no record is known to be corrupt: at startup the broker restores or rebuilds the affected data, and reports any logs that may still be incomplete; no files were modified"
        }
    }
}

pub(crate) fn require_data_directory(disk: &dyn Disk, directory: &Path) -> Result<(), Failure> {
    match disk.exists(&directory.join(META_FILE)) {
        Ok(true) => Ok(()),
        Ok(false) => Err(Failure::failed(format!(
            "'{}' is not a Cairn data directory: it has no {META_FILE}",
            directory.display()
        ))
        .advise(
            "specify the directory that the broker was started with (--data-dir, by default ./cairn-data)",
        )),
        Err(error) => Err(Failure::failed(error.to_string())),
    }
}

fn verify_directory(disk: &dyn Disk, directory: &Path) -> Result<VerifyReport, Failure> {
    let progress = Progress::bytes(Some(0));
    let verified = cairn_storage::verify(disk, directory, &mut |at| {
        progress.set(at.bytes_done, at.bytes_total);
        let file = at.file.strip_prefix(directory).unwrap_or(&at.file);
        progress.message(file.display().to_string());
    });
    let mut report = verified.map_err(|error| {
        let failure = Failure::failed(error.to_string());
        match &error {
            OpenError::Damaged { file, position, .. } => {
                failure.detail("file", file.display().to_string()).detail("position", *position)
            }
            _ => failure,
        }
    })?;
    let metadata_report = cairn_quorum::verify(disk, &directory.join(METADATA_DIRECTORY));
    report.refuses_start |= metadata_report.prevents_start;
    report.refuses_start |= report.suspect_stores.iter().any(|store| store.ends_with(METADATA_DIRECTORY));
    let damage = |DamagedFile { file, detail }| VerifyDamage { file, position: 0, offsets: None, detail };
    report.damage.extend(metadata_report.problems.into_iter().map(damage));
    Ok(report)
}

fn report_json(report: &VerifyReport) -> Value {
    let damage = report.damage.iter().map(|damage| {
        json!({
            "file": damage.file.display().to_string(),
            "position": damage.position,
            "offsets": damage.offsets.map(|(from, to)| [from.0, to.0]),
            "detail": damage.detail,
        })
    });
    json!({
        "logs": report.logs,
        "files": report.files,
        "batches": report.batches,
        "journal_frames": report.journal_frames,
        "bytes": report.bytes,
        "damage": damage.collect::<Vec<_>>(),
        "notes": report.notes,
        "refuses_start": report.refuses_start,
    })
}

fn report_text(report: &VerifyReport) -> String {
    let mut text = format!(
        "read {} files, {}: {} logs, {} batches, {} journal frames\n",
        report.files,
        table::bytes(report.bytes),
        report.logs,
        report.batches,
        report.journal_frames
    );
    for note in &report.notes {
        // Writing into a String cannot fail.
        let _ = writeln!(text, "note: {}", table::printable(note));
    }
    if report.damage.is_empty() {
        text.push_str("no corruption found\n");
        return text;
    }
    let columns = [
        ("FILE", Align::Left),
        ("POSITION", Align::Right),
        ("OFFSETS", Align::Left),
        ("PROBLEM", Align::Left),
    ];
    let mut damaged = Table::new(&columns);
    for damage in &report.damage {
        let offsets = damage.offsets.map_or_else(|| "-".into(), |(from, to)| format!("{}..{}", from.0, to.0));
        let file = damage.file.display().to_string();
        damaged.row([file, damage.position.to_string(), offsets, damage.detail.clone()]);
    }
    text.push('\n');
    text + &damaged.render()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::output::OutputFormat;
    use cairn_base::ids::Offset;
    use cairn_disk::replace_file;
    use cairn_storage::VerifyDamage;

    fn damaged() -> VerifyReport {
        let damage = VerifyDamage {
            file: "data/logs/1/00000000000000000000.log".into(),
            position: 4096,
            offsets: Some((Offset(10), Offset(20))),
            detail: "checksum".into(),
        };
        VerifyReport { logs: 1, files: 2, bytes: 2048, damage: vec![damage], ..VerifyReport::default() }
    }

    #[test]
    fn corruption_is_listed_with_file_position_and_offsets() {
        let text = report_text(&damaged());
        assert!(text.contains("00000000000000000000.log      4096  10..20   checksum\n"), "{text}");
        let value = report_json(&damaged());
        assert_eq!(value["damage"][0]["position"], 4096);
        assert_eq!(value["damage"][0]["offsets"][1], 20);
        assert!(report_text(&VerifyReport::default()).ends_with("no corruption found\n"));
    }

    #[test]
    fn corrupt_metadata_snapshot_is_reported_without_offsets() {
        let directory = tempfile::tempdir().unwrap();
        let disk = OsDisk::shared();
        let metadata = directory.path().join(METADATA_DIRECTORY);
        disk.create_dir(&metadata).unwrap();
        replace_file(&*disk, &metadata, "snapshot", b"nonsense").unwrap();
        let report = verify_directory(&*disk, directory.path()).unwrap();
        let files: Vec<_> = report.damage.iter().map(|damage| damage.file.clone()).collect();
        assert_eq!(files, [metadata.join("snapshot")]);
        assert!(!advice_for(&report, &[]).contains("offsets"), "{}", advice_for(&report, &[]));
        assert!(advice_for(&damaged(), &[]).contains("offsets"), "{}", advice_for(&damaged(), &[]));
    }

    #[test]
    fn non_cairn_directory_is_rejected_and_left_unchanged() {
        let directory = tempfile::tempdir().unwrap();
        let args = VerifyArgs {
            data_dir: Some(directory.path().to_owned()),
            extra_data_dirs: Vec::new(),
            running: None,
        };
        let failure = run(&args, Output::new(OutputFormat::Json)).unwrap_err();
        assert!(failure.message.contains(META_FILE), "{}", failure.message);
        assert_eq!(OsDisk::shared().read_dir(directory.path()).unwrap(), []);
    }

    #[test]
    fn missing_directory_gets_the_advice_to_mount_it() {
        assert!(advice_for(&damaged(), &["disk-2".into()]).starts_with("mount the missing directory"));
    }
}
