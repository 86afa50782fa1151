//! The state that the coordinator stores for one partition of a share group, and the rules for replacing it.

use super::{
    StateError, Token,
    delivery::{DEAD_RUNS_MAX, Snapshot, Update},
};
use cairn_base::ids::{LeaderEpoch, Offset};
use std::sync::Arc;

/// Voids the token of a restored state. No coordinator issues one this high, and the other bits still match an update to its base.
pub(super) const RESTORED_BIT: u64 = 1 << 63;

/// The value of a partition's record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DurableState {
    /// The highest leader epoch that has opened the state, or 0.
    pub leader_epoch: LeaderEpoch,
    /// The token that may write. `None` before the first open, and after a reset.
    pub token: Option<Token>,
    /// The number of the token's latest write, or 0.
    pub sequence: u64,
    /// The delivery state.
    pub snapshot: Arc<Snapshot>,
}

/// A write that stores an [`Update`] in place of the complete state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateUpdate {
    /// The token from the leader's open.
    pub token: Token,
    /// The number of the write.
    pub sequence: u64,
    /// The new state.
    pub update: Update,
}

impl StateUpdate {
    /// Returns the update that applies to [`DurableState::restored`].
    pub(super) fn restored(&self, end: Offset) -> Self {
        let mut update = self.update.clone();
        update.snapshot = restored_snapshot(&update.snapshot, end);
        Self { token: Token(self.token.0 | RESTORED_BIT), sequence: self.sequence, update }
    }
}

fn restored_snapshot(snapshot: &Snapshot, end: Offset) -> Snapshot {
    Snapshot { leader_epoch: None, ..snapshot.truncated(end) }
}

/// The figures of one partition's durable state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Every record before this offset is finished or dead.
    pub start: Offset,
    /// Records that have had a failed delivery and are not finished.
    pub unfinished: u64,
    /// Those of the unfinished records that wait for their dead letter.
    pub archiving: u64,
    /// Records that were rejected or reached the delivery limit, in total.
    pub dead: u64,
    /// Records that are dead now, including the archiving ones.
    pub dead_jobs: u64,
    /// Whether the list of dead jobs is full.
    is_list_full: bool,
    /// Records that retention deleted before they were finished, in total.
    pub lost: u64,
    /// The unfinished record with the highest delivery count, and that count.
    pub most_failed: Option<(Offset, u16)>,
}

impl Progress {
    /// Returns the figures of a state. Dead jobs below `log_start` count as lost, which no leader may have stored yet.
    pub fn of(snapshot: &Snapshot, log_start: Offset) -> Self {
        let jobs = snapshot.dead_jobs.as_deref();
        let deleted =
            jobs.map_or(0, |jobs| jobs.dead.count(Offset::ZERO..log_start) + jobs.overflow_below(log_start));
        let runs = jobs.map_or(0, |jobs| jobs.dead.within(log_start..snapshot.end).count());
        Self {
            start: snapshot.start(),
            unfinished: snapshot.unfinished(),
            archiving: snapshot.archiving(),
            dead: snapshot.dead,
            dead_jobs: snapshot.dead_job_count(log_start),
            is_list_full: runs >= DEAD_RUNS_MAX,
            lost: snapshot.lost + deleted,
            most_failed: snapshot.most_delivered(),
        }
    }

    /// Whether dead jobs keep the partition from delivering new records, given the group's limit of unfinished records.
    pub fn is_full_of_dead_jobs(&self, unfinished_max: u32) -> bool {
        self.is_list_full || self.archiving.min(self.dead_jobs) >= u64::from(unfinished_max)
    }
}

/// Where a group starts in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Start {
    /// The first offset to deliver.
    pub offset: Offset,
    /// The epoch of the leader that looked it up, if one did. An unclean election may end that epoch below the offset.
    pub leader_epoch: Option<LeaderEpoch>,
}

impl DurableState {
    /// Returns a partition's first state.
    pub(super) fn starting(Start { offset, leader_epoch }: Start) -> Self {
        Self {
            leader_epoch: leader_epoch.unwrap_or_default(),
            token: None,
            sequence: 0,
            snapshot: Arc::new(Snapshot { leader_epoch, ..Snapshot::at(offset) }),
        }
    }

