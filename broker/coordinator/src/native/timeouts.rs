//! Timeouts of a native group: removes members that stop sending heartbeats or do not release revoked partitions in
//! time. The caller gets the next deadline from the group and calls [`NativeGroup::tick`] at that time.

use super::{NativeEffect, NativeError, NativeGroup, unchanged};
use cairn_base::clock::Monotonic;

impl NativeGroup {
    /// Returns when [`NativeGroup::tick`] must be called next, unless another event comes first.
    pub(crate) fn next_deadline(&self) -> Option<Monotonic> {
        self.members.values().map(|member| member.deadline()).min()
    }

    /// Removes members that have timed out, and responds to heartbeats whose wait time has elapsed.
    pub(crate) fn tick(&mut self, now: Monotonic) -> Vec<NativeEffect> {
        let mut effects = Vec::new();
        let is_late = |member: &super::NativeMember| {
            member.expires <= now || (!member.is_confirmed && member.confirm_by <= now)
        };
        let late: Vec<String> =
            self.members.iter().filter(|(_, member)| is_late(member)).map(|(id, _)| id.clone()).collect();
        for id in &late {
            effects.extend(self.remove(id).unwrap_or_default());
        }
        for member in self.members.values_mut() {
            let waited = member.waiting.take_if(|waiting| waiting.until <= now);
            effects.extend(waited.as_ref().map(unchanged));
        }
        if late.is_empty() { effects } else { self.after_removal(effects, now) }
    }

    /// Removes a member and fails its pending heartbeat. Returns `None` if the member is unknown.
    pub(super) fn remove(&mut self, id: &str) -> Option<Vec<NativeEffect>> {
        let mut member = self.members.remove(id)?;
        let waiting = member.waiting.take();
        let unknown = |waiter| NativeEffect::Respond(waiter, Err(NativeError::UnknownMember));
        Some(waiting.map(|waiting| unknown(waiting.waiter)).into_iter().collect())
    }

    /// Reassigns the partitions of removed members.
    pub(super) fn after_removal(
        &mut self,
        mut effects: Vec<NativeEffect>,
        now: Monotonic,
    ) -> Vec<NativeEffect> {
        self.update_target();
        self.reconcile(now);
        effects.extend(self.deliver());
        effects
    }

    /// Restarts every member's session timer and confirmation deadline.
    pub(crate) fn begin_sessions(&mut self, now: Monotonic) {
        for member in self.members.values_mut() {
            member.refresh(now);
            member.confirm_by = super::after(now, member.profile.rebalance_timeout);
        }
    }
}
