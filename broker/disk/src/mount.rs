//! Identifies the mounted instance of a file system.
//!
//! ext4, XFS and btrfs each create a directory in `/sys/fs` when they mount a volume, and remove it with the last unmount. Sysfs
//! gives every new directory the next inode number, which is the same in all namespaces. The kernel's own mount ids do not
//! serve, because each start of a container changes them.

use crate::{
    copy_on_write::{BTRFS, file_system, open},
    map::btrfs_uuid,
};
use rustix::fs::{fstat, major, minor, readlink, stat};
use std::{fs::File, io::read_to_string, path::Path};

/// See [`Disk::mount_id`](crate::Disk::mount_id).
pub(crate) fn identify(directory: &Path) -> Option<String> {
    let boot = read_to_string(open(Path::new("/proc/sys/kernel/random/boot_id")).ok()?).ok()?;
    let instance = sysfs_inode(&open(directory).ok()?).unwrap_or(0);
    Some(format!("{}/{instance}", boot.trim()))
}

fn sysfs_inode(directory: &File) -> Option<u64> {
    let inode = |driver: &str, name: &str| Some(stat(format!("/sys/fs/{driver}/{name}")).ok()?.st_ino);
    if file_system(directory) == Some(BTRFS) {
        return inode("btrfs", &btrfs_uuid(directory)?.to_string());
    }
    let device = fstat(directory).ok()?.st_dev;
    let link = readlink(format!("/sys/dev/block/{}:{}", major(device), minor(device)), Vec::new()).ok()?;
    let name = link.to_str().ok()?.rsplit('/').next()?;
    inode("ext4", name).or_else(|| inode("xfs", name))
}
