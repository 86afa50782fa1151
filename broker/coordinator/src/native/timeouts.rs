//! Timeouts of a group: removes members that stop sending heartbeats or do not confirm their assignment in time. The
//! caller gets the next deadline from the group and calls [`NativeGroup::tick`] at that time.

use super::{NativeEffect, NativeGroup, NativeMember, heartbeat::unchanged};
use cairn_base::clock::Monotonic;
use std::collections::BTreeSet;

impl NativeGroup {
    /// Returns when [`NativeGroup::tick`] must be called next, unless another event comes first.
    pub(crate) fn next_deadline(&self) -> Option<Monotonic> {
        self.deadlines.first().map(|(deadline, _)| *deadline).into_iter().chain(self.next_write_at).min()
    }

    /// Removes members that have timed out, responds to heartbeats whose wait time has elapsed, and ends a pause in writing.
    pub(crate) fn tick(&mut self, now: Monotonic) -> Vec<NativeEffect> {
        let due = self.deadlines.iter().take_while(|(deadline, _)| *deadline <= now);
        let due: Vec<String> = due.map(|(_, id)| id.clone()).collect();
        let mut effects = Vec::new();
        let members = self.members.len();
        for id in &due {
            let Some(member) = self.members.get_mut(id) else { continue };
            if member.expires <= now || (!member.is_confirmed && member.confirm_by <= now) {
                effects.extend(self.remove(id));
            } else {
                effects
                    .extend(member.waiting.take_if(|waiting| waiting.until <= now).as_ref().map(unchanged));
                schedule(&mut self.deadlines, id, member);
            }
        }
        if self.members.len() < members {
            effects = self.after_removal(effects, now);
        }
        if self.next_write_at.take_if(|at| *at <= now).is_some() {
            effects.extend(self.request_write());
        }
        effects
    }

    /// Restarts every member's session timer and confirmation deadline.
    pub(crate) fn begin_sessions(&mut self, now: Monotonic) {
        for (id, member) in &mut self.members {
            member.refresh(now);
            member.await_confirmation(now);
            schedule(&mut self.deadlines, id, member);
        }
    }
}

/// Indexes a member under its current deadline.
pub(super) fn schedule(deadlines: &mut BTreeSet<(Monotonic, String)>, id: &str, member: &mut NativeMember) {
    let deadline = member.deadline();
    if deadline != member.scheduled {
        deadlines.remove(&(member.scheduled, id.to_string()));
        deadlines.insert((deadline, id.to_string()));
        member.scheduled = deadline;
    }
}
