//! The protocol of native (gRPC) members. Each heartbeat carries the member's whole state and waits for a new assignment.

use super::{
    Cluster, NativeEffect, NativeError, NativeGroup, NativeMember, Profile, Protocol, TOPICS_MAX,
    member::{Changes, PendingHeartbeat, after},
};
use crate::group::Waiter;
use cairn_base::{clock::Monotonic, ids::TopicPartition};
use std::time::Duration;

/// A heartbeat waits at most the session timeout divided by this number.
const WAIT_DIVISOR: u32 = 3;

/// A heartbeat. A member uses it to join, keep its session alive, confirm an assignment and receive the next one.
#[derive(Clone, Debug)]
pub struct NativeHeartbeat {
    /// Identifies this request in the effect that responds to it.
    pub waiter: Waiter,
    /// The member id. The client chooses a new one for each incarnation.
    pub member_id: String,
    /// The epoch that the member has applied: it reads only partitions assigned in that epoch. 0 to join.
    pub epoch: i32,
    /// The latest epoch that the member has received.
    pub known_epoch: i32,
    /// The member's identity, timeouts and subscription.
    pub profile: Profile,
    /// How long the coordinator may hold the response while it waits for a new assignment.
    pub wait: Duration,
}

/// The response to a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AssignmentUpdate {
    /// The member's epoch.
    pub epoch: i32,
    /// The member's full assignment, or `None` if it is unchanged.
    pub assigned: Option<Vec<(String, TopicPartition)>>,
}

impl NativeGroup {
    /// Handles a heartbeat. The response is always an effect, from this call or a later one.
    pub(crate) fn heartbeat(
        &mut self,
        heartbeat: NativeHeartbeat,
        cluster: &Cluster<'_>,
        now: Monotonic,
    ) -> Vec<NativeEffect> {
        self.try_heartbeat(&heartbeat, cluster, now)
            .unwrap_or_else(|error| vec![NativeEffect::Respond(heartbeat.waiter, Err(error))])
    }

    fn try_heartbeat(
        &mut self,
        heartbeat: &NativeHeartbeat,
        cluster: &Cluster<'_>,
        now: Monotonic,
    ) -> Result<Vec<NativeEffect>, NativeError> {
        self.check(heartbeat)?;
        let mut effects = Vec::new();
        let changes = match self.members.get_mut(&heartbeat.member_id) {
            // The member has an epoch that this coordinator has no record of, or the id is another client's.
            Some(member)
                if heartbeat.epoch.max(heartbeat.known_epoch) > member.epoch || !member.is_native() =>
            {
                return Err(NativeError::UnknownMember);
            }
            Some(member) => member.on_heartbeat(heartbeat, now),
            None if heartbeat.epoch != 0 => return Err(NativeError::UnknownMember),
            None => {
                let member = NativeMember::new(heartbeat.profile.clone(), Protocol::Native, now);
                effects.extend(self.admit(&heartbeat.member_id, member, now)?);
                Changes::JOINED
            }
        };
        let affects_all = self.rebalance(changes, cluster, now);
        effects.extend(self.park_heartbeat(heartbeat, now));
        effects.extend(self.deliver_after(&heartbeat.member_id, affects_all));
        Ok(effects)
    }

    fn check(&self, heartbeat: &NativeHeartbeat) -> Result<(), NativeError> {
        let NativeHeartbeat { member_id, profile, .. } = heartbeat;
        let min = self.options.session_timeout_min;
        let max = self.options.session_timeout_max;
        let given = profile.topics.len();
        if profile.session_timeout < min || profile.session_timeout > max {
            return Err(NativeError::InvalidSessionTimeout { min, max });
        }
        // A member has no topics while its pattern matches none.
        if given > TOPICS_MAX {
            return Err(NativeError::InvalidTopics { given });
        }
        let member = self.members.get(member_id);
        if member.is_none_or(|member| member.profile.topics != profile.topics) {
            self.check_size(member_id, profile, &Protocol::Native)?;
        }
        match (&profile.instance_id, member) {
            (Some(instance), None) if heartbeat.epoch > 0 && self.member_of_instance(instance).is_some() => {
                Err(NativeError::FencedInstance)
            }
            _ => Ok(()),
        }
    }

    /// Holds the heartbeat until the member has a new assignment. Responds to the member's previous pending heartbeat.
    fn park_heartbeat(&mut self, heartbeat: &NativeHeartbeat, now: Monotonic) -> Option<NativeEffect> {
        let member = self.members.get_mut(&heartbeat.member_id)?;
        let longest = member.profile.session_timeout / WAIT_DIVISOR;
        let until = after(now, heartbeat.wait.min(longest));
        let waiting =
            PendingHeartbeat { waiter: heartbeat.waiter, known_epoch: heartbeat.known_epoch, until };
        let earlier = member.waiting.replace(waiting)?;
        Some(unchanged(&earlier))
    }

    /// Removes a native member and releases all its partitions.
    ///
    /// # Errors
    /// The member is unknown.
    pub(crate) fn leave(
        &mut self,
        member_id: &str,
        now: Monotonic,
    ) -> Result<Vec<NativeEffect>, NativeError> {
        if !self.members.get(member_id).is_some_and(NativeMember::is_native) {
            return Err(NativeError::UnknownMember);
        }
        let effects = self.remove(member_id).into_iter().collect();
        Ok(self.after_removal(effects, now))
    }
}

impl NativeMember {
    fn on_heartbeat(&mut self, heartbeat: &NativeHeartbeat, now: Monotonic) -> Changes {
        let subscription_changed = self.update_profile(heartbeat.profile.clone());
        self.refresh(now);
        let confirms = heartbeat.epoch == self.epoch && !self.is_confirmed;
        if confirms {
            self.confirm();
        }
        Changes { subscription_changed, confirms }
    }
}

/// Builds the response to a heartbeat whose assignment has not changed.
pub(super) fn unchanged(waiting: &PendingHeartbeat) -> NativeEffect {
    NativeEffect::Respond(waiting.waiter, Ok(AssignmentUpdate { epoch: waiting.known_epoch, assigned: None }))
}
