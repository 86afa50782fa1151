//! The data directories of a cluster as one small file: zstd over, for each file, a line `LENGTH BROKER/PATH` and its bytes.

use anyhow::{Context as _, Result, ensure};
use cairn_tests::{cluster::Cluster, tree};
use std::{
    fs,
    path::{Path, PathBuf},
};

/// A file of a data directory.
pub(super) struct StoredFile {
    pub(super) broker: u8,
    /// Relative to the data directory.
    pub(super) path: PathBuf,
    pub(super) bytes: Vec<u8>,
}

/// All files of a cluster whose brokers are stopped.
pub(super) fn cluster_files(cluster: &Cluster) -> Result<Vec<StoredFile>> {
    let mut files = Vec::new();
    for broker in cluster.ids() {
        let directory = cluster.data(broker)?;
        for path in tree::files(&directory)? {
            files.push(StoredFile { broker, bytes: fs::read(directory.join(&path))?, path });
        }
    }
    Ok(files)
}

pub(super) fn write(cluster: &Cluster, archive: &Path) -> Result<()> {
    let mut packed = Vec::new();
    // The lock file holds only a process id.
    for StoredFile { broker, path, bytes } in
        cluster_files(cluster)?.iter().filter(|file| !file.path.ends_with("lock"))
    {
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

/// The files of `fixtures/level-1/NAME.zst`.
pub(super) fn read(name: &str) -> Result<Vec<StoredFile>> {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("fixtures/level-1/{name}.zst"));
    let packed = zstd::decode_all(fs::File::open(&archive).with_context(|| name.to_owned())?)?;
    let (mut files, mut rest) = (Vec::new(), packed.as_slice());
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
pub(super) fn restore(name: &str, cluster: &Cluster) -> Result<()> {
    for StoredFile { broker, path, bytes } in read(name)? {
        let file = cluster.data(broker)?.join(path);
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
