//! State machines that are stored in the partitions of an internal topic. The leader of a partition loads its records into
//! a *shard*, which then serves requests and appends its own changes. A shard lives at most for one leader epoch.
//!
//! Invariants:
//! * Records are submitted in the order in which the state changed, because both happen under the shard's lock. No code
//!   blocks or calls back while it holds that lock.
//! * The results of successful writes reach the machine in log order.
//! * A shard is loaded again only after the writes of its predecessor have completed, so it misses none of them.
//!
//! A leader that becomes cut off fails its waiting writes within its epoch, although they may still be committed. A
//! coordinator then loads that partition again, or it would miss their markers.

mod load;
mod worker;

pub(crate) use worker::ShardWorker;

use crate::{
    batch::{Record, build_batch},
    blocking::LongLock,
};
use cairn_base::{
    clock::{Monotonic, SharedClock},
    ids::{BrokerId, LeaderEpoch, PartitionIndex, TopicPartition},
};
use cairn_metadata::ClusterState;
use cairn_record::{BatchHeader, BatchOptions};
use cairn_replication::{
    Acks, CommittedMarker, OnProduced, ProduceError, ProduceRequest, Produced, Replicas, TransactionalWriter,
};
use parking_lot::RwLock;
use std::{
    collections::BTreeMap,
    ops::{Deref, DerefMut},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::sync::{Notify, mpsc::UnboundedSender, watch};

/// The usual interval between calls of [`Machine::expire`].
pub(crate) const EXPIRE_EVERY: Duration = Duration::from_secs(600);

/// The state of one shard. All methods run under the shard's lock.
pub(crate) trait Machine: Send + Sized + 'static {
    /// The name of the internal topic.
    const TOPIC: &'static str;
    /// Whether loading skips corrupt records. Otherwise it waits until they are repaired.
    const SKIPS_DAMAGE: bool;
    /// Settings and dependencies that all shards share.
    type Options: Send + Sync;
    /// What to do when a write has completed.
    type AfterWrite: Send;

    /// Creates the state of an empty partition.
    fn new(options: &Self::Options, partition: PartitionIndex, leader_epoch: LeaderEpoch) -> Self;

    /// Applies a record that this or an earlier leader wrote. Returns the problem if it cannot be decoded.
    fn replay(
        &mut self,
        batch: &BatchHeader,
        record: &cairn_record::Record,
        clock: &SharedClock,
    ) -> Result<(), String>;

    /// Applies a committed transaction marker. Markers come in log order, but those of the loaded part may come again.
    fn on_marker(&mut self, _marker: CommittedMarker, _now_ms: i64) {}

    /// Called once all records from before this shard have been replayed.
    fn finish_loading(&mut self, shard: &Arc<Shard<Self>>, context: &Context<Self>);

    /// Applies the result of a write. Returns whether the state may now differ from the log, and must be loaded again.
    fn on_written(
        &mut self,
        shard: &Arc<Shard<Self>>,
        context: &Context<Self>,
        action: Self::AfterWrite,
        result: Result<Produced, ProduceError>,
    ) -> bool;

    /// Returns when [`Machine::tick`] must be called next.
    fn next_deadline(&self) -> Option<Monotonic>;

    /// Processes the deadlines that are due.
    fn tick(&mut self, shard: &Arc<Shard<Self>>, context: &Context<Self>);

    /// Returns about how many bytes of state [`Machine::tick`] would visit now.
    fn tick_bytes(&self, _now: Monotonic) -> usize {
        0
    }

    /// Returns the interval between calls of [`Machine::expire`].
    fn expire_every(_options: &Self::Options) -> Duration {
        EXPIRE_EVERY
    }

    /// Deletes unused state.
    fn expire(&mut self, shard: &Arc<Shard<Self>>, context: &Context<Self>);

    /// Fails all pending requests, because the shard is unloaded.
    fn resign(&mut self);
}

/// The state of one partition, for one leader epoch.
pub(crate) struct Shard<M> {
    pub(crate) partition: TopicPartition,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) state: LongLock<Locked<M>>,
    /// Writes whose results the machine has not received yet.
    writes: AtomicUsize,
}

