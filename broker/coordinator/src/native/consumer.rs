//! The protocol of KIP-848 members. A heartbeat carries only what has changed, and never waits for a new assignment,
//! because it would block the commits on its connection.
//!
//! A client adopts a new epoch before it releases partitions, so sending that epoch confirms nothing. The member
//! confirms when its owned partitions match its assignment.
//!
//! Kafka clients reuse member ids, so their epochs come from one counter per group. A rejoin frees nothing, because it may
//! be a late duplicate. The rebalance timeout starts with the response that carries the assignment, since it may be shorter
//! than the heartbeat interval. Only members that have not reached their target get the short interval, so one slow member
//! does not multiply the group's heartbeats.

use super::{
    Cluster, ConsumerState, NativeEffect, NativeError, NativeGroup, NativeMember, Profile, Protocol,
    TopicNames, member::Changes,
};
use crate::{CoordinatorBug, group::Waiter};
use cairn_base::{clock::Monotonic, ids::TopicPartition};
use std::{collections::BTreeSet, time::Duration};

/// The heartbeat interval of a member that has not reached its target assignment.
const RECONCILING_INTERVAL: Duration = Duration::from_millis(100);
/// A large group lengthens that interval to this much for each member, which limits it to 1,000 such heartbeats a second.
const RECONCILING_INTERVAL_PER_MEMBER: Duration = Duration::from_millis(1);
/// The rebalance timeout of a member that has sent none: the clients' default for `max.poll.interval.ms`.
const DEFAULT_REBALANCE_TIMEOUT: Duration = Duration::from_secs(300);

/// An assignor that runs on the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerAssignor {
    /// Balances the partitions and moves as few as possible. The default.
    Uniform,
    /// Gives each subscriber a consecutive range of each topic.
    Range,
}

impl ServerAssignor {
    /// Returns the assignor with this name, if there is one.
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Uniform, Self::Range].into_iter().find(|assignor| assignor.name() == name)
    }

    /// Returns Kafka's name for the assignor.
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }
}

/// The heartbeat of a KIP-848 member. Except when joining, a field that is `None` has not changed.
#[derive(Clone, Debug, Default)]
pub struct ConsumerHeartbeat {
    /// The member id. A client keeps it when it rejoins.
    pub member_id: String,
    /// The latest epoch that the member has received, or [`Self::JOIN`], [`Self::LEAVE`] or [`Self::LEAVE_STATIC`].
    pub epoch: i32,
    /// The instance id of a static member.
    pub instance_id: Option<String>,
    /// The member's rack. The assignors ignore it.
    pub rack: Option<String>,
    /// The client id that the member reports.
    pub client_id: String,
    /// The address that the client connected from.
    pub client_host: String,
    /// How long the member may take to confirm an assignment.
    pub rebalance_timeout: Option<Duration>,
    /// Names of the subscribed topics.
    pub topics: Option<BTreeSet<String>>,
    /// A regular expression for further topics. Empty for none.
    pub pattern: Option<String>,
    /// The topics that match the member's pattern and that the member may describe. The caller resolves them.
    pub matched: Option<BTreeSet<String>>,
    /// The assignor that the member requests.
    pub assignor: Option<ServerAssignor>,
    /// The partitions that the member owns.
    pub owned: Option<BTreeSet<TopicPartition>>,
}

impl ConsumerHeartbeat {
    /// The epoch with which a member joins or rejoins.
    pub const JOIN: i32 = 0;
    /// The epoch with which a member leaves.
    pub const LEAVE: i32 = -1;
    /// The epoch with which a static member leaves and keeps its assignment until its session expires.
    pub const LEAVE_STATIC: i32 = -2;

    /// Whether the heartbeat repeats the member's whole state, as clients do after an error.
    fn is_complete(&self) -> bool {
        self.rebalance_timeout.is_some()
            && self.owned.is_some()
            && (self.topics.is_some() || self.pattern.is_some())
    }

