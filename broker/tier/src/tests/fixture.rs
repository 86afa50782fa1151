//! One broker with real replicas, metadata without a quorum, and a store in memory. The test advances the time.

use crate::{
    Host, Tier, TierOptions, TierSetup,
    format::{Kind, ObjectName},
};
use bytes::Bytes;
use cairn_base::{
    clock::Clock,
    ids::{BrokerId, TopicPartition},
    levels::FeatureLevel,
    testing::ManualClock,
};
use cairn_disk::OsDisk;
use cairn_metadata::{
    ClusterState, Command, Committed, ProposeError, TierPointer,
    testing::{Cluster, map, partition, topic_id, uuid},
};
use cairn_objects::{Error, ErrorKind, MemoryStore, Object, StorageClass, Store, StoreFuture};
use cairn_record::{Batch, BatchBuilder, BatchOptions};
use cairn_replication::{
    Acks, AppendWorkers, CommitDriver, ProduceRequest, Replicas, ReplicasOptions, ReplicasSetup,
};
use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use std::{collections::BTreeSet, ops::Range, sync::Arc, time::Duration};
use tokio::sync::oneshot;

const BROKER: BrokerId = BrokerId(1);
pub(super) const SECOND: Duration = Duration::from_secs(1);
/// An object holds four such records, and a segment six.
const VALUE_BYTES: usize = 10_000;

pub(super) struct World {
    pub(super) cluster: Mutex<Cluster>,
    /// While this is `Some`, proposals collect here and have an unknown outcome.
    pub(super) delayed: Mutex<Option<Vec<Command>>>,
    pub(super) clock: Arc<ManualClock>,
    timers: Mutex<Vec<(Duration, oneshot::Sender<()>)>>,
}

impl Host for World {
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        let (timer, dropped) = oneshot::channel();
        self.timers.lock().push((self.clock.now().0 + duration, timer));
        dropped.map(drop).boxed()
    }
    fn image(&self) -> Arc<ClusterState> {
        Arc::new(self.cluster.lock().state.clone())
    }
    fn propose(&self, command: Command) -> BoxFuture<'static, Result<Committed, ProposeError>> {
        if let Some(delayed) = &mut *self.delayed.lock() {
            delayed.push(command);
            return async { Err(ProposeError::Unanswered) }.boxed();
        }
        let outcome = self.cluster.lock().apply(command);
        let index = self.image().index;
        async move { Ok(Committed { index, outcome: outcome? }) }.boxed()
    }
    fn is_controller(&self) -> bool {
        true
    }
    fn random_id(&self) -> ::uuid::Uuid {
        uuid(99)
    }
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }
}

/// Acknowledges uploads whose names end in `truncates`, and drops their last byte.
#[derive(Debug, Default)]
pub(super) struct LossyStore {
    pub(super) memory: MemoryStore,
    pub(super) truncates: Mutex<Option<&'static str>>,
    /// Whether it denies every write that could replace an object.
    pub(super) forbids_overwriting: Mutex<bool>,
    /// Whether it denies every conditional write.
    pub(super) forbids_creating: Mutex<bool>,
    /// Whether it denies every deletion.
    pub(super) forbids_deleting: Mutex<bool>,
    /// The next read of a whole object with this suffix fails.
    pub(super) fails_once: Mutex<Option<&'static str>>,
    /// The objects that are in an archive class.
    pub(super) archived: Mutex<BTreeSet<String>>,
    /// The names that would have a delete marker in a versioned bucket.
    deleted: Mutex<BTreeSet<String>>,
    /// The prefix of each listing, with the number of objects and delete markers below it.
    pub(super) listings: Mutex<Vec<(String, usize)>>,
    /// After this many requests, all others reach `mount_point` instead of `memory`.
    pub(super) requests_until_unmount: Mutex<Option<usize>>,
    mount_point: MemoryStore,
}

