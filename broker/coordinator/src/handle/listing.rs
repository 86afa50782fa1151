//! The coordinator's API for describing and listing groups.

use super::Coordinator;
use crate::{
    CoordinatorError,
    blocking::run_long,
    group::Description,
    groups::{GroupSummary, IN_USE},
    shard::ShardState,
};
use cairn_base::ids::TopicPartition;
use std::{cmp::Reverse, collections::BTreeMap};

impl Coordinator {
    /// Describes a consumer group. Returns `None` if there is none of this name.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub fn describe(&self, group: &str) -> Result<Option<Description>, CoordinatorError> {
        self.read_group(group, |state| state.groups.describe(group))
    }

    /// All groups that this broker coordinates, by name.
    ///
    /// # Errors
    /// A shard is still loading.
    pub fn list(&self) -> Result<BTreeMap<String, Description>, CoordinatorError> {
        run_long(|| self.list_groups())
    }

    fn list_groups(&self) -> Result<BTreeMap<String, Description>, CoordinatorError> {
        let shards = self.context.shards();
        let mut all = BTreeMap::new();
        for shard in shards {
            let state = shard.state.lock();
            state.check_loaded()?;
            let groups = state.groups.list().chain(state.shares.list());
            all.extend(groups.map(|(group, description)| (group.to_string(), description)));
        }
        Ok(all)
    }

    /// Summarizes the groups that this broker coordinates. Skips shards that are still loading.
    pub fn summaries(&self) -> Vec<GroupSummary> {
        let mut all = Vec::new();
        self.visit_loaded(|state| all.extend(state.groups.summaries().chain(state.shares.summaries())));
        all
    }

    /// Like [`Self::summaries`], for the share groups only.
    pub fn queue_summaries(&self) -> Vec<GroupSummary> {
        let mut all = Vec::new();
        self.visit_loaded(|state| all.extend(state.shares.summaries()));
        all
    }

    /// Summarizes every consumer group that has members, and then the most recently used ones until there are `max`. Also returns
    /// the number of all consumer groups. Skips shards that are still loading.
    pub fn recent_summaries(&self, max: usize) -> (Vec<GroupSummary>, usize) {
        let mut total = 0;
        let mut uses = Vec::new();
        self.visit_loaded(|state| {
            total += state.groups.by_last_use().len();
            uses.extend(state.groups.by_last_use().take(max).map(|(used_ms, _)| Reverse(*used_ms)));
        });
        let oldest_ms = if uses.len() > max { uses.select_nth_unstable(max).1.0 } else { i64::MIN };
        let mut found = Vec::new();
        self.visit_loaded(|state| {
            let groups = state.groups.by_last_use().enumerate();
            let recent = groups.take_while(|(rank, (used_ms, _))| {
                *used_ms == IN_USE || (*rank < max && *used_ms >= oldest_ms)
            });
            found.extend(
                recent.filter_map(|(_, (used_ms, group))| Some((*used_ms, state.groups.summary(group)?))),
            );
        });
        found.sort_by_key(|(used_ms, _)| Reverse(*used_ms));
        found.truncate(max.max(found.partition_point(|(used_ms, _)| *used_ms == IN_USE)));
        (found.into_iter().map(|(_, summary)| summary).collect(), total)
    }

    /// Summarizes a group of any type. Returns `None` unless this broker has loaded it.
    pub fn summary(&self, group: &str) -> Option<GroupSummary> {
        let shard = self.context.shard(self.context.partition_of(group)?)?;
        let state = shard.state.lock();
        state.check_loaded().ok()?;
        state.groups.summary(group).or_else(|| state.shares.summary(group))
    }

    /// Whether any shard is still loading.
    pub fn is_loading(&self) -> bool {
        self.context.shards().iter().any(|shard| !shard.state.lock().is_loaded)
    }

    fn visit_loaded(&self, mut visit: impl FnMut(&ShardState)) {
        run_long(|| {
            for shard in self.context.shards() {
                let state = shard.state.lock();
                if state.is_loaded {
                    visit(&state);
                }
            }
        });
    }

    /// Returns how many records a share group had given up on, by partition, when this broker became its coordinator.
    /// Returns `None` if this broker is not its coordinator, or is still loading it.
    pub fn dead_records_at_load(&self, group: &str) -> Option<BTreeMap<TopicPartition, u64>> {
        let shard = self.context.shard(self.context.partition_of(group)?)?;
        let state = shard.state.lock();
        state.is_loaded.then(|| state.dead_at_load.get(group).cloned().unwrap_or_default())
    }
}
