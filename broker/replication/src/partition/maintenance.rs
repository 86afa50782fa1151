//! Partition maintenance and status: the cleaning floor and the report for operators.

use super::{Effects, Partition, Role, State, tier::RESETTING};
use crate::{FollowerLag, PartitionStatus, stream::attention::Reason};
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerId, LeaderEpoch, Offset},
};
use cairn_metadata::BrokerSet;
use cairn_storage::{Cleaning, Log};
use std::sync::{Arc, atomic::Ordering};

impl Partition {
    /// Returns `true` once, when the log has records and is not yet registered for retention.
    pub(crate) fn register_for_retention(&self) -> bool {
        let records = self.log.as_ref().is_some_and(|log| log.end() > log.start());
        records
            && !self.in_retention.load(Ordering::Relaxed)
            && !self.in_retention.swap(true, Ordering::Relaxed)
    }

    /// Corruption was found or repaired, or compaction advanced. A follower reports its position and a leader updates the cleaning
    /// floor: no new record may follow that would trigger either.
    pub(crate) fn on_log_changed(self: &Arc<Self>) {
        let mut effects = Effects::default();
        let mut state = self.state.lock();
        if let Role::Follower(followed) = &mut state.role {
            followed.queue_report(self, &mut effects);
        }
        self.update_floor(&mut state);
        drop(state);
        effects.run();
    }

    /// Sets a leader's cleaning floor from the replicas' reports and its backup. The next tick pushes a change to the followers.
    pub(super) fn update_floor(self: &Arc<Self>, state: &mut State) {
        let (Some(log), Role::Leader(leading)) = (&self.log, &mut state.role) else { return };
        let floor = leading.state.cleaning_floor(log.checkpointed_compacted_to());
        let floor = state.tier.limit_floor(floor);
        let cleaning = Cleaning { floor, target: log.floor_wanted(), dropped_below: floor };
        if log.set_cleaning(cleaning) && !leading.streams.is_empty() {
            self.shared.attention.push(self, Reason::Tick);
        }
    }

    /// Passes each follower's lag to `visit`, under the state lock. Does nothing unless this broker is the leader.
    pub(crate) fn visit_follower_lag(&self, now: Monotonic, mut visit: impl FnMut(BrokerId, FollowerLag)) {
        let state = self.state.lock();
        let (Role::Leader(leading), Some(log)) = (&state.role, &self.log) else { return };
        for follower in &leading.state.followers {
            visit(follower.broker, follower.lag(leading.state.epoch_start, log.end(), now));
        }
    }

    /// Returns the partition's status for operators.
    pub(crate) fn status(&self) -> PartitionStatus {
        let state = self.state.lock();
        let (leading, leader_epoch, high_watermark) = match &state.role {
            Role::Leader(leading) => (true, leading.state.epoch(), leading.state.high_watermark()),
            Role::Follower(followed) => (false, followed.state.leader_epoch, followed.state.high_watermark),
            _ => (false, LeaderEpoch(-1), Offset::ZERO),
        };
        let awaited = match &state.role {
            Role::Leader(leading) => leading.state.maximal_isr(),
            _ => BrokerSet::default(),
        };
        let mut problems = match &state.role {
            Role::Offline(reason) => vec![reason.clone()],
            Role::Resetting(_) => vec![RESETTING.into()],
            _ => Vec::new(),
        };
        let log = self.log.as_ref();
        let (log_start, local_start) = log.map(|log| state.tier.starts(log)).unwrap_or_default();
        drop(state);
        for range in log.map(Log::damaged_ranges).unwrap_or_default() {
            problems.push(format!(
                "offsets {} to {} (exclusive) cannot be read: {} in {} at byte {}. Unless another replica or the remote store has them, they are lost; everything else is served",
                range.from, range.to, range.detail, range.file.display(), range.position
            ));
        }
        PartitionStatus {
            leading,
            leader_epoch,
            maximal_isr: awaited,
            log_start,
            local_start,
            high_watermark,
            durable_end: log.map_or(Offset::ZERO, Log::durable),
            log_end: log.map_or(Offset::ZERO, Log::end),
            size_bytes: log.map_or(0, Log::size_bytes),
            problems,
        }
    }
}
