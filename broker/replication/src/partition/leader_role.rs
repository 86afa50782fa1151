//! The leader role: becoming the leader, follower reports, and time-driven work. `LeaderState` makes the decisions.
//! Calls that need the log's own lock are made before the state is locked.

mod positions;

use super::{
    Effects, Partition, Role, State, complete_waiters, fail_all, leave_role, link::EpochLink,
    markers::RejectedMarkers, proof::OnCutOff, streams::Streams, tier::rebuild::continue_tiered_prefix,
    transactions::Grants, waiters::ProofWaiter,
};
use crate::{
    DeleteRecordsError, OnDeleted,
    protocol::{
        isr::Reply,
        leader::{LeaderOffsets, LeaderState, MetadataUpdate, PartitionMetadata},
        messages::IsrChange,
        proof::Proofs,
    },
    stream::attention::Reason,
};
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerEpoch, Offset},
};
use cairn_metadata::{Committed, Durability, PartitionRecord, ProposeError};
use std::sync::Arc;

/// A partition that this broker leads.
pub(super) struct LeaderRole {
    pub(super) state: LeaderState,
    pub(super) proofs: Proofs<ProofWaiter>,
    pub(super) on_cut_off: Option<OnCutOff>,
    pub(super) streams: Streams,
    pub(super) rejected_markers: RejectedMarkers,
    pub(super) link: EpochLink,
    /// Deletions that wait for every in-sync replica to apply them.
    deletes: Vec<(Offset, OnDeleted)>,
}

impl LeaderRole {
    /// Schedules a check for followers that may now join. A follower with the whole log has already reported that and
    /// may send nothing more.
    fn watch_for_joiners(&self, partition: &Arc<Partition>) {
        if self.state.metadata.isr.len() < self.state.metadata.replicas.len() {
            partition.shared.attention.push(partition, Reason::Tick);
        }
    }

    /// Updates the leader's own replicated offset. Returns whether the high watermark advanced.
    pub(super) fn on_own_offset(&mut self, own: Offset, log_end: Offset) -> bool {
        self.state.on_own_offset(LeaderOffsets { log: log_end, own }).is_some()
    }

    /// Completes the deletions that are durable on all required replicas. While the ISR is below its minimum none can
    /// complete, so all fail immediately.
    pub(super) fn complete_deletes(&mut self, effects: &mut Effects) {
        let state = &self.state;
        if state.is_below_min_isr() {
            let in_sync = state.metadata.isr.len();
            let min_isr = state.metadata.min_isr;
            return self.fail_deletes(&DeleteRecordsError::NotEnoughReplicas { in_sync, min_isr }, effects);
        }
        let completed = self.deletes.extract_if(.., |(start, _)| state.is_deleted_everywhere(*start));
        for (start, done) in completed.collect::<Vec<_>>() {
            self.state.on_deleted(start);
            effects.deleted.push((done, Ok(start)));
        }
    }

    /// Whether a client is waiting for a deletion.
    pub(super) fn has_deletes(&self) -> bool {
        !self.deletes.is_empty()
    }

    /// Fails all waiting deletions. Their clients must retry.
    pub(super) fn fail_deletes(&mut self, error: &DeleteRecordsError, effects: &mut Effects) {
        let deletes = self.deletes.drain(..);
        effects.deleted.extend(deletes.map(|(_, done)| (done, Err(error.clone()))));
    }
}

impl Partition {
    /// Becomes the leader under the given record, or applies an update of it. Ignores older records.
    pub(crate) fn lead(self: &Arc<Self>, record: &PartitionRecord) {
        self.lead_locked(&mut self.appending.lock(), record);
    }

