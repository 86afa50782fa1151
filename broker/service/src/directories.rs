//! The usage and the condition of the broker's data directories.

use cairn_base::ids::DirectoryId;
use cairn_disk::{DiskError, DiskErrorKind, SharedDisk, dir::META_FILE};
use cairn_replication::{DiskLoad, Replicas};
use std::{fmt, path::PathBuf};

/// Below this much free space the broker warns.
const FREE_BYTES_LOW: u64 = 1 << 30;
/// A disk that is busy with less than both of these rates is slow or shared with another program, but not saturated.
const SATURATED_BYTES_PER_SECOND_MIN: u64 = 1 << 20;
const SATURATED_OPERATIONS_PER_SECOND_MIN: u64 = 100;

/// Describes a data directory for status reports.
#[derive(Clone)]
pub struct DirectoryInfo {
    /// The directory id.
    pub id: DirectoryId,
    /// The directory's path.
    pub path: PathBuf,
    /// The file system that holds the directory.
    pub disk: SharedDisk,
}

impl fmt::Debug for DirectoryInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DirectoryInfo").field("path", &self.path).finish_non_exhaustive()
    }
}

impl DirectoryInfo {
    /// Space left on its file system, if that responds.
    pub fn free_bytes(&self) -> Option<u64> {
        self.disk.free_bytes(&self.path).ok()
    }

    /// Whether the directory was deleted, emptied or unmounted. Writes to its open files still succeed, but are lost.
    fn is_missing(&self) -> bool {
        matches!(self.disk.exists(&self.path.join(META_FILE)), Ok(false))
    }

    fn missing_problem(&self) -> Option<String> {
        self.is_missing().then(|| {
            format!("the data directory {} was deleted or unmounted: restore it if you can, and restart the broker", self.path.display())
        })
    }

    /// Returns the size of the directory's file system, or `None` if it cannot be read.
    pub fn total_bytes(&self) -> Option<u64> {
        self.disk.total_bytes(&self.path).ok()
    }
}

/// All data directories of a broker.
#[derive(Clone, Debug)]
pub struct Directories {
    /// The directory that also holds the metadata.
    pub first: DirectoryInfo,
    /// The others, in the configured order.
    pub extra: Vec<DirectoryInfo>,
}

/// The current state of a data directory.
#[derive(Clone, Debug)]
pub struct DirectoryUsage {
    /// The directory.
    pub directory: DirectoryInfo,
    /// Why the directory rejects appends, if it does.
    pub failure: Option<String>,
    /// Space left on its file system.
    pub free_bytes: u64,
    /// Bytes of its logs.
    pub log_bytes: u64,
}

impl Directories {
    /// Returns every data directory, starting with the first.
    pub fn all(&self) -> impl Iterator<Item = &DirectoryInfo> {
        std::iter::once(&self.first).chain(&self.extra)
    }

    /// Queries the file systems, and visits every log.
    pub fn usage(&self, replicas: &Replicas) -> Vec<DirectoryUsage> {
        let directories = self.all().zip(replicas.directories());
        directories
            .map(|(directory, status)| DirectoryUsage {
                directory: directory.clone(),
                failure: status.failure.or_else(|| directory.missing_problem()),
                free_bytes: directory.free_bytes().unwrap_or(0),
                log_bytes: status.log_bytes,
            })
            .collect()
    }

    /// Returns each directory's path and recent load, for all reports to operators. Never waits for a disk.
    pub(crate) fn loads(&self, replicas: &Replicas) -> Vec<(String, DiskLoad)> {
        let paths = self.all().map(|directory| directory.path.display().to_string());
        paths.zip(replicas.disk_loads().into_iter().map(without_light_saturation)).collect()
    }

    /// The paths of the directories whose files are gone. Queries the file systems.
    pub(crate) fn missing(&self) -> Vec<PathBuf> {
        self.all()
            .filter(|directory| directory.is_missing())
            .map(|directory| directory.path.clone())
            .collect()
    }

    /// Fences each missing directory, so that the broker stops acknowledging records that a restart would lose.
    pub(crate) fn fail_missing(&self, replicas: &Replicas) {
        for (position, directory) in self.all().enumerate().filter(|(_, directory)| directory.is_missing()) {
            let cause = DiskError {
                kind: DiskErrorKind::NotFound,
                operation: "find",
                path: directory.path.join(META_FILE),
                detail: "the directory was deleted or unmounted".into(),
            };
            replicas.fail_directory(position, cause);
        }
    }

    /// Returns the directory with the least free space, and that space. It stands for the broker in alerts and forecasts.
    pub(crate) fn fullest(&self) -> (&DirectoryInfo, u64) {
        let measured = self.all().filter_map(|directory| Some((directory, directory.free_bytes()?)));
        measured.min_by_key(|(_, free_bytes)| *free_bytes).unwrap_or((&self.first, 0))
    }
}

fn without_light_saturation(load: DiskLoad) -> DiskLoad {
    let is_heavy = load.bytes_per_second >= SATURATED_BYTES_PER_SECOND_MIN
        || load.operations_per_second >= SATURATED_OPERATIONS_PER_SECOND_MIN;
    DiskLoad { saturated_by: load.saturated_by.filter(|_| is_heavy), ..load }
}

impl DirectoryUsage {
    /// What is wrong with the directory, and what to do.
    pub(super) fn problems(&self) -> impl Iterator<Item = String> {
        let free_bytes = self.free_bytes;
        let path = self.directory.path.display();
        let low = (free_bytes < FREE_BYTES_LOW && (self.failure.is_none() || free_bytes > 0)).then(|| {
            format!("only {free_bytes} bytes are free in {path}: free space there, or lower retention.bytes of the largest topics (local.retention.bytes if they are tiered)")
        });
        self.failure.clone().into_iter().chain(low)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_replication::DiskLimit;

    #[test]
    fn busy_disk_with_a_light_load_is_not_saturated() {
        let saturated_by = Some(DiskLimit::Operations);
        let light = DiskLoad {
            busy_percent: 100,
            bytes_per_second: 200_000,
            operations_per_second: 20,
            saturated_by,
            ..DiskLoad::default()
        };
        assert_eq!(without_light_saturation(light), DiskLoad { saturated_by: None, ..light });
        for heavy in [
            DiskLoad { bytes_per_second: 1 << 20, ..light },
            DiskLoad { operations_per_second: 100, ..light },
        ] {
            assert_eq!(without_light_saturation(heavy), heavy);
        }
    }
}
