//! Reconciles the members' assignments with the target. A partition goes to its new owner only after the previous owner
//! has released it.

use super::{
    AssignmentUpdate, Catalog, Lookup, NativeEffect, NativeError, NativeGroup, TopicInfo,
    assign::{Subscriptions, assign},
};
use cairn_base::{
    clock::Monotonic,
    ids::{TopicId, TopicPartition},
};
use std::collections::{BTreeMap, BTreeSet};

impl NativeGroup {
    /// Looks up the subscribed topics. Returns whether they have changed since the last lookup.
    pub(super) fn refresh_catalog(&mut self, lookup: Lookup<'_>) -> bool {
        let names: BTreeSet<&String> = self.topics().collect();
        let mut catalog = Catalog::new();
        for name in names {
            if let Some((id, partitions)) = lookup(name) {
                catalog.insert(id, TopicInfo { name: name.clone(), partitions });
            }
        }
        if self.catalog.as_ref() == Some(&catalog) {
            return false;
        }
        self.names.extend(catalog.iter().map(|(id, info)| (*id, info.name.clone())));
        self.catalog = Some(catalog);
        true
    }

    /// Recomputes the target assignment. Skips that until the first topic lookup, so that members do not lose
    /// partitions just because the coordinator has reloaded the group.
    pub(super) fn update_target(&mut self) {
        self.version += 1;
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        let Some(catalog) = &self.catalog else { return };
        let ids: BTreeMap<&String, TopicId> = catalog.iter().map(|(id, info)| (&info.name, *id)).collect();
        let subscriptions: Subscriptions<'_> = self
            .members
            .iter()
            .map(|(id, member)| {
                let topics = member.profile.topics.iter().filter_map(|name| ids.get(name).copied());
                (id.as_str(), topics.collect())
            })
            .collect();
        // Prefer a partition's current owner, then its owner in the previous target.
        let present = self.target.iter().filter(|(_, id)| self.members.contains_key(*id));
        let mut owners: BTreeMap<TopicPartition, &str> =
            present.map(|(partition, id)| (*partition, id.as_str())).collect();
        for (id, member) in &self.members {
            owners.extend(member.assigned.keys().map(|partition| (*partition, id.as_str())));
        }
        let target = assign(&subscriptions, catalog, &owners);
        self.target = target.into_iter().map(|(partition, id)| (partition, id.to_string())).collect();
    }

    /// Gives each member that has confirmed its assignment the next step toward the target.
    pub(super) fn reconcile(&mut self, now: Monotonic) {
        if self.catalog.is_none() {
            return;
        }
        let mut wanted: BTreeMap<&str, BTreeSet<TopicPartition>> = BTreeMap::new();
        for (partition, id) in &self.target {
            wanted.entry(id).or_default().insert(*partition);
        }
        let owned: BTreeSet<TopicPartition> =
            self.members.values().flat_map(|member| member.owned()).collect();
        for (id, member) in &mut self.members {
            if !member.is_confirmed {
                continue;
            }
            let mut assignment = wanted.remove(id.as_str()).unwrap_or_default();
            assignment
                .retain(|partition| member.assigned.contains_key(partition) || !owned.contains(partition));
            if member.set_assignment(&assignment, now) {
                self.version += 1;
                member.version = self.version;
            }
        }
        self.check_exclusive();
        let owned: BTreeSet<TopicId> = self
            .members
            .values()
            .flat_map(|member| member.owned())
            .map(|partition| partition.topic)
            .collect();
        let catalog = self.catalog.as_ref();
        self.names
            .retain(|id, _| owned.contains(id) || catalog.is_some_and(|catalog| catalog.contains_key(id)));
    }

    /// Asserts the group's main invariant: no partition has two owners.
    fn check_exclusive(&self) {
        let mut owned = BTreeSet::new();
        for (id, member) in &self.members {
            for partition in member.owned() {
                assert!(owned.insert(partition), "{partition:?} is held by {id} and by another member");
            }
        }
    }

    /// Responds to each pending heartbeat whose new assignment is durable, and requests a write if there are unwritten
    /// changes.
    pub(super) fn deliver(&mut self) -> Vec<NativeEffect> {
        let ids: Vec<String> = self.members.keys().cloned().collect();
        let mut effects: Vec<NativeEffect> = ids.iter().filter_map(|id| self.respond(id)).collect();
        effects.extend(self.request_write());
        effects
    }

    /// Like `deliver`, for one member.
    pub(super) fn deliver_to(&mut self, id: &str) -> Vec<NativeEffect> {
        let response = self.respond(id);
        response.into_iter().chain(self.request_write()).collect()
    }

    fn respond(&mut self, id: &str) -> Option<NativeEffect> {
        let durable = self.durable_version;
        let member = self.members.get_mut(id)?;
        let has_update =
            |known: i32, member: &super::NativeMember| member.epoch > known && member.version <= durable;
        let known = member.waiting.as_ref()?.known_epoch;
        let waiting = if has_update(known, member) { member.waiting.take()? } else { return None };
        let epoch = member.epoch;
        let named =
            |partition: &TopicPartition| Some((self.names.get(&partition.topic)?.clone(), *partition));
        let assigned = self.members.get(id)?.assigned.keys().filter_map(named).collect();
        Some(NativeEffect::Respond(waiting.waiter, Ok(AssignmentUpdate { epoch, assigned: Some(assigned) })))
    }

    fn request_write(&mut self) -> Option<NativeEffect> {
        if self.writing.is_some() || self.version == self.durable_version {
            return None;
        }
        self.writing = Some(self.version);
        Some(NativeEffect::Write(self.version))
    }

    /// Discards the unwritten changes of an empty group that is being deleted, so that no write follows its tombstone.
    pub(crate) fn drop_changes(&mut self) {
        if self.is_empty() {
            self.version = self.writing.unwrap_or(self.durable_version);
        }
    }

    /// Reports the result of a [`NativeEffect::Write`].
    pub(crate) fn on_written(&mut self, version: u64, outcome: Result<(), String>) -> Vec<NativeEffect> {
        if self.writing != Some(version) {
            return Vec::new();
        }
        self.writing = None;
        match outcome {
            Ok(()) => {
                self.durable_version = version;
                self.deliver()
            }
            // The next heartbeat retries the write.
            Err(reason) => {
                let take_undelivered = |member: &mut super::NativeMember| {
                    let waits = member.waiting.as_ref()?.known_epoch < member.epoch;
                    member.waiting.take_if(|_| waits)
                };
                let waiting = self.members.values_mut().filter_map(take_undelivered);
                let error = NativeError::NotWritten(reason);
                waiting.map(|waiting| NativeEffect::Respond(waiting.waiter, Err(error.clone()))).collect()
            }
        }
    }
}