    pub(super) fn lead_locked(self: &Arc<Self>, appending: &mut Grants, record: &PartitionRecord) {
        let Some(log) = &self.log else { return };
        let metadata = PartitionMetadata::of(record);
        let update = match &self.state.lock().role {
            Role::Leader(leading) => leading.state.classify_update(&metadata),
            Role::Idle | Role::Resetting(_) | Role::Follower(_) => MetadataUpdate::NewEpoch,
            Role::Offline(_) | Role::Deleted => MetadataUpdate::Ignored,
        };
        if update == MetadataUpdate::Ignored {
            return;
        }
        if update == MetadataUpdate::NewEpoch {
            appending.revoke_all(self);
            // Before the epoch begins at the log end, because a reset moves that end.
            if !continue_tiered_prefix(self, log, record) {
                return;
            }
            // Appends are blocked. Outside the state lock, because the log may be blocked on disk I/O.
            log.begin_epoch(record.leader_epoch);
        }
        let now = self.shared.clock.now();
        let mut effects = Effects::default();
        let mut state = self.state.lock();
        // Subscribe to write notifications before reading the offset, and read it under the lock, so that no later
        // journal notification is missed.
        let written_counts = metadata.durability == Durability::Async;
        log.track_written(written_counts);
        let own = if written_counts { log.written() } else { log.durable() };
        // Read the log end last, so that it is at least `own`.
        let ends = LeaderOffsets { log: log.end(), own };
        let deleted_below = state.tier.deleted_below(log.start());
        if let Role::Leader(leading) = &mut state.role {
            let earlier = leading.state.high_watermark();
            leading.state.update_metadata(metadata, ends, now);
            // A smaller ISR commits the records that waited for the removed follower.
            if leading.state.high_watermark() > earlier {
                self.shared.attention.push(self, Reason::HighWatermark);
            }
            if update == MetadataUpdate::NewEpoch && !record.unaligned.is_empty() {
                // Tiering is off, so a follower that starts earlier would bring records back.
                leading.state.on_deleted(deleted_below);
            }
            leading.watch_for_joiners(self);
        } else {
            self.become_leader(&mut state, &mut effects, metadata, ends, log.start(), now);
            // An only replica commits its whole log at once. Compaction and erasure stop at the stored value.
            if state.high_watermark() > Some(state.last_high_watermark) {
                self.shared.attention.push(self, Reason::HighWatermark);
            }
        }
        if update == MetadataUpdate::NewEpoch {
            log.limit_cleaning_to_end();
            if let Role::Leader(leading) = &mut state.role {
                leading.streams.clear();
                leading.fail_deletes(&DeleteRecordsError::NotLeader, &mut effects);
            }
            fail_all(&mut state, &mut effects, "another leader epoch began before the batch was committed");
            let link = EpochLink::new(state.settings.link.clone());
            if let Role::Leader(leading) = &mut state.role {
                leading.proofs = Proofs::new();
                leading.link = link;
            }
        }
        self.after_change(&mut state, &mut effects);
        drop(state);
        self.retry_deferred(&mut effects);
        effects.run();
        if update == MetadataUpdate::NewEpoch {
            self.foreign_transactions.abort(self);
        }
    }

    fn become_leader(
        &self,
        state: &mut State,
        effects: &mut Effects,
        metadata: PartitionMetadata,
        ends: LeaderOffsets,
        start: Offset,
        now: Monotonic,
    ) {
        leave_role(state, Role::Idle, effects, "the partition's leadership changed");
        let known = state.last_high_watermark.max(start);
        let mut leader = LeaderState::become_leader(self.shared.broker, metadata, ends, known, now);
        leader.on_deleted(state.tier.deleted_below(start));
        #[cfg(feature = "planted-bugs")]
        let leader = leader.planted(self.shared.plant);
        let leading = LeaderRole {
            state: leader,
            proofs: Proofs::new(),
            on_cut_off: None,
            streams: Streams::default(),
            rejected_markers: RejectedMarkers::default(),
            link: EpochLink::default(),
            deletes: Vec::new(),
        };
        state.role = Role::Leader(leading);
    }

    /// Makes the senders apply the positions that arrived before this broker knew that it was the leader.
    fn retry_deferred(self: &Arc<Self>, effects: &mut Effects) {
        let followers: Vec<_> = match &self.state.lock().role {
            Role::Leader(leading) => leading.state.followers.iter().map(|follower| follower.broker).collect(),
            _ => return,
        };
        let senders = followers.into_iter().filter_map(|follower| self.shared.sender(follower));
        effects.senders.extend(senders.filter(|sender| sender.retry_deferred(self)));
    }

