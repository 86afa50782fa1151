//! The join phase of a rebalance: admits members, and responds to all pending joins when the new generation starts.

use super::{
    Assignor, Effect, Group, GroupError, InitialRebalance, Member, Phase, Waiter, after,
    member::assignor_bytes,
};
use bytes::Bytes;
use cairn_base::clock::Monotonic;
use std::time::Duration;

/// Limit on the total assignor metadata of a group's members. The metadata for the chosen assignor must fit in one
/// compressed batch, as part of the generation's record.
const ASSIGNOR_BYTES_MAX: usize = 8 << 20;

/// A request to join a classic group.
#[derive(Clone, Debug)]
pub struct JoinRequest {
    /// Identifies this request in the effect that responds to it.
    pub waiter: Waiter,
    /// The member id. Empty if the client has none yet.
    pub member_id: String,
    /// The id to assign if `member_id` is empty.
    pub new_member_id: String,
    /// The group instance id of a static member.
    pub instance_id: Option<String>,
    /// The client id from the request header.
    pub client_id: String,
    /// The address that the client connected from.
    pub client_host: String,
    /// The member is removed after this long without a heartbeat.
    pub session_timeout: Duration,
    /// How long the member may take to rejoin during a rebalance.
    pub rebalance_timeout: Duration,
    /// For example `consumer` or `connect`.
    pub protocol_type: String,
    /// The assignors that the client supports, in order of preference.
    pub assignors: Vec<Assignor>,
    /// Whether a dynamic member without an id must retry with the id that it is given (join version 4 and later).
    pub requires_member_id: bool,
    /// Whether the client supports being the leader without computing an assignment (join version 9, KIP-814).
    pub may_skip_assignment: bool,
}

/// The response to a successful join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joined {
    /// The member's id.
    pub member_id: String,
    /// The generation that the member joined.
    pub generation: i32,
    /// The protocol type that all members share.
    pub protocol_type: String,
    /// The chosen assignor.
    pub protocol: String,
    /// Member id of the group leader, which computes the assignment.
    pub leader: String,
    /// All members if the recipient is the leader, otherwise empty.
    pub members: Vec<JoinedMember>,
    /// The recipient is the leader but must not compute a new assignment.
    pub skip_assignment: bool,
}

/// A member as listed in the leader's join response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinedMember {
    /// The member id.
    pub member_id: String,
    /// The group instance id of a static member.
    pub instance_id: Option<String>,
    /// The member's metadata for the chosen assignor.
    pub metadata: Bytes,
}

impl Group {
    /// Handles a join request. The response is always an effect, from this call or a later one.
    pub(crate) fn join(&mut self, request: JoinRequest, now: Monotonic) -> Vec<Effect> {
        let waiter = request.waiter;
        match self.admit(request, now) {
            Ok(effects) => effects,
            Err(error) => vec![Effect::Joined(waiter, Err(error))],
        }
    }

    fn admit(&mut self, request: JoinRequest, now: Monotonic) -> Result<Vec<Effect>, GroupError> {
        let min = self.options.session_timeout_min;
        let max = self.options.session_timeout_max;
        if request.session_timeout < min || request.session_timeout > max {
            return Err(GroupError::InvalidSessionTimeout { min, max });
        }
        let id = request.member_id.clone();
        let is_known = self.members.contains_key(&id);
        if request.member_id.is_empty() {
            return self.admit_unknown(request, now);
        }
        if self.pending.contains_key(&id) {
            // A pending member already counts toward the size limit.
            self.check_protocols(&request)?;
            self.pending.remove(&id);
            return Ok(self.add(id, request, now));
        }
        self.check_instance(&id, request.instance_id.as_deref())?;
        if !is_known {
            return Err(GroupError::UnknownMember);
        }
        self.check_protocols(&request)?;
        Ok(self.rejoin(&id, &request, now))
    }

    fn admit_unknown(&mut self, request: JoinRequest, now: Monotonic) -> Result<Vec<Effect>, GroupError> {
        self.check_protocols(&request)?;
        let new_id = request.new_member_id.clone();
        let replaced = request.instance_id.as_deref().and_then(|instance| self.member_of_instance(instance));
        if let Some(replaced) = replaced.map(ToString::to_string) {
            return Ok(self.replace(&replaced, request, now));
        }
        self.check_capacity()?;
        if request.instance_id.is_none() && request.requires_member_id {
            self.pending.insert(new_id.clone(), after(now, request.session_timeout));
            return Err(GroupError::MemberIdRequired(new_id));
        }
        Ok(self.add(new_id, request, now))
    }