impl LossyStore {
    fn unless_archived<'a>(&self, name: &str, read: StoreFuture<'a, Bytes>) -> StoreFuture<'a, Bytes> {
        if self.archived.lock().contains(name) {
            return async { Err(Error::new(ErrorKind::Archived, "")) }.boxed();
        }
        read
    }

    /// Counts a request, and returns the store that serves it.
    fn route(&self) -> &MemoryStore {
        let mut left = self.requests_until_unmount.lock();
        if *left == Some(0) {
            return &self.mount_point;
        }
        *left = left.map(|count| count - 1);
        &self.memory
    }
}

impl Store for LossyStore {
    fn put<'a>(&'a self, name: &'a str, parts: Vec<Bytes>) -> StoreFuture<'a, ()> {
        if *self.forbids_overwriting.lock() {
            return async { Err(Error::new(ErrorKind::Denied, "")) }.boxed();
        }
        let mut bytes = parts.concat();
        bytes.pop_if(|_| self.truncates.lock().is_some_and(|suffix| name.ends_with(suffix)));
        self.archived.lock().remove(name);
        self.route().put(name, vec![bytes.into()])
    }
    fn create<'a>(&'a self, name: &'a str, parts: Vec<Bytes>) -> StoreFuture<'a, ()> {
        if *self.forbids_creating.lock() {
            return async { Err(Error::new(ErrorKind::Denied, "")) }.boxed();
        }
        let mut bytes = parts.concat();
        bytes.pop_if(|_| self.truncates.lock().is_some_and(|suffix| name.ends_with(suffix)));
        self.route().create(name, vec![bytes.into()])
    }
    fn get<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Bytes> {
        if self.fails_once.lock().take_if(|suffix| name.ends_with(*suffix)).is_some() {
            return async { Err(Error::new(ErrorKind::Unavailable, "")) }.boxed();
        }
        self.unless_archived(name, self.route().get(name))
    }
    fn get_range<'a>(&'a self, name: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        self.unless_archived(name, self.route().get_range(name, range))
    }
    fn list<'a>(&'a self, prefix: &'a str) -> StoreFuture<'a, Vec<Object>> {
        Box::pin(async move {
            let mut objects = self.route().list(prefix).await?;
            let markers = self.deleted.lock().iter().filter(|name| name.starts_with(prefix)).count();
            self.listings.lock().push((prefix.into(), objects.len() + markers));
            for object in objects.iter_mut().filter(|object| self.archived.lock().contains(&object.name)) {
                object.class = StorageClass::Archive;
            }
            Ok(objects)
        })
    }
    fn list_prefixes<'a>(&'a self, prefix: &'a str) -> StoreFuture<'a, Vec<String>> {
        self.route().list_prefixes(prefix)
    }
    fn delete<'a>(&'a self, name: &'a str) -> StoreFuture<'a, ()> {
        if *self.forbids_deleting.lock() {
            return async { Err(Error::new(ErrorKind::Denied, "")) }.boxed();
        }
        self.deleted.lock().insert(name.into());
        self.route().delete(name)
    }
}

/// Returns the result of a request that succeeds without waiting.
pub(super) fn ready<T, E: std::fmt::Debug>(future: impl Future<Output = Result<T, E>>) -> T {
    future.now_or_never().unwrap().unwrap()
}

pub(super) struct Node {
    pub(super) world: Arc<World>,
    pub(super) store: Arc<LossyStore>,
    pub(super) tier: Tier,
    /// The first of the tiered topic's two partitions.
    pub(super) partition: TopicPartition,
    tasks: BoxFuture<'static, ()>,
    _directory: tempfile::TempDir,
}

impl Node {
    pub(super) fn start(settings: &[(&str, &str)]) -> Self {
        Self::with_options(settings, |_| {})
    }

