//! Finds the groups that use the moving topics, and carries their offsets in the topics that the link still copies.
//!
//! An application moves as a whole, and may read a shared topic beside its own. That topic has equal offsets in both clusters.

use super::{Handover, Location, Pair, Plan, topic_label};
use crate::{
    error::{LinkError, OnSide as _},
    groups::{self, Ends},
    options::selects_group,
    report::Report,
    source::{Bound, CONCURRENT_REQUESTS, Cluster, Members, Source as _, bounds, describe_one},
};
use cairn_kafka_client::{CommittedOffset, TopicPartition};
use cairn_link_state::Committed;
use cairn_mirror::{Side, is_local_group};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const NOT_SELECTED: &str = "select it with `cairn link run --groups`";

/// A group that moves.
pub(super) struct Transfer {
    pub(super) name: String,
    /// Its offsets in shared topics.
    offsets: Vec<Committed>,
}

/// Keeps the offsets that are higher than those in `current`.
fn retain_ahead(offsets: &mut Vec<Committed>, current: &[Committed]) {
    let current: BTreeMap<(&str, u32), i64> =
        current.iter().map(|at| ((at.topic.as_str(), at.partition), at.offset)).collect();
    offsets.retain(|at| {
        current.get(&(at.topic.as_str(), at.partition)).is_none_or(|offset| *offset < at.offset)
    });
}

impl Handover<'_> {
    pub(super) async fn plan_groups(&self, plan: &mut Plan) -> Result<(), LinkError> {
        let pattern = self.context.group_pattern()?;
        let is_selected = |group: &str| selects_group(pattern.as_ref(), group);
        // The group of a redrive outlives its function.
        let is_wanted = |group: &str| {
            is_selected(group)
                || !(self.scope.skips(group)
                    || plan.workload_groups.contains(group)
                    || cairn_pool::is_redrive_group(group))
        };
        let old = self.old();
        let topics = &plan.topics;
        // These offsets need not be final, because a transactional application runs until the fence.
        let lookups = stream::iter(old.groups().await?.into_iter().filter(|group| is_wanted(group))).map(
            |group| async move {
                let offsets = old.group_offsets(&group, false).await?;
                let is_used = offsets.iter().any(|at| topics.contains(&at.topic))
                    || !old.members(&group).await?.topics.is_disjoint(topics);
                Ok::<_, LinkError>(is_used.then_some((group, offsets)))
            },
        );
        let found = lookups.buffered(CONCURRENT_REQUESTS).try_collect::<Vec<_>>().await;
        let found = match found {
            Err(error) if !error.is_transient() => {
                let advice = "allow the link's user to describe all groups, or omit those outside --groups with --skip PATTERN";
                return Err(LinkError::blocked(format!("cannot check the groups: {error}"), advice));
            }
            found => found?,
        };
        for (name, mut offsets) in found.into_iter().flatten() {
            if is_selected(&name) {
                offsets.retain(|at| !plan.topics.contains(&at.topic));
                Box::pin(self.plan_group(name, offsets, plan)).await?;
            } else if is_local_group(&name) {
                plan.leave(name, "the group of a sealer, or of a function that this user cannot read");
            } else {
                plan.leave(name, NOT_SELECTED);
            }
        }
        Ok(())
    }

    /// Names the source's groups that have offsets in a replaced topic, and get none from the target.
    pub(super) async fn name_replaced_groups(
        &self,
        pair: Pair<'_>,
        plan: &mut Plan,
    ) -> Result<(), LinkError> {
        let pattern = self.context.group_pattern()?;
        for group in pair.new.groups().await? {
            if plan.workload_groups.contains(&group)
                || cairn_pool::is_redrive_group(&group)
                || self.scope.skips(&group)
            {
                continue;
            }
            let offsets = pair.new.group_offsets(&group, false).await?;
            let mut lost: BTreeSet<String> =
                offsets.into_iter().map(|at| at.topic).filter(|topic| plan.topics.contains(topic)).collect();
            if !lost.is_empty() && selects_group(pattern.as_ref(), &group) {
                for at in pair.old.group_offsets(&group, false).await? {
                    lost.remove(&at.topic);
                }
            }
            if let Some(topic) = lost.first() {
                plan.leave(group, format!("the link has not copied its offsets in {topic}"));
            }
        }
        Ok(())
    }

    async fn plan_group(
        &self,
        name: String,
        mut offsets: Vec<Committed>,
        plan: &mut Plan,
    ) -> Result<(), LinkError> {
        // Nothing copies a promoted topic to the source, so the group would read an outdated one there.
        for at in offsets.iter().filter(|at| self.is_revert() && self.location(&at.topic) == Location::Old) {
            plan.leave(topic_label(&at.topic), format!("group {name} also reads it: revert it too"));
        }
        self.context.store.with(|state| {
            let is_copied = |id: &str| state.follows_source(id) && !state.is_damaged(id);
            offsets.retain(|at| state.binding(&at.topic).is_some_and(|binding| is_copied(&binding.copy_id)));
        });
        if self.is_revert() && !offsets.is_empty() {
            let source = self.origin.reader();
            retain_ahead(&mut offsets, &source.group_offsets(&name, false).await?);
            if let Some(at) = offsets.first()
                && source.members(&name).await? != Members::default()
            {
                plan.leave(
                    &name,
                    format!("its offsets in {} need a group without members on the source", at.topic),
                );
                offsets.clear();
            }
        }
        plan.groups.push(Transfer { name, offsets });
        Ok(())
    }

    pub(super) async fn carry_groups(
        &self,
        groups: &[Transfer],
        report: &mut Report,
    ) -> Result<(), LinkError> {
        let context = self.context;
        let groups = groups.iter().filter(|group| !group.offsets.is_empty());
        if self.is_revert() {
            let commits = stream::iter(groups).map(|group| Box::pin(self.commit_on_source(group)));
            return commits.buffer_unordered(CONCURRENT_REQUESTS).try_collect().await;
        }
        let topics: BTreeSet<&String> =
            groups.clone().flat_map(|group| &group.offsets).map(|at| &at.topic).collect();
        let mut ends = Ends::new();
        for topic in topics {
            let Some(copy) = describe_one(&context.target, topic).await? else { continue };
            let copied = bounds(&context.target, &copy, Bound::End).await?;
            ends.extend((0..).zip(copied).map(|(partition, end)| ((topic.clone(), partition), end)));
        }
        for Transfer { name, offsets } in groups {
            let copied = Box::pin(groups::copy(context, name, offsets, &ends)).await?;
            context.store.write(copied.changes).await?;
            let capped = offsets
                .iter()
                .filter(|at| ends.get(&(at.topic.clone(), at.partition)).is_some_and(|end| *end < at.offset));
            report.notes.extend(capped.map(|at| {
                format!("group {name} has read past the copy of {}: let the link catch up before you start the group", at.topic)
            }));
        }
        Ok(())
    }

    async fn commit_on_source(&self, group: &Transfer) -> Result<(), LinkError> {
        match &self.origin.0 {
            Cluster::Cairn(source) => source.commit(&group.name, &group.offsets).await,
            Cluster::Kafka(source) => {
                let commit = |at: &Committed| CommittedOffset {
                    partition: TopicPartition::new(at.topic.as_str(), at.partition),
                    offset: at.offset,
                    leader_epoch: None,
                    metadata: at.metadata.clone(),
                };
                let commits: Vec<_> = group.offsets.iter().map(commit).collect();
                Box::pin(source.client.commit_offsets(&group.name, &commits)).await.on(Side::Source)
            }
        }
    }
}