    fn check_capacity(&self) -> Result<(), GroupError> {
        let max = self.options.members_max;
        if self.members.len() + self.pending.len() >= max { Err(GroupError::Full { max }) } else { Ok(()) }
    }

    /// Checks that the request has the group's protocol type, shares an assignor with all other members, and keeps the
    /// group's metadata within the size limit.
    fn check_protocols(&self, request: &JoinRequest) -> Result<(), GroupError> {
        if request.protocol_type.is_empty() || request.assignors.is_empty() {
            return Err(GroupError::InconsistentProtocol);
        }
        if self.members.is_empty() {
            return Ok(());
        }
        let others = self.members.iter().filter(|(id, _)| **id != request.member_id);
        let others: Vec<&Member> = others.map(|(_, member)| member).collect();
        let is_common = |name: &str| others.iter().all(|member| member.supports(name));
        let same_type = self.protocol_type.as_deref() == Some(request.protocol_type.as_str());
        let has_common = request.assignors.iter().any(|assignor| is_common(&assignor.name));
        if !same_type || !has_common {
            return Err(GroupError::InconsistentProtocol);
        }
        let used = others.iter().map(|member| member.assignor_bytes()).sum::<usize>();
        match used + assignor_bytes(&request.assignors) > ASSIGNOR_BYTES_MAX {
            true => Err(GroupError::MetadataTooLarge { max: ASSIGNOR_BYTES_MAX }),
            false => Ok(()),
        }
    }

    fn add(&mut self, id: String, request: JoinRequest, now: Monotonic) -> Vec<Effect> {
        if self.members.is_empty() {
            self.protocol_type = Some(request.protocol_type.clone());
        }
        self.members.insert(id.clone(), Member::new(&request, now));
        self.leader.get_or_insert(id);
        if let Phase::Preparing { initial: Some(initial), .. } = &mut self.phase {
            initial.has_new_member = true;
        }
        self.prepare_rebalance(now)
    }

    fn rejoin(&mut self, id: &str, request: &JoinRequest, now: Monotonic) -> Vec<Effect> {
        let Some(member) = self.members.get_mut(id) else { return Vec::new() };
        self.stored.on_request(id);
        let is_same = member.assignors == request.assignors;
        let is_leader = self.leader.as_deref() == Some(id);
        let resends = match self.phase {
            // The member missed its join response.
            Phase::Completing { .. } => is_same,
            // A leader rejoins to request a rebalance.
            Phase::Stable => is_same && !is_leader,
            Phase::Empty | Phase::Preparing { .. } => false,
        };
        member.refresh(now);
        if resends {
            return self.join_response(id, request.waiter).into_iter().collect();
        }
        member.update(request);
        let earlier = member.joining.replace(request.waiter);
        let mut effects: Vec<_> = earlier
            .map(|waiter| Effect::Joined(waiter, Err(GroupError::RebalanceInProgress)))
            .into_iter()
            .collect();
        effects.extend(self.prepare_rebalance(now));
        effects
    }

    /// Replaces a static member that rejoins without a member id, and gives it a new id (KIP-345). If its subscription
    /// has changed, the group rebalances; otherwise the new topics would never be assigned.
    fn replace(&mut self, old_id: &str, request: JoinRequest, now: Monotonic) -> Vec<Effect> {
        let Some(mut member) = self.members.remove(old_id) else { return Vec::new() };
        let mut effects = Vec::new();
        let fenced = GroupError::FencedInstance;
        effects.extend(member.joining.take().map(|waiter| Effect::Joined(waiter, Err(fenced.clone()))));
        effects.extend(member.syncing.take().map(|waiter| Effect::Synced(waiter, Err(fenced))));
        let topics = member.topics(self.protocol.as_deref());
        member.update(&request);
        member.refresh(now);
        let same_topics = member.topics(self.protocol.as_deref()) == topics;
        let id = request.new_member_id.clone();
        let was_leader = self.leader.as_deref() == Some(old_id);
        if was_leader {
            self.leader = Some(id.clone());
        }
        self.members.insert(id.clone(), member);
        if self.phase == Phase::Stable && same_topics && self.choose_assignor() == self.protocol {
            // No rebalance: all members keep their assignments.
            if let Some(Effect::Joined(waiter, Ok(mut joined))) = self.join_response(&id, request.waiter) {
                if was_leader && request.may_skip_assignment {
                    joined.skip_assignment = true;
                } else if was_leader {
                    // An older client would compute an assignment, so do not report it as the leader.
                    joined.leader = old_id.to_string();
                    joined.members = Vec::new();
                }
                self.replaced.insert(waiter, joined);
                self.store_generation();
                effects.push(Effect::WriteReplaced(waiter));
            }
            return effects;
        }
        if let Some(member) = self.members.get_mut(&id) {
            member.joining = Some(request.waiter);
        }
        effects.extend(self.prepare_rebalance(now));
        effects
    }

