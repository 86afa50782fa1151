//! Session and rebalance timeouts of a classic group. The caller gets the next deadline from the group and calls
//! [`Group::tick`] at that time, so one timer serves any number of groups.

use super::{Effect, Group, Initial, Member, Phase, after};
use cairn_base::clock::Monotonic;

impl Group {
    /// Returns when [`Group::tick`] must be called next, unless another event comes first.
    pub fn next_deadline(&self) -> Option<Monotonic> {
        let of_phase = match self.phase {
            Phase::Preparing { until, .. } | Phase::Completing { until, is_writing: false } => Some(until),
            _ => None,
        };
        let of_members = self.members.values().filter_map(Member::given_up_at).min();
        let of_pending = self.pending.values().min().copied();
        of_phase.into_iter().chain(of_members).chain(of_pending).min()
    }

    /// Removes expired members and ends the current phase if it has timed out.
    pub fn tick(&mut self, now: Monotonic) -> Vec<Effect> {
        let mut effects = Vec::new();
        let before = self.pending.len();
        self.pending.retain(|_, until| *until > now);
        let silent: Vec<String> = self
            .members
            .iter()
            .filter(|(_, member)| member.given_up_at().is_some_and(|at| at <= now))
            .map(|(id, _)| id.clone())
            .collect();
        for id in &silent {
            effects.extend(self.remove(id).unwrap_or_default());
        }
        if !silent.is_empty() {
            effects.extend(self.after_loss(now));
        } else if self.pending.len() < before {
            effects.extend(self.complete_if_all_joined(now));
        }
        effects.extend(self.end_of_phase(now));
        effects
    }

    /// After a member was removed, starts a rebalance or ends a join phase that was waiting only for that member.
    pub(super) fn after_loss(&mut self, now: Monotonic) -> Vec<Effect> {
        match self.phase {
            Phase::Empty => Vec::new(),
            Phase::Preparing { .. } => self.complete_if_all_joined(now),
            Phase::Completing { .. } | Phase::Stable => self.prepare(now),
        }
    }

    fn end_of_phase(&mut self, now: Monotonic) -> Vec<Effect> {
        match self.phase {
            Phase::Preparing { until, initial: Some(initial) } if until <= now => {
                let left = initial.until_at_most.since(now);
                if initial.member_came && !left.is_zero() {
                    let until = after(now, left.min(self.options.initial_rebalance_delay));
                    let initial = Some(Initial { member_came: false, ..initial });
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
                effects.extend(self.prepare(now));
                effects
            }
            _ => Vec::new(),
        }
    }
}
