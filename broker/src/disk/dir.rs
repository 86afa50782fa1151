//! A data directory as a value: locked for as long as it lives, known by its `cairn.meta`, never somebody else's. The meta
//! file is durable before anything else is written into the directory.

mod error;
mod small_files;

pub use error::DirectoryError;
pub(super) use small_files::small_files_round_trip;
pub use small_files::{CleanShutdown, DirectoryMeta};

use super::{
    DirectoryLock, Disk, DiskResult, LOCK_FILE, SharedDisk, replace_file, replace_files,
    sealed_text::SealedText,
};
use crate::{
    ids::{BrokerEpoch, BrokerId, ClusterId, DirectoryId},
    levels::FeatureLevel,
};
use small_files::{
    broker_epoch_from, clean_shutdown_from, encode_broker_epoch, encode_clean_shutdown, encode_meta,
    meta_from, read_small,
};
use std::{
    fmt,
    path::{Path, PathBuf},
};

/// The directory's identity.
pub const META_FILE: &str = "cairn.meta";
/// There after a clean shutdown, until a later start has registered the broker.
pub const CLEAN_SHUTDOWN_FILE: &str = "clean-shutdown";
/// The broker's last registration.
pub const BROKER_EPOCH_FILE: &str = "broker-epoch";

/// The newest data-directory format that this build reads. The format of `cairn.meta` is the directory's feature level.
pub const FORMAT: u32 = FeatureLevel::LATEST.get();
/// Names that a directory may hold without being anybody's: a mount point's, and what a first start leaves that was cut
/// short before its meta file stood.
const NOBODYS: &[&str] = &["lost+found", LOCK_FILE, "cairn.meta.tmp"];

/// How the broker before this one ended.
#[derive(Clone, Debug)]
pub enum LastShutdown {
    /// Everything it had was durable.
    Clean(CleanShutdown),
    /// No clean-shutdown file: a crash, or the first start.
    Unclean,
    /// There was a file, but it cannot be believed. Same as unclean, and to be reported.
    Damaged(DirectoryError),
}

/// An open, locked data directory.
pub struct DataDirectory {
    disk: SharedDisk,
    path: PathBuf,
    meta: DirectoryMeta,
    _lock: DirectoryLock,
}

impl fmt::Debug for DataDirectory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DataDirectory")
            .field("path", &self.path)
            .field("meta", &self.meta)
            .finish_non_exhaustive()
    }
}