    /// Returns a member's profile and state with this heartbeat's changes applied.
    fn apply_to(&self, mut profile: Profile, mut state: ConsumerState) -> (Profile, Protocol) {
        profile.rebalance_timeout = self.rebalance_timeout.unwrap_or(profile.rebalance_timeout);
        profile.topics.update(self.topics.as_ref());
        state.rack = self.rack.clone().or(state.rack);
        state.assignor = self.assignor.or(state.assignor);
        state.pattern = self.pattern.clone().or(state.pattern).filter(|pattern| !pattern.is_empty());
        match state.pattern {
            Some(_) => state.matched.update(self.matched.as_ref()),
            None => state.matched.update(Some(&BTreeSet::new())),
        }
        (profile, Protocol::Consumer(Box::new(state)))
    }
}

/// The response to a [`ConsumerHeartbeat`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerUpdate {
    /// The member's epoch, or the negative epoch with which it left.
    pub epoch: i32,
    /// When to send the next heartbeat.
    pub interval: Duration,
    /// The member's full assignment, or `None` if the member has confirmed it.
    pub assigned: Option<BTreeSet<TopicPartition>>,
}

impl NativeGroup {
    /// Returns the regular expression in a member's subscription, if it has one.
    pub(crate) fn pattern_of(&self, id: &str) -> Option<&String> {
        self.members.get(id)?.consumer()?.pattern.as_ref()
    }

    /// Handles a heartbeat. The response is always an effect, from this call or a later one.
    pub(crate) fn consumer_heartbeat(
        &mut self,
        waiter: Waiter,
        heartbeat: &ConsumerHeartbeat,
        cluster: &Cluster<'_>,
        now: Monotonic,
    ) -> Vec<NativeEffect> {
        let id = heartbeat.member_id.as_str();
        let mut effects = Vec::new();
        let changes = match heartbeat.epoch {
            ConsumerHeartbeat::JOIN => {
                self.consumer_join(heartbeat, cluster, now).map(|(changes, fenced)| {
                    effects.extend(fenced);
                    changes
                })
            }
            ..ConsumerHeartbeat::JOIN => self.consumer_leave(heartbeat, now),
            _ => self.consumer_update(heartbeat, cluster, now),
        };
        let affects_all = match changes {
            Ok(changes) => self.rebalance(changes, cluster, now),
            Err(error) => return vec![NativeEffect::Consumer(waiter, Err(error))],
        };
        let update = self.consumer_response(heartbeat, cluster, now);
        effects.extend(self.when_durable(id, NativeEffect::Consumer(waiter, Ok(update))));
        effects.extend(self.deliver_after(id, affects_all));
        effects
    }

    fn consumer_response(
        &mut self,
        heartbeat: &ConsumerHeartbeat,
        cluster: &Cluster<'_>,
        now: Monotonic,
    ) -> ConsumerUpdate {
        let members = u32::try_from(self.members.len()).unwrap_or(u32::MAX);
        let reconciling_interval = RECONCILING_INTERVAL.max(RECONCILING_INTERVAL_PER_MEMBER * members);
        let Some(member) = self.members.get_mut(&heartbeat.member_id).filter(|member| !member.is_away())
        else {
            return ConsumerUpdate { epoch: heartbeat.epoch, interval: Duration::ZERO, assigned: None };
        };
        member.on_notified(now);
        let interval = match member.is_confirmed && member.has_target {
            true => cluster.heartbeat_interval,
            false => cluster.heartbeat_interval.min(reconciling_interval),
        };
        let needs_assignment =
            !member.is_confirmed || heartbeat.epoch != member.epoch || heartbeat.is_complete();
        let assigned = needs_assignment.then(|| member.assigned.keys().copied().collect());
        ConsumerUpdate { epoch: member.epoch, interval, assigned }
    }

