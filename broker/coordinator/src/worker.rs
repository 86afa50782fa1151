//! The coordinator's background task. It loads the groups of each partition of the offsets topic that this broker
//! starts to lead, passes write results back to the shards, and processes the deadlines of all groups with a single
//! timer.

use crate::{
    group::GroupOptions,
    groups::Groups,
    handle::{Coordinator, Inner, Shards},
    shard::{Shard, ShardContext, ShardState, WriteOutcome},
};
use cairn_base::{
    clock::{Monotonic, SharedClock},
    ids::{BrokerId, Offset, PartitionIndex, TopicPartition},
};
use cairn_metadata::ClusterState;
use cairn_record::{Batch, DecompressLimit};
use cairn_replication::{FetchError, ProduceError, ReadRequest, Replicas, Residency};
use parking_lot::RwLock;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, mpsc, watch},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

/// The internal offsets topic. It has the same name as in Kafka.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// Maximum bytes per read while loading.
const READ_BYTES: usize = 1 << 20;
/// Limit on the decompressed size of a batch. It is above anything a partition accepts; loading skips a larger batch.
const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;
/// Retry delay when a partition is not readable yet.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// Retry delay after loading failed, if this broker still leads the partition.
const RELOAD_AFTER: Duration = Duration::from_secs(5);
/// Interval between checks for expired groups and for offsets of deleted topics.
const EXPIRE_EVERY: Duration = Duration::from_secs(600);

/// The dependencies and settings of a coordinator.
pub struct CoordinatorParts {
    /// This broker's id.
    pub broker: BrokerId,
    /// This broker's partition replicas.
    pub replicas: Replicas,
    /// The source of monotonic and wall-clock time.
    pub clock: SharedClock,
    /// The metadata images that the replicas have applied.
    pub images: watch::Receiver<Arc<ClusterState>>,
    /// Called after each write, on the thread that completes it. Must not block.
    pub on_written: Arc<dyn Fn() + Send + Sync>,
    /// Limits that apply to every group.
    pub groups: GroupOptions,
    /// How long the offsets of an empty group are kept.
    pub retention: Duration,
}

/// The coordinator's background task. See [`Worker::run`].
pub struct Worker {
    parts: CoordinatorParts,
    coordinator: Coordinator,
    outcomes: mpsc::UnboundedReceiver<WriteOutcome>,
    loading: JoinSet<(Arc<Shard>, bool)>,
    expire_at: Monotonic,
    reload_at: Option<Monotonic>,
}

impl Coordinator {
    /// Creates a coordinator with no shards, and the worker that loads them. The caller must run the worker.
    pub fn new(parts: CoordinatorParts) -> (Self, Worker) {
        let (to_worker, outcomes) = mpsc::unbounded_channel();
        let (replicas, clock) = (parts.replicas.clone(), Arc::clone(&parts.clock));
        let on_written = Arc::clone(&parts.on_written);
        let images = parts.images.clone();
        let context = ShardContext { replicas, clock, on_written, images, outcomes: to_worker };
        let (shards, wake_worker, shard_events) =
            (RwLock::new(Shards::default()), Notify::new(), watch::Sender::new(()));
        let coordinator = Self { inner: Arc::new(Inner { context, shards, wake_worker, shard_events }) };
        let expire_at = Monotonic(parts.clock.now().0 + EXPIRE_EVERY);
        let worker = Worker {
            parts,
            coordinator: coordinator.clone(),
            outcomes,
            loading: JoinSet::new(),
            expire_at,
            reload_at: None,
        };
        (coordinator, worker)
    }
}

impl Worker {
    /// Coordinates until `resign` is cancelled, then fails all pending requests. From then until `stop` is cancelled,
    /// it only reports the results of writes that were in flight.
    pub async fn run(mut self, resign: CancellationToken, stop: CancellationToken) {
        self.coordinate(&resign).await;
        self.resign();
        let inner = Arc::clone(&self.coordinator.inner);
        loop {
            tokio::select! {
                biased;
                Some(outcome) = self.outcomes.recv() => {
                    outcome.shard.complete_write(&inner.context, outcome.action, outcome.result);
                }
                () = stop.cancelled() => return,
            }
        }
    }