impl DataDirectory {
    /// Opens a broker's directory and locks it; one that is empty or missing (its parent must exist) is formatted with the
    /// given identity. Whatever is refused is left as it was found.
    ///
    /// # Errors
    /// Another broker uses it, or it is foreign, damaged, newer, another broker's, or the disk's.
    pub fn open_or_create(
        disk: SharedDisk,
        path: &Path,
        broker: BrokerId,
        identity: DirectoryId,
    ) -> Result<Self, DirectoryError> {
        if !disk.exists(path)? {
            disk.create_dir(path)?;
        }
        refuse_foreign(&disk, path)?;
        let lock = disk.lock_dir(path)?;
        let found = read_small(&*disk, path, META_FILE)?
            .map(|text| meta_from(&path.join(META_FILE), text))
            .transpose()?;
        let meta = match found {
            Some(meta) if meta.broker != broker => {
                let directory = path.to_path_buf();
                return Err(DirectoryError::OtherBroker { directory, found: meta.broker, wanted: broker });
            }
            Some(meta) => {
                // The start before this one may have been cut short with its names not yet durable.
                disk.sync_dir(path)?;
                meta
            }
            None => {
                let meta =
                    DirectoryMeta { directory: identity, broker, cluster: None, level: FeatureLevel::FIRST };
                replace_file(&*disk, path, META_FILE, &encode_meta(meta))?;
                meta
            }
        };
        disk.sync_dir(parent_of(path))?;
        Ok(Self { disk, path: path.to_path_buf(), meta, _lock: lock })
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// What its meta file says, except for a level that a [`LevelFile`] has written since.
    pub fn meta(&self) -> DirectoryMeta {
        self.meta
    }

    /// Writes feature levels into `cairn.meta`. Call it after [`Self::write_registration`], which may add the cluster there.
    pub fn level_file(&self) -> LevelFile {
        LevelFile { disk: self.disk.clone(), directory: self.path.clone(), meta: self.meta }
    }

    /// Makes a registration durable: the cluster, where it is new, and the broker's epoch, before the broker acts upon
    /// either. The clean-shutdown file goes: the registration has told of it, and from here on there may be more than it
    /// speaks for.
    ///
    /// # Errors
    /// The directory belongs to another cluster, or the disk's.
    pub fn write_registration(
        &mut self,
        cluster: ClusterId,
        epoch: BrokerEpoch,
    ) -> Result<(), DirectoryError> {
        if let Some(found) = self.meta.cluster.filter(|found| *found != cluster) {
            return Err(DirectoryError::OtherCluster {
                directory: self.path.clone(),
                found,
                wanted: cluster,
            });
        }
        // For good with the sync that the epoch needs. Should it be back after a crash, it names an epoch that is over.
        let clean_file = self.path.join(CLEAN_SHUTDOWN_FILE);
        if self.disk.exists(&clean_file)? {
            self.disk.remove_file(&clean_file)?;
        }
        let epoch_file = encode_broker_epoch(epoch);
        if self.meta.cluster.is_some() {
            return Ok(replace_file(&*self.disk, &self.path, BROKER_EPOCH_FILE, &epoch_file)?);
        }
        let meta = DirectoryMeta { cluster: Some(cluster), ..self.meta };
        let meta_file = encode_meta(meta);
        let files = [(META_FILE, &*meta_file), (BROKER_EPOCH_FILE, &*epoch_file)];
        replace_files(&*self.disk, &self.path, &files)?;
        self.meta = meta;
        Ok(())
    }

    /// Reads the clean-shutdown file. It stays until the registration that tells of it is durable: a start that ends before
    /// that changes no partition, and leaves the next one to say the same.
    ///
    /// # Errors
    /// The disk's. A file of a newer format, too: going on would tell that version that it crashed.
    pub fn last_shutdown(&self) -> Result<LastShutdown, DirectoryError> {
        let file = self.path.join(CLEAN_SHUTDOWN_FILE);
        match read_small(&*self.disk, &self.path, CLEAN_SHUTDOWN_FILE) {
            Ok(None) => Ok(LastShutdown::Unclean),
            Ok(Some(text)) => Ok(match clean_shutdown_from(&file, text) {
                Ok(clean) => LastShutdown::Clean(clean),
                Err(error) => LastShutdown::Damaged(error),
            }),
            Err(error @ DirectoryError::Corrupt { .. }) => Ok(LastShutdown::Damaged(error)),
            Err(error) => Err(error),
        }
    }

    /// Writes the clean-shutdown file: the last thing of all.
    ///
    /// # Errors
    /// The disk's.
    pub fn write_clean_shutdown(&self, clean: &CleanShutdown) -> DiskResult<()> {
        let file = encode_clean_shutdown(clean);
        replace_file(&*self.disk, &self.path, CLEAN_SHUTDOWN_FILE, &file)
    }

    /// The epoch of the broker's last registration that it acted upon; `None` before the first.
    ///
    /// # Errors
    /// The file is damaged or newer, or the disk's.
    pub fn broker_epoch(&self) -> Result<Option<BrokerEpoch>, DirectoryError> {
        let file = self.path.join(BROKER_EPOCH_FILE);
        let text = read_small(&*self.disk, &self.path, BROKER_EPOCH_FILE)?;
        text.map(|text| broker_epoch_from(&file, text)).transpose()
    }
}

/// Records the feature level of an open data directory.
#[derive(Clone)]
pub struct LevelFile {
    disk: SharedDisk,
    directory: PathBuf,
    meta: DirectoryMeta,
}

impl LevelFile {
    /// Durably replaces `cairn.meta` with one of this level. Builds of a lower level then refuse the directory.
    ///
    /// # Errors
    /// The disk's. The file is the old or the new one.
    pub fn write(&self, level: FeatureLevel) -> DiskResult<()> {
        let file = encode_meta(DirectoryMeta { level, ..self.meta });
        replace_file(&*self.disk, &self.directory, META_FILE, &file)
    }
}

/// What is wrong with the small files of a directory that nobody has open, in the order of a start. Changes nothing and
/// takes no lock.
pub fn check_small_files(disk: &dyn Disk, path: &Path) -> Vec<DirectoryError> {
    let check = |name: &str, parse: fn(&Path, SealedText) -> Result<(), DirectoryError>| {
        read_small(disk, path, name)?.map_or(Ok(()), |text| parse(&path.join(name), text))
    };
    let checks = [
        check(META_FILE, |file, text| meta_from(file, text).map(drop)),
        check(CLEAN_SHUTDOWN_FILE, |file, text| clean_shutdown_from(file, text).map(drop)),
        check(BROKER_EPOCH_FILE, |file, text| broker_epoch_from(file, text).map(drop)),
    ];
    checks.into_iter().filter_map(Result::err).collect()
}

fn parent_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        Some(parent) => parent,
        None => path,
    }
}

/// Looks before the lock file is created, so that nothing is left in a directory that is not ours.
fn refuse_foreign(disk: &SharedDisk, path: &Path) -> Result<(), DirectoryError> {
    let entries = disk.read_dir(path)?;
    if entries.iter().any(|entry| entry.name == META_FILE) {
        return Ok(());
    }
    match entries.into_iter().find(|entry| !NOBODYS.contains(&entry.name.as_str())) {
        None => Ok(()),
        Some(entry) => Err(DirectoryError::Foreign { directory: path.to_path_buf(), found: entry.name }),
    }
}

#[cfg(test)]
mod tests;
