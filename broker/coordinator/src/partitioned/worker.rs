//! A coordinator's background work. It loads each partition that this broker starts to lead, passes write results to the
//! shards, and processes the deadlines of all shards with a single timer.

use super::{
    Context, Event, Host, Machine, Shard, Shards,
    load::{Load, Progress},
};
use crate::blocking::{run_long, run_sized};
use cairn_base::{
    clock::Monotonic,
    ids::{PartitionIndex, TopicPartition},
};
use parking_lot::RwLock;
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{
    sync::{Notify, mpsc, watch},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

/// Retry delay when a partition is not readable yet, and before a shard is loaded again after a failed write.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// Retry delay after loading failed, if this broker still leads the partition.
const RELOAD_AFTER: Duration = Duration::from_secs(5);

/// The background work of one coordinator.
pub(crate) struct ShardWorker<M: Machine> {
    pub(crate) context: Arc<Context<M>>,
    images: watch::Receiver<Arc<cairn_metadata::ClusterState>>,
    pub(crate) events: mpsc::UnboundedReceiver<Event<M>>,
    /// Loads that no task has taken.
    loads: Vec<Load<M>>,
    /// Unloaded shards whose partition this broker may still lead, with the earliest time to load it again.
    unloaded: BTreeMap<PartitionIndex, (Arc<Shard<M>>, Monotonic)>,
    expire_at: Monotonic,
}

impl<M: Machine> ShardWorker<M> {
    pub(crate) fn new(host: Host, options: M::Options) -> Self {
        let (sender, events) = mpsc::unbounded_channel();
        let mut images = host.images.clone();
        let expire_at = Monotonic(host.clock.now().0 + M::expire_every(&options));
        images.mark_changed();
        let shards = RwLock::new(Shards { partitions: 0, led: BTreeMap::new() });
        let wake_worker = Notify::new();
        let shard_events = Notify::new();
        let context = Arc::new(Context { host, options, shards, events: sender, wake_worker, shard_events });
        Self { context, images, events, loads: Vec::new(), unloaded: BTreeMap::new(), expire_at }
    }

    /// Coordinates until `resign` is cancelled, then fails all pending requests. From then until `stop` is cancelled,
    /// it only reports the results of writes that were in flight.
    pub(crate) async fn run(mut self, resign: &CancellationToken, stop: &CancellationToken) {
        resign.run_until_cancelled(self.coordinate()).await;
        let shards = std::mem::take(&mut self.context.shards.write().led);
        shards.values().for_each(|shard| shard.resign());
        self.context.shard_events.notify_waiters();
        while let Some(Some(event)) = stop.run_until_cancelled(self.events.recv()).await {
            self.deliver(event);
        }
    }

    async fn coordinate(&mut self) {
        let context = Arc::clone(&self.context);
        let mut loading = JoinSet::new();
        loop {
            for load in self.loads.drain(..) {
                loading.spawn(run_load(load, Arc::clone(&context)));
            }
            let wait = self.next_deadline().since(context.host.clock.now());
            tokio::select! {
                changed = self.images.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    self.reconcile_shards();
                }
                Some(event) = self.events.recv() => self.deliver(event),
                Some(ended) = loading.join_next(), if !loading.is_empty() => {
                    if let Ok(Some((shard, progress))) = ended {
                        self.end_load(&shard, progress);
                    }
                }
                () = context.wake_worker.notified() => {}
                () = tokio::time::sleep(wait) => self.tick(),
            }
        }
    }

    /// Does all work that is due on the calling thread, in place of [`Self::run`]. Returns whether a shard received an event
    /// or finished loading.
    pub(crate) fn step(&mut self) -> bool {
        let mut has_worked = false;
        if self.images.has_changed().unwrap_or(false) {
            self.reconcile_shards();
        }
        while let Ok(event) = self.events.try_recv() {
            self.deliver(event);
            has_worked = true;
        }
        for mut load in std::mem::take(&mut self.loads) {
            let mut steps = std::iter::repeat_with(|| load.step(&self.context));
            match steps.find(|progress| *progress != Progress::Continue) {
                _ if !is_current(&self.context, &load.shard) => {}
                Some(Progress::RetryLater) | None => self.loads.push(load),
                Some(progress) => {
                    self.end_load(&load.shard, progress);
                    has_worked = true;
                }
            }
        }
        if self.next_deadline() <= self.context.host.clock.now() {
            self.tick();
        }
        has_worked
    }

    fn deliver(&mut self, event: Event<M>) {
        match event {
            Event::Written(shard, action, result) => {
                let must_reload = shard.state.lock().on_written(&shard, &self.context, action, result);
                shard.writes.fetch_sub(1, Ordering::AcqRel);
                if must_reload {
                    self.unload(&shard, RETRY_AFTER);
                }
            }
            Event::CutOff(shard) => self.unload(&shard, RETRY_AFTER),
            Event::Marker(shard, marker) => {
                let mut state = shard.state.lock();
                if state.is_loaded {
                    state.on_marker(marker, self.context.host.clock.wall_ms());
                } else {
                    state.early_markers.push(marker);
                }
            }
        }
    }

    fn end_load(&mut self, shard: &Arc<Shard<M>>, progress: Progress) {
        if progress != Progress::Complete {
            return self.unload(shard, RELOAD_AFTER);
        }
        let is_unloaded = self.unloaded.values().any(|(unloaded, _)| Arc::ptr_eq(unloaded, shard));
        if is_current(&self.context, shard) && !is_unloaded {
            let mut state = shard.state.lock();
            // Apply these only now. A marker that preceded the replay of its records would leave their transaction open.
            for marker in std::mem::take(&mut state.early_markers) {
                state.on_marker(marker, self.context.host.clock.wall_ms());
            }
            run_long(|| state.finish_loading(shard, &self.context));
            state.is_loaded = true;
        }
        self.context.shard_events.notify_waiters();
    }

    /// Stops serving from a shard, and schedules loading its partition again. Until then requests find it loading.
    fn unload(&mut self, shard: &Arc<Shard<M>>, delay: Duration) {
        if is_current(&self.context, shard) {
            shard.resign();
            let reload_at = Monotonic(self.context.host.clock.now().0 + delay);
            self.unloaded.insert(shard.partition.partition, (Arc::clone(shard), reload_at));
        }
    }

    fn next_deadline(&self) -> Monotonic {
        let shards = self.context.shards.read();
        let deadlines = shards.led.values().filter_map(|shard| {
            let state = shard.state.lock();
            state.next_deadline().filter(|_| state.is_loaded)
        });
        let idle = self.unloaded.values().filter(|(shard, _)| shard.writes.load(Ordering::Acquire) == 0);
        deadlines.chain(idle.map(|(_, reload_at)| *reload_at)).fold(self.expire_at, Monotonic::min)
    }

    /// Starts loading the partitions that this broker now leads, and unloads those that it no longer leads.
    fn reconcile_shards(&mut self) {
        let image = Arc::clone(&self.images.borrow_and_update());
        let Some(topic) = image.topic_by_name(M::TOPIC).filter(|topic| topic.internal) else { return };
        let led_here = topic.numbered().filter(|(_, record)| record.leader == Some(self.context.host.broker));
        let led: BTreeMap<_, _> = led_here.map(|(index, record)| (index, record.leader_epoch)).collect();
        let mut shards = self.context.shards.write();
        shards.partitions = u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX);
        let lost = shards.led.extract_if(.., |index, shard| {
            shard.partition.topic != topic.id || led.get(index) != Some(&shard.leader_epoch)
        });
        let lost: Vec<_> = lost.collect();
        for (index, leader_epoch) in led {
            shards.led.entry(index).or_insert_with(|| {
                let machine = M::new(&self.context.options, index, leader_epoch);
                let shard =
                    Shard::new(TopicPartition { topic: topic.id, partition: index }, leader_epoch, machine);
                self.loads.push(Load::new(Arc::clone(&shard)));
                shard
            });
        }
        drop(shards);
        if !lost.is_empty() {
            // This also frees their state.
            run_long(|| lost.into_iter().for_each(|(_, shard)| shard.resign()));
        }
        self.context.shard_events.notify_waiters();
    }

    fn tick(&mut self) {
        let now = self.context.host.clock.now();
        let is_expiry_due = now >= self.expire_at;
        if is_expiry_due {
            self.expire_at = Monotonic(now.0 + M::expire_every(&self.context.options));
        }
        let shards = self.context.shards();
        let bytes = match is_expiry_due {
            true => usize::MAX,
            false => {
                shards.iter().map(|shard| shard.state.lock().tick_bytes(now)).fold(0, usize::saturating_add)
            }
        };
        run_sized(bytes, || {
            for shard in shards {
                let mut state = shard.state.lock();
                // A partly loaded state can look expired although its later records are recent.
                if state.is_loaded {
                    state.tick(&shard, &self.context);
                    if is_expiry_due {
                        state.expire(&shard, &self.context);
                    }
                }
            }
        });
        let is_due = |_: &_, (shard, reload_at): &mut (Arc<Shard<M>>, Monotonic)| {
            *reload_at <= now && shard.writes.load(Ordering::Acquire) == 0
        };
        let due: Vec<_> = self.unloaded.extract_if(.., is_due).map(|(_, (shard, _))| shard).collect();
        if !due.is_empty() {
            self.context.shards.write().led.retain(|_, led| !due.iter().any(|shard| Arc::ptr_eq(led, shard)));
            self.reconcile_shards();
        }
    }

    /// Adds a shard that is loading.
    #[cfg(test)]
    pub(crate) fn add_shard(&self, partition: TopicPartition, machine: M) -> Arc<Shard<M>> {
        let shard = Shard::new(partition, cairn_base::ids::LeaderEpoch(1), machine);
        self.context.shards.write().led.insert(partition.partition, Arc::clone(&shard));
        shard
    }

    /// Runs the periodic work now.
    #[cfg(test)]
    pub(crate) fn expire(&mut self) {
        self.expire_at = Monotonic::default();
        self.tick();
    }
}

fn is_current<M: Machine>(context: &Context<M>, shard: &Arc<Shard<M>>) -> bool {
    context.shard(shard.partition.partition).is_some_and(|led| Arc::ptr_eq(&led, shard))
}

/// Runs a load to its end. Only the reads use a blocking thread, because the waits between them last as long as too few
/// replicas are in sync. Returns `None` if the shard was unloaded.
async fn run_load<M: Machine>(
    mut load: Load<M>,
    context: Arc<Context<M>>,
) -> Option<(Arc<Shard<M>>, Progress)> {
    while is_current(&context, &load.shard) {
        let task_context = Arc::clone(&context);
        let step = tokio::task::spawn_blocking(move || (load.step(&task_context), load));
        // The blocking task is cancelled only when the process exits.
        let (progress, continued) = step.await.ok()?;
        load = continued;
        match progress {
            Progress::Continue => {}
            Progress::RetryLater => tokio::time::sleep(RETRY_AFTER).await,
            Progress::Complete | Progress::Failed => return Some((load.shard, progress)),
        }
    }
    None
}
