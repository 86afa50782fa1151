//! Opens the data directory in the surroundings that deployments give it: parents that are missing or unreadable, and
//! entries that a file system or a file server has added.

use cairn_base::ids::{BrokerId, DirectoryId};
use cairn_disk::{
    DataDirectory, DirectoryEntry, DirectoryError, Disk, DiskError, DiskErrorKind, DiskResult, Interceptor,
    SharedDisk, intercept,
};
use std::path::{Path, PathBuf, absolute};

/// Visible entries that file servers and desktops add to an otherwise empty directory.
const PLATFORM_ENTRIES: &[&str] = &[
    "#recycle",
    "#snapshot",
    "@eaDir",
    "$RECYCLE.BIN",
    "System Volume Information",
    "Thumbs.db",
    "desktop.ini",
];

/// Creates the missing parents of `path`, then opens or creates the data directory there. A new one may already hold
/// the file `audit_log`.
pub(super) fn open(
    disk: SharedDisk,
    path: &Path,
    broker: BrokerId,
    identity: DirectoryId,
    audit_log: &Path,
) -> Result<DataDirectory, DirectoryError> {
    let disk = intercept(
        disk,
        TolerantDisk { data_directory: path.to_owned(), audit_log: absolute(audit_log).unwrap_or_default() },
    );
    create_parents(&*disk, path)?;
    DataDirectory::open_or_create(disk, path, broker, identity)
}

/// Durably creates the missing ancestors of `path`, outermost first.
fn create_parents(disk: &dyn Disk, path: &Path) -> DiskResult<()> {
    let mut missing = Vec::new();
    for ancestor in path.ancestors().skip(1) {
        if ancestor.file_name().is_none() || disk.exists(ancestor)? {
            break;
        }
        missing.push(ancestor);
    }
    if let Some(unexpanded) = missing.iter().find(|ancestor| is_shell_syntax(ancestor)) {
        return Err(DiskError {
            kind: DiskErrorKind::NotFound,
            operation: "find",
            path: unexpanded.to_path_buf(),
            detail: "the broker does not expand this name; give --data-dir as a full path".into(),
        });
    }
    for directory in missing.into_iter().rev() {
        disk.create_dir(directory)?;
        let parent = directory.parent().filter(|parent| !parent.as_os_str().is_empty());
        disk.sync_dir(parent.unwrap_or(Path::new(".")))?;
        tracing::info!("created {}, a missing parent of the data directory", directory.display());
    }
    Ok(())
}

/// Whether the last component was meant for a shell, such as `~alice` or `$HOME`.
fn is_shell_syntax(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(['~', '$']))
}

/// The disk as [`DataDirectory`] sees it. Listings omit the audit log, and hidden and platform entries, which Cairn
/// never creates or changes. A parent that the broker may not read is not synced.
struct TolerantDisk {
    data_directory: PathBuf,
    /// An absolute path, or empty.
    audit_log: PathBuf,
}

impl Interceptor for TolerantDisk {
    fn read_dir(&self, disk: &dyn Disk, path: &Path) -> DiskResult<Vec<DirectoryEntry>> {
        let mut entries = disk.read_dir(path)?;
        entries
            .retain(|entry| !entry.name.starts_with('.') && !PLATFORM_ENTRIES.contains(&entry.name.as_str()));
        entries.retain(|entry| !absolute(path.join(&entry.name)).is_ok_and(|file| file == self.audit_log));
        Ok(entries)
    }

    fn sync_dir(&self, disk: &dyn Disk, path: &Path) -> DiskResult<()> {
        match disk.sync_dir(path) {
            // `Denied` comes from opening the directory; a failed sync has another kind and is still an error.
            Err(error) if error.kind == DiskErrorKind::Denied && path != self.data_directory => {
                tracing::info!("not syncing a parent of the data directory: {error}");
                Ok(())
            }
            result => result,
        }
    }
}
