//! The `clock` file, in which a broker remembers the time across a restart.

use super::{
    CLOCK_FILE, DataDirectory, DirectoryError, META_FILE,
    small_files::{Lines, read_small_file},
};
use crate::{
    DiskResult, SharedDisk,
    checksummed_text::{self, ChecksummedText},
    replace_file,
};
use cairn_base::ages::Correction;
use std::path::{Path, PathBuf};

/// The file's format at every feature level. Builds below level 5 ignore the file.
const FORMAT: u32 = 1;

/// The content of the `clock` file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SavedClock {
    /// The wall time when the broker wrote the file.
    pub wall_ms: i64,
    /// The latest time that was then known to have passed.
    pub confirmed_ms: i64,
    /// A jump of the clock that the broker had not accepted yet.
    pub jump: Option<PendingJump>,
    /// Corrections for stored timestamps, oldest first.
    pub corrections: Vec<Correction>,
}

/// A jump of the clock that a broker accepts after a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PendingJump {
    /// The part of the jump that is not confirmed yet, which is negative for a backward jump.
    pub by_ms: i64,
    /// The remaining wait, in the broker's running time.
    pub wait_ms: i64,
}

/// Reads and writes the `clock` file of an open data directory.
#[derive(Clone)]
pub struct ClockFile {
    disk: SharedDisk,
    directory: PathBuf,
}

impl ClockFile {
    /// Returns the file of this directory.
    pub fn of(directory: &DataDirectory) -> Self {
        Self { disk: directory.disk.clone(), directory: directory.path.clone() }
    }

    /// Returns `None` if the file does not exist.
    ///
    /// # Errors
    /// Fails on a disk error, or if the file is corrupt or has a newer format.
    pub fn read(&self) -> Result<Option<SavedClock>, DirectoryError> {
        let text = read_small_file(&*self.disk, &self.directory, CLOCK_FILE)?;
        text.map(|text| parse(&self.directory.join(CLOCK_FILE), text)).transpose()
    }

    /// Durably replaces the file.
    ///
    /// # Errors
    /// Fails on a disk error. The file then has either its old or its new content.
    pub fn write(&self, saved: &SavedClock) -> DiskResult<()> {
        // In an emptied or unmounted directory, the next startup would reject the file as foreign.
        if !self.disk.exists(&self.directory.join(META_FILE))? {
            return Ok(());
        }
        replace_file(&*self.disk, &self.directory, CLOCK_FILE, &encode(saved))
    }
}

fn encode(saved: &SavedClock) -> Vec<u8> {
    let mut lines = vec![("wall-ms", saved.wall_ms), ("confirmed-ms", saved.confirmed_ms)];
    if let Some(jump) = saved.jump {
        lines.extend([("jump-ms", jump.by_ms), ("wait-ms", jump.wait_ms)]);
    }
    for Correction { from_ms, to_ms, lag_ms } in saved.corrections.iter().copied() {
        lines.extend([("from-ms", from_ms), ("to-ms", to_ms), ("lag-ms", lag_ms)]);
    }
    let lines: Vec<_> = lines.into_iter().map(|(name, value)| (name, value.to_string())).collect();
    checksummed_text::encode(CLOCK_FILE, FORMAT, &lines)
}

pub(super) fn parse(file: &Path, text: ChecksummedText) -> Result<SavedClock, DirectoryError> {
    let mut lines = Lines::new(file, text);
    let mut saved = SavedClock {
        wall_ms: lines.required("wall-ms")?,
        confirmed_ms: lines.required("confirmed-ms")?,
        ..SavedClock::default()
    };
    if let Some(by_ms) = lines.optional("jump-ms")? {
        saved.jump = Some(PendingJump { by_ms, wait_ms: lines.required("wait-ms")? });
    }
    while let Some(from_ms) = lines.optional("from-ms")? {
        let to_ms = lines.required("to-ms")?;
        saved.corrections.push(Correction { from_ms, to_ms, lag_ms: lines.required("lag-ms")? });
    }
    lines.expect_end()?;
    Ok(saved)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_survives_a_round_trip() {
        let full = SavedClock {
            wall_ms: 7,
            confirmed_ms: 1,
            jump: Some(PendingJump { by_ms: -2, wait_ms: 3 }),
            corrections: vec![Correction { from_ms: 4, to_ms: 5, lag_ms: 6 }; 2],
        };
        for saved in [SavedClock::default(), full] {
            let text = checksummed_text::decode(CLOCK_FILE, &encode(&saved)).unwrap();
            assert_eq!(parse(Path::new(CLOCK_FILE), text).unwrap(), saved);
        }
    }
}
