//! The data directories after the first. They hold only partitions, and the broker starts without one whose disk has failed.

use super::{StartError, data_directory};
use cairn_base::ids::{BrokerEpoch, DirectoryId};
use cairn_disk::{DataDirectory, DirectoryError, DiskErrorKind, SharedDisk, dir::META_FILE};
use cairn_quorum::METADATA_DIRECTORY;
use cairn_replication::ExtraStore;
use std::{path::PathBuf, sync::Arc};
use uuid::Uuid;

/// Where a data directory has the partitions' store.
pub(super) const PARTITIONS_DIRECTORY: &str = "data";

/// One of the directories in `extra-data-dirs`.
pub(super) struct ExtraDirectory {
    pub(super) path: PathBuf,
    /// The locked directory with its last broker epoch, or why it cannot be used.
    pub(super) opened: Result<(DataDirectory, Option<BrokerEpoch>), String>,
}

impl ExtraDirectory {
    pub(super) fn store(&self) -> ExtraStore {
        let last_epoch = self.opened.as_ref().map(|(_, epoch)| *epoch).map_err(Clone::clone);
        ExtraStore { path: self.path.join(PARTITIONS_DIRECTORY), last_epoch }
    }
}

/// Opens or creates the directories. Fails if one of them points to a wrong configuration rather than a failed disk.
pub(super) fn open(
    disk: &SharedDisk,
    first: &DataDirectory,
    paths: Vec<PathBuf>,
) -> Result<Vec<ExtraDirectory>, StartError> {
    let mut cluster = first.meta().cluster;
    let open_one = |path: PathBuf| {
        let read = || {
            let identity = DirectoryId(Uuid::new_v4());
            let directory = data_directory::open(Arc::clone(disk), &path, first.meta().broker, identity)?;
            let has_metadata = disk.exists(&path.join(METADATA_DIRECTORY))?;
            Ok((directory.broker_epoch()?, has_metadata, directory))
        };
        let opened = match read() {
            Ok((_, true, _)) => {
                let advice = "it belongs in --data-dir, not in --extra-data-dirs";
                return Err(StartError::Cluster(format!(
                    "{} holds a broker's metadata: {advice}",
                    path.display()
                )));
            }
            Ok((epoch, false, directory)) => {
                // Different clusters use the same log ids, so this check must precede recovery.
                if let Some((found, wanted)) =
                    directory.meta().cluster.zip(cluster).filter(|(one, other)| one != other)
                {
                    return Err(StartError::Directory(DirectoryError::OtherCluster {
                        directory: path,
                        found,
                        wanted,
                    }));
                }
                cluster = cluster.or(directory.meta().cluster);
                Ok((directory, epoch))
            }
            Err(error) if is_disk_failure(&error, || disk.exists(&path.join(META_FILE)).unwrap_or(false)) => {
                Err(format!("cannot open {}: {error}", path.display()))
            }
            Err(error) => return Err(StartError::directory(path, error)),
        };
        Ok(ExtraDirectory { path, opened })
    };
    paths.into_iter().map(open_one).collect()
}

fn is_disk_failure(error: &DirectoryError, was_in_use: impl Fn() -> bool) -> bool {
    match error {
        // A file system turns read-only after I/O errors.
        DirectoryError::Disk(error) if error.kind == DiskErrorKind::Denied => was_in_use(),
        DirectoryError::Disk(error) => matches!(error.kind, DiskErrorKind::Failed | DiskErrorKind::NoSpace),
        DirectoryError::Corrupt { .. } => true,
        _ => false,
    }
}