/// The state that a shard's lock protects.
pub(crate) struct Locked<M> {
    /// Whether the machine may serve requests.
    pub(crate) is_loaded: bool,
    /// Markers that were committed while the shard was loading.
    early_markers: Vec<CommittedMarker>,
    machine: M,
}

impl<M> Deref for Locked<M> {
    type Target = M;

    fn deref(&self) -> &M {
        &self.machine
    }
}

impl<M> DerefMut for Locked<M> {
    fn deref_mut(&mut self) -> &mut M {
        &mut self.machine
    }
}

/// What the worker passes to a shard.
pub(crate) enum Event<M: Machine> {
    Written(Arc<Shard<M>>, M::AfterWrite, Result<Produced, ProduceError>),
    Marker(Arc<Shard<M>>, CommittedMarker),
    /// The leader is cut off and has given up its writes and markers in flight, which may still be committed.
    CutOff(Arc<Shard<M>>),
}

/// The dependencies of a coordinator.
#[derive(Clone)]
pub(crate) struct Host {
    pub(crate) broker: BrokerId,
    pub(crate) replicas: Replicas,
    pub(crate) clock: SharedClock,
    pub(crate) images: watch::Receiver<Arc<ClusterState>>,
    pub(crate) on_written: Arc<dyn Fn() + Send + Sync>,
}

/// The shards that this broker leads, and what they share.
pub(crate) struct Context<M: Machine> {
    pub(crate) host: Host,
    pub(crate) options: M::Options,
    shards: RwLock<Shards<M>>,
    events: UnboundedSender<Event<M>>,
    /// Wakes the worker when the next deadline has moved earlier.
    wake_worker: Notify,
    /// Signals that the set of shards changed or that a shard finished loading. A `watch` channel would wake the callers in random
    /// order, and a simulation would then not repeat.
    shard_events: Notify,
}

struct Shards<M> {
    /// The topic's partition count, or 0 until the topic exists.
    partitions: u32,
    led: BTreeMap<PartitionIndex, Arc<Shard<M>>>,
}

impl<M: Machine> Context<M> {
    /// Maps a name to a partition as Kafka does, by Java's `String.hashCode`. Returns `None` until the topic exists.
    pub(crate) fn partition_of(&self, name: &str) -> Option<PartitionIndex> {
        partition_of(name, self.shards.read().partitions)
    }

    /// Returns the shard of a partition that this broker leads. It may still be loading.
    pub(crate) fn shard(&self, partition: PartitionIndex) -> Option<Arc<Shard<M>>> {
        self.shards.read().led.get(&partition).cloned()
    }

    /// Like [`Self::shard`], for a client's request. A broker that is cut off sends the client to another coordinator.
    pub(crate) fn serving_shard(&self, partition: PartitionIndex) -> Option<Arc<Shard<M>>> {
        self.shard(partition).filter(|shard| !self.host.replicas.is_cut_off(shard.partition))
    }

    /// Returns whether this broker proves that the shard had no successor at the time of this call.
    pub(crate) async fn prove(&self, shard: &Shard<M>) -> bool {
        self.host.replicas.prove_leadership(shard.partition, Some(shard.leader_epoch)).await.is_ok()
    }

    pub(crate) fn shards(&self) -> Vec<Arc<Shard<M>>> {
        self.shards.read().led.values().cloned().collect()
    }

    /// Waits until the topic exists and this broker has loaded the name's shard. Returns `false` if it does not lead it.
    pub(crate) async fn ready(&self, name: &str) -> bool {
        loop {
            // This precedes the check, so that no event after the check is missed.
            let event = self.shard_events.notified();
            match self.partition_of(name).map(|partition| self.serving_shard(partition)) {
                Some(Some(shard)) => {
                    shard.state.wait_until_free().await;
                    if shard.state.lock().is_loaded {
                        return true;
                    }
                }
                Some(None) => return false,
                None => {}
            }
            event.await;
        }
    }

