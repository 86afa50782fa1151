//! Q1: a model of the locks and delays under one token, on the leader's clock. It follows what the delivery machine grants
//! and applies, and keeps its own deadlines.

use crate::simulator::queues::rpc::offsets;
use anyhow::{Result, bail, ensure};
use cairn_base::{clock::Monotonic, ids::Offset};
use cairn_coordinator::share::delivery::{Ack, AckKind, Now, Owner, Snapshot, StoredState};
use cairn_metadata::group_config::ShareSettings;
use std::{collections::BTreeMap, time::Duration};

#[derive(Clone, Copy, Debug)]
enum State {
    AvailableFrom(Monotonic),
    Locked(Owner, Monotonic),
    Ended,
}

/// The state and delivery count of each record that was loaded or acquired.
#[derive(Default)]
pub(super) struct Locks(BTreeMap<Offset, (State, u16)>);

fn after(now: Monotonic, duration: Duration) -> Monotonic {
    Monotonic(now.0 + duration)
}

impl Locks {
    pub(super) fn load(snapshot: &Snapshot, now: Now) -> Self {
        let mut records = BTreeMap::new();
        for range in &snapshot.ranges {
            let state = match range.state {
                StoredState::Available => State::AvailableFrom(now.monotonic),
                StoredState::Delayed { due_ms } => {
                    let left = Duration::from_millis(u64::try_from(due_ms - now.wall_ms).unwrap_or(0));
                    State::AvailableFrom(after(now.monotonic, left))
                }
                StoredState::Archiving(_) => State::Ended,
            };
            records.extend(
                offsets(range.first, range.last).map(|offset| (offset, (state, range.delivery_count))),
            );
        }
        for run in snapshot.dead_runs(Offset::ZERO) {
            let dead = offsets(run.offsets.start, run.offsets.end.advance(-1));
            records.extend(dead.map(|offset| (offset, (State::Ended, run.value.delivery_count))));
        }
        Self(records)
    }

    /// Starts a record's deliveries again.
    pub(super) fn redrive(&mut self, offset: Offset) {
        self.0.remove(&offset);
    }

    /// Checks a new lock. Returns whether it follows one that expired.
    pub(super) fn acquire(
        &mut self,
        owner: Owner,
        offset: Offset,
        count: u16,
        settings: &ShareSettings,
        now: Monotonic,
    ) -> Result<bool> {
        let locked = (State::Locked(owner, after(now, settings.lock_duration)), count);
        let (state, earlier) = self.0.insert(offset, locked).unwrap_or((State::AvailableFrom(now), 0));
        match state {
            State::Locked(holder, until) => {
                ensure!(
                    now >= until,
                    "Q1: {owner:?} acquires {offset}, which {holder:?} holds for {:?}",
                    until.since(now)
                );
            }
            State::AvailableFrom(due) => {
                ensure!(now >= due, "Q1: {offset} is acquired {:?} before its delay ends", due.since(now));
            }
            State::Ended => bail!("Q2: {offset} is acquired after it was accepted or rejected"),
        }
        ensure!(
            count == earlier + 1 && count <= settings.delivery_limit,
            "Q4: the delivery count of {offset} goes from {earlier} to {count}"
        );
        Ok(matches!(state, State::Locked(..)))
    }

    /// Returns the delivery count and the deadline of the lock that `ack` names, if `owner` was the last to get it.
    fn lock(&self, owner: Owner, ack: &Ack, offset: Offset) -> Option<(u16, Monotonic)> {
        let (State::Locked(holder, until), count) = *self.0.get(&offset)? else { return None };
        (holder == owner && ack.delivery_count.is_none_or(|named| named == count)).then_some((count, until))
    }

    /// Checks acknowledgements that the machine has applied. Returns them by record, with their delivery counts.
    pub(super) fn acknowledge(
        &mut self,
        owner: Owner,
        acks: &[Ack],
        settings: &ShareSettings,
        now: Monotonic,
    ) -> Result<Vec<(Offset, AckKind, u16)>> {
        let mut applied = Vec::new();
        for (ack, offset) in acks.iter().flat_map(|ack| offsets(ack.first, ack.last).map(move |at| (ack, at)))
        {
            let Some((count, _)) = self.lock(owner, ack, offset) else {
                bail!("Q1: {ack:?} of {owner:?} succeeds, but {offset} is {:?}", self.0.get(&offset));
            };
            let next = match ack.kind {
                AckKind::Accept | AckKind::Reject | AckKind::Gap => (State::Ended, count),
                AckKind::Renew => (State::Locked(owner, after(now, settings.lock_duration)), count),
                AckKind::Return => (State::AvailableFrom(now), count - 1),
                AckKind::Release(delay) => {
                    let backoff = settings.redelivery_backoff * (1 << (count - 1));
                    (State::AvailableFrom(after(now, delay.unwrap_or(backoff))), count)
                }
            };
            self.0.insert(offset, next);
            applied.push((offset, ack.kind, count));
        }
        Ok(applied)
    }

    /// Checks that the machine was right to find a record not locked.
    pub(super) fn check_not_locked(
        &self,
        owner: Owner,
        acks: &[Ack],
        offset: Offset,
        now: Monotonic,
    ) -> Result<()> {
        let ack = acks.iter().find(|ack| (ack.first..=ack.last).contains(&offset));
        let until = ack.and_then(|ack| self.lock(owner, ack, offset)).map_or(now, |(_, until)| until);
        ensure!(now >= until, "Q1: the lock of {owner:?} on {offset} has ended {:?} early", until.since(now));
        Ok(())
    }

    pub(super) fn release_all(&mut self, owner: Owner, now: Monotonic) {
        for (state, _) in self.0.values_mut() {
            if matches!(state, State::Locked(holder, _) if *holder == owner) {
                *state = State::AvailableFrom(now);
            }
        }
    }
}
