//! An in-memory disk that guarantees exactly the crash contract of [`cairn_disk`]. Power loss
//! ([`FaultyDisk::crash`]) keeps or loses each unsynced page, length and directory entry independently. One seed
//! determines all behaviour.
//!
//! Invariants:
//! * Every crash image contains the data that a successful sync covered. None contains data that was never written.
//! * A write to a byte range with a live slice panics, because a reader would see its bytes change.
//! * Every call is numbered, so a test can fail any call or inspect the disk after each one.

mod crash;
mod directory;
mod disk;
mod faults;
mod file;
mod inode;

pub use crash::CrashPolicy;
pub use faults::{Call, Fault, FaultKind, Observer, Operation};

use cairn_disk::{Disk, DiskError, DiskErrorKind, DiskResult, SharedDisk};
use directory::{Directory, Node};
use inode::Inode;
use parking_lot::Mutex;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Arc,
};

/// The unit of data that power loss keeps or loses.
pub const PAGE_BYTES: usize = 4096;

/// The simulated disk. Clones share their state.
#[derive(Clone)]
pub struct FaultyDisk(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    observer: Mutex<Option<Arc<dyn Observer>>>,
}

struct State {
    inodes: BTreeMap<u64, Inode>,
    /// The root is number 0.
    directories: Vec<Directory>,
    next_inode: u64,
    next_entry_change: u64,
    calls: u64,
    /// Number of mutating calls, including syncs.
    mutations: u64,
    fault: Option<Fault>,
    passthrough: bool,
    capacity_bytes: Option<u64>,
    locked: BTreeSet<PathBuf>,
    random: ChaCha8Rng,
}

impl FaultyDisk {
    /// An empty disk without faults; the root directory exists.
    pub fn new(seed: u64) -> Self {
        Self::of(State {
            inodes: BTreeMap::new(),
            directories: vec![Directory::default()],
            next_inode: 0,
            next_entry_change: 0,
            calls: 0,
            mutations: 0,
            fault: None,
            passthrough: false,
            capacity_bytes: None,
            locked: BTreeSet::new(),
            random: ChaCha8Rng::seed_from_u64(seed),
        })
    }

    fn of(state: State) -> Self {
        Self(Arc::new(Shared { state: Mutex::new(state), observer: Mutex::new(None) }))
    }

    /// Returns this disk as the trait object that the broker uses.
    pub fn shared(&self) -> SharedDisk {
        Arc::new(self.clone())
    }

    /// Calls made so far.
    pub fn calls(&self) -> u64 {
        self.0.state.lock().calls
    }

    /// Number of mutating calls so far: writes, syncs, and changes to directory entries and lengths.
    pub fn mutations(&self) -> u64 {
        self.0.state.lock().mutations
    }

    /// Sets or clears the fault to inject.
    pub fn set_fault(&self, fault: Option<Fault>) {
        self.0.state.lock().fault = fault;
    }

    /// While set, calls are neither counted nor failed, so that a checker can inspect the disk.
    pub fn set_passthrough(&self, passthrough: bool) {
        self.0.state.lock().passthrough = passthrough;
    }

    /// Whether no fault is pending, which means that a one-time fault has fired.
    pub fn fault_has_fired(&self) -> bool {
        self.0.state.lock().fault.is_none()
    }

