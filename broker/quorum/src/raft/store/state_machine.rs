//! A voter's state machine. It applies committed entries, writes snapshots and installs the leader's snapshots. Both
//! copies of a snapshot are durable before the entries that it covers are purged.

use super::{
    applier::{AppliedState, StatePublisher},
    log_store::LogStore,
};
use crate::{
    raft::codec::types::{
        Entry, Fingerprint, LogId, Snapshot, SnapshotData, SnapshotMeta, StoredMembership, Types, next_index,
    },
    snapshot,
};
use cairn_disk::{DiskErrorKind, SharedDisk};
use futures_util::{Stream, TryStreamExt as _};
use openraft::{
    OptionalSend, RaftSnapshotBuilder,
    storage::{EntryResponder, RaftStateMachine},
};
use parking_lot::Mutex;
use std::{collections::VecDeque, io, path::PathBuf, sync::Arc};
use tokio::sync::watch;

/// How many fingerprints are kept. A broker that lags by more entries is compared once it has caught up.
const FINGERPRINTS_MAX: usize = 4096;

/// The state machine. Cheap to clone.
#[derive(Clone)]
pub(crate) struct StateMachine {
    inner: Arc<Inner>,
}

struct Inner {
    machine: Mutex<AppliedState>,
    /// The fingerprints of the latest states, oldest first.
    fingerprints: Mutex<VecDeque<Fingerprint>>,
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
        publisher.publish(&machine);
        let applied = watch::Sender::new(next_index(machine.last.as_ref()));
        let fingerprints = Mutex::new(machine.fingerprint().into_iter().collect());
        let machine = Mutex::new(machine);
        let snapshotted = Mutex::new(snapshotted);
        let write_lock = Mutex::new(());
        let inner =
            Inner { machine, fingerprints, snapshotted, write_lock, applied, publisher, log, disk, path };
        Self { inner: Arc::new(inner) }
    }

    /// Watches the index after the last applied entry.
    pub(crate) fn applied(&self) -> watch::Receiver<u64> {
        self.inner.applied.subscribe()
    }

    /// Returns a copy of the current state.
    pub(crate) fn applied_copy(&self) -> AppliedState {
        self.inner.machine.lock().clone()
    }

    /// The fingerprint of the current state.
    pub(crate) fn fingerprint(&self) -> Option<Fingerprint> {
        self.inner.machine.lock().fingerprint()
    }

    /// The fingerprint of the state after entry `last`, if that is a recent one.
    pub(crate) fn fingerprint_at(&self, last: LogId) -> Option<Fingerprint> {
        self.inner.fingerprints.lock().iter().rfind(|fingerprint| fingerprint.last == last).copied()
    }

    fn record_fingerprint(&self, machine: &AppliedState) {
        let mut fingerprints = self.inner.fingerprints.lock();
        if fingerprints.len() == FINGERPRINTS_MAX {
            fingerprints.pop_front();
        }
        fingerprints.extend(machine.fingerprint());
    }

    /// Returns once everything up to `last` is applied.
    #[cfg(test)]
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

    fn apply_all(&self, entries: &[Entry]) -> io::Result<()> {
        let mut outcomes = Vec::new();
        let mut machine = self.inner.machine.lock();
        for entry in entries {
            self.inner.publisher.apply(&mut machine, entry, &mut outcomes).map_err(io::Error::other)?;
            self.record_fingerprint(&machine);
        }
        // Publish before completing the proposals: a proposer expects to find its command in the image.
        self.inner.publisher.publish(&machine);
        let last = machine.last;
        let next = next_index(machine.last.as_ref());
        drop(machine);
        self.inner.applied.send_replace(next);
        self.inner.publisher.complete_proposals(outcomes, last.map_or(0, |last| last.leader_id.term));
        Ok(())
    }

    /// Writes a snapshot durably. Returns `false` if the disk is full.
    async fn write(&self, machine: AppliedState) -> io::Result<bool> {
        let this = self.clone();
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
        match written.await.map_err(io::Error::other)? {
            Ok(()) => Ok(true),
            Err(error) if error.kind == DiskErrorKind::NoSpace => {
                tracing::warn!("metadata: no space for a snapshot, the log grows meanwhile: {error}");
                Ok(false)
            }
            Err(error) => Err(io::Error::other(error)),
        }
    }

    /// Like [`Self::write`], for the leader's snapshot. No entry is applied meanwhile, so a hang must fence the broker. A snapshot
    /// of this voter's own state is written in the background, and may take long without harm.
    async fn write_received(&self, machine: AppliedState) -> io::Result<bool> {
        let _writing = self.inner.log.writing().begin();
        self.write(machine).await
    }

    fn stored_snapshot(&self) -> Option<Snapshot> {
        self.inner.snapshotted.lock().as_ref().map(snapshot_of)
    }
}

fn snapshot_of(machine: &AppliedState) -> Snapshot {
    Snapshot {
        meta: SnapshotMeta { last_log_id: machine.last, last_membership: machine.members.clone() },
        snapshot: SnapshotData { state: machine.state.clone(), checksum: machine.checksum },
    }
}

impl RaftSnapshotBuilder<Types> for StateMachine {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let machine = self.applied_copy();
        if self.write(machine.clone()).await? {
            return Ok(snapshot_of(&machine));
        }
        // Return the previous snapshot, so that no newer entry is purged.
        Ok(self.stored_snapshot().unwrap_or_else(|| snapshot_of(&AppliedState::default())))
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let machine = self.inner.machine.lock();
        Ok((machine.last, machine.members.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let (entries, responders): (Vec<_>, Vec<_>) = entries.try_collect().await?;
        self.apply_all(&entries)?;
        for responder in responders.into_iter().flatten() {
            responder.send(());
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> io::Result<()> {
        let SnapshotData { state, checksum } = snapshot;
        let installed =
            AppliedState { state, checksum, last: meta.last_log_id, members: meta.last_membership.clone() };
        while !self.write_received(installed.clone()).await? {
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
        // After the write, so that a restart continues from this snapshot.
        self.inner.publisher.check_snapshot(&installed).map_err(io::Error::other)?;
        let next = next_index(installed.last.as_ref());
        *self.inner.machine.lock() = installed.clone();
        self.record_fingerprint(&installed);
        self.inner.publisher.publish_snapshot(&installed);
        self.inner.applied.send_replace(next);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.stored_snapshot())
    }
}
