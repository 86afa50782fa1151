//! Computes a store's cache id, which changes when the store may have lost unsynced writes. It combines the
//! mounted file system's id with the last loss that recovery has detected.
//!
//! A lost tail can leave no trace on disk, and a volume that disconnects loses it without a reboot. The broker registers
//! with this id in the field `boot_id`. Unlike a flag, an id need not be cleared afterwards. Without `/sys`, or on file
//! systems other than ext4, XFS and btrfs, only a trace that recovery finds reveals a remount.

use crate::{
    engine::reserve::Reserve,
    journal::Scan,
    segment::{files::SegmentFiles, layout::LOST_WRITES_FILE},
};
use cairn_disk::{DiskErrorKind, DiskResult, read_file, replace_file};

const FILE_BYTES_MAX: usize = 4096;

/// Durably records any loss that the scan has found, and returns the id. Call it before the journal begins a new generation,
/// which hides that loss from the next recovery.
pub(super) fn update(files: &SegmentFiles, reserve: &Reserve, scan: &Scan) -> DiskResult<Option<String>> {
    let disk = &*files.disk;
    if let Some(loss) = &scan.lost_writes {
        reserve.with_space(|| replace_file(disk, &files.path, LOST_WRITES_FILE, loss.as_bytes()))?;
    }
    // The file needs no checksum of its own, because corruption only reports one more possible loss.
    let last_loss = match read_file(disk, &files.path.join(LOST_WRITES_FILE), FILE_BYTES_MAX) {
        Err(error) if error.kind == DiskErrorKind::NotFound => Vec::new(),
        read => read?,
    };
    Ok(disk.mount_id(&files.path).map(|mount| format!("{mount}/{:x}", crc32fast::hash(&last_loss))))
}
