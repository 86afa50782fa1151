//! Connects the groups of a shard to their partition: loading, write results, deadlines and expiry.

use super::{AfterWrite, Responder, Shard, ShardContext, ShardOptions, ShardState, Tokens};
use crate::{
    CoordinatorError, OFFSETS_TOPIC,
    groups::Groups,
    partitioned::Machine,
    share::{ShareGroups, ShareRecord},
};
use cairn_base::{
    clock::{Monotonic, SharedClock},
    ids::{LeaderEpoch, Offset, PartitionIndex},
};
use cairn_record::{BatchHeader, Record};
use cairn_replication::{CommittedMarker, ProduceError, Produced};
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::watch;

impl Machine for ShardState {
    const TOPIC: &'static str = OFFSETS_TOPIC;
    const SKIPS_DAMAGE: bool = true;
    type Options = ShardOptions;
    type AfterWrite = AfterWrite;

    fn new(options: &ShardOptions, _: PartitionIndex, leader_epoch: LeaderEpoch) -> Self {
        Self {
            groups: Groups::new(options.groups.clone()),
            shares: ShareGroups::new(options.groups.clone()),
            tokens: Tokens { leader_epoch, issued: Arc::clone(&options.tokens_issued) },
            dead_at_load: BTreeMap::new(),
            commits_in_flight: BTreeMap::new(),
            offsets_changed: watch::Sender::new(()),
            joins: BTreeMap::new(),
            syncs: BTreeMap::new(),
            heartbeats: BTreeMap::new(),
            consumer_heartbeats: BTreeMap::new(),
            next_waiter: 0,
        }
    }

    fn replay(&mut self, batch: &BatchHeader, record: &Record, clock: &SharedClock) -> Result<(), String> {
        let Some(key) = &record.key else { return Ok(()) };
        let value = record.value.as_ref();
        if let Some((group, record)) = ShareRecord::decode(key, value).map_err(|error| error.to_string())? {
            self.shares.replay(group, record);
            return Ok(());
        }
        let replayed = match batch.is_transactional() {
            true => self.groups.replay_pending(key, value, batch.producer_id, Offset(batch.base_offset)),
            false => self.groups.replay(key, value, record.timestamp_ms, clock.wall_ms()),
        };
        replayed.map_err(|error| error.to_string())
    }

    fn on_marker(&mut self, marker: CommittedMarker, now_ms: i64) {
        self.groups.on_marker(marker, now_ms);
        self.offsets_changed.send_replace(());
    }

    /// Session timers start now, because members could not send heartbeats earlier.
    fn finish_loading(&mut self, _: &Arc<Shard>, context: &ShardContext) {
        let now = context.host.clock.now();
        let image = Arc::clone(&context.host.images.borrow());
        self.groups.finish_replay(now);
        self.shares.finish_replay(now, |group| image.share_settings(group).session_timeout);
        for summary in self.shares.summaries() {
            for (partition, state) in summary.queue.iter().flatten().filter(|(_, state)| state.dead > 0) {
                self.dead_at_load.entry(summary.group.clone()).or_default().insert(*partition, state.dead);
            }
        }
    }

