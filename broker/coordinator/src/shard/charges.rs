//! Counts the groups of a shard against the broker's memory budgets. A request that adds state reserves an estimate first. After
//! the change, the charge becomes the group's size, even beyond the limit. Only expired offsets are evicted, by a sweep.

use super::ShardState;
use crate::{CommittedOffsets, CoordinatorError};
use cairn_base::budget::{Budget, Charge, Client};
use std::collections::BTreeMap;

/// The charge of each group in one budget.
pub(crate) struct Charges {
    budget: Budget,
    groups: BTreeMap<String, Charge>,
}

impl Charges {
    pub(super) fn new(budget: &Budget) -> Self {
        Self { budget: budget.clone(), groups: BTreeMap::new() }
    }

    /// Adds to a group's charge, until the next call of [`ShardState::update_charge`] for it.
    pub(crate) fn reserve(
        &mut self,
        client: &Client,
        group: &str,
        growth: usize,
    ) -> Result<(), CoordinatorError> {
        if growth == 0 {
            return Ok(());
        }
        match self.groups.get_mut(group) {
            Some(charge) => charge.try_resize(client, charge.bytes() + growth)?,
            None => drop(self.groups.insert(group.to_string(), self.budget.admit(client, growth)?)),
        }
        Ok(())
    }

    fn bytes(&self, group: &str) -> usize {
        self.groups.get(group).map_or(0, Charge::bytes)
    }

    fn set(&mut self, group: &str, bytes: usize) {
        match self.groups.get_mut(group) {
            _ if bytes == 0 => drop(self.groups.remove(group)),
            Some(charge) => charge.resize(bytes),
            None => drop(self.groups.insert(group.to_string(), self.budget.charge(bytes))),
        }
    }
}

impl ShardState {
    /// The estimated memory of a group of any type.
    pub(crate) fn memory_bytes(&self, group: &str) -> usize {
        self.groups.memory_bytes(group) + self.shares.memory_bytes(group)
    }

    /// Reserves memory for a member that joins a consumer group.
    pub(crate) fn admit_member(
        &mut self,
        client: &Client,
        group: &str,
        member_id: &str,
    ) -> Result<(), CoordinatorError> {
        self.group_charges.reserve(client, group, self.groups.join_growth(group, member_id))
    }

    /// Reserves memory for the new offsets of a commit.
    pub(crate) fn admit_commit(
        &mut self,
        client: &Client,
        group: &str,
        offsets: &CommittedOffsets,
    ) -> Result<(), CoordinatorError> {
        self.group_charges.reserve(client, group, self.groups.commit_growth(group, offsets))
    }

    /// Charges the current size of a group of any type. A commit in flight keeps its reservation.
    pub(crate) fn update_charge(&mut self, group: &str) {
        let reserved =
            if self.commits_in_flight.contains_key(group) { self.group_charges.bytes(group) } else { 0 };
        self.group_charges.set(group, self.groups.memory_bytes(group).max(reserved));
        self.share_charges.set(group, self.shares.memory_bytes(group));
    }

    /// Updates the charges of the consumer groups whose size has changed.
    pub(crate) fn update_charges(&mut self) {
        for group in self.groups.take_resized() {
            self.update_charge(&group);
        }
    }
}
