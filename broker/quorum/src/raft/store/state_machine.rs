//! A voter's state machine. It applies committed entries, writes snapshots and installs the leader's snapshots. Both
//! copies of a snapshot are durable before the entries that it covers are purged.

#![expect(clippy::result_large_err, reason = "the Raft library's storage traits return this error")]

use super::{
    applier::{AppliedState, StatePublisher},
    log_store::{LogStore, storage_error},
};
use crate::{
    raft::codec::types::{
        Entry, LogId, Snapshot, SnapshotMeta, StorageError, StoredMembership, Types, next_index,
    },
    snapshot,
};
use cairn_disk::{DiskErrorKind, SharedDisk};
use cairn_metadata::ClusterState;
use openraft::{ErrorSubject, ErrorVerb, OptionalSend, RaftSnapshotBuilder, storage::RaftStateMachine};
use parking_lot::Mutex;
use std::{path::PathBuf, sync::Arc};
use tokio::sync::watch;

/// The state machine. Cheap to clone.
#[derive(Clone)]
pub(crate) struct StateMachine {
    inner: Arc<Inner>,
}

struct Inner {
    machine: Mutex<AppliedState>,
    /// The newest snapshot on disk.
    snapshotted: Mutex<Option<AppliedState>>,
    /// Held while a snapshot is written, so that an older one never overwrites a newer one.
    write_lock: Mutex<()>,
    /// The index after the last applied entry.
    applied: watch::Sender<u64>,
    publisher: Arc<StatePublisher>,
    log: LogStore,
    disk: SharedDisk,
    path: PathBuf,
}

impl StateMachine {
    /// `snapshotted` is the snapshot on disk, and `machine` is that snapshot plus the entries applied so far.
    pub(crate) fn new(
        machine: AppliedState,
        snapshotted: Option<AppliedState>,
        publisher: Arc<StatePublisher>,
        log: LogStore,
        disk: SharedDisk,
        path: PathBuf,
    ) -> Self {
        publisher.publish(&machine.state);
        let applied = watch::Sender::new(next_index(machine.last.as_ref()));
        let machine = Mutex::new(machine);
        let snapshotted = Mutex::new(snapshotted);
        let write_lock = Mutex::new(());
        Self {
            inner: Arc::new(Inner { machine, snapshotted, write_lock, applied, publisher, log, disk, path }),
        }
    }

    /// Watches the index after the last applied entry.
    pub(crate) fn applied(&self) -> watch::Receiver<u64> {
        self.inner.applied.subscribe()
    }

    /// Returns a copy of the current state.
    pub(crate) fn applied_copy(&self) -> AppliedState {
        self.inner.machine.lock().clone()
    }

    /// Returns once everything up to `last` is applied.
    pub(crate) async fn wait_until_applied(&self, last: Option<LogId>) {
        let end = next_index(last.as_ref());
        // This cannot fail, because `self` owns the sender.
        let _ = self.applied().wait_for(|applied| *applied >= end).await;
    }

    /// Whether the snapshot on disk covers this entry.
    pub(crate) fn is_snapshotted(&self, index: u64) -> bool {
        self.inner
            .snapshotted
            .lock()
            .as_ref()
            .is_some_and(|snapshotted| index < next_index(snapshotted.last.as_ref()))
    }

    /// Entries that no snapshot covers.
    pub(crate) fn entries_since_snapshot(&self) -> u64 {
        let snapshotted = self
            .inner
            .snapshotted
            .lock()
            .as_ref()
            .map_or(0, |snapshotted| next_index(snapshotted.last.as_ref()));
        self.inner.applied.borrow().saturating_sub(snapshotted)
    }

    fn apply_all(&self, entries: Vec<Entry>) -> Result<usize, StorageError> {
        let mut outcomes = Vec::new();
        let mut machine = self.inner.machine.lock();
        for entry in &entries {
            self.inner.publisher.apply(&mut machine, entry, &mut outcomes).map_err(apply_error)?;
        }
        // Publish before completing the proposals: a proposer expects to find its command in the image.
        self.inner.publisher.publish(&machine.state);
        let last = machine.last;
        let next = next_index(machine.last.as_ref());
        drop(machine);
        self.inner.applied.send_replace(next);
        self.inner.publisher.complete_proposals(outcomes, last.map_or(0, |last| last.leader_id.term));
        Ok(entries.len())
    }

    /// Writes a snapshot durably. Returns `false` if the disk is full.
    async fn write(&self, machine: AppliedState) -> Result<bool, StorageError> {
        let this = self.clone();
        let last = machine.last;
        let written = tokio::task::spawn_blocking(move || {
            let Inner { log, disk, path, write_lock, snapshotted, .. } = &*this.inner;
            let _guard = write_lock.lock();
            if snapshotted.lock().as_ref().is_some_and(|snapshotted| snapshotted.last >= machine.last) {
                return Ok(());
            }
            let position = machine.position();
            let write = || snapshot::write(&**disk, path, &machine.state, position.as_ref());
            let written = log.store().with_reserve(write);
            if written.is_ok() {
                *snapshotted.lock() = Some(machine);
            }
            written
        });
        match written.await.map_err(write_error)? {
            Ok(()) => self.inner.log.record_snapshot(last).map(|()| true),
            Err(error) if error.kind == DiskErrorKind::NoSpace => {
                tracing::warn!("metadata: no space for a snapshot, the log grows meanwhile: {error}");
                Ok(false)
            }
            Err(error) => Err(write_error(error)),
        }
    }

    fn stored_snapshot(&self) -> Option<Snapshot> {
        self.inner.snapshotted.lock().as_ref().map(snapshot_of)
    }
}

fn apply_error(problem: String) -> StorageError {
    storage_error(ErrorSubject::StateMachine, ErrorVerb::Write, problem)
}

fn write_error(error: impl std::fmt::Display) -> StorageError {
    storage_error(ErrorSubject::Snapshot(None), ErrorVerb::Write, error)
}

fn snapshot_of(machine: &AppliedState) -> Snapshot {
    let snapshot_id = machine.last.map(|last| last.to_string()).unwrap_or_default();
    Snapshot {
        meta: SnapshotMeta {
            last_log_id: machine.last,
            last_membership: machine.members.clone(),
            snapshot_id,
        },
        snapshot: Box::new(machine.state.clone()),
    }
}

impl RaftSnapshotBuilder<Types> for StateMachine {
    async fn build_snapshot(&mut self) -> Result<Snapshot, StorageError> {
        let machine = self.applied_copy();
        if self.write(machine.clone()).await? {
            return Ok(snapshot_of(&machine));
        }
        // Return the previous snapshot, so that no newer entry is purged.
        Ok(self.stored_snapshot().unwrap_or_else(|| snapshot_of(&AppliedState::default())))
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), StorageError> {
        let machine = self.inner.machine.lock();
        Ok((machine.last, machine.members.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<()>, StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let count = self.apply_all(entries.into_iter().collect())?;
        Ok(vec![(); count])
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<ClusterState>, StorageError> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<ClusterState>,
    ) -> Result<(), StorageError> {
        let installed =
            AppliedState { state: *snapshot, last: meta.last_log_id, members: meta.last_membership.clone() };
        while !self.write(installed.clone()).await? {
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
        let next = next_index(installed.last.as_ref());
        *self.inner.machine.lock() = installed.clone();
        self.inner.publisher.publish_snapshot(&installed);
        self.inner.applied.send_replace(next);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, StorageError> {
        Ok(self.stored_snapshot())
    }
}