    async fn coordinate(&mut self, resign: &CancellationToken) {
        self.parts.images.mark_changed();
        let inner = Arc::clone(&self.coordinator.inner);
        while !resign.is_cancelled() {
            let next = self.next_deadline();
            let wait = next.since(self.parts.clock.now());
            tokio::select! {
                () = resign.cancelled() => {}
                changed = self.parts.images.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    self.reconcile_shards();
                }
                Some(outcome) = self.outcomes.recv() => {
                    let unknown = outcome.result.as_ref().is_err_and(is_outcome_unknown);
                    outcome.shard.complete_write(&inner.context, outcome.action, outcome.result);
                    if unknown {
                        self.unload(&outcome.shard);
                        self.reconcile_shards();
                    }
                }
                Some(Ok((shard, loaded))) = self.loading.join_next(), if !self.loading.is_empty() => {
                    let now = self.parts.clock.now();
                    if loaded {
                        shard.finish_loading(now);
                    } else {
                        self.unload(&shard);
                        self.reload_at = Some(Monotonic(now.0 + RELOAD_AFTER));
                    }
                    inner.shard_events.send_replace(());
                }
                () = inner.wake_worker.notified() => {}
                () = tokio::time::sleep(wait) => self.tick(),
            }
        }
    }

    fn resign(&self) {
        let shards = std::mem::take(&mut self.coordinator.inner.shards.write().led);
        for shard in shards.into_values() {
            shard.resign();
        }
        self.coordinator.inner.shard_events.send_replace(());
    }

    /// Unloads a shard. After a write with an unknown outcome, only reloading shows whether the record is in the log.
    fn unload(&self, shard: &Arc<Shard>) {
        let mut shards = self.coordinator.inner.shards.write();
        shards.led.retain(|_, led| !Arc::ptr_eq(led, shard));
        shard.resign();
    }

    fn shards(&self) -> Vec<Arc<Shard>> {
        self.coordinator.inner.shards.read().led.values().cloned().collect()
    }

    fn next_deadline(&self) -> Monotonic {
        let shards = self.shards();
        let group_deadlines = shards.iter().filter_map(|shard| shard.next_deadline());
        group_deadlines.chain([self.expire_at]).chain(self.reload_at).min().unwrap_or(self.expire_at)
    }

    /// Starts loading the partitions that this broker now leads, and unloads those that it no longer leads.
    fn reconcile_shards(&mut self) {
        let image = Arc::clone(&self.parts.images.borrow_and_update());
        let topic = image.topic_by_name(OFFSETS_TOPIC).cloned();
        let own = self.parts.broker;
        let mut led = BTreeMap::new();
        let mut partitions = 0;
        if let Some(topic) = topic {
            partitions = u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX);
            let led_here = topic.numbered().filter(|(_, record)| record.leader == Some(own));
            for (index, record) in led_here {
                led.insert(
                    index,
                    (TopicPartition { topic: topic.id, partition: index }, record.leader_epoch),
                );
            }
        }
        let mut shards = self.coordinator.inner.shards.write();
        shards.partitions = partitions;
        shards.led.retain(|index: &PartitionIndex, shard| {
            let stays = led.get(index) == Some(&(shard.partition, shard.leader_epoch));
            if !stays {
                shard.resign();
            }
            stays
        });
        for (index, (partition, leader_epoch)) in led {
            if shards.led.contains_key(&index) {
                continue;
            }
            let groups = Groups::new(self.parts.groups.clone());
            let shard = Shard::new(partition, leader_epoch, groups);
            shards.led.insert(index, Arc::clone(&shard));
            let (replicas, clock) = (self.parts.replicas.clone(), Arc::clone(&self.parts.clock));
            self.loading.spawn(async move {
                let loaded = load(&shard, &replicas, &clock).await;
                (shard, loaded)
            });
        }
        drop(shards);
        self.coordinator.inner.shard_events.send_replace(());
    }

    fn tick(&mut self) {
        let now = self.parts.clock.now();
        let context = &self.coordinator.inner.context;
        for shard in self.shards() {
            let mut state = shard.state.lock();
            if state.is_loaded {
                let effects = state.groups.tick(now);
                shard.perform_all(&mut state, context, effects);
            }
        }
        if self.reload_at.is_some_and(|at| now >= at) {
            self.reload_at = None;
            self.reconcile_shards();
        }
        if now >= self.expire_at {
            self.expire_at = Monotonic(now.0 + EXPIRE_EVERY);
            self.delete_orphaned_offsets();
            self.expire();
        }
    }

    /// Deletes committed offsets of deleted topics. A topic that is missing from the image must have been deleted: a
    /// coordinator accepts commits only for topics in its image, and every later coordinator has a later image.
    fn delete_orphaned_offsets(&self) {
        let context = &self.coordinator.inner.context;
        for shard in self.shards() {
            let state = shard.state.lock();
            if !state.is_loaded {
                continue;
            }
            // Read the image after taking the lock, so that it has the topic of every earlier commit, even a recreated
            // one.
            let image = Arc::clone(&context.images.borrow());
            let exists = |topic: &str| image.topic_by_name(topic).is_some();
            for (group, keys) in state.groups.offsets_without_topic(exists) {
                tracing::debug!(group, count = keys.len(), "removing committed offsets of deleted topics");
                // No request waits for the result.
                let _ = shard.delete_offsets(&state, context, (&group, &keys));
            }
        }
    }

    fn expire(&self) {
        if !self.parts.replicas.trusts_age() {
            return;
        }
        let (now_ms, errors) = (self.parts.clock.wall_ms(), self.parts.replicas.clock_errors());
        let age_ms = |stamp_ms| now_ms.saturating_sub(errors.corrected_ms(stamp_ms));
        let context = &self.coordinator.inner.context;
        for shard in self.shards() {
            let mut state = shard.state.lock();
            // A partly loaded group can look expired although its later records are recent.
            if !state.is_loaded {
                continue;
            }
            for group in state.groups.expired(self.parts.retention, age_ms) {
                if let Ok(deletion) = state.groups.delete(&group) {
                    tracing::info!(
                        group,
                        "deleting the group and its offsets: unused for longer than offsets-retention-ms"
                    );
                    // No request waits for the result.
                    let _ = shard.delete_group(context, &group, deletion);
                }
            }
        }
    }
}

