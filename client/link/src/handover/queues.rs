//! Moves queues, and the settings of queues and groups.
//!
//! A queue continues at its first unfinished record in each partition. No call sets the acknowledgements after that record or
//! the delivery counts. A move that would deliver finished records again therefore names them as left behind, as it does
//! dead jobs.

use super::{Handover, Location, Pair, Plan, offsets::NOT_SELECTED, workloads::has_records};
use crate::{
    error::{LinkError, OnSide as _},
    options::selects_group,
    report::distance,
    source::{Bound, Cluster, Source as _, bounds, cairn::CairnSource, describe_one},
};
use cairn_client::{DeadJobSelection, GroupError, QueueDescription, QueuePartition};
use cairn_kafka_client::GroupKind;
use cairn_mirror::Side;
use std::collections::{BTreeMap, BTreeSet};

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
const DEAD_LETTER_COPY: &str = "errors.deadletterqueue.copy.record.enable";
/// The name under which settings that the command cannot read stay behind.
const SETTINGS_LABEL: &str = "group-settings";

/// A queue that moves.
pub(super) struct Transfer {
    pub(super) name: String,
    starts: Vec<(String, u32, i64)>,
    /// The partitions in which every dead letter names a finished job.
    finished_letters: BTreeSet<(String, u32)>,
}

/// Gives a group in the new cluster the settings that it has in the old one.
pub(super) struct SettingsChange {
    group: String,
    set: BTreeMap<String, String>,
    reset: Vec<String>,
}

fn topics_of(queue: &QueueDescription) -> BTreeSet<&String> {
    let subscribed = queue.members.iter().flat_map(|member| &member.topics);
    queue.partitions.iter().map(|state| &state.topic).chain(subscribed).collect()
}

fn states_of(queue: &QueueDescription) -> BTreeMap<(&String, u32), &QueuePartition> {
    queue.partitions.iter().map(|state| ((&state.topic, state.partition), state)).collect()
}

async fn describe(cluster: &CairnSource, queue: &str) -> Result<Option<QueueDescription>, LinkError> {
    match Box::pin(cluster.client.admin().describe_queue(queue)).await {
        Err(GroupError::Unknown { .. }) => Ok(None),
        described => described.map(Some).on(cluster.side),
    }
}