    pub(super) fn with_options(settings: &[(&str, &str)], adjust: impl FnOnce(&mut TierOptions)) -> Self {
        let mut cluster = Cluster::with_brokers(1);
        cluster.state.feature_level = FeatureLevel::LATEST;
        cluster.create_on(
            1,
            &[&[("remote.storage.enable", "true"), ("segment.bytes", "65536")], settings].concat(),
            &[1],
        );
        let world = Arc::new(World {
            cluster: cluster.into(),
            delayed: Mutex::default(),
            clock: Arc::new(ManualClock::at(1_700_000_000_000)),
            timers: Mutex::default(),
        });
        let directory = tempfile::tempdir().unwrap();
        let setup = ReplicasSetup {
            disk: OsDisk::shared(),
            path: directory.path().join("data"),
            broker: BROKER,
            options: ReplicasOptions::default(),
            clock: world.clock.clone(),
            driver: CommitDriver::Stepped,
            workers: AppendWorkers::Inline,
        };
        let replicas = Replicas::open(setup).unwrap().0;
        replicas.set_epoch(world.cluster.lock().epoch(1));
        let mut options = TierOptions {
            object_bytes: VALUE_BYTES * 9 / 2,
            chunk_bytes: VALUE_BYTES * 5 / 2,
            page_entries: 3,
            deletion_delay: 20 * SECOND,
            empty_prefix_gap: 20 * SECOND,
            ..TierOptions::with_interval(2 * SECOND)
        };
        adjust(&mut options);
        let store = Arc::new(LossyStore::default());
        let host = world.clone();
        let clock = world.clock.clone();
        let url = "memory".to_string();
        let tier = Tier::new(TierSetup {
            broker: BROKER,
            store: store.clone(),
            url,
            host,
            replicas,
            clock,
            options,
        });
        let mut node =
            Self { world, store, tasks: tier.run(), tier, partition: partition(1, 0), _directory: directory };
        // The first sweep passes, so that it cannot hide a missed deletion.
        node.run(25);
        node
    }

    /// Stops the broker, passes its data directory to `change`, and starts it in a new leader epoch.
    pub(super) fn restart(&mut self, change: impl FnOnce(&std::path::Path)) {
        let context = Arc::clone(self.tier.context());
        context.replicas.close().unwrap();
        let path = self._directory.path().join("data");
        change(&path);
        let setup = ReplicasSetup {
            disk: OsDisk::shared(),
            path,
            broker: BROKER,
            options: ReplicasOptions::default(),
            clock: context.clock.clone(),
            driver: CommitDriver::Stepped,
            workers: AppendWorkers::Inline,
        };
        let replicas = Replicas::open(setup).unwrap().0;
        let mut cluster = self.world.cluster.lock();
        cluster.fence(1);
        cluster.unfence(1);
        replicas.set_epoch(cluster.epoch(1));
        drop(cluster);
        self.tier = Tier::new(TierSetup {
            broker: BROKER,
            store: self.store.clone(),
            url: "memory".to_string(),
            host: context.host.clone(),
            replicas,
            clock: context.clock.clone(),
            options: context.options.clone(),
        });
        self.tasks = self.tier.run();
    }

    pub(super) fn run(&mut self, seconds: u32) {
        let replicas = self.tier.context().replicas.clone();
        for _ in 0..seconds {
            self.world.clock.advance(SECOND);
            let now = self.world.clock.now().0;
            self.world.timers.lock().retain(|(due, _)| *due > now);
            replicas.apply_image(&self.world.image()).into_iter().for_each(|command| self.apply(command));
            while replicas.step() {}
            replicas.maintain();
            // A task that yields needs another poll.
            for _ in 0..8 {
                assert!((&mut self.tasks).now_or_never().is_none());
            }
        }
    }

    #[track_caller]
    pub(super) fn run_until(&mut self, condition: impl Fn(&Self) -> bool) {
        for _ in 0..200 {
            if condition(self) {
                return;
            }
            self.run(1);
        }
        panic!("timed out with {:?} and {:?}", self.pointer(), self.tier.status());
    }

