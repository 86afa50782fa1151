//! Offline verification of the journal. Reads everything that recovery would read, and writes nothing.

use super::Scan;
use crate::OpenError;
use cairn_disk::{Disk, OpenMode};
use std::path::{Path, PathBuf};

/// The result of verifying a journal.
#[derive(Debug)]
pub(crate) struct JournalCheck {
    /// Number of intact frames that no checkpoint covers.
    pub(crate) frames: u64,
    /// Bytes read.
    pub(crate) bytes_read: u64,
    /// The file, position and description of each corruption.
    pub(crate) damage: Vec<(PathBuf, u64, String)>,
    /// A torn write at the end. This is not corruption: recovery discards it.
    pub(crate) torn_tail: Option<String>,
}

/// Checks every journal file that may hold a frame with a sequence of at least `from`, the first one that the
/// checkpoint does not cover. Frames are not applied. Only their checksums, order, padding and content are checked.
///
/// # Errors
/// A disk operation failed, or a newer version wrote a file.
pub(crate) fn check(disk: &dyn Disk, directory: &Path, from: u64) -> Result<JournalCheck, OpenError> {
    let scan = match Scan::read_with(disk, directory, from, OpenMode::Read) {
        Err(OpenError::Damaged { file, position, detail }) => {
            let damage = vec![(file, position, detail)];
            return Ok(JournalCheck { frames: 0, bytes_read: 0, damage, torn_tail: None });
        }
        other => other?,
    };
    let mut damage = scan.minor_damage.clone();
    damage.extend(scan.damage.iter().map(|found| (found.file.clone(), found.position, found.detail.clone())));
    let mut frames = 0;
    let replayed = scan.replay(&mut |_, frame| {
        frames += 1;
        match frame.body {
            super::frame::FrameBody::Append { batch, .. } if !batch.crc_ok() => {
                let at = format!("the batch at offset {} of log {}", batch.header().base_offset, frame.log);
                let detail = format!("{at} does not match its own checksum");
                damage.push((directory.to_path_buf(), 0, detail));
            }
            _ => {}
        }
        Ok(())
    });
    match replayed {
        Err(OpenError::Damaged { file, position, detail }) => damage.push((file, position, detail)),
        other => other?,
    }
    Ok(JournalCheck { frames, bytes_read: scan.bytes_read, damage, torn_tail: scan.torn_tail })
}