    /// Limits the total bytes of all files. `None` removes the limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.0.state.lock().capacity_bytes = bytes;
    }

    /// Bytes allocated by all files, including unlinked files that are still open.
    pub fn used_bytes(&self) -> u64 {
        self.0.state.lock().used_bytes()
    }

    /// Sets or clears the observer of mutating calls.
    pub fn set_observer(&self, observer: Option<Arc<dyn Observer>>) {
        *self.0.observer.lock() = observer;
    }

    /// Flips one bit of a file on the medium: later reads see it, and so does every crash image.
    ///
    /// # Errors
    /// The file does not exist, or `position` is past its end.
    pub fn flip_bit(&self, path: &Path, position: u64, bit: u8) -> DiskResult<()> {
        let mut state = self.0.state.lock();
        let id = state.file_id(path, "damage")?;
        let inode = state.inode(id);
        if position >= inode.length() {
            return Err(failed("damage", path, "the position lies beyond the end"));
        }
        inode.flip_bit(position, bit);
        Ok(())
    }

    /// Returns the absolute path and length of every file.
    pub fn files(&self) -> Vec<(PathBuf, u64)> {
        let state = self.0.state.lock();
        let mut found = Vec::new();
        let mut todo = vec![(PathBuf::from("/"), 0)];
        while let Some((path, directory)) = todo.pop() {
            for (name, node) in state.entries(directory) {
                match node {
                    Node::Directory(inner) => todo.push((path.join(name), *inner)),
                    Node::File(id) => {
                        let length = state.inodes.get(id).map_or(0, Inode::length);
                        found.push((path.join(name), length));
                    }
                }
            }
        }
        found.sort();
        found
    }

    /// Reads a whole file, bypassing fault injection and call counting.
    ///
    /// # Errors
    /// There is no such file.
    pub fn content(&self, path: &Path) -> DiskResult<Vec<u8>> {
        let mut state = self.0.state.lock();
        let id = state.file_id(path, "read")?;
        let inode = state.inode(id);
        let mut content = vec![0; usize::try_from(inode.length()).unwrap_or(0)];
        inode.read(0, &mut content);
        Ok(content)
    }

    /// Creates and syncs a directory and its ancestors, as a mount point for a test.
    ///
    /// # Errors
    /// A path component is a file.
    pub fn make_durable_dir(&self, path: &Path) -> DiskResult<()> {
        let mut ancestors: Vec<&Path> = path.ancestors().collect();
        ancestors.reverse();
        for directory in ancestors.into_iter().skip(1) {
            self.create_dir(directory)?;
            self.sync_dir(directory.parent().unwrap_or(Path::new("/")))?;
        }
        Ok(())
    }

    fn observe(&self, call: &Call<'_>) {
        let observer = self.0.observer.lock().clone();
        if let Some(observer) = observer {
            observer.on_call(self, call);
        }
    }
}

impl State {
    fn used_bytes(&self) -> u64 {
        self.inodes.values().map(Inode::allocated_bytes).sum()
    }

    /// Whether `more_bytes` fit within the capacity.
    fn has_space(&self, more_bytes: u64) -> bool {
        self.capacity_bytes.is_none_or(|capacity| self.used_bytes().saturating_add(more_bytes) <= capacity)
    }

    /// Returns the inode `id`. Every handle and directory entry refers to an existing inode.
    fn inode(&mut self, id: u64) -> &mut Inode {
        self.inodes.entry(id).or_default()
    }

    /// Frees the inodes that no directory entry, possible crash image or handle refers to.
    fn free_unused_inodes(&mut self) {
        let named: BTreeSet<_> = self.directories.iter().flat_map(Directory::targets).collect();
        self.inodes.retain(|id, inode| inode.handles() > 0 || named.contains(&Node::File(*id)));
    }

    /// Does the same for one inode.
    fn free_if_unused(&mut self, id: u64) {
        if self.inodes.get(&id).is_some_and(|inode| inode.handles() == 0)
            && !self.directories.iter().flat_map(Directory::targets).any(|node| node == Node::File(id))
        {
            self.inodes.remove(&id);
        }
    }
}

fn failed(operation: &'static str, path: &Path, detail: &str) -> DiskError {
    error(DiskErrorKind::Failed, operation, path, detail)
}

fn error(kind: DiskErrorKind, operation: &'static str, path: &Path, detail: &str) -> DiskError {
    DiskError { kind, operation, path: path.to_path_buf(), detail: detail.to_string() }
}