/// Whether the error leaves it unknown if the record is in the log.
fn is_outcome_unknown(error: &ProduceError) -> bool {
    matches!(error, ProduceError::OutcomeUnknown(_) | ProduceError::NotEnoughReplicasAfterAppend)
}

/// The result of one read while loading a shard.
enum LoadStep {
    /// Continue at this offset.
    Continue(Offset),
    /// All required records have been read.
    Complete,
    /// Retry later at this offset: the leadership is new, or the remaining records are not committed yet.
    Retry(Offset),
    /// The partition cannot be read.
    Failed,
}

/// Replays all records that the partition held when this broker became its leader, and any committed after them. Only
/// the reads use a blocking thread, because the waits between them last as long as too few replicas are in sync.
/// Returns `false` if the replay is incomplete; the shard must not serve requests then.
async fn load(shard: &Arc<Shard>, replicas: &Replicas, clock: &SharedClock) -> bool {
    let (mut offset, mut end) = (Offset::ZERO, None);
    // If this task holds the last reference, the shard has been unloaded.
    while Arc::strong_count(shard) > 1 {
        let (task_shard, replicas, clock) = (Arc::clone(shard), replicas.clone(), Arc::clone(clock));
        let step = tokio::task::spawn_blocking(move || {
            // The log end offset at the start of this leadership. Only the coordinator writes to the partition.
            let end = end.or_else(|| replicas.describe(task_shard.partition).map(|status| status.log_end));
            let step = end.map_or(LoadStep::Retry(offset), |end| {
                load_step(&task_shard, (&replicas, &clock), (offset, end))
            });
            (step, end)
        });
        // The blocking task is cancelled only when the process exits.
        let Ok((step, known_end)) = step.await else { return false };
        end = known_end;
        match step {
            LoadStep::Continue(next) => offset = next,
            LoadStep::Complete => return true,
            LoadStep::Retry(next) => {
                offset = next;
                tokio::time::sleep(RETRY_AFTER).await;
            }
            LoadStep::Failed => return false,
        }
    }
    false
}