    fn on_written(
        &mut self,
        shard: &Arc<Shard>,
        context: &ShardContext,
        action: AfterWrite,
        result: Result<Produced, ProduceError>,
    ) -> bool {
        let now = context.host.clock.now();
        let now_ms = context.host.clock.wall_ms();
        let outcome = result.clone().map(drop).map_err(CoordinatorError::from);
        let respond = |responder: Responder<()>| drop(responder.send(outcome.clone()));
        match action {
            AfterWrite::Group { group, generation } => {
                warn_if_too_large(&group, &result);
                let effects = self.groups.on_written(&group, generation, result.is_ok(), now, now_ms);
                shard.perform(self, context, effects.into_iter().map(|effect| (group.clone(), effect)));
            }
            AfterWrite::Replaced { group, waiter } => {
                warn_if_too_large(&group, &result);
                let effect = self.groups.on_replaced(&group, waiter, result.is_ok());
                shard.perform(self, context, effect.map(|effect| (group, effect)));
            }
            AfterWrite::Native { group, version } => {
                warn_if_too_large(&group, &result);
                let outcome = result.as_ref().map(drop).map_err(ToString::to_string);
                let effects = self.groups.on_native_written(&group, version, outcome, now_ms);
                shard.perform_native(
                    self,
                    context,
                    effects.into_iter().map(|effect| (group.clone(), effect)),
                );
            }
            AfterWrite::Commit { group, offsets, responder } => {
                if result.is_ok() {
                    self.groups.on_committed(&group, offsets, now_ms);
                }
                if let Some(count @ 2..) = self.commits_in_flight.remove(&group) {
                    self.commits_in_flight.insert(group, count - 1);
                }
                respond(responder);
            }
            AfterWrite::Pending { group, producer_id, offsets, responder } => {
                let position = result.as_ref().ok().map(|produced| produced.base_offset);
                // After an unknown outcome the offsets stay unstable, until the shard has been loaded again.
                if result.as_ref().err().is_none_or(ProduceError::nothing_appended) {
                    self.groups.on_transactional_write(&group, producer_id, offsets, position);
                }
                respond(responder);
            }
            AfterWrite::DeleteGroup { group, keys, responder } => {
                if result.is_ok() {
                    self.groups.on_deleted(&group, &keys);
                }
                respond(responder);
            }
            AfterWrite::DeleteOffsets { group, keys, responder } => {
                if result.is_ok() {
                    self.groups.on_offsets_deleted(&group, keys.iter());
                }
                respond(responder);
            }
            AfterWrite::Share { write, responder } => {
                self.shares.on_written(write, result.is_ok());
                respond(responder);
            }
        }
        self.offsets_changed.send_replace(());
        // Only loading shows whether such a record is in the log.
        result.is_err_and(|error| !error.nothing_appended())
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        self.groups.next_deadline().into_iter().chain(self.shares.next_deadline()).min()
    }

    fn tick(&mut self, shard: &Arc<Shard>, context: &ShardContext) {
        let now = context.host.clock.now();
        let effects = self.groups.tick(now);
        shard.perform_all(self, context, effects);
        let _ = shard.write_shares(context, self.shares.tick(now));
    }

    /// Deletes the offsets and delivery states of deleted topics, and unused consumer groups. No request waits for the results.
    fn expire(&mut self, shard: &Arc<Shard>, context: &ShardContext) {
        // A topic that is missing from this image must have been deleted: a coordinator accepts commits only for topics in
        // its image, every later coordinator has a later image, and this one is read under the shard's lock.
        let image = Arc::clone(&context.host.images.borrow());
        for (group, keys) in self.groups.offsets_without_topic(|topic| image.topic_by_name(topic).is_some()) {
            tracing::debug!(group, count = keys.len(), "removing committed offsets of deleted topics");
            let _ = shard.delete_offsets(self, context, &group, &keys);
        }
        let _ = shard.write_shares(context, self.shares.delete_orphans(|topic| image.topic(topic).is_some()));
        let Some(age_ms) = context.ages() else { return };
        for group in self.groups.expired(context.options.retention, age_ms) {
            // The tombstones would follow a commit in flight, and delete it after its acknowledgement (I30).
            // `Groups::delete` rejects a group with transactional offsets, including those in flight.
            if !self.commits_in_flight.contains_key(&group)
                && let Ok((records, keys)) = self.groups.delete(&group)
            {
                tracing::info!(
                    group,
                    "deleting the group and its offsets: unused for longer than offsets-retention-ms"
                );
                let _ = shard.delete_group(context, &group, records, keys);
            }
        }
    }

    /// A request whose responder is dropped fails with `NotCoordinator`.
    fn resign(&mut self) {
        self.joins.clear();
        self.syncs.clear();
        self.heartbeats.clear();
        self.consumer_heartbeats.clear();
        self.offsets_changed.send_replace(());
    }
}

/// Logs a warning if a group's record was too large to write. Only a change to the group's clients can fix that.
fn warn_if_too_large(group: &str, result: &Result<Produced, ProduceError>) {
    if let Err(error @ (ProduceError::TooLarge { .. } | ProduceError::BeyondJournal { .. })) = result {
        tracing::warn!(
            group,
            "cannot assign partitions: the group's metadata exceeds the batch size limit: {error}"
        );
    }
}
