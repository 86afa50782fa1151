//! The arguments that open a store.

use super::StoreOptions;
use crate::StoreListener;
use cairn_base::clock::SharedClock;
use cairn_disk::SharedDisk;
use std::{path::PathBuf, sync::Arc};

/// Determines which thread commits the journal's groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitDriver {
    /// The store's own writer thread.
    Thread,
    /// The caller of [`Store::step`](crate::Store::step), for tests and simulations. An append that would wait for journal space steps by
    /// itself.
    Stepped,
}

/// The arguments of [`Store::open`](crate::Store::open).
#[derive(Clone)]
pub struct StoreSetup {
    /// The file system.
    pub disk: SharedDisk,
    /// The store's directory; created if it is missing (its parent must exist).
    pub path: PathBuf,
    /// Sizes and intervals.
    pub options: StoreOptions,
    /// The source of wall-clock and monotonic time.
    pub clock: SharedClock,
    /// Which thread commits the journal's groups.
    pub driver: CommitDriver,
    /// Receives notifications of durable ends and of a failure.
    pub listener: Arc<dyn StoreListener>,
}