fn load_step(
    shard: &Shard,
    (replicas, clock): (&Replicas, &SharedClock),
    (offset, end): (Offset, Offset),
) -> LoadStep {
    let request = ReadRequest {
        partition: shard.partition,
        offset,
        leader_epoch: Some(shard.leader_epoch),
        last_epoch: None,
        from_follower: false,
        bytes_max: READ_BYTES,
    };
    match replicas.read(&request, Residency::MayBlock) {
        Ok(read) if read.batches.is_empty() && read.next_offset >= read.high_watermark => {
            if read.high_watermark >= end { LoadStep::Complete } else { LoadStep::Retry(offset) }
        }
        Ok(read) => {
            replay(shard, &read.batches, clock);
            LoadStep::Continue(read.next_offset)
        }
        Err(FetchError::OutOfRange { start, .. }) if offset < start => LoadStep::Continue(start),
        Err(FetchError::Damaged { to, .. }) => {
            tracing::error!(partition = %shard.partition, from = %offset, %to,
                "the offsets topic is corrupt: group offsets committed in this range may be lost");
            LoadStep::Continue(to)
        }
        Err(error @ (FetchError::Storage(_) | FetchError::Offline(_))) => {
            tracing::warn!(partition = %shard.partition, "cannot load consumer groups, retrying: {error}");
            LoadStep::Failed
        }
        // The replica is not the leader yet, or no longer is. The next image resolves which.
        Err(error) => {
            tracing::debug!(partition = %shard.partition, "consumer groups cannot be loaded yet: {error}");
            LoadStep::Retry(offset)
        }
    }
}

fn replay(shard: &Shard, batches: &bytes::Bytes, clock: &SharedClock) {
    let mut rest = batches.clone();
    let mut state = shard.state.lock();
    loop {
        match Batch::split_first(&mut rest) {
            Ok(None) => return,
            Ok(Some(batch)) => replay_batch(&mut state, shard, &batch, clock),
            Err(error) => {
                return tracing::error!(partition = %shard.partition, "skipping invalid batches in the offsets topic: {error}");
            }
        }
    }
}

fn replay_batch(state: &mut ShardState, shard: &Shard, batch: &Batch, clock: &SharedClock) {
    let limit = DecompressLimit { bytes_max: DECOMPRESSED_BYTES_MAX };
    let records = match batch.records(limit) {
        Ok(records) => records,
        Err(error) => {
            return tracing::error!(partition = %shard.partition, "skipping an unreadable batch in the offsets topic: {error}");
        }
    };
    for record in records {
        let record = match record {
            Ok(record) => record,
            Err(error) => {
                return tracing::error!(partition = %shard.partition, "skipping the rest of a batch in the offsets topic: {error}");
            }
        };
        let Some(key) = record.key else { continue };
        let now = (clock.now(), clock.wall_ms());
        let replayed = state.groups.replay((&key, record.value.as_ref()), record.timestamp_ms, now);
        if let Err(error) = replayed {
            tracing::warn!(partition = %shard.partition, offset = record.offset, "skipping a record in the offsets topic: {error}");
        }
    }
}

#[cfg(test)]
mod tests;
