//! The protocol of classic members in a group whose coordinator assigns the partitions. Each such member rebalances on its
//! own: a heartbeat tells it to rejoin, the join reports what it has released, and the sync returns its assignment. Its
//! member epoch serves as the generation, and it is never the leader.
//!
//! A join carries no epoch, so one that arrives after a later join of the same member can free a partition early.

use super::{
    Cluster, NativeEffect, NativeError, NativeGroup, NativeMember, Profile, Protocol,
    member::{Changes, after},
};
use crate::{
    group::{Effect, GroupError, JoinRequest, Joined, LeavingMember, SyncRequest, Synced},
    groups::MemberRef,
    subscription::{CONSUMER_PROTOCOL, owned_partitions, topics_of},
};
use cairn_base::{clock::Monotonic, ids::TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// The partition indexes that a member reports as owned, by topic name.
type Reported = BTreeMap<String, BTreeSet<i32>>;

impl NativeGroup {
    /// Handles a join request. The response is always an effect, from this call or a later one.
    pub(crate) fn classic_join(
        &mut self,
        request: &JoinRequest,
        cluster: &Cluster<'_>,
        now: Monotonic,
    ) -> Vec<NativeEffect> {
        self.try_join(request, cluster, now)
            .unwrap_or_else(|error| vec![NativeEffect::Classic(Effect::Joined(request.waiter, Err(error)))])
    }

    fn try_join(
        &mut self,
        request: &JoinRequest,
        cluster: &Cluster<'_>,
        now: Monotonic,
    ) -> Result<Vec<NativeEffect>, GroupError> {
        let (profile, assignor) = self.parse_join(request)?;
        let id = self.joining_id(request, now)?;
        let protocol = Protocol::Classic { assignor: assignor.clone() };
        self.check_size(id, &profile, &protocol).map_err(NativeError::into_classic)?;
        let mut effects = Vec::new();
        let subscription_changed = match self.members.get_mut(id) {
            Some(member) => {
                let is_changed = member.update_profile(profile);
                member.protocol = protocol;
                member.refresh(now);
                is_changed
            }
            None => {
                let member = NativeMember::new(profile, protocol, now);
                effects.extend(self.admit(id, member, now).map_err(NativeError::into_classic)?);
                self.issued_ids.remove(id);
                true
            }
        };
        let mut owned = Reported::new();
        for (topic, indexes) in
            request.assignors.iter().flat_map(|assignor| owned_partitions(&assignor.metadata))
        {
            owned.entry(topic).or_default().extend(indexes);
        }
        let generation = self.step_joined(id, &owned, subscription_changed, cluster, now);
        let joined = Joined {
            member_id: id.to_string(),
            generation: generation.ok_or(GroupError::UnknownMember)?,
            protocol_type: CONSUMER_PROTOCOL.to_string(),
            protocol: assignor,
            leader: String::new(),
            members: Vec::new(),
            skip_assignment: false,
        };
        effects
            .extend(self.when_durable(id, NativeEffect::Classic(Effect::Joined(request.waiter, Ok(joined)))));
        effects.extend(self.deliver());
        Ok(effects)
    }

    /// Returns the joining member's profile and its preferred assignor.
    fn parse_join(&self, request: &JoinRequest) -> Result<(Profile, String), GroupError> {
        let min = self.options.session_timeout_min;
        let max = self.options.session_timeout_max;
        if request.session_timeout < min || request.session_timeout > max {
            return Err(GroupError::InvalidSessionTimeout { min, max });
        }
        let assignor = request.assignors.first().filter(|_| request.protocol_type == CONSUMER_PROTOCOL);
        let assignor = assignor.ok_or(GroupError::InconsistentProtocol)?;
        let topics = topics_of(&assignor.metadata).ok_or(GroupError::InconsistentProtocol)?;
        let profile = Profile {
            instance_id: request.instance_id.clone(),
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            session_timeout: request.session_timeout,
            rebalance_timeout: request.rebalance_timeout.max(request.session_timeout),
            topics: topics.into_iter().collect(),
        };
        Ok((profile, assignor.name.clone()))
    }

    /// Returns the id under which the client joins. A new dynamic member must first fetch one (KIP-394), so that its
    /// retries do not add a member each.
    fn joining_id<'a>(&mut self, request: &'a JoinRequest, now: Monotonic) -> Result<&'a str, GroupError> {
        if !request.member_id.is_empty() {
            if !self.issued_ids.contains_key(&request.member_id) {
                self.classic_member(&request.member_id, request.instance_id.as_deref())?;
            }
            return Ok(&request.member_id);
        }
        if request.instance_id.is_some() || !request.requires_member_id {
            return Ok(&request.new_member_id);
        }
        self.issued_ids.retain(|_, until| *until > now);
        let max = self.options.members_max;
        if self.members.len() + self.issued_ids.len() >= max {
            return Err(GroupError::Full { max });
        }
        self.issued_ids.insert(request.new_member_id.clone(), after(now, request.session_timeout));
        Err(GroupError::MemberIdRequired(request.new_member_id.clone()))
    }

    /// Moves a member that has joined toward its target, and fixes its assignment until it syncs. Returns its epoch. The
    /// member need not have confirmed the previous assignment, because each join reports all that it owns.
    fn step_joined(
        &mut self,
        id: &str,
        owned: &Reported,
        subscription_changed: bool,
        cluster: &Cluster<'_>,
        now: Monotonic,
    ) -> Option<i32> {
        self.release_unowned(id, owned);
        let member = self.members.get_mut(id)?;
        // Rejoining does not extend the time to release a partition.
        let release_by = (!member.releasing.is_empty()).then_some(member.confirm_by);
        member.is_confirmed = true;
        self.rebalance(Changes { subscription_changed, confirms: true }, cluster, now);
        let member = self.members.get_mut(id)?;
        member.is_confirmed = false;
        member.await_confirmation(now);
        member.confirm_by = release_by.unwrap_or(member.confirm_by);
        member.on_notified(now);
        let epoch = member.epoch;
        if self.release_unowned(id, owned) {
            self.reconcile(now);
        }
        self.mark_changed(id);
        Some(epoch)
    }

    /// Frees the member's revoked partitions that are not in `owned`. Returns whether there were any.
    fn release_unowned(&mut self, id: &str, owned: &Reported) -> bool {
        let Some(member) = self.members.get_mut(id) else { return false };
        let is_owned = |partition: &TopicPartition| {
            let indexes = self.names.get(&partition.topic).and_then(|name| owned.get(name));
            indexes.is_some_and(|indexes| indexes.contains(&partition.partition.get().cast_signed()))
        };
        let before = member.releasing.len();
        member.releasing.retain(|partition, _| is_owned(partition));
        member.releasing.len() < before
    }

    /// Handles a sync request. The response is always an effect, from this call or a later one.
    pub(crate) fn classic_sync(
        &mut self,
        request: &SyncRequest,
        cluster: &Cluster<'_>,
        now: Monotonic,
    ) -> Vec<NativeEffect> {
        self.try_sync(request, cluster, now)
            .unwrap_or_else(|error| vec![NativeEffect::Classic(Effect::Synced(request.waiter, Err(error)))])
    }

    fn try_sync(
        &mut self,
        request: &SyncRequest,
        cluster: &Cluster<'_>,
        now: Monotonic,
    ) -> Result<Vec<NativeEffect>, GroupError> {
        let id = request.member_id.as_str();
        let member = self.classic_member(id, request.instance_id.as_deref())?;
        member.check_generation(request.generation)?;
        let protocol = match &member.protocol {
            Protocol::Classic { assignor } => assignor.clone(),
            _ => return Err(GroupError::UnknownMember),
        };
        let differs =
            |requested: &Option<String>, own: &str| requested.as_ref().is_some_and(|name| name != own);
        if differs(&request.protocol_type, CONSUMER_PROTOCOL) || differs(&request.protocol, &protocol) {
            return Err(GroupError::InconsistentProtocol);
        }
        let assignment = self.encode_partitions(member.assigned.keys().copied());
        let synced = Synced { protocol_type: CONSUMER_PROTOCOL.to_string(), protocol, assignment };
        let member = self.members.get_mut(id).ok_or(GroupError::UnknownMember)?;
        member.refresh(now);
        // A member that has partitions to release confirms with its next join.
        let confirms = !member.is_confirmed && member.releasing.is_empty();
        if confirms {
            member.confirm();
            self.mark_changed(id);
        }
        let affects_all = self.rebalance(Changes { subscription_changed: false, confirms }, cluster, now);
        let response =
            self.when_durable(id, NativeEffect::Classic(Effect::Synced(request.waiter, Ok(synced))));
        Ok(response.into_iter().chain(self.deliver_after(id, affects_all)).collect())
    }

    /// Handles a heartbeat. The result is `RebalanceInProgress` if the member must rejoin.
    pub(crate) fn classic_heartbeat(
        &mut self,
        sender: &MemberRef,
        cluster: &Cluster<'_>,
        now: Monotonic,
    ) -> (Result<(), GroupError>, Vec<NativeEffect>) {
        let id = sender.member_id.as_str();
        if let Err(error) = self.classic_member(id, sender.instance_id.as_deref()) {
            return (Err(error), Vec::new());
        }
        let affects_all = self.rebalance(Changes::default(), cluster, now);
        let result = self.members.get_mut(id).map_or(Err(GroupError::UnknownMember), |member| {
            member.refresh(now);
            member.on_notified(now);
            member.check_generation(sender.generation)?;
            if member.releasing.is_empty() { Ok(()) } else { Err(GroupError::RebalanceInProgress) }
        });
        (result, self.deliver_after(id, affects_all))
    }

    /// Removes members of Kafka's protocols, at their own request or an administrator's. Returns one result per member.
    pub(crate) fn classic_leave(
        &mut self,
        leaving_members: &[LeavingMember],
        now: Monotonic,
    ) -> (Vec<Result<(), GroupError>>, Vec<NativeEffect>) {
        let members = self.members.len();
        let results = leaving_members.iter().map(|leaving| self.leave_one(leaving)).collect();
        (results, if self.members.len() < members { self.after_removal(Vec::new(), now) } else { Vec::new() })
    }

    fn leave_one(&mut self, leaving: &LeavingMember) -> Result<(), GroupError> {
        if self.issued_ids.remove(&leaving.member_id).is_some() {
            return Ok(());
        }
        let instance = leaving.instance_id.as_deref();
        let id = match instance.filter(|_| leaving.member_id.is_empty()) {
            Some(instance) => self.member_of_instance(instance).ok_or(GroupError::UnknownMember)?.0.clone(),
            None => leaving.member_id.clone(),
        };
        if self.identify(&id, instance).map_err(NativeError::into_classic)?.is_native() {
            return Err(GroupError::UnknownMember);
        }
        self.remove(&id);
        Ok(())
    }

    fn classic_member(&self, id: &str, instance: Option<&str>) -> Result<&NativeMember, GroupError> {
        let member = self.identify(id, instance).map_err(NativeError::into_classic)?;
        if member.is_classic() { Ok(member) } else { Err(GroupError::UnknownMember) }
    }
}

impl NativeMember {
    /// Fails unless `generation` is the member's epoch. An earlier one means that a new assignment waits for the member.
    fn check_generation(&self, generation: i32) -> Result<(), GroupError> {
        match generation {
            _ if generation == self.epoch => Ok(()),
            1.. if generation < self.epoch => Err(GroupError::RebalanceInProgress),
            _ => Err(GroupError::IllegalGeneration { current: self.epoch }),
        }
    }
}
