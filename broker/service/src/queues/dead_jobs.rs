//! Redrives and discards. The coordinator knows which partitions have dead jobs, and passes the request to their leaders,
//! which own the state. A leader opens the queue if no worker has.

use super::{
    calls::CallResult,
    durable::Durable,
    error::QueueError,
    observation::QueueEvent,
    queue::{Phase, Queue},
    schedule::AT_ONCE,
    subscription::Subscription,
};
use crate::{AdmissionError, Context, GroupCallError, Queues, TopicAccessError, audit::Audit};
use cairn_access::Operation;
use cairn_base::{
    clock::Monotonic,
    ids::{Offset, PartitionIndex, TopicPartition},
};
use cairn_coordinator::{
    CoordinatorError,
    groups::DeleteGroupError,
    share::{
        ShareError, StateCall, StateCallKind, StateError, StateReply,
        delivery::{DeadJobAction, Resolution, Snapshot, StoredState},
    },
};
use futures_util::future::join_all;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The partitions that a request for dead jobs covers.
#[derive(Clone, Debug, Default)]
pub struct DeadJobScope {
    /// `None` for all topics that the caller may describe.
    pub topic: Option<String>,
    /// `None` for all partitions.
    pub partition: Option<PartitionIndex>,
}

impl DeadJobScope {
    /// Whether the scope covers a partition.
    pub fn contains(&self, topic: &str, partition: PartitionIndex) -> bool {
        self.topic.as_ref().is_none_or(|named| named == topic)
            && self.partition.is_none_or(|named| named == partition)
    }
}

/// The result of a redrive or a discard in one partition.
#[derive(Clone, Debug)]
pub struct DeadJobsResult {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub partition: PartitionIndex,
    /// The number of jobs. After [`StateError::Unavailable`], the change may have taken effect.
    pub jobs: Result<u64, StateError>,
    /// Says how many of the selected jobs are still dead, and why.
    pub left: Option<String>,
}

/// Describes the selected jobs that a resolution has left, given a partition's state before and after it.
fn describe_left(resolution: &Resolution, before: &Snapshot, after: &Snapshot) -> Option<String> {
    let (count, reason) = match resolution.action {
        DeadJobAction::Redrive if resolution.offsets.is_empty() => (
            after.dead_jobs.as_ref()?.overflow_count(Offset::ZERO),
            "a full list has left them to their dead letters; use `cairn queue redrive --from-letters`",
        ),
        DeadJobAction::Discard => {
            let archiving =
                before.ranges.iter().filter(|range| matches!(range.state, StoredState::Archiving(_)));
            let mut named = resolution.offsets.clone();
            named.sort_unstable();
            let dead = after.dead_runs(Offset::ZERO);
            let is_left = |offset: &Offset| {
                let run = dead.get(dead.partition_point(|run| run.offsets.end <= *offset));
                run.is_some_and(|run| run.offsets.contains(offset))
                    && (named.is_empty() || named.binary_search(offset).is_ok())
            };
            let offsets = archiving.flat_map(|range| range.first.get()..=range.last.get()).map(Offset);
            (
                offsets.filter(is_left).count() as u64,
                "their dead letters were not written yet; if that lasts, repair the dead-letter topic or unset it",
            )
        }
        _ => return None,
    };
    (count > 0).then(|| format!("left {count} of the dead jobs: {reason}"))
}

/// The coordinator's side.
impl Queues {
    /// Redrives or discards a share group's dead jobs. Returns the partitions that had such jobs or have failed, by topic
    /// name and partition. The changes are durable when this returns.
    ///
    /// # Errors
    /// See [`GroupCallError`]. Nothing was changed.
    pub async fn resolve_dead_jobs(
        &self,
        context: &Context,
        group: &str,
        scope: &DeadJobScope,
        resolution: &Resolution,
    ) -> Result<Vec<DeadJobsResult>, GroupCallError> {
        let (operation, name) = match resolution.action {
            DeadJobAction::Redrive | DeadJobAction::RedriveLetters | DeadJobAction::CloseLetters { .. } => {
                (Operation::Read, "redrive_dead_jobs")
            }
            DeadJobAction::Discard => (Operation::Delete, "discard_dead_jobs"),
        };
        let timeout = self.prepare_share_group(context, group, operation).await?;
        let targets = self.partitions_to_resolve(context, group, scope, resolution.action)?;
        let states = || -> BTreeMap<_, _> {
            let summary = self.coordinator.share_summary(group).ok().flatten();
            summary.and_then(|summary| summary.queue).into_iter().flatten().collect()
        };
        let before = states();
        let audit = (!resolution.is_dry_run).then(|| {
            let items = targets.iter().map(|(topic, id)| format!("{topic}/{}", id.partition));
            Audit::begin(name).group(group).items(items)
        });
        // The caller must learn what the other partitions have done.
        let deadline =
            Monotonic(self.base.clock.now().0 + timeout.min(self.options.serve_timeout * 2) * 3 / 4);
        let calls = targets.iter().map(|(_, id)| self.resolve_at_leader(group, *id, resolution, deadline));
        let outcomes = join_all(calls.collect::<Vec<_>>()).await;
        if let Some(audit) = audit {
            audit.finish_items(&outcomes);
        }
        let after = states();
        let mut results = Vec::new();
        for ((topic, id), jobs) in targets.into_iter().zip(outcomes) {
            // After a dry run, the state does not show what the other jobs would have left.
            let shows_left = jobs.as_ref().is_ok_and(|jobs| !resolution.is_dry_run || *jobs == 0);
            let left = match (before.get(&id), after.get(&id)) {
                (Some(before), Some(after)) if shows_left => describe_left(resolution, before, after),
                _ => None,
            };
            if jobs != Ok(0) || left.is_some() {
                results.push(DeadJobsResult { topic, partition: id.partition, jobs, left });
            }
        }
        Ok(results)
    }