    /// Also returns the response to the pending heartbeat of a native member that this one replaces.
    fn consumer_join(
        &mut self,
        heartbeat: &ConsumerHeartbeat,
        cluster: &Cluster<'_>,
        now: Monotonic,
    ) -> Result<(Changes, Option<NativeEffect>), NativeError> {
        let id = heartbeat.member_id.as_str();
        let known = self.members.get(id);
        if known.is_some_and(|member| member.consumer().is_none()) {
            return Err(NativeError::UnknownMember);
        }
        let holder = heartbeat.instance_id.as_deref().and_then(|instance| self.member_of_instance(instance));
        match holder.filter(|(holder, _)| *holder != id) {
            // Static members of the other protocols do not announce a restart, so they are replaced without one.
            Some((_, holder)) if holder.consumer().is_some() && !holder.is_away() => {
                return Err(NativeError::UnreleasedInstance);
            }
            Some(_) if known.is_some() => return Err(NativeError::FencedInstance),
            _ => {}
        }
        // After unsubscribing during a revocation, librdkafka joins with only its subscription. A static member is still
        // known then, and keeps its settings.
        let earlier = known.filter(|_| heartbeat.rebalance_timeout.is_none());
        let settings = earlier.and_then(NativeMember::consumer).map(|state| ConsumerState {
            rack: state.rack.clone(),
            assignor: state.assignor,
            ..ConsumerState::default()
        });
        let blank = Profile {
            instance_id: heartbeat.instance_id.clone().or_else(|| earlier?.profile.instance_id.clone()),
            client_id: heartbeat.client_id.clone(),
            client_host: heartbeat.client_host.clone(),
            session_timeout: cluster.session_timeout,
            rebalance_timeout: earlier
                .map_or(DEFAULT_REBALANCE_TIMEOUT, |member| member.profile.rebalance_timeout),
            topics: TopicNames::default(),
        };
        let (profile, protocol) = heartbeat.apply_to(blank, settings.unwrap_or_default());
        self.check_size(id, &profile, &protocol)?;
        if known.is_some() {
            return Ok((self.rejoin(id, profile, protocol, now), None));
        }
        let fenced = self.admit(id, NativeMember::new(profile, protocol, now), now)?;
        Ok((Changes::JOINED, fenced))
    }

    /// Gives a member its assignment again in a new epoch. Frees nothing yet, because the request may be a late duplicate
    /// from a client that is reading.
    fn rejoin(&mut self, id: &str, profile: Profile, protocol: Protocol, now: Monotonic) -> Changes {
        let Some(mut member) = self.members.remove(id) else { return Changes::default() };
        let subscription_changed = member.replace_state(profile, protocol);
        let mut assignment = self.subscribed(&member, member.assigned.keys());
        if assignment.is_empty() {
            // A client reports its partitions when they change, so it might never confirm an empty assignment.
            assignment = self.subscribed(&member, member.releasing.keys());
        }
        member.refresh(now);
        member.assign(&assignment, &mut self.last_member_epoch, now);
        // Requests from before the rejoin are stale. A client that is still reading is fenced and rejoins too, because it
        // would never confirm an assignment that it already has.
        if let Protocol::Consumer(state) = &mut member.protocol {
            state.previous_epoch = ConsumerHeartbeat::JOIN;
        }
        let epoch = member.epoch;
        member.assigned.values_mut().chain(member.releasing.values_mut()).for_each(|since| *since = epoch);
        self.members.insert(id.to_string(), member);
        self.mark_changed(id);
        Changes { subscription_changed, confirms: false }
    }

