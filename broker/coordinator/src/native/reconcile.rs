//! Reconciles the members' assignments with the target. A partition goes to its new owner only after the previous owner
//! has released it.

use super::{
    Catalog, Cluster, NativeGroup, NativeMember, ServerAssignor, TopicInfo,
    assign::{Subscriptions, assign},
    member::Changes,
    range::assign_ranges,
};
use cairn_base::{
    clock::Monotonic,
    ids::{TopicId, TopicPartition},
};
use std::collections::{BTreeMap, BTreeSet};

impl NativeGroup {
    /// Applies the consequences of a request, and of changes to the topics. Returns whether other members may be affected.
    pub(super) fn rebalance(&mut self, changes: Changes, cluster: &Cluster<'_>, now: Monotonic) -> bool {
        let has_new_topics = self.release_deferred_topics(now);
        let needs_lookup =
            has_new_topics || changes.subscription_changed || self.catalog_index != Some(cluster.index);
        let topics_changed = needs_lookup && self.refresh_catalog(cluster);
        let needs_target = changes.subscription_changed || topics_changed;
        if needs_target {
            self.update_target();
        }
        let affects_all = needs_target || changes.confirms;
        if affects_all {
            self.reconcile(now);
        }
        affects_all
    }

    /// Looks up the subscribed topics. Returns whether they have changed since the last lookup.
    fn refresh_catalog(&mut self, cluster: &Cluster<'_>) -> bool {
        self.catalog_index = Some(cluster.index);
        let names: BTreeSet<&String> =
            self.topics().filter(|name| !self.deferred_topics.contains_key(*name)).collect();
        let mut catalog = Catalog::new();
        for name in names {
            if let Some((id, partitions)) = (cluster.lookup)(name) {
                let is_internal = (cluster.is_internal)(name);
                catalog.insert(id, TopicInfo { name: name.clone(), partitions, is_internal });
            }
        }
        if self.catalog.as_ref() == Some(&catalog) {
            return false;
        }
        self.names.extend(catalog.iter().map(|(id, info)| (*id, info.name.clone())));
        self.catalog = Some(catalog);
        true
    }

    /// Returns the assignor that most members request. A tie goes to the default.
    pub(super) fn assignor(&self) -> ServerAssignor {
        let requested = || self.members.values().filter_map(|member| member.consumer()?.assignor);
        let votes = |assignor| requested().filter(|requested| *requested == assignor).count();
        match votes(ServerAssignor::Range) > votes(ServerAssignor::Uniform) {
            true => ServerAssignor::Range,
            false => ServerAssignor::Uniform,
        }
    }

    /// Recomputes the target assignment. Skips that until the first topic lookup, so that members do not lose
    /// partitions just because the coordinator has reloaded the group.
    pub(super) fn update_target(&mut self) {
        self.version += 1;
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        let Some(mut catalog) = self.catalog.take() else { return };
        let by_name: BTreeMap<&String, (TopicId, bool)> =
            catalog.iter().map(|(id, info)| (&info.name, (*id, info.is_internal))).collect();
        let topics_of = |member: &NativeMember| {
            let found = member.topics().filter_map(|name| by_name.get(name));
            found
                .filter(|(_, is_internal)| !(*is_internal && member.is_native()))
                .map(|(id, _)| *id)
                .collect()
        };
        let subscriptions: Subscriptions<'_> =
            self.members.iter().map(|(id, member)| (id.as_str(), topics_of(member))).collect();
        let target = match self.assignor() {
            ServerAssignor::Uniform => assign(&subscriptions, &catalog, &self.preferred_owners()),
            ServerAssignor::Range => {
                let instance_of = |id: &str| self.members.get(id)?.profile.instance_id.as_deref();
                assign_ranges(&subscriptions, &catalog, instance_of)
            }
        };
        self.target = target.into_iter().map(|(partition, id)| (partition, id.to_string())).collect();
        // Drop the topics of removed members, or the next lookup would report a change.
        let subscribed: BTreeSet<&String> = self.topics().collect();
        catalog.retain(|_, info| subscribed.contains(&info.name));
        self.catalog = Some(catalog);
    }

    /// Returns each partition's current owner, or else its owner in the previous target.
    fn preferred_owners(&self) -> BTreeMap<TopicPartition, &str> {
        let present = self.target.iter().filter(|(_, id)| self.members.contains_key(*id));
        let mut owners: BTreeMap<TopicPartition, &str> =
            present.map(|(partition, id)| (*partition, id.as_str())).collect();
        for (id, member) in &self.members {
            owners.extend(member.assigned.keys().map(|partition| (*partition, id.as_str())));
        }
        owners
    }

    /// Gives each member that has confirmed its assignment the next step toward the target.
    pub(super) fn reconcile(&mut self, now: Monotonic) {
        if self.catalog.is_none() {
            return;
        }
        self.revoke_from_absent_members();
        let mut wanted = by_member(&self.target);
        let owned: BTreeSet<TopicPartition> = self.members.values().flat_map(NativeMember::owned).collect();
        for (id, member) in &mut self.members {
            let target = wanted.remove(id.as_str()).unwrap_or_default();
            if member.is_confirmed && !member.is_away() && !member.assigned.keys().eq(&target) {
                let is_available = |partition: &TopicPartition| {
                    member.owned_since(*partition).is_some() || !owned.contains(partition)
                };
                let assignment: BTreeSet<_> = target.iter().copied().filter(is_available).collect();
                if !member.assigned.keys().eq(&assignment) {
                    member.assign(&assignment, &mut self.last_member_epoch, now);
                    self.version += 1;
                    member.version = self.version;
                }
            }
            member.has_target = member.assigned.keys().eq(&target);
        }
        let owned = self.check_exclusive();
        let catalog = self.catalog.as_ref();
        self.names
            .retain(|id, _| owned.contains(id) || catalog.is_some_and(|catalog| catalog.contains_key(id)));
    }

    /// Frees the partitions that the target takes from static members that are away. They read nothing, so there is no
    /// release to wait for.
    fn revoke_from_absent_members(&mut self) {
        for (id, member) in self.members.iter_mut().filter(|(_, member)| member.is_away()) {
            let before = member.assigned.len();
            member.assigned.retain(|partition, _| self.target.get(partition) == Some(id));
            self.version += u64::from(member.assigned.len() < before);
        }
    }

    /// Asserts the group's main invariant: no partition has two owners. Returns the topics of the owned partitions.
    fn check_exclusive(&self) -> BTreeSet<TopicId> {
        let mut owned: Vec<TopicPartition> = self.members.values().flat_map(NativeMember::owned).collect();
        owned.sort_unstable();
        for (partition, next) in owned.iter().zip(owned.iter().skip(1)) {
            assert!(partition != next, "{partition:?} is held by two members");
        }
        owned.dedup_by_key(|partition| partition.topic);
        owned.iter().map(|partition| partition.topic).collect()
    }
}

/// Returns each member's partitions in a target assignment, in order.
pub(super) fn by_member(target: &BTreeMap<TopicPartition, String>) -> BTreeMap<&str, Vec<TopicPartition>> {
    let mut partitions: BTreeMap<&str, Vec<TopicPartition>> = BTreeMap::new();
    for (partition, id) in target {
        partitions.entry(id).or_default().push(*partition);
    }
    partitions
}