    /// Returns the state after an open.
    pub(super) fn opened(
        current: Option<&Self>,
        leader_epoch: LeaderEpoch,
        start: Offset,
        token: Token,
    ) -> Result<Self, StateError> {
        let snapshot = match current {
            Some(current) if leader_epoch < current.leader_epoch => return Err(StateError::Fenced),
            Some(current) => Arc::clone(&current.snapshot),
            None => Arc::new(Snapshot::at(start)),
        };
        Ok(Self { leader_epoch, token: Some(token), sequence: 0, snapshot })
    }

    /// Returns the state after an update, or `None` if this state lacks the write on which the update builds.
    pub(super) fn updated(&self, StateUpdate { token, sequence, update }: &StateUpdate) -> Option<Self> {
        if self.token != Some(*token) || self.sequence < update.base {
            return None;
        }
        Some(Self { sequence: *sequence, snapshot: Arc::new(update.apply(&self.snapshot)?), ..*self })
    }

    /// Returns the state after a reset.
    pub(super) fn reset(current: Option<&Self>, start: Offset) -> Self {
        let snapshot = current.map_or_else(|| Snapshot::at(start), |current| current.snapshot.reset(start));
        Self {
            leader_epoch: current.map(|current| current.leader_epoch).unwrap_or_default(),
            token: None,
            sequence: 0,
            snapshot: Arc::new(snapshot),
        }
    }

    /// Returns the state for a restored cluster, whose log ends at `end` and has other leader epochs. An opened state keeps a
    /// token that no leader has: in a backup of feature level 3, nothing else shows that the group reads the topic.
    pub(super) fn restored(&self, end: Offset) -> Self {
        let snapshot = Arc::new(restored_snapshot(&self.snapshot, end));
        let token = self.token.map(|token| Token(token.0 | RESTORED_BIT));
        Self { leader_epoch: LeaderEpoch(0), token, sequence: self.sequence, snapshot }
    }
}

/// A record's value in the log, and as it will be once the writes in flight have succeeded. Calls are checked against the
/// latter, so an open includes a write that the previous leader is about to see succeed.
pub(super) struct Slot<T> {
    pub(super) durable: Option<T>,
    pub(super) latest: Option<T>,
    /// The values of the writes in flight, oldest first.
    in_flight: Vec<Option<T>>,
}

impl<T> Default for Slot<T> {
    fn default() -> Self {
        Self { durable: None, latest: None, in_flight: Vec::new() }
    }
}

impl<T: Clone + PartialEq> Slot<T> {
    pub(super) fn begin_write(&mut self, state: Option<T>) {
        self.latest.clone_from(&state);
        self.in_flight.push(state);
    }

    /// Whether the log has a value, and no write in flight removes it.
    pub(super) fn is_stored(&self) -> bool {
        self.durable.is_some() && self.latest.is_some()
    }

    /// Successful writes end in log order. None depends on an earlier one that failed.
    pub(super) fn end_write(&mut self, state: Option<T>, is_durable: bool) {
        let mut writes = self.in_flight.iter();
        let is_ended = |write: &Option<T>| *write == state;
        // A rejected write ends at once, while earlier ones may wait for their replicas.
        let index = if is_durable { writes.position(is_ended) } else { writes.rposition(is_ended) };
        if let Some(index) = index {
            self.in_flight.remove(index);
        }
        if is_durable {
            self.durable = state;
        }
        // The next write must not build on a rejected one, or a reset that has failed would take effect.
        if !is_durable || self.in_flight.is_empty() {
            self.latest.clone_from(self.in_flight.last().unwrap_or(&self.durable));
        }
    }

    pub(super) fn is_blank(&self) -> bool {
        self.durable.is_none() && self.in_flight.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejected_write_is_forgotten_while_an_earlier_one_is_in_flight() {
        let mut slot = Slot::default();
        slot.begin_write(Some("progress"));
        slot.begin_write(Some("reset"));
        slot.end_write(Some("reset"), false);
        assert_eq!((slot.durable, slot.latest), (None, Some("progress")));
        slot.end_write(Some("progress"), true);
        assert_eq!((slot.durable, slot.latest), (Some("progress"), Some("progress")));
    }
}
