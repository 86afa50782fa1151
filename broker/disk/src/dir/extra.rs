//! Opens a broker's data directories and compares them with its [`DirectoryRecord`]. Nothing is written to the path of a
//! missing directory, because that path may be the mount point of an unmounted disk.

use super::{
    DIRECTORIES_FILE, DataDirectory, DirectoryError, DirectoryMeta, DirectoryRecord, META_FILE,
    record::{Remembered, recorded_path},
    small_files::read_meta,
};
use crate::{Disk, DiskErrorKind, DiskResult};
use cairn_base::ids::{BrokerEpoch, ClusterId};
use cairn_values::text::{operand_with, shell_word};
use std::path::{Path, PathBuf};

/// Where a data directory has the partitions' store.
pub const PARTITIONS_DIRECTORY: &str = "data";

/// A data directory after the first. It holds only partitions.
#[derive(Debug)]
pub struct ExtraDirectory {
    /// The configured path.
    pub path: PathBuf,
    /// The locked directory with its last broker epoch, or why it cannot be used.
    pub opened: Result<(DataDirectory, Option<BrokerEpoch>), String>,
    /// Whether its logs may lack records that the broker has acknowledged: it is an old copy, or was declared lost.
    pub is_outdated: bool,
    remembered: Option<Remembered>,
}

/// Why a broker must not start with these directories.
#[derive(Debug, thiserror::Error)]
pub enum DirectoriesError {
    /// The directory at this path cannot be used.
    #[error("{1}")]
    Directory(PathBuf, DirectoryError),
    /// The directories do not fit each other or the record.
    #[error("{0}")]
    Mismatch(String),
}

/// The meta file at a configured path, before anything is opened.
type Found = Result<Option<DirectoryMeta>, DirectoryError>;

/// Opens the first directory and the extra ones with `open`, which locks a directory and formats it if it is empty.
///
/// # Errors
/// The first directory cannot be used, or an extra one points to a wrong configuration rather than a failed disk.
pub fn open_directories(
    disk: &dyn Disk,
    first_path: &Path,
    paths: &[PathBuf],
    mut open: impl FnMut(&Path) -> Result<DataDirectory, DirectoryError>,
) -> Result<(DataDirectory, Vec<ExtraDirectory>), DirectoriesError> {
    let found: Vec<_> = paths.iter().map(|path| (path.as_path(), read_meta(disk, path))).collect();
    reject_missing_first(disk, first_path, &found)?;
    let first_error = |error| DirectoriesError::Directory(first_path.to_owned(), error);
    let first = open(first_path).map_err(first_error)?;
    let first_epoch = first.broker_epoch().map_err(first_error)?;
    check_identities(first.meta().cluster, &found)?;
    let entries = match DirectoryRecord::read(disk, first_path).map_err(first_error)? {
        Some(record) => record.entries,
        None => first_epoch.map(|epoch| presumed_entries(&found, epoch)).unwrap_or_default(),
    };
    let entries = assign(entries, &found).map_err(|unlisted| {
        DirectoriesError::Mismatch(format!(
            "this broker has used the data directory {}, which is not in --extra-data-dirs: add it again. {}",
            unlisted.display(),
            advice_if_lost(first_path, &unlisted)
        ))
    })?;
    let mut extra = Vec::new();
    for ((path, meta), remembered) in found.into_iter().zip(entries) {
        let is_absent = remembered.as_ref().is_some_and(|entry| meta.is_ok() && !is_at(entry, path, &meta));
        let opened = if is_absent && remembered.as_ref().is_some_and(|entry| entry.id.is_none()) {
            Err(format!(
                "{} holds no data directory, but an earlier release may have stored replicas there: mount the disk and \
                 restart the broker, or declare the directory lost if the disk is new",
                path.display()
            ))
        } else if is_absent {
            Err(format!(
                "{} does not hold the data directory that this broker used there, so its replicas are offline: mount \
                 the disk and restart the broker",
                path.display()
            ))
        } else {
            let opened = meta.and_then(|_| open(path));
            match opened.and_then(|directory| directory.broker_epoch().map(|epoch| (directory, epoch))) {
                Ok(opened) => Ok(opened),
                Err(error) if is_disk_failure(&error, remembered.is_some()) => {
                    Err(format!("cannot open {}: {error}", path.display()))
                }
                Err(error) => return Err(DirectoriesError::Directory(path.to_owned(), error)),
            }
        };
        let opened = opened.map_err(|problem| match &remembered {
            Some(entry) => format!("{problem}. {}", advice_if_lost(first_path, &entry.path)),
            None => problem,
        });
        let expected = remembered.as_ref().map_or(first_epoch, |entry| Some(entry.epoch));
        let is_outdated = opened.as_ref().is_ok_and(|(_, epoch)| *epoch < expected);
        extra.push(ExtraDirectory { path: path.to_owned(), opened, is_outdated, remembered });
    }
    Ok((first, extra))
}

impl ExtraDirectory {
    /// Whether the broker has used the directory, and no operator has declared it lost since.
    pub fn is_remembered(&self) -> bool {
        self.remembered.is_some()
    }

    /// Durably records that the directory is in use in `epoch`. Does nothing if it is not open.
    ///
    /// # Errors
    /// As [`DataDirectory::write_registration`].
    pub fn write_registration(
        &mut self,
        cluster: ClusterId,
        epoch: BrokerEpoch,
    ) -> Result<(), DirectoryError> {
        let Ok((directory, _)) = &mut self.opened else { return Ok(()) };
        directory.write_registration(cluster, epoch)?;
        let path = recorded_path(&self.path);
        let id = Some(directory.meta().directory);
        self.remembered = Some(Remembered { path, id, epoch });
        Ok(())
    }
}

