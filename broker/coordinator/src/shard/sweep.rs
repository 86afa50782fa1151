//! Deletes what has expired in a shard. A sweep visits a few groups at a time, so that neither its hold on the lock nor its
//! tombstones delay requests. No request waits for the results.

use super::{Shard, ShardContext, ShardState};
use crate::{
    expired_offsets::ExpiryPlan,
    groups::{Groups, PartitionKey},
    retention::Retention,
};
use cairn_base::clock::Monotonic;
use cairn_metadata::ClusterState;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

const GROUPS_PER_STEP: usize = 32;
const STEP_INTERVAL: Duration = Duration::from_millis(50);

/// The next step of a sweep.
#[derive(Default)]
pub(super) struct Sweep {
    pub(super) at: Monotonic,
    first_group: String,
    /// Without a plan, the sweep keeps every offset that refers to a log.
    plan: Option<Arc<ExpiryPlan>>,
}

impl ShardState {
    /// Schedules a sweep with a plan. An earlier one with a plan continues instead, or it might never reach the last groups.
    pub(crate) fn schedule_sweep(&mut self, plan: &Arc<ExpiryPlan>, at: Monotonic) {
        if self.sweep.as_ref().is_none_or(|step| step.plan.is_none()) {
            self.sweep = Some(Sweep { at, first_group: String::new(), plan: Some(Arc::clone(plan)) });
        }
    }

    /// Performs one step, and schedules the next if groups remain.
    pub(super) fn sweep(&mut self, shard: &Arc<Shard>, context: &ShardContext, step: &Sweep) {
        let consumers = self.groups.names_from(&step.first_group).take(GROUPS_PER_STEP + 1);
        let shares = self.shares.names_from(&step.first_group).take(GROUPS_PER_STEP + 1);
        let mut names = consumers.chain(shares).cloned().collect::<BTreeSet<_>>().into_iter();
        // A topic that is missing from this image must have been deleted: a coordinator accepts commits only for topics in
        // its image, every later coordinator has a later image, and this one is read under the shard's lock.
        let image = Arc::clone(&context.host.images.borrow());
        let ages = context.host.clock.ages();
        let plan = step.plan.clone().unwrap_or_default();
        for group in names.by_ref().take(GROUPS_PER_STEP) {
            let keys =
                self.groups.offsets_without_topic(&group, |topic| image.topic_by_name(topic).is_some());
            let _ = shard.delete_offsets(self, context, &group, &keys);
            let _ = shard.write_shares(
                context,
                self.shares.delete_orphans(&group, |topic| image.topic(topic).is_some()),
            );
            if let Some(ages) = &ages {
                let age_ms = &|stamp_ms| ages.age_ms(stamp_ms);
                let retention = Retention {
                    duration: context.options.retention,
                    now_ms: context.host.clock.wall_ms(),
                    age_ms,
                };
                self.expire_group(shard, context, &group, &retention, &plan, &image);
            }
        }
        let at = Monotonic(context.host.clock.now().0 + STEP_INTERVAL);
        self.sweep = names.next().map(|first_group| Sweep { at, first_group, plan: step.plan.clone() });
    }

    fn expire_group(
        &mut self,
        shard: &Arc<Shard>,
        context: &ShardContext,
        group: &str,
        retention: &Retention<'_>,
        plan: &ExpiryPlan,
        image: &ClusterState,
    ) {
        let _ = shard.write_shares(context, self.shares.delete_if_unused(group, retention));
        let is_evicted = plan.evicts(group);
        let may_delete = |groups: &Groups, key: &PartitionKey| {
            is_evicted
                || groups.position(group, key, image).is_none_or(|position| plan.is_below_log_start(position))
        };
        let reason = match is_evicted {
            true => "groups need the memory (state-memory-bytes-max)",
            false => "the logs no longer have the offsets",
        };
        // A tombstone would follow a commit in flight, and delete it after its acknowledgement (I30).
        let committing = self.commits_in_flight.get(group);
        let mut keys = self.groups.check_dropped_topics(group, retention);
        keys.retain(|key| {
            committing.is_none_or(|topics| !topics.contains_key(&key.0)) && may_delete(&self.groups, key)
        });
        if !keys.is_empty() {
            let topics: BTreeSet<_> = keys.iter().map(|(topic, _)| topic).collect();
            tracing::info!(
                group,
                ?topics,
                "deleting offsets older than offsets-retention-ms: the group no longer reads their topics, and {reason}"
            );
            let _ = shard.delete_offsets(self, context, group, &keys);
        }
        // `Groups::delete` rejects a group with transactional offsets, including those in flight.
        if committing.is_none()
            && self.groups.has_expired(group, retention)
            && self.groups.offsets(group).all(|(key, _)| may_delete(&self.groups, &key))
            && let Ok((records, keys)) = self.groups.delete(group)
        {
            tracing::info!(
                group,
                "deleting the group and its offsets: unused for longer than offsets-retention-ms, and {reason}"
            );
            let _ = shard.delete_group(context, group, records, keys);
        }
    }
}
