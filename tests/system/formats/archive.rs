//! The data directories of a cluster as one small file: zstd over, for each file, a line `LENGTH BROKER/PATH` and its bytes.

use super::brokers::Brokers;
use anyhow::{Context as _, Result, ensure};
use cairn_tests::tree;
use std::{
    fs,
    path::{Path, PathBuf},
};

/// What the paths of the files in a broker's second directory start with.
const EXTRA: &str = "extra";
/// From level 3 on, this file has the absolute path of the second directory.
const DIRECTORIES: &str = "directories";

/// A file of a data directory.
pub(super) struct StoredFile {
    pub(super) broker: u8,
    /// Relative to the first data directory, or [`EXTRA`] and the path in the second.
    pub(super) path: PathBuf,
    pub(super) bytes: Vec<u8>,
}

/// All files of a cluster whose brokers are stopped.
pub(super) fn cluster_files(cluster: &Brokers) -> Result<Vec<StoredFile>> {
    let mut files = Vec::new();
    for broker in cluster.ids() {
        for (directory, prefix) in cluster.directories(broker)?.iter().zip(["", EXTRA]) {
            for path in tree::files(directory)? {
                let bytes = fs::read(directory.join(&path))?;
                files.push(StoredFile { broker, bytes, path: Path::new(prefix).join(path) });
            }
        }
    }
    Ok(files)
}

pub(super) fn write(cluster: &Brokers, archive: &Path) -> Result<()> {
    let mut files = cluster_files(cluster)?;
    for file in files.iter_mut().filter(|file| file.path == Path::new(DIRECTORIES)) {
        file.bytes = with_extra_path(&file.bytes, Path::new(EXTRA))?;
    }
    pack(&files, archive)
}

/// Returns the file [`DIRECTORIES`] with another path for the second directory, and a matching checksum.
fn with_extra_path(file: &[u8], path: &Path) -> Result<Vec<u8>> {
    let mut text = String::new();
    for line in std::str::from_utf8(file)?.lines() {
        let line = match line.split_once(" = ") {
            Some(("path", _)) => format!("path = {}\n", path.display()),
            Some(("crc32", _)) => {
                let mut checksum = flate2::Crc::new();
                checksum.update(text.as_bytes());
                format!("crc32 = {:08x}\n", checksum.sum())
            }
            _ => format!("{line}\n"),
        };
        text.push_str(&line);
    }
    Ok(text.into_bytes())
}

/// Stores a directory that belongs to no broker.
pub(super) fn write_directory(directory: &Path, archive: &Path) -> Result<()> {
    let load = |path: PathBuf| Ok(StoredFile { broker: 0, bytes: fs::read(directory.join(&path))?, path });
    pack(&tree::files(directory)?.into_iter().map(load).collect::<Result<Vec<_>>>()?, archive)
}

/// Unpacks what [`write_directory`] has stored.
pub(super) fn restore_directory(level: u32, name: &str, directory: &Path) -> Result<()> {
    for StoredFile { path, bytes, .. } in read(level, name)? {
        let file = directory.join(path);
        fs::create_dir_all(file.parent().context("a directory")?)?;
        fs::write(file, bytes)?;
    }
    Ok(())
}

fn pack(files: &[StoredFile], archive: &Path) -> Result<()> {
    let mut packed = Vec::new();
    // The lock file holds only a process id.
    for StoredFile { broker, path, bytes } in files.iter().filter(|file| !file.path.ends_with("lock")) {
        packed.extend(format!("{} {broker}/{}\n", bytes.len(), path.display()).bytes());
        packed.extend(bytes);
    }
    ensure!(
        !contains(&packed, b"cairn-test-"),
        "the files name the temporary directory that they were written in"
    );
    fs::create_dir_all(archive.parent().context("a directory")?)?;
    Ok(fs::write(archive, zstd::encode_all(packed.as_slice(), 19)?)?)
}

/// The files of `fixtures/level-LEVEL/NAME.zst`.
pub(super) fn read(level: u32, name: &str) -> Result<Vec<StoredFile>> {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("fixtures/level-{level}/{name}.zst"));
    let packed = zstd::decode_all(fs::File::open(&archive).with_context(|| name.to_owned())?)?;
    let mut files = Vec::new();
    let mut rest = packed.as_slice();
    while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
        let (length, name) =
            std::str::from_utf8(&rest[..end])?.split_once(' ').context("a length and a name")?;
        let (broker, path) = name.split_once('/').context("a broker and a path")?;
        let (bytes, after) = rest[end + 1..].split_at(length.parse()?);
        files.push(StoredFile { broker: broker.parse()?, path: path.into(), bytes: bytes.to_vec() });
        rest = after;
    }
    Ok(files)
}

/// Unpacks a fixture into the data directories of a cluster that has not been started.
pub(super) fn restore(name: &str, cluster: &Brokers) -> Result<()> {
    for StoredFile { broker, path, bytes } in read(cluster.level, name)? {
        let directories = cluster.directories(broker)?;
        let bytes =
            if path == Path::new(DIRECTORIES) { with_extra_path(&bytes, &directories[1])? } else { bytes };
        let file = match path.strip_prefix(EXTRA) {
            Ok(path) => directories[1].join(path),
            Err(_) => directories[0].join(path),
        };
        fs::create_dir_all(file.parent().context("a directory")?)?;
        fs::write(file, bytes)?;
    }
    Ok(())
}

pub(super) fn contains(bytes: &[u8], needle: &[u8]) -> bool {
    let first = needle[0];
    let starts = bytes.iter().enumerate().filter(|(_, byte)| **byte == first);
    starts.map(|(at, _)| &bytes[at..]).any(|rest| rest.starts_with(needle))
}
