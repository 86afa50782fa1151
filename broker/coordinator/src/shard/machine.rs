//! Connects the groups of a shard to their partition: loading, write results, deadlines and expiry.

use super::{AfterWrite, Charges, Responder, Shard, ShardContext, ShardOptions, ShardState, Sweep, Tokens};
use crate::{
    CoordinatorError, OFFSETS_TOPIC,
    blocking::run_sized,
    groups::Groups,
    memory::commit_work,
    partitioned::{EXPIRE_EVERY, Machine},
    share::{ShareGroups, ShareRecord},
};
use cairn_base::{
    clock::{Monotonic, SharedClock},
    ids::{LeaderEpoch, Offset, PartitionIndex},
};
use cairn_record::{BatchHeader, Record};
use cairn_replication::{CommittedMarker, ProduceError, Produced};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::watch;

/// A short retention gets this many sweeps.
const SWEEPS_PER_RETENTION: u32 = 10;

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
            group_charges: Charges::new(&options.budgets.groups),
            share_charges: Charges::new(&options.budgets.queues),
            sweep: None,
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
        self.update_charges();
        self.offsets_changed.send_replace(());
    }

    /// Session timers start now, because members could not send heartbeats earlier.
    fn finish_loading(&mut self, _: &Arc<Shard>, context: &ShardContext) {
        let now = context.host.clock.now();
        let image = Arc::clone(&context.host.images.borrow());
        self.groups.finish_replay(now);
        self.shares.finish_replay(now, |group| image.share_settings(group).session_timeout);
        self.update_charges();
        let queues: Vec<_> = self.shares.summaries().collect();
        for summary in queues {
            self.update_charge(&summary.group);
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
                self.end_commit(&group, &offsets);
                if result.is_ok() {
                    run_sized(commit_work(&offsets), || self.groups.on_committed(&group, offsets, now_ms));
                }
                self.update_charge(&group);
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
                    run_sized(self.memory_bytes(&group), || {
                        self.groups.on_offsets_deleted(&group, keys.iter())
                    });
                }
                respond(responder);
            }
            AfterWrite::Share { write, responder } => {
                let group = write.group().to_string();
                self.shares.on_written(write, result.is_ok());
                self.update_charge(&group);
                respond(responder);
            }
        }
        self.update_charges();
        self.offsets_changed.send_replace(());
        // Only loading shows whether such a record is in the log.
        result.is_err_and(|error| !error.nothing_appended())
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        let sweep = self.sweep.as_ref().map(|step| step.at);
        [self.groups.next_deadline(), self.shares.next_deadline(), sweep].into_iter().flatten().min()
    }

    fn tick(&mut self, shard: &Arc<Shard>, context: &ShardContext) {
        let now = context.host.clock.now();
        let effects = self.groups.tick(now);
        shard.perform_all(self, context, effects);
        let _ = shard.write_shares(context, self.shares.tick(now));
        if let Some(step) = self.sweep.take_if(|step| step.at <= now) {
            self.sweep(shard, context, &step);
        }
        self.update_charges();
    }

    fn tick_bytes(&self, now: Monotonic) -> usize {
        match &self.sweep {
            Some(step) if step.at <= now => usize::MAX,
            _ => self.groups.due_bytes(now) + self.shares.due_bytes(now),
        }
    }

    fn expire_every(options: &ShardOptions) -> Duration {
        EXPIRE_EVERY.min(options.retention / SWEEPS_PER_RETENTION)
    }

    fn expire(&mut self, shard: &Arc<Shard>, context: &ShardContext) {
        if self.sweep.is_none() {
            self.sweep(shard, context, &Sweep::default());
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