    /// Wakes the worker if a shard's next deadline has moved earlier.
    pub(crate) fn wake_if_earlier(&self, before: Option<Monotonic>, after: Option<Monotonic>) {
        if after.is_some_and(|after| before.is_none_or(|before| after < before)) {
            self.wake_worker.notify_one();
        }
    }

    /// Returns a function from a wall-clock time to its age in ms, or `None` while the wall clock is not trusted.
    pub(crate) fn ages(&self) -> Option<impl Fn(i64) -> i64 + use<M>> {
        let ages = self.host.clock.ages()?;
        Some(move |stamp_ms| ages.age_ms(stamp_ms))
    }
}

impl<M: Machine> Shard<M> {
    fn new(partition: TopicPartition, leader_epoch: LeaderEpoch, machine: M) -> Arc<Self> {
        let state = LongLock::new(Locked { is_loaded: false, early_markers: Vec::new(), machine });
        Arc::new(Self { partition, leader_epoch, state, writes: AtomicUsize::new(0) })
    }

    /// Submits records as one batch. The result reaches [`Machine::on_written`]. The caller holds the lock.
    pub(crate) fn write(self: &Arc<Self>, context: &Context<M>, records: &[Record], action: M::AfterWrite) {
        self.write_as(context, BatchOptions::default(), None, records, action);
    }

    /// Like [`Shard::write`], for a batch that may belong to a transaction.
    pub(crate) fn write_as(
        self: &Arc<Self>,
        context: &Context<M>,
        options: BatchOptions,
        writer: Option<TransactionalWriter>,
        records: &[Record],
        action: M::AfterWrite,
    ) {
        self.submit(context, options, records, action, |request, done| {
            context.host.replicas.produce_observed(request, writer, None, done);
        });
    }

    /// Like [`Shard::write`], for records that end a transaction. They may use the reserve on a full disk.
    pub(crate) fn write_decision(
        self: &Arc<Self>,
        context: &Context<M>,
        records: &[Record],
        action: M::AfterWrite,
    ) {
        self.submit(context, BatchOptions::default(), records, action, |request, done| {
            context.host.replicas.produce_decision(request, done);
        });
    }

    fn submit(
        self: &Arc<Self>,
        context: &Context<M>,
        options: BatchOptions,
        records: &[Record],
        action: M::AfterWrite,
        produce: impl FnOnce(ProduceRequest, OnProduced),
    ) {
        // Count the write before submitting it, or the worker could load the shard again and miss these records.
        self.writes.fetch_add(1, Ordering::AcqRel);
        let shard = Arc::clone(self);
        let events = context.events.clone();
        let on_written = Arc::clone(&context.host.on_written);
        let done = move |result| {
            on_written();
            // The receiver is dropped only when the broker shuts down.
            let _ = events.send(Event::Written(shard, action, result));
        };
        let batch = match build_batch(records, options, context.host.clock.wall_ms()) {
            Ok(batch) => batch,
            Err(error) => return done(Err(ProduceError::Invalid(error))),
        };
        let partition = self.partition;
        let leader_epoch = Some(self.leader_epoch);
        let request = ProduceRequest { partition, leader_epoch, acks: Acks::All, batch };
        produce(request, Box::new(done));
    }

    fn resign(&self) {
        let mut state = self.state.lock();
        state.is_loaded = false;
        state.resign();
    }
}

fn partition_of(name: &str, partitions: u32) -> Option<PartitionIndex> {
    let hash =
        name.encode_utf16().fold(0_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)));
    let positive = hash.cast_unsigned() & 0x7fff_ffff;
    Some(PartitionIndex(positive.checked_rem(partitions)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_matches_kafka_hash() {
        // In Java, "abc".hashCode() is 96354 and "polygenelubricants".hashCode() is Integer.MIN_VALUE.
        assert_eq!(partition_of("abc", 50), Some(PartitionIndex(96_354 % 50)));
        assert_eq!(partition_of("polygenelubricants", 50), Some(PartitionIndex(0)));
        assert_eq!(partition_of("abc", 0), None);
    }
}
