//! Helpers for data directories: list, copy, unpack and verify them, and flip single bits.

use anyhow::{Context as _, ensure};
use cairn_broker::{
    disk::OsDisk,
    storage::{VerifyReport, verify},
};
use std::{
    fs::{self, File},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

/// Returns the sorted relative paths of all files under a directory.
///
/// # Errors
/// A directory cannot be listed.
pub fn files(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    let mut directories = vec![directory.to_owned()];
    while let Some(next) = directories.pop() {
        for entry in fs::read_dir(&next).with_context(|| next.display().to_string())? {
            let path = entry?.path();
            if path.is_dir() {
                directories.push(path);
            } else {
                found.push(path.strip_prefix(directory)?.to_owned());
            }
        }
    }
    found.sort();
    Ok(found)
}

/// Checks every checksum of a stopped broker's data directory.
///
/// # Errors
/// The path is not a readable data directory.
pub fn verify_directory(directory: &Path) -> anyhow::Result<VerifyReport> {
    Ok(verify(&*OsDisk::shared(), directory, &mut |_| {})?)
}

/// Copies a directory recursively, including empty directories.
///
/// # Errors
/// An entry cannot be copied.
pub fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

/// Unpacks a `.tar.gz` file into a directory.
///
/// # Errors
/// The file is not such an archive, or an entry cannot be written.
pub fn unpack(archive: &Path, to: &Path) -> anyhow::Result<()> {
    Ok(tar::Archive::new(flate2::read::GzDecoder::new(File::open(archive)?)).unpack(to)?)
}

/// Flips one bit of a file. Repeating the call restores the bit.
///
/// # Errors
/// The file has no such byte.
pub fn flip_bit(file: &Path, position: u64, bit: u32) -> anyhow::Result<()> {
    let opened = File::options().read(true).write(true).open(file)?;
    let mut byte = [0];
    let read = opened.read_at(&mut byte, position)?;
    ensure!(read == 1, "{} has no byte {position}", file.display());
    let flipped = byte.map(|byte| byte ^ 1_u8.rotate_left(bit));
    opened.write_all_at(&flipped, position)?;
    Ok(())
}

/// Returns the length of a file without its trailing zeros.
///
/// # Errors
/// The file cannot be read.
pub fn live_bytes(file: &Path) -> anyhow::Result<u64> {
    let bytes = fs::read(file)?;
    let live = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    Ok(u64::try_from(live)?)
}