    pub(super) fn apply(&self, command: Command) {
        self.world.cluster.lock().apply(command).unwrap();
    }

    pub(super) fn alter(&self, settings: &[(&str, &str)]) {
        self.apply(Command::AlterTopic {
            topic: topic_id(1),
            set: map(settings),
            assignment: Vec::new(),
            partitions: None,
            reset: Vec::new(),
        });
    }

    /// Appends batches of one record each, all with the same key.
    pub(super) fn produce_to(&self, partition: TopicPartition, count: usize) {
        for _ in 0..count {
            let mut builder = BatchBuilder::new(BatchOptions::default());
            builder.append(self.world.clock.wall_ms(), Some(b"key"), Some(&[7; VALUE_BYTES]), &[]).unwrap();
            let request = ProduceRequest {
                partition,
                leader_epoch: None,
                acks: Acks::All,
                batch: builder.finish().unwrap(),
            };
            self.tier
                .context()
                .replicas
                .produce(request, Box::new(|result| assert!(result.is_ok(), "{result:?}")));
        }
    }

    pub(super) fn produce(&self, count: usize) {
        self.produce_to(self.partition, count);
    }

    /// Produces, and waits for the commit.
    #[track_caller]
    pub(super) fn upload(&mut self, count: usize) {
        self.produce(count);
        let end = self.tier.context().replicas.describe(self.partition).unwrap().log_end.get();
        self.run_until(|node| node.range().end == end);
    }

    pub(super) fn pointer(&self) -> Option<TierPointer> {
        self.world.image().tiering.pointer(self.partition).copied()
    }

    pub(super) fn range(&self) -> Range<i64> {
        self.pointer().map_or(0..0, |pointer| pointer.start.get()..pointer.end.get())
    }

    pub(super) fn local_start(&self) -> i64 {
        self.tier.context().replicas.starts(self.partition).unwrap().1.get()
    }

    pub(super) fn error(&self) -> String {
        self.tier.status().pending.into_iter().filter_map(|pending| pending.error).collect()
    }

    /// The names of all partitions' objects.
    pub(super) fn stored(&self) -> BTreeSet<String> {
        self.store.memory.objects().into_keys().filter(|name| ObjectName::parse(name).is_some()).collect()
    }

    /// Verifies everything that the committed manifest uses. Returns the names, and the offsets of the records.
    pub(super) fn committed(&self) -> (BTreeSet<String>, Vec<i64>) {
        let context = self.tier.context();
        let partition = self.partition;
        let manifest = ready(context.manifest(partition, self.pointer().unwrap().manifest.unwrap()));
        let mut names = BTreeSet::from([Kind::Manifest.name(partition, manifest.id)]);
        let mut offsets = Vec::new();
        names.extend(manifest.pages.iter().map(|page| Kind::Page.name(partition, page.id)));
        let spares = manifest.pages.iter().map(|page| page.id).chain([manifest.id]);
        names.extend(spares.map(|id| Kind::Spare.name(partition, id)));
        let objects = ready(context.objects(&manifest));
        assert_eq!(manifest.bytes(), objects.iter().map(|object| object.bytes).sum::<u64>());
        for object in objects {
            let log = Kind::Log.name(partition, object.id);
            for chunk in ready(context.index(partition, &object)).chunks {
                let mut bytes = ready(self.store.get_range(&log, chunk.range()));
                assert!(chunk.matches(&bytes) && bytes.len() <= context.options.chunk_bytes);
                while let Some(batch) = Batch::split_first(&mut bytes).unwrap() {
                    offsets.extend((batch.header().record_count > 0).then_some(batch.header().base_offset));
                }
            }
            names.extend([log, Kind::Index.name(partition, object.id)]);
        }
        (names, offsets)
    }

    pub(super) fn has_no_garbage(&self) -> bool {
        self.stored() == self.committed().0
    }
}
