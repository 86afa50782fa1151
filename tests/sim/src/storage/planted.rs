//! Disk wrappers with planted bugs. Each simulates a store bug that would issue the same disk calls. The checker must
//! detect all of them.

mod stale_frames;

use cairn_disk::{AlignedBuffer, Disk, DiskFile, DiskResult, Interceptor, SharedDisk, intercept};
use std::path::Path;

/// The bug to plant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskPlant {
    /// Syncs of files with this suffix are skipped but reported as successful.
    SkipSync(&'static str),
    /// Syncs of directories whose path contains this string are skipped.
    SkipSyncDir(&'static str),
    /// Before the journal writes a block, the previous block is rewritten in two steps.
    RewriteBlock,
    /// A failed sync is retried, and the retry's success is trusted.
    SyncRetried,
    /// Stale frames from a journal file's previous generation appear to follow the newest frame.
    StaleFramesAccepted,
}

impl DiskPlant {
    /// Wraps a correct disk with this bug.
    pub fn wrap(self, inner: SharedDisk) -> SharedDisk {
        intercept(inner, self)
    }
}

impl Interceptor for DiskPlant {
    fn sync_dir(&self, disk: &dyn Disk, path: &Path) -> DiskResult<()> {
        match *self {
            Self::SkipSyncDir(part) if path.to_string_lossy().contains(part) => Ok(()),
            _ => disk.sync_dir(path),
        }
    }
    fn read_at(&self, file: &dyn DiskFile, position: u64, buffer: &mut [u8]) -> DiskResult<usize> {
        let read = file.read_at(position, buffer)?;
        if *self == Self::StaleFramesAccepted && ends_with(file, ".journal") {
            let bytes = usize::try_from(file.len()?).unwrap_or(0);
            let mut contents = AlignedBuffer::new(bytes)?;
            file.read_at(0, contents.as_mut_slice())?;
            stale_frames::restamp_stale_frames(contents.as_mut_slice());
            let from = usize::try_from(position).unwrap_or(usize::MAX);
            for (to, from) in buffer.iter_mut().take(read).zip(contents.as_slice().iter().skip(from)) {
                *to = *from;
            }
        }
        Ok(read)
    }
    fn write_at(&self, file: &dyn DiskFile, position: u64, parts: &[&[u8]]) -> DiskResult<()> {
        if *self == Self::RewriteBlock && ends_with(file, ".journal") {
            rewrite_block_before(file, position)?;
        }
        file.write_at(position, parts)
    }
    fn sync_data(&self, file: &dyn DiskFile) -> DiskResult<()> {
        match *self {
            Self::SkipSync(suffix) if ends_with(file, suffix) => Ok(()),
            Self::SyncRetried => file.sync_data().or_else(|_| file.sync_data()),
            _ => file.sync_data(),
        }
    }
}

fn ends_with(file: &dyn DiskFile, suffix: &str) -> bool {
    file.path().to_string_lossy().ends_with(suffix)
}

/// Zeroes the block before `position`, then restores it.
fn rewrite_block_before(file: &dyn DiskFile, position: u64) -> DiskResult<()> {
    let block_bytes = file.block_bytes();
    let Some(before) = position.checked_sub(block_bytes as u64).filter(|before| *before > 0) else {
        return Ok(());
    };
    let empty = AlignedBuffer::new(block_bytes)?;
    let mut block = AlignedBuffer::new(block_bytes)?;
    file.read_at(before, block.as_mut_slice())?;
    file.write_at(before, &[empty.as_slice()])?;
    file.write_at(before, &[block.as_slice()])
}