impl Handover<'_> {
    pub(super) async fn plan_queues(&self, plan: &mut Plan) -> Result<(), LinkError> {
        let Some(old) = self.old_cairn() else { return self.name_share_groups(plan).await };
        let pattern = self.context.group_pattern()?;
        for listed in Box::pin(old.client.admin().list_queues()).await.on(old.side)? {
            let name = listed.name;
            if self.scope.skips(&name) {
                continue;
            }
            let Some(queue) = describe(old, &name).await? else { continue };
            let topics = topics_of(&queue);
            if !topics.iter().any(|topic| plan.topics.contains(*topic)) {
                continue;
            }
            let staying = topics
                .into_iter()
                .chain(&queue.dead_letter_topic)
                .find(|topic| self.location(topic) != Location::New);
            match (self.pair(), staying) {
                (None, _) => plan.leave(name, "a queue cannot move to Kafka"),
                _ if !selects_group(pattern.as_ref(), &name) => plan.leave(name, NOT_SELECTED),
                (_, Some(topic)) => {
                    plan.leave(name, format!("the queue also uses {topic}: move that topic too"))
                }
                (Some(pair), None) => Box::pin(plan_queue(pair, &queue, plan)).await?,
            }
        }
        Ok(())
    }

    /// The link cannot read the state of Kafka's share groups, so one without members may use any topic.
    async fn name_share_groups(&self, plan: &mut Plan) -> Result<(), LinkError> {
        let Cluster::Kafka(kafka) = &self.origin.0 else { return Ok(()) };
        let groups = Box::pin(kafka.client.list_groups()).await.on(Side::Source)?;
        for group in
            groups.into_iter().filter(|group| group.kind == GroupKind::Share && !self.scope.skips(&group.id))
        {
            let topics = kafka.members(&group.id).await?.topics;
            if topics.is_empty() || !topics.is_disjoint(&plan.topics) {
                plan.leave(
                    group.id,
                    "a share group of Kafka that may use these topics: let it finish their records",
                );
            }
        }
        Ok(())
    }

    pub(super) async fn plan_settings(&self, plan: &mut Plan) -> Result<(), LinkError> {
        let Some(Pair { old, new }) = self.pair() else { return Ok(()) };
        let pattern = self.context.group_pattern()?;
        let moving: BTreeSet<&String> = plan
            .groups
            .iter()
            .map(|group| &group.name)
            .chain(plan.queues.iter().map(|queue| &queue.name))
            .collect();
        if moving.is_empty() && !self.scope.is_all {
            return Ok(());
        }
        let wanted = Box::pin(old.client.admin().list_group_settings()).await.on(old.side)?;
        if wanted.has_hidden_groups && (self.scope.is_all || hides_settings(old, &moving).await?) {
            let reason =
                format!("allow describe-configs for the moving groups and queues on the {}", old.side);
            plan.left.insert(SETTINGS_LABEL.to_owned(), reason);
        }
        let mut present = Box::pin(new.client.admin().list_group_settings()).await.on(new.side)?.groups;
        for (group, set) in wanted.groups {
            let current = present.remove(&group).unwrap_or_default();
            // A dead letter without a copy names its record by a topic id, which the new cluster takes for a deleted topic.
            if plan.queues.iter().any(|queue| queue.name == group)
                && set.get(DEAD_LETTER_COPY).is_none_or(|value| !value.eq_ignore_ascii_case("true"))
                && let Some(topic) = set.get(DEAD_LETTER_TOPIC)
                && !topic.is_empty()
                && has_records(old, topic).await?
            {
                let reason = format!(
                    "only the {} can redrive letters without a copy: do that first, then skip them",
                    old.side
                );
                plan.left.insert(format!("dead-letters:{group}"), reason);
            }
            // A queue has settings before its first worker joins.
            let moves =
                moving.contains(&group) || (self.scope.is_all && selects_group(pattern.as_ref(), &group));
            if moves && current != set && !self.scope.skips(&group) {
                // The user who named the topic may write it in the old cluster. Its namesake in the new one may have another owner.
                if let Some(topic) = set.get(DEAD_LETTER_TOPIC)
                    && !topic.is_empty()
                    && current.get(DEAD_LETTER_TOPIC) != Some(topic)
                    && self.location(topic) == Location::Unlinked
                {
                    plan.left.insert(group, format!("the link does not copy its dead-letter topic {topic}"));
                    continue;
                }
                let reset = current.into_keys().filter(|name| !set.contains_key(name)).collect();
                plan.settings.push(SettingsChange { group, set, reset });
            }
        }
        Ok(())
    }
}

/// Names the source's queues that have a position in a replaced topic, and none on the target.
pub(super) async fn name_replaced(pair: Pair<'_>, plan: &mut Plan) -> Result<(), LinkError> {
    let Pair { old, new } = pair;
    for listed in Box::pin(new.client.admin().list_queues()).await.on(new.side)? {
        let Some(own) = describe(new, &listed.name).await? else { continue };
        let other = describe(old, &listed.name).await?;
        let returning = other.as_ref().map(topics_of).unwrap_or_default();
        let lost = own
            .partitions
            .iter()
            .find(|state| plan.topics.contains(&state.topic) && !returning.contains(&state.topic));
        if let Some(state) = lost {
            plan.leave(listed.name, format!("the queue has no position in {} on the target", state.topic));
        }
    }
    Ok(())
}

/// Whether the cluster denies reading the settings of one of the groups.
async fn hides_settings(cluster: &CairnSource, groups: &BTreeSet<&String>) -> Result<bool, LinkError> {
    for group in groups {
        if let Err(error) = Box::pin(cluster.client.admin().queue_settings(group)).await.on(cluster.side) {
            return if error.is_transient() { Err(error) } else { Ok(true) };
        }
    }
    Ok(false)
}

