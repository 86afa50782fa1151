//! Requests writes, and sends each response once the state that it reports is durable.

use super::{
    AssignmentUpdate, NativeEffect, NativeError, NativeGroup, NativeMember, member::after, timeouts::schedule,
};
use crate::group::{Effect, GroupError};
use cairn_base::clock::Monotonic;
use std::time::Duration;

/// A smaller record causes no pause.
const PAUSE_FROM_BYTES: usize = 64 << 10;
/// The pause lasts a millisecond for this many bytes of the record.
const PAUSE_BYTES_PER_MS: usize = 8 << 10;
/// A response that waits for the next write blocks the commits on its connection.
const PAUSE_MAX: Duration = Duration::from_millis(250);

impl NativeGroup {
    /// Records a change to a member that must be durable before the member's next response.
    pub(super) fn mark_changed(&mut self, id: &str) {
        self.version += 1;
        if let Some(member) = self.members.get_mut(id) {
            member.version = self.version;
        }
    }

    /// Returns a response to a member of a Kafka protocol, or holds it until the member's state is durable. For a removed
    /// member, that is the group's current state.
    pub(super) fn when_durable(&mut self, id: &str, response: NativeEffect) -> Option<NativeEffect> {
        let version = self.members.get(id).map_or(self.version, |member| member.version);
        if version <= self.durable_version {
            return Some(response);
        }
        self.held.push((version, response));
        None
    }

    /// Ends a request of member `id`. Visits the other members only if the request `affects_all`.
    pub(super) fn deliver_after(&mut self, id: &str, affects_all: bool) -> Vec<NativeEffect> {
        if affects_all {
            return self.deliver();
        }
        let response = self.respond(id);
        if let Some(member) = self.members.get_mut(id) {
            schedule(&mut self.deadlines, id, member);
        }
        response.into_iter().chain(self.request_write()).collect()
    }

    /// Responds to each pending heartbeat whose new assignment is durable, updates the deadlines, and requests a write if
    /// there are unwritten changes.
    pub(super) fn deliver(&mut self) -> Vec<NativeEffect> {
        let updated = self.members.iter().filter(|(_, member)| member.awaits_its_epoch());
        let ids: Vec<String> = updated.map(|(id, _)| id.clone()).collect();
        let mut effects: Vec<NativeEffect> = ids.iter().filter_map(|id| self.respond(id)).collect();
        for (id, member) in &mut self.members {
            schedule(&mut self.deadlines, id, member);
        }
        effects.extend(self.request_write());
        effects
    }

    fn respond(&mut self, id: &str) -> Option<NativeEffect> {
        let durable = self.durable_version;
        let member = self
            .members
            .get_mut(id)
            .filter(|member| member.awaits_its_epoch() && member.version <= durable)?;
        let waiting = member.waiting.take()?;
        let epoch = member.epoch;
        let assigned = Some(self.named(self.members.get(id)?.assigned.keys().copied()));
        Some(NativeEffect::Respond(waiting.waiter, Ok(AssignmentUpdate { epoch, assigned })))
    }

    /// Delays the write that follows a large one, so that the changes of many members share it.
    pub(crate) fn pause_writes(&mut self, record_bytes: usize, now: Monotonic) {
        if record_bytes >= PAUSE_FROM_BYTES {
            let pause = Duration::from_millis((record_bytes / PAUSE_BYTES_PER_MS) as u64);
            self.next_write_at = Some(after(now, pause.min(PAUSE_MAX)));
        }
    }

    pub(super) fn request_write(&mut self) -> Option<NativeEffect> {
        // The deletion and the conversion of an empty group expect its changes to follow a write in flight at once.
        if self.is_empty() {
            self.next_write_at = None;
        }
        if self.writing.is_some() || self.next_write_at.is_some() || self.version == self.durable_version {
            return None;
        }
        self.writing = Some(self.version);
        Some(NativeEffect::Write(self.version))
    }

    /// Whether a write is in flight.
    pub(crate) fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// Discards the unwritten changes of an empty group that is being deleted, so that no write follows its tombstone.
    pub(crate) fn drop_changes(&mut self) {
        if self.is_empty() {
            self.version = self.writing.unwrap_or(self.durable_version);
            for (version, _) in &mut self.held {
                *version = self.version;
            }
        }
    }

    /// Reports the result of a [`NativeEffect::Write`]. After a failure, the next request retries the write.
    pub(crate) fn on_written(&mut self, version: u64, outcome: Result<(), String>) -> Vec<NativeEffect> {
        if self.writing != Some(version) {
            return Vec::new();
        }
        self.writing = None;
        if let Err(reason) = outcome {
            return self.fail_responses(&NativeError::NotWritten(reason));
        }
        self.durable_version = version;
        let durable = self.held.extract_if(.., |(needed, _)| *needed <= version);
        let mut effects: Vec<NativeEffect> = durable.map(|(_, response)| response).collect();
        effects.extend(self.deliver());
        effects
    }

    /// Fails every request that waits for a write.
    fn fail_responses(&mut self, error: &NativeError) -> Vec<NativeEffect> {
        let awaiting = self.members.values_mut().filter(|member| member.awaits_its_epoch());
        let native = awaiting.filter_map(|member| member.waiting.take());
        let native = native.map(|waiting| NativeEffect::Respond(waiting.waiter, Err(error.clone())));
        let held = self.held.drain(..).map(|(_, response)| match response {
            NativeEffect::Consumer(waiter, _) => NativeEffect::Consumer(waiter, Err(error.clone())),
            NativeEffect::Classic(Effect::Joined(waiter, _)) => {
                NativeEffect::Classic(Effect::Joined(waiter, Err(GroupError::NotWritten)))
            }
            NativeEffect::Classic(Effect::Synced(waiter, _)) => {
                NativeEffect::Classic(Effect::Synced(waiter, Err(GroupError::NotWritten)))
            }
            other => other,
        });
        native.chain(held).collect()
    }
}

impl NativeMember {
    /// Whether the member has a pending heartbeat and has not received its current epoch.
    fn awaits_its_epoch(&self) -> bool {
        self.waiting.as_ref().is_some_and(|waiting| waiting.known_epoch < self.epoch)
    }
}