    /// Starts a rebalance, or continues the one in progress.
    pub(super) fn prepare_rebalance(&mut self, now: Monotonic) -> Vec<Effect> {
        let mut effects = Vec::new();
        match self.phase {
            Phase::Preparing { .. } => return self.complete_if_all_joined(now),
            Phase::Empty => {
                let delay = self.options.initial_rebalance_delay;
                let until_at_most = after(now, self.rebalance_timeout().max(delay));
                let initial = Some(InitialRebalance { deadline_max: until_at_most, has_new_member: false });
                self.phase = Phase::Preparing { until: after(now, delay), initial };
                return effects;
            }
            Phase::Completing { .. } => {
                for member in self.members.values_mut() {
                    let waiting = member.syncing.take();
                    effects.extend(
                        waiting.map(|waiter| Effect::Synced(waiter, Err(GroupError::RebalanceInProgress))),
                    );
                    member.refresh(now);
                }
            }
            Phase::Stable => {}
        }
        self.phase = Phase::Preparing { until: after(now, self.rebalance_timeout()), initial: None };
        effects.extend(self.complete_if_all_joined(now));
        effects
    }

    /// Ends the join phase once all members have joined. The initial rebalance of an empty group waits out its delay
    /// instead.
    pub(super) fn complete_if_all_joined(&mut self, now: Monotonic) -> Vec<Effect> {
        let all = self.pending.is_empty() && self.members.values().all(|member| member.joining.is_some());
        match self.phase {
            Phase::Preparing { initial: None, .. } if all => self.begin_generation(now),
            _ => Vec::new(),
        }
    }

    /// Ends the join phase and starts the next generation. Removes dynamic members that did not rejoin.
    pub(super) fn begin_generation(&mut self, now: Monotonic) -> Vec<Effect> {
        let before = self.members.len();
        self.members.retain(|_, member| member.joining.is_some() || member.instance_id.is_some());
        if self.members.len() < before {
            self.stored.on_removal();
        }
        let some_joined = self.members.values().any(|member| member.joining.is_some());
        if !some_joined && !self.members.is_empty() {
            // Only static members remain and none has rejoined. Keep waiting until their sessions expire.
            self.phase = Phase::Preparing { until: after(now, self.rebalance_timeout()), initial: None };
            return Vec::new();
        }
        let leads = |id: &String| self.members.get(id).is_some_and(|member| member.joining.is_some());
        if !self.leader.as_ref().is_some_and(leads) {
            let mut joined = self.members.iter().filter(|(_, member)| member.joining.is_some());
            self.leader = joined.next().map(|(id, _)| id.clone());
        }
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        if self.members.is_empty() {
            self.phase = Phase::Empty;
            self.protocol = None;
            self.store_generation();
            return vec![Effect::Write(self.generation)];
        }
        self.protocol = self.choose_assignor();
        self.phase = Phase::Completing { until: after(now, self.rebalance_timeout()), is_writing: false };
        for member in self.members.values_mut() {
            member.is_new = false;
            member.has_synced = false;
            member.refresh(now);
        }
        let ids: Vec<String> = self.members.keys().cloned().collect();
        let mut effects = Vec::new();
        for id in ids {
            let waiter = self.members.get_mut(&id).and_then(|member| member.joining.take());
            effects.extend(waiter.and_then(|waiter| self.join_response(&id, waiter)));
        }
        effects
    }

    fn join_response(&self, id: &str, waiter: Waiter) -> Option<Effect> {
        let protocol = self.protocol.clone()?;
        let leader = self.leader.clone()?;
        let to_joined_member = |(id, member): (&String, &Member)| JoinedMember {
            member_id: id.clone(),
            instance_id: member.instance_id.clone(),
            metadata: member.metadata(&protocol),
        };
        let members =
            if leader == id { self.members.iter().map(to_joined_member).collect() } else { Vec::new() };
        let joined = Joined {
            member_id: id.to_string(),
            generation: self.generation,
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            protocol,
            leader,
            members,
            skip_assignment: false,
        };
        Some(Effect::Joined(waiter, Ok(joined)))
    }
}
