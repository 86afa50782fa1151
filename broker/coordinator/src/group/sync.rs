//! The sync phase of a rebalance: the leader submits the assignment, and each member fetches its own part.

use super::{Effect, Group, GroupError, Phase, Waiter};
use bytes::Bytes;
use cairn_base::clock::Monotonic;

/// A member's request for its assignment.
#[derive(Clone, Debug)]
pub struct SyncRequest {
    /// Identifies this request in the effect that responds to it.
    pub waiter: Waiter,
    /// The sender's member id.
    pub member_id: String,
    /// The group instance id of a static member.
    pub instance_id: Option<String>,
    /// The generation that the member joined.
    pub generation: i32,
    /// The protocol type that the member expects (sync version 5).
    pub protocol_type: Option<String>,
    /// The assignor that the member expects (sync version 5).
    pub protocol: Option<String>,
    /// Each member's assignment, by member id. Only the leader's request is used.
    pub assignments: Vec<(String, Bytes)>,
}

/// The response to a successful sync.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synced {
    /// The group's protocol type.
    pub protocol_type: String,
    /// The chosen assignor.
    pub protocol: String,
    /// The member's assignment, as the group leader encoded it.
    pub assignment: Bytes,
}

impl Group {
    /// Handles a sync request. The response is always an effect, from this call or a later one.
    pub(crate) fn sync(&mut self, request: SyncRequest, now: Monotonic) -> Vec<Effect> {
        let waiter = request.waiter;
        match self.try_sync(request, now) {
            Ok(effects) => effects,
            Err(error) => vec![Effect::Synced(waiter, Err(error))],
        }
    }

    fn try_sync(&mut self, request: SyncRequest, now: Monotonic) -> Result<Vec<Effect>, GroupError> {
        let SyncRequest { waiter, member_id, assignments, .. } = request;
        self.validate_member(&member_id, request.instance_id.as_deref(), request.generation)?.refresh(now);
        let differs = |requested: &Option<String>, current: &Option<String>| {
            requested.is_some() && requested != current
        };
        if differs(&request.protocol_type, &self.protocol_type) || differs(&request.protocol, &self.protocol)
        {
            return Err(GroupError::InconsistentProtocol);
        }
        let is_leader = self.leader.as_deref() == Some(member_id.as_str());
        match self.phase {
            Phase::Empty => Err(GroupError::UnknownMember),
            Phase::Preparing { .. } => Err(GroupError::RebalanceInProgress),
            Phase::Stable => Ok(self.sync_response(&member_id, waiter).into_iter().collect()),
            Phase::Completing { until, is_writing } => {
                let mut effects = Vec::new();
                if let Some(member) = self.members.get_mut(&member_id) {
                    member.has_synced = true;
                    let earlier = member.syncing.replace(waiter);
                    effects.extend(
                        earlier.map(|waiter| Effect::Synced(waiter, Err(GroupError::RebalanceInProgress))),
                    );
                }
                if is_leader && !is_writing {
                    self.members.values_mut().for_each(|member| member.assignment = Bytes::new());
                    for (id, assignment) in assignments {
                        if let Some(member) = self.members.get_mut(&id) {
                            member.assignment = assignment;
                        }
                    }
                    self.phase = Phase::Completing { until, is_writing: true };
                    self.store_generation();
                    effects.push(Effect::Write(self.generation));
                }
                Ok(effects)
            }
        }
    }

    /// Reports the result of an [`Effect::Write`].
    pub(crate) fn on_written(&mut self, generation: i32, is_durable: bool, now: Monotonic) -> Vec<Effect> {
        let is_awaited = matches!(self.phase, Phase::Completing { is_writing: true, .. });
        if generation != self.generation || !is_awaited {
            return Vec::new();
        }
        if !is_durable {
            let mut effects = Vec::new();
            for member in self.members.values_mut() {
                let waiting = member.syncing.take();
                effects.extend(waiting.map(|waiter| Effect::Synced(waiter, Err(GroupError::NotWritten))));
                member.assignment = Bytes::new();
            }
            effects.extend(self.prepare_rebalance(now));
            return effects;
        }
        self.phase = Phase::Stable;
        let mut waiting = Vec::new();
        for (id, member) in &mut self.members {
            member.refresh(now);
            waiting.extend(member.syncing.take().map(|waiter| (id.clone(), waiter)));
        }
        waiting.into_iter().filter_map(|(id, waiter)| self.sync_response(&id, waiter)).collect()
    }

    /// Reports the result of an [`Effect::WriteReplaced`]. Writes can complete out of order: a rejected write is
    /// reported while earlier ones are still in flight.
    pub(crate) fn on_replaced(&mut self, waiter: Waiter, is_durable: bool) -> Option<Effect> {
        let joined = self.replaced.remove(&waiter)?;
        Some(Effect::Joined(waiter, if is_durable { Ok(joined) } else { Err(GroupError::NotWritten) }))
    }

    fn sync_response(&self, id: &str, waiter: Waiter) -> Option<Effect> {
        let assignment = self.members.get(id)?.assignment.clone();
        let protocol_type = self.protocol_type.clone().unwrap_or_default();
        let protocol = self.protocol.clone().unwrap_or_default();
        Some(Effect::Synced(waiter, Ok(Synced { protocol_type, protocol, assignment })))
    }
}