impl DataDirectory {
    /// Writes the record of the extra directories, after their registrations. An empty record shows at a later startup
    /// that an empty directory is a new disk.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn remember(&self, extra: &[ExtraDirectory], epoch: BrokerEpoch) -> DiskResult<()> {
        let entries = extra.iter().filter_map(|extra| extra.remembered.clone()).collect();
        DirectoryRecord { epoch, entries }.write(&*self.disk, &self.path)
    }
}

/// Returns the sentence that explains to an operator how to give up a directory.
pub fn advice_if_lost(first: &Path, lost: &Path) -> String {
    format!(
        "If the directory is lost, run `cairn cluster declare-lost {}` while the broker is stopped",
        operand_with(&lost.to_string_lossy(), &format!("--data-dir {}", shell_word(first.display())))
    )
}

fn meta_of(found: &Found) -> Option<DirectoryMeta> {
    found.as_ref().ok().copied().flatten()
}

fn is_at(entry: &Remembered, path: &Path, found: &Found) -> bool {
    meta_of(found).is_some_and(|meta| entry.matches(path, meta.directory))
}

/// An empty first directory beside a used extra one is an unmounted disk, unless an operator has left a record in it.
fn reject_missing_first(
    disk: &dyn Disk,
    first: &Path,
    found: &[(&Path, Found)],
) -> Result<(), DirectoriesError> {
    let used = found.iter().find(|(_, meta)| meta_of(meta).is_some_and(|meta| meta.cluster.is_some()));
    let Some((used, _)) = used else { return Ok(()) };
    let has = |name| {
        disk.exists(&first.join(name))
            .map_err(|error| DirectoriesError::Directory(first.to_owned(), error.into()))
    };
    if has(META_FILE)? || has(DIRECTORIES_FILE)? {
        return Ok(());
    }
    Err(DirectoriesError::Mismatch(format!(
        "{} holds no data directory, although a broker has used {}: mount the disk of --data-dir. {}",
        first.display(),
        used.display(),
        advice_if_lost(first, first)
    )))
}

/// Rejects copies, and directories of other clusters. Clusters use the same log ids, so this must precede recovery.
fn check_identities(
    mut cluster: Option<ClusterId>,
    found: &[(&Path, Found)],
) -> Result<(), DirectoriesError> {
    let mut seen = Vec::new();
    for (path, meta) in found.iter().filter_map(|(path, meta)| Some((*path, meta_of(meta)?))) {
        if let Some((found, wanted)) = meta.cluster.zip(cluster).filter(|(one, other)| one != other) {
            let error = DirectoryError::OtherCluster { directory: path.to_owned(), found, wanted };
            return Err(DirectoriesError::Directory(path.to_owned(), error));
        }
        if seen.contains(&meta.directory) {
            return Err(DirectoriesError::Mismatch(format!(
                "{} has the id of another directory, so one is a copy: remove the copy from --extra-data-dirs",
                path.display()
            )));
        }
        seen.push(meta.directory);
        cluster = cluster.or(meta.cluster);
    }
    Ok(())
}

/// Infers the record of a broker that an earlier release has run. A directory may hold replicas if it was used, is
/// unreadable, or is empty, as the mount point of an unmounted disk is.
fn presumed_entries(found: &[(&Path, Found)], epoch: BrokerEpoch) -> Vec<Remembered> {
    let may_hold_replicas = |meta: &Found| match meta {
        Ok(meta) => meta.is_none_or(|meta| meta.cluster.is_some()),
        Err(error) => is_disk_failure(error, false),
    };
    let entry = |(path, meta): &(&Path, Found)| Remembered {
        path: recorded_path(path),
        id: meta_of(meta).map(|meta| meta.directory),
        epoch,
    };
    found.iter().filter(|(_, meta)| may_hold_replicas(meta)).map(entry).collect()
}

/// Returns the entry of each configured path. Ids take precedence over paths, so that a disk may move to another mount
/// point. Fails with the path of an entry that is left over.
fn assign(
    mut entries: Vec<Remembered>,
    found: &[(&Path, Found)],
) -> Result<Vec<Option<Remembered>>, PathBuf> {
    let mut take = |is_wanted: &dyn Fn(&Remembered) -> bool| {
        let position = entries.iter().position(is_wanted)?;
        Some(entries.remove(position))
    };
    let mut assigned: Vec<_> =
        found.iter().map(|(path, meta)| take(&|entry| is_at(entry, path, meta))).collect();
    for (slot, (path, _)) in assigned.iter_mut().zip(found).filter(|(slot, _)| slot.is_none()) {
        *slot = take(&|entry| entry.path == recorded_path(path));
    }
    entries.pop().map_or(Ok(assigned), |entry| Err(entry.path))
}

fn is_disk_failure(error: &DirectoryError, was_in_use: bool) -> bool {
    match error {
        // A file system turns read-only after I/O errors.
        DirectoryError::Disk(error) if error.kind == DiskErrorKind::Denied => was_in_use,
        DirectoryError::Disk(error) => matches!(error.kind, DiskErrorKind::Failed | DiskErrorKind::NoSpace),
        DirectoryError::Corrupt { .. } => true,
        _ => false,
    }
}
