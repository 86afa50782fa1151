//! Reconciles the members' assignments with the target. A partition goes to its new owner only after the previous owner
//! has released it.

use super::{
    Catalog, Cluster, NativeGroup, ServerAssignor, TopicInfo,
    assign::assign,
    member::Changes,
    numbering::{Numbering, Owners, Subscriptions},
    range::assign_ranges,
};
use cairn_base::{
    clock::Monotonic,
    ids::{TopicId, TopicPartition},
};
use std::collections::{BTreeMap, BTreeSet, HashMap};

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
        self.share_subscriptions();
        let Some(mut catalog) = self.catalog.take() else { return };
        // Drop the topics of removed members, or the next lookup would report a change.
        let subscribed: BTreeSet<&String> = self.topics().collect();
        catalog.retain(|_, info| subscribed.contains(&info.name));
        let numbering = Numbering::new(&catalog);
        let subscriptions = self.number_subscriptions(&catalog);
        let owners = match self.assignor() {
            ServerAssignor::Uniform => assign(&subscriptions, &numbering, self.preferred_owners(&numbering)),
            ServerAssignor::Range => {
                let instances = self.members.values().map(|member| member.profile.instance_id.as_deref());
                assign_ranges(&subscriptions, &numbering, &instances.collect::<Vec<_>>())
            }
        };
        let mut targets = vec![Vec::new(); self.members.len()];
        for (partition, owner) in numbering.partitions().zip(owners) {
            if let Some(target) = owner.and_then(|owner| targets.get_mut(owner)) {
                target.push(partition);
            }
        }
        self.members.values_mut().zip(targets).for_each(|(member, target)| member.target = target);
        self.catalog = Some(catalog);
        self.estimate_memory();
    }

    /// Resolves each distinct subscription once.
    fn number_subscriptions(&self, catalog: &Catalog) -> Subscriptions {
        let by_name: BTreeMap<&String, (usize, bool)> = catalog
            .values()
            .enumerate()
            .map(|(topic, info)| (&info.name, (topic, info.is_internal)))
            .collect();
        let mut subscriptions = Subscriptions::new(catalog.len());
        let mut classes = HashMap::new();
        for member in self.members.values() {
            let class = *classes.entry((member.subscription(), member.is_native())).or_insert_with(|| {
                let found = member.topics().filter_map(|name| by_name.get(name));
                let readable = found.filter(|(_, is_internal)| !(*is_internal && member.is_native()));
                subscriptions.add_class(readable.map(|(topic, _)| *topic))
            });
            subscriptions.add_member(class);
        }
        subscriptions
    }

    /// Returns each partition's current owner, or else its owner in the previous target.
    fn preferred_owners(&self, numbering: &Numbering) -> Owners {
        let mut owners = vec![None; numbering.partition_count()];
        let mut prefer = |member: usize, partition: &TopicPartition| {
            if let Some(owner) = numbering.number(*partition).and_then(|number| owners.get_mut(number)) {
                *owner = Some(member);
            }
        };
        for (number, member) in self.members.values().enumerate() {
            member.target.iter().for_each(|partition| prefer(number, partition));
        }
        for (number, member) in self.members.values().enumerate() {
            member.assigned.keys().for_each(|partition| prefer(number, partition));
        }
        owners
    }

    /// Gives each member that has confirmed its assignment the next step toward the target.
    pub(super) fn reconcile(&mut self, now: Monotonic) {
        let Some(catalog) = &self.catalog else { return };
        let mut owned = Owned::new(catalog);
        for member in self.members.values_mut() {
            // A static member that is away reads nothing, so there is no release to wait for.
            if member.is_away() {
                let before = member.assigned.len();
                member.assigned.retain(|partition, _| member.target.binary_search(partition).is_ok());
                self.version += u64::from(member.assigned.len() < before);
            }
            for partition in member.owned() {
                assert!(owned.claim(partition), "{partition:?} is held by two members");
            }
        }
        for member in self.members.values_mut() {
            member.has_target = member.assigned.keys().eq(&member.target);
            if member.has_target || !member.is_confirmed || member.is_away() {
                continue;
            }
            let mut assignment = member.target.clone();
            assignment
                .retain(|partition| owned.claim(*partition) || member.owned_since(*partition).is_some());
            if !member.assigned.keys().eq(&assignment) {
                member.has_target = assignment.len() == member.target.len();
                member.assign(&assignment.into_iter().collect(), &mut self.last_member_epoch, now);
                self.version += 1;
                member.version = self.version;
            }
        }
        let other_topics: BTreeSet<TopicId> = owned.others.iter().map(|partition| partition.topic).collect();
        self.names.retain(|id, _| catalog.contains_key(id) || other_topics.contains(id));
    }
}

/// The partitions that have an owner.
struct Owned {
    numbering: Numbering,
    by_number: Vec<bool>,
    /// Those that are not in the catalog.
    others: BTreeSet<TopicPartition>,
}

impl Owned {
    fn new(catalog: &Catalog) -> Self {
        let numbering = Numbering::new(catalog);
        Self { by_number: vec![false; numbering.partition_count()], numbering, others: BTreeSet::new() }
    }

    /// Marks a partition as owned. Returns whether it was free.
    fn claim(&mut self, partition: TopicPartition) -> bool {
        match self.numbering.number(partition).and_then(|number| self.by_number.get_mut(number)) {
            Some(is_owned) => !std::mem::replace(is_owned, true),
            None => self.others.insert(partition),
        }
    }
}