    fn consumer_leave(
        &mut self,
        heartbeat: &ConsumerHeartbeat,
        now: Monotonic,
    ) -> Result<Changes, NativeError> {
        let id = heartbeat.member_id.as_str();
        let member = self.identify(id, heartbeat.instance_id.as_deref())?;
        member.consumer().ok_or(NativeError::UnknownMember)?;
        if heartbeat.epoch != ConsumerHeartbeat::LEAVE_STATIC || member.profile.instance_id.is_none() {
            self.remove(id);
            return Ok(Changes { subscription_changed: true, confirms: false });
        }
        if let Some(member) = self.members.get_mut(id) {
            member.confirm();
            member.refresh(now);
            if let Protocol::Consumer(state) = &mut member.protocol {
                state.is_away = true;
            }
        }
        self.mark_changed(id);
        Ok(Changes { subscription_changed: false, confirms: true })
    }

    fn consumer_update(
        &mut self,
        heartbeat: &ConsumerHeartbeat,
        cluster: &Cluster<'_>,
        now: Monotonic,
    ) -> Result<Changes, NativeError> {
        let id = heartbeat.member_id.as_str();
        let member = self.identify(id, heartbeat.instance_id.as_deref())?;
        let state = member.consumer().ok_or(NativeError::UnknownMember)?;
        // The response with the current epoch may have been lost, or not sent yet.
        if state.is_away || ![member.epoch, state.previous_epoch].contains(&heartbeat.epoch) {
            return Err(NativeError::FencedEpoch);
        }
        let profile = Profile { session_timeout: cluster.session_timeout, ..member.profile.clone() };
        let (profile, protocol) = heartbeat.apply_to(profile, state.clone());
        let is_changed = profile != member.profile || protocol != member.protocol;
        if is_changed {
            self.check_size(id, &profile, &protocol)?;
            self.defer_new_matches(id, &protocol, cluster, now);
        }
        let member = self.members.get_mut(id).ok_or(NativeError::UnknownMember)?;
        let subscription_changed = is_changed && member.replace_state(profile, protocol);
        member.refresh(now);
        let may_confirm = !member.is_confirmed && heartbeat.epoch == member.epoch;
        if may_confirm && heartbeat.owned.is_some() {
            member.reported.clone_from(&heartbeat.owned);
        }
        let exists = |partition: &TopicPartition| {
            let found = self.names.get(&partition.topic).and_then(|name| (cluster.lookup)(name));
            found.is_some_and(|(topic, _)| topic == partition.topic)
        };
        let planted = self.options.planted;
        let confirms =
            may_confirm && (member.owns_its_assignment(exists) || planted.is(CoordinatorBug::EchoConfirms));
        if confirms {
            member.confirm();
        }
        if is_changed || (confirms && !planted.is(CoordinatorBug::ConfirmationNotPersisted)) {
            self.mark_changed(id);
        }
        Ok(Changes { subscription_changed, confirms })
    }
}

impl NativeMember {
    /// Replaces the profile and the protocol's state. Returns whether an input of the assignors has changed.
    fn replace_state(&mut self, profile: Profile, protocol: Protocol) -> bool {
        let inputs = |member: &Self| {
            let topics: BTreeSet<String> = member.topics().cloned().collect();
            (topics, member.consumer().and_then(|state| state.assignor), member.profile.instance_id.clone())
        };
        let before = inputs(self);
        self.profile = profile;
        self.protocol = protocol;
        inputs(self) != before
    }

    /// Whether the member has taken its assigned partitions and released the others. Ignores deleted topics, which a
    /// client may be unable to take or to report.
    fn owns_its_assignment(&self, exists: impl Fn(&TopicPartition) -> bool) -> bool {
        // Without a report in this epoch, the member still owns what it confirmed in the previous one.
        let is_reported =
            |partition: &TopicPartition| self.reported.as_ref().map(|owned| owned.contains(partition));
        let missing = self
            .assigned
            .iter()
            .filter(|(partition, since)| !is_reported(partition).unwrap_or(**since != self.epoch));
        let kept = self.releasing.iter().filter(|(partition, _)| is_reported(partition).unwrap_or(true));
        !missing.chain(kept).any(|(partition, _)| exists(partition))
    }
}
