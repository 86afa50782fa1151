//! Session and rebalance timeouts of a classic group. The caller gets the next deadline from the group and calls
//! [`Group::tick`] at that time, so one timer serves any number of groups.

use super::{Effect, Group, InitialRebalance, Member, Phase, after};
use cairn_base::clock::Monotonic;

impl Group {
    /// Returns when [`Group::tick`] must be called next, unless another event comes first.
    pub(crate) fn next_deadline(&self) -> Option<Monotonic> {
        let phase_deadline = match self.phase {
            Phase::Preparing { until, .. } | Phase::Completing { until, is_writing: false } => Some(until),
            _ => None,
        };
        let member_deadline = self.members.values().filter_map(Member::expires_at).min();
        let pending_deadline = self.pending.values().min().copied();
        [phase_deadline, member_deadline, pending_deadline, self.stored.check_at].into_iter().flatten().min()
    }

    /// Removes expired members, ends the current phase if it has timed out, and stores absences.
    pub(crate) fn tick(&mut self, now: Monotonic) -> Vec<Effect> {
        let mut effects = Vec::new();
        let before = self.pending.len();
        self.pending.retain(|_, until| *until > now);
        let expired: Vec<String> = self
            .members
            .iter()
            .filter(|(_, member)| member.expires_at().is_some_and(|at| at <= now))
            .map(|(id, _)| id.clone())
            .collect();
        for id in &expired {
            effects.extend(self.remove(id).unwrap_or_default());
        }
        if !expired.is_empty() {
            effects.extend(self.after_removal(now));
        } else if self.pending.len() < before {
            effects.extend(self.complete_if_all_joined(now));
        }
        effects.extend(self.expire_phase(now));
        effects.extend(self.store_absences(now));
        effects
    }

    /// After a member was removed, starts a rebalance or ends a join phase that was waiting only for that member.
    pub(super) fn after_removal(&mut self, now: Monotonic) -> Vec<Effect> {
        match self.phase {
            Phase::Empty => Vec::new(),
            Phase::Preparing { .. } => self.complete_if_all_joined(now),
            Phase::Completing { .. } | Phase::Stable => self.prepare_rebalance(now),
        }
    }

    fn expire_phase(&mut self, now: Monotonic) -> Vec<Effect> {
        match self.phase {
            Phase::Preparing { until, initial: Some(initial) } if until <= now => {
                let left = initial.deadline_max.since(now);
                if initial.has_new_member && !left.is_zero() {
                    let until = after(now, left.min(self.options.initial_rebalance_delay));
                    let initial = Some(InitialRebalance { has_new_member: false, ..initial });
                    self.phase = Phase::Preparing { until, initial };
                    return Vec::new();
                }
                self.begin_generation(now)
            }
            Phase::Preparing { until, initial: None } if until <= now => self.begin_generation(now),
            Phase::Completing { until, is_writing: false } if until <= now => {
                // A member that has not synced has missed the new generation.
                let late: Vec<String> = self
                    .members
                    .iter()
                    .filter(|(_, member)| !member.has_synced)
                    .map(|(id, _)| id.clone())
                    .collect();
                let mut effects: Vec<Effect> =
                    late.iter().flat_map(|id| self.remove(id).unwrap_or_default()).collect();
                effects.extend(self.prepare_rebalance(now));
                effects
            }
            _ => Vec::new(),
        }
    }
}
