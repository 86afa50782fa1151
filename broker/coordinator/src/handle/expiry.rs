//! The coordinator's API for deleting old offsets. The caller gets the log starts, which only the partitions' leaders know.

use super::Coordinator;
use crate::{
    blocking::run_long,
    expired_offsets::{ExpiredOffsets, ExpiryPlan},
    partitioned::Machine as _,
    retention::Retention,
    shard::ShardState,
};
use cairn_base::ids::{Offset, TopicPartition};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

impl Coordinator {
    /// The interval between calls of [`Self::expire_offsets`].
    pub fn expiry_interval(&self) -> Duration {
        ShardState::expire_every(&self.context.options)
    }

    /// Starts deleting the offsets past the retention that their logs no longer have, or whose memory the budget needs.
    /// `log_starts` returns the current start of each partition whose leader responds.
    pub async fn expire_offsets<F>(&self, log_starts: impl FnOnce(BTreeSet<TopicPartition>) -> F)
    where
        F: Future<Output = BTreeMap<TopicPartition, Offset>>,
    {
        let (expired, partitions) = run_long(|| {
            let expired = self.expired_offsets();
            let positions = expired.iter().flat_map(|offsets| &offsets.positions);
            let partitions = positions.map(|(partition, _)| *partition).collect();
            (expired, partitions)
        });
        if expired.is_empty() {
            return;
        }
        let log_starts = log_starts(partitions).await;
        run_long(|| {
            let context = &self.context;
            let plan =
                Arc::new(ExpiryPlan::new(expired, log_starts, &context.options.budgets.groups.usage()));
            for shard in context.shards() {
                let mut state = shard.state.lock();
                if state.is_loaded {
                    let before = state.next_deadline();
                    state.schedule_sweep(&plan, context.host.clock.now());
                    context.wake_if_earlier(before, state.next_deadline());
                }
            }
        });
    }

    fn expired_offsets(&self) -> Vec<ExpiredOffsets> {
        let context = &self.context;
        let Some(age_ms) = context.ages() else { return Vec::new() };
        let now_ms = context.host.clock.wall_ms();
        let retention = Retention { duration: context.options.retention, now_ms, age_ms: &age_ms };
        let mut expired = Vec::new();
        for shard in context.shards() {
            let mut state = shard.state.lock();
            if state.is_loaded {
                let image = Arc::clone(&context.host.images.borrow());
                expired.extend(state.groups.expired_offsets(&retention, &image));
            }
        }
        expired
    }
}