    /// Runs after any change of the leader state: completes waiters, announces a pending ISR change and schedules a
    /// tick if needed.
    fn after_change(self: &Arc<Self>, state: &mut State, effects: &mut Effects) {
        let Some(log) = &self.log else { return };
        complete_waiters(state, log, effects);
        self.update_floor(state);
        let Role::Leader(leading) = &mut state.role else { return };
        if leading.state.is_change_due() || leading.state.is_resignation_due() {
            self.shared.attention.push(self, Reason::IsrChange);
        }
        if leading.state.needs_tick(log.end()) {
            self.shared.attention.push(self, Reason::Tick);
        }
    }

    /// Runs time-driven work: checks for lagging followers and pushes changed offsets. Schedules another tick if
    /// needed.
    pub(crate) fn on_tick(self: &Arc<Self>, now: Monotonic, effects: &mut Effects) {
        let Some(log) = &self.log else { return };
        let mut state = self.state.lock();
        let Role::Leader(leading) = &mut state.role else { return };
        let log_end = log.end();
        self.shared.with_context(now, |context| leading.state.observe(log_end, context));
        if leading.state.advance(log_end).is_some() {
            self.shared.attention.push(self, Reason::HighWatermark);
        }
        let high_watermark = leading.state.high_watermark();
        if leading.push_marks(self, high_watermark, log.start(), effects) {
            self.shared.attention.push(self, Reason::Tick);
        }
        self.after_change(&mut state, effects);
    }

    /// Called when brokers have come or gone, which may allow a follower to join the ISR.
    pub(crate) fn on_brokers(self: &Arc<Self>) {
        if let Role::Leader(leading) = &self.state.lock().role {
            leading.watch_for_joiners(self);
        }
    }

    /// Returns the ISR change or resignation to send to the controller now.
    pub(crate) fn isr_change(
        self: &Arc<Self>,
        broker_epoch: BrokerEpoch,
        now: Monotonic,
    ) -> Option<IsrChange> {
        let broker = self.shared.broker;
        let mut state = self.state.lock();
        let Role::Leader(LeaderRole { state: leader, .. }) = &mut state.role else { return None };
        let (leader_epoch, partition_epoch) = leader.epochs();
        let resigns = leader.take_resignation();
        let isr =
            if resigns { Some(Vec::new()) } else { leader.take_change(now).map(|change| change.isr.clone()) };
        // A change that is sent now needs no entry: its result queues the partition again if it needs another proposal.
        if leader.is_change_due() {
            self.shared.attention.put_back(self, Reason::IsrChange);
        }
        let isr = isr?;
        let partition = self.id;
        Some(IsrChange { partition, broker, broker_epoch, leader_epoch, partition_epoch, isr, resigns })
    }

    /// Handles the outcome of a proposal.
    pub(crate) fn on_isr_response(
        self: &Arc<Self>,
        change: &IsrChange,
        response: &Result<Committed, ProposeError>,
        effects: &mut Effects,
    ) {
        let now = self.shared.clock.now();
        let mut state = self.state.lock();
        let Role::Leader(leading) = &mut state.role else { return };
        if !change.resigns {
            let reply = Reply::of(response);
            leading.state.on_reply(&change.isr, change.leader_epoch, change.partition_epoch, reply, now);
        }
        self.after_change(&mut state, effects);
    }

    /// Called once everything below `start` is durably deleted on the leader. Calls `done` when the same holds on every
    /// in-sync replica.
    pub(crate) fn await_deletion(self: &Arc<Self>, start: Offset, done: OnDeleted) {
        let mut effects = Effects::default();
        let mut state = self.state.lock();
        match &mut state.role {
            Role::Leader(leading) => {
                leading.deletes.push((start, done));
                leading.complete_deletes(&mut effects);
                let high_watermark = leading.state.high_watermark();
                leading.push_marks(self, high_watermark, start, &mut effects);
            }
            _ => effects.deleted.push((done, Err(DeleteRecordsError::NotLeader))),
        }
        drop(state);
        effects.run();
    }
}