    /// Returns the partitions that may have jobs for an action, with their topics' names. Fails unless the caller may read them.
    fn partitions_to_resolve(
        &self,
        context: &Context,
        group: &str,
        scope: &DeadJobScope,
        action: DeadJobAction,
    ) -> Result<Vec<(String, TopicPartition)>, GroupCallError> {
        let view = self.base.view(context)?;
        let check_readable = |name: &str| match view.topic(Operation::Read, name) {
            Ok(_) => Ok(()),
            Err(TopicAccessError::Denied(denial)) => Err(GroupCallError::from(AdmissionError::from(denial))),
            Err(TopicAccessError::Unknown) => {
                Err(CoordinatorError::from(ShareError::Invalid(format!("there is no topic {name:?}"))).into())
            }
        };
        scope.topic.as_deref().map(check_readable).transpose()?;
        let summary = self.coordinator.share_summary(group)?;
        let summary = summary.ok_or(CoordinatorError::Delete(DeleteGroupError::NotFound))?;
        let mut targets = Vec::new();
        for (id, snapshot) in summary.queue.unwrap_or_default() {
            if let Some(topic) = view.visible_topic_by_id(id.topic)
                && scope.contains(&topic.name, id.partition)
                && (matches!(action, DeadJobAction::RedriveLetters | DeadJobAction::CloseLetters { .. })
                    || snapshot.has_dead_jobs())
            {
                check_readable(&topic.name)?;
                targets.push((topic.name.clone(), id));
            }
        }
        targets.sort();
        Ok(targets)
    }

    /// Repeats the call until a leader has decided, or until the deadline.
    async fn resolve_at_leader(
        &self,
        group: &str,
        partition: TopicPartition,
        resolution: &Resolution,
        deadline: Monotonic,
    ) -> Result<u64, StateError> {
        let mut problem = "the partition's leader does not respond".to_owned();
        let attempts = async {
            loop {
                let kind = StateCallKind::Resolve(resolution.clone());
                match self.send_to_leader(StateCall { group: group.into(), partition, kind }).await {
                    Ok(StateReply::Resolved(jobs)) => return Ok(jobs),
                    Ok(_) => {
                        let reason = "the partition's leader runs an older release: upgrade it first";
                        return Err(StateError::Rejected(reason.into()));
                    }
                    Err(StateError::Unavailable(latest)) => problem = latest,
                    Err(error) => return Err(error),
                }
                self.base.sleep(RETRY_AFTER).await;
            }
        };
        let time_left = deadline.since(self.base.clock.now());
        let decided = self.base.with_timeout(time_left, Box::pin(attempts)).await;
        decided.unwrap_or(Err(StateError::Unavailable(problem)))
    }

    async fn send_to_leader(&self, call: StateCall) -> CallResult {
        let leader = self.base.image().partition(call.partition).and_then(|record| record.leader);
        match leader {
            Some(leader) if leader == self.base.id => self.serve_share_call(call).await,
            Some(leader) => self.call_broker(leader, call).await,
            None => Err(StateError::Unavailable("the partition has no leader".into())),
        }
    }
}

/// The leader's side.
impl Queues {
    /// Applies a resolution in a partition that this broker leads, and waits until it is durable.
    pub(super) async fn resolve_here(
        &self,
        group: &str,
        partition: TopicPartition,
        resolution: &Resolution,
    ) -> Result<u64, QueueError> {
        // It keeps the queue in the table.
        let subscription = Subscription::new(self.table.attach(&group.into(), partition), None);
        let queue = &subscription.queue;
        let generation = queue.state.lock().generation;
        loop {
            let prepared = queue.prepared.notified();
            if let Some((jobs, durable)) = self.resolve_if_open(queue, generation, resolution)? {
                return durable.wait().await.map(|()| jobs);
            }
            prepared.await;
        }
    }

    /// Returns `None`, and has the queue opened, if it is not open yet. Fails if it has closed since `generation`.
    fn resolve_if_open(
        &self,
        queue: &Arc<Queue>,
        generation: u64,
        resolution: &Resolution,
    ) -> Result<Option<(u64, Durable)>, QueueError> {
        let mut state = queue.state.lock();
        queue.refresh(self, &mut state);
        if state.generation != generation {
            let closed = || QueueError::Unavailable("the queue was closed".into());
            return Err(state.failure.clone().unwrap_or_else(closed));
        }
        let (_, log_start) = self.leadership(queue.partition, None)?;
        if matches!(state.phase, Phase::Closed) {
            state.phase = Phase::Wanted;
            queue.schedule_by(&mut state, AT_ONCE);
        }
        let applied = queue.change(&mut state, |open| {
            let resolved = open.delivery.resolve(resolution, log_start);
            let resolved = resolved.map_err(|problem| QueueError::Invalid(problem.into()))?;
            let jobs = resolved.jobs();
            let durable =
                Durable { sequence: resolved.sequence, durable: open.durable.subscribe(), proof: None };
            if !resolution.is_dry_run {
                let event = || QueueEvent::Resolved(resolution.action, resolved.offsets);
                self.observe(queue, open, self.queue_time(), event);
            }
            Ok((jobs, durable))
        });
        applied.transpose()
    }
}