async fn plan_queue(pair: Pair<'_>, queue: &QueueDescription, plan: &mut Plan) -> Result<(), LinkError> {
    let name = queue.summary.name.clone();
    let other = describe(pair.new, &name).await?;
    if other.as_ref().is_some_and(|other| !other.members.is_empty()) {
        plan.leave(name, format!("stop the queue's workers on the {}", pair.new.side));
        return Ok(());
    }
    if !queue.members.is_empty() {
        plan.obstacles.push(format!("queue {name} has workers on the {}", pair.old.side));
    }
    let known = states_of(queue);
    let replaced = other.as_ref().map(states_of).unwrap_or_default();
    let mut finished = 0_u64;
    let mut rewound = 0_u64;
    let mut starts = Vec::new();
    for topic in topics_of(queue).into_iter().filter(|topic| plan.topics.contains(*topic)) {
        let Some(described) = describe_one(pair.old, topic).await? else { continue };
        // A partition that was added after the last worker left has no state, and starts at its beginning.
        for (partition, log_start) in (0..).zip(bounds(pair.old, &described, Bound::Start).await?) {
            let state = known.get(&(topic, partition));
            let start = state.map_or(log_start, |state| state.start_offset);
            starts.push((topic.clone(), partition, start));
            let first = start.max(log_start);
            if let Some(state) = state {
                let Some((end, waiting)) = state.end_offset.zip(state.waiting) else {
                    let reason =
                        format!("the leader of {topic}/{partition} has not reported on queue {name}");
                    return Err(LinkError::unavailable(pair.old.side, reason));
                };
                finished += distance(first, end).saturating_sub(waiting).saturating_sub(state.unfinished);
            }
            rewound +=
                replaced.get(&(topic, partition)).map_or(0, |state| distance(first, state.start_offset));
        }
    }
    let label = format!("acks:{name}");
    if rewound > 0 {
        let side = pair.new.side;
        let reason = format!(
            "the queue would repeat {rewound} offsets that it has finished on the {side}: `--skip {name}` keeps its \
             position there, unless --replace deletes the topic"
        );
        plan.leave(label, reason);
    } else if finished > 0 && queue.members.is_empty() {
        // Running workers finish records out of order all the time, so only the state that they leave counts.
        plan.leave(label, format!("the queue would repeat up to {finished} finished records: let its workers finish the earlier ones"));
    }
    let dead_jobs: u64 = queue.partitions.iter().map(|state| state.dead_jobs).sum();
    if dead_jobs > 0 {
        let reason =
            format!("{dead_jobs} would stay on the {}: redrive or discard them first", pair.old.side);
        plan.leave(format!("dead-jobs:{name}"), reason);
    }
    let finished_letters = queue
        .partitions
        .iter()
        .filter(|state| queue.dead_letter_topic.is_some() && plan.topics.contains(&state.topic))
        .filter(|state| state.letters_closed && state.dead_jobs == 0)
        .map(|state| (state.topic.clone(), state.partition))
        .collect();
    plan.queues.push(Transfer { name, starts, finished_letters });
    Ok(())
}

pub(super) async fn apply_settings(new: &CairnSource, changes: &[SettingsChange]) -> Result<(), LinkError> {
    for SettingsChange { group, set, reset } in changes {
        let set: Vec<_> = set.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let reset: Vec<_> = reset.iter().map(String::as_str).collect();
        Box::pin(new.client.admin().alter_queue_settings(group, &set, &reset)).await.on(new.side)?;
    }
    Ok(())
}

pub(super) async fn carry(new: &CairnSource, queues: &[Transfer]) -> Result<(), LinkError> {
    for Transfer { name, starts, finished_letters } in queues {
        Box::pin(new.client.admin().reset_queue(name, starts.clone())).await.on(new.side)?;
        if !finished_letters.is_empty() {
            Box::pin(close_letters(new, name, finished_letters)).await?;
        }
    }
    Ok(())
}

/// Keeps a redrive from letters from repeating finished jobs. After a reset, the queue takes every skipped record for one
/// that may have died.
async fn close_letters(
    new: &CairnSource,
    queue: &str,
    partitions: &BTreeSet<(String, u32)>,
) -> Result<(), LinkError> {
    let Some(described) = describe(new, queue).await? else { return Ok(()) };
    for QueuePartition { topic, partition, unlisted_jobs, letters_version, .. } in described.partitions {
        // The jobs that died in the new cluster still need their letters.
        let Some(version) = letters_version.filter(|_| unlisted_jobs == 0) else { continue };
        if !partitions.contains(&(topic.clone(), partition)) {
            continue;
        }
        let selection = DeadJobSelection::close_letters(&topic, partition, version);
        let results = Box::pin(new.client.admin().redrive_dead_jobs(queue, &selection)).await.on(new.side)?;
        if let Some(error) = results.into_iter().find_map(|result| result.error) {
            let reason =
                format!("cannot close the dead letters of queue {queue} in {topic}/{partition}: {error}");
            return Err(LinkError::unavailable(new.side, reason));
        }
    }
    Ok(())
}
