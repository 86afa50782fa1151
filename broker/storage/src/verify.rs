//! Read-only offline verification of a data directory. Checks every checksum in every file that startup or a read would
//! rely on. Problems are listed with file and position. Crash leftovers that startup repairs are listed as notes.

mod in_place;
mod inventory;
mod segment;
mod store;

use crate::{
    OpenError, VerifyDamage, VerifyProgress, VerifyReport,
    segment::layout::{JOURNAL_DIRECTORY, LOGS_DIRECTORY},
};
use cairn_disk::{
    DirectoryError, Disk,
    dir::{CLEAN_SHUTDOWN_FILE, check_small_files},
};
use std::path::{Path, PathBuf};

/// The inputs and findings of one verification.
struct Verification<'a> {
    disk: &'a dyn Disk,
    progress: &'a mut dyn FnMut(VerifyProgress),
    report: VerifyReport,
    bytes_total: u64,
    /// Whether the last shutdown was clean.
    clean: bool,
}

impl Verification<'_> {
    fn damage(&mut self, file: &Path, position: u64, detail: impl Into<String>) {
        let file = file.to_path_buf();
        let detail = detail.into();
        self.report.damage.push(VerifyDamage { file, position, offsets: None, detail });
    }

    fn note(&mut self, note: impl Into<String>) {
        self.report.notes.push(note.into());
    }

    fn read_bytes(&mut self, file: &Path, bytes: u64) {
        self.report.bytes += bytes;
        let bytes_done = self.report.bytes;
        let bytes_total = self.bytes_total.max(self.report.bytes);
        (self.progress)(VerifyProgress { bytes_done, bytes_total, file: file.to_path_buf() });
    }
}

/// Reads the small files of a data directory and every file of every store in it, and lists the problems. Modifies
/// nothing, so it works on a read-only copy.
///
/// # Errors
/// A directory cannot be listed, a file has a newer version, or an I/O error other than corruption occurs.
pub fn verify(
    disk: &dyn Disk,
    data_directory: &Path,
    progress: &mut dyn FnMut(VerifyProgress),
) -> Result<VerifyReport, OpenError> {
    let stores = stores_below(disk, data_directory)?;
    let clean = disk.exists(&data_directory.join(CLEAN_SHUTDOWN_FILE))?;
    let mut verification =
        Verification { disk, progress, report: VerifyReport::default(), bytes_total: 0, clean };
    for error in check_small_files(disk, data_directory) {
        let message = error.to_string();
        verification.report.refuses_start |= prevents_startup(&error);
        match error {
            DirectoryError::Corrupt { file, byte, detail } => verification.damage(&file, byte as u64, detail),
            DirectoryError::NewerFormat { file, .. } => verification.damage(&file, 0, message),
            DirectoryError::Disk(error) => verification.damage(&error.path, 0, message),
            _ => verification.note(message),
        }
    }
    if stores.is_empty() {
        verification.note(format!("{} holds no store", data_directory.display()));
    }
    for store in &stores {
        verification.bytes_total += size_of_directory(disk, store)?;
    }
    for store in &stores {
        store::verify(&mut verification, store)?;
    }
    Ok(verification.report)
}

/// Returns whether this error prevents startup. Startup treats a corrupt clean-shutdown file as absent, and fails on
/// any other problem with the small files.
fn prevents_startup(error: &DirectoryError) -> bool {
    let is_ignored = |file: &Path| file.ends_with(CLEAN_SHUTDOWN_FILE);
    !matches!(error, DirectoryError::Corrupt { file, .. } if is_ignored(file))
}

/// Returns the directory itself if it is a store, and the stores directly below it.
fn stores_below(disk: &dyn Disk, directory: &Path) -> Result<Vec<PathBuf>, OpenError> {
    let is_store = |path: &Path| -> Result<bool, OpenError> {
        Ok(disk.exists(&path.join(LOGS_DIRECTORY))? && disk.exists(&path.join(JOURNAL_DIRECTORY))?)
    };
    let mut stores = Vec::new();
    if is_store(directory)? {
        stores.push(directory.to_path_buf());
    }
    for entry in disk.read_dir(directory)?.into_iter().filter(|entry| entry.is_directory) {
        let path = directory.join(entry.name);
        if is_store(&path)? {
            stores.push(path);
        }
    }
    Ok(stores)
}

/// Returns the total size of all files under a directory, for progress reports.
fn size_of_directory(disk: &dyn Disk, directory: &Path) -> Result<u64, OpenError> {
    use cairn_disk::{Caching, OpenMode};
    let mut bytes = 0;
    for entry in disk.read_dir(directory)? {
        let path = directory.join(entry.name);
        bytes += if entry.is_directory {
            size_of_directory(disk, &path)?
        } else {
            disk.open(&path, OpenMode::Read, Caching::Buffered).and_then(|file| file.len()).unwrap_or(0)
        };
    }
    Ok(bytes)
}
