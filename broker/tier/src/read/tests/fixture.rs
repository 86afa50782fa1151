//! A fetcher whose store takes 50 ms for each request, on Tokio's paused clock.

use crate::{
    format::{Chunk, Entry, EpochStart, Index, Kind, Manifest, ObjectId, Page},
    health::Health,
    host::Host,
    read::{
        ReadOptions, Woken,
        fetcher::Fetcher,
        items::Prefix,
        loader::{Loader, Result},
    },
};
use bytes::Bytes;
use cairn_base::{
    ids::{ClusterId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition},
    testing::PausedClock,
};
use cairn_metadata::{ClusterState, Command, Committed, ProposeError};
use cairn_objects::{MemoryStore, Object, Store, StoreFuture};
use cairn_record::{BatchBuilder, BatchHeader, BatchOptions};
use cairn_replication::{AbortedTransaction, FetchError, FetchWaker, Isolation, Read, ReadRequest};
use futures_util::future::BoxFuture;
use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use uuid::Uuid;

pub(super) const DELAY: Duration = Duration::from_millis(50);
pub(super) const ABORTED: AbortedTransaction =
    AbortedTransaction { producer_id: 7, first_offset: Offset(6), marker_offset: Offset(9) };

/// The host and the store.
#[derive(Debug)]
pub(super) struct World {
    pub(super) objects: MemoryStore,
    pub(super) requests: AtomicUsize,
    /// How many of the next responses have a flipped bit.
    pub(super) corruptions: AtomicUsize,
}

impl World {
    fn delayed<'a>(&'a self, response: StoreFuture<'a, Bytes>) -> StoreFuture<'a, Bytes> {
        Box::pin(async move {
            self.requests.fetch_add(1, Relaxed);
            sleep(DELAY).await;
            let mut bytes = response.await?.to_vec();
            if self.corruptions.load(Relaxed) > 0 {
                self.corruptions.fetch_sub(1, Relaxed);
                // In a chunk this is the base offset, which the batch's own checksum omits.
                bytes[7] ^= 1;
            }
            Ok(bytes.into())
        })
    }
}

impl Store for World {
    fn get<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Bytes> {
        self.delayed(self.objects.get(name))
    }
    fn get_range<'a>(&'a self, name: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        self.delayed(self.objects.get_range(name, range))
    }
    fn put<'a>(&'a self, _name: &'a str, _parts: Vec<Bytes>) -> StoreFuture<'a, ()> {
        unreachable!("a reader does not write")
    }
    fn create<'a>(&'a self, _name: &'a str, _parts: Vec<Bytes>) -> StoreFuture<'a, ()> {
        unreachable!("a reader does not write")
    }
    fn delete<'a>(&'a self, _name: &'a str) -> StoreFuture<'a, ()> {
        unreachable!("a reader does not delete")
    }
    fn list<'a>(&'a self, _prefix: &'a str) -> StoreFuture<'a, Vec<Object>> {
        unreachable!("a reader does not list")
    }
    fn list_prefixes<'a>(&'a self, _prefix: &'a str) -> StoreFuture<'a, Vec<String>> {
        unreachable!("a reader does not list")
    }
}

impl Host for World {
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        Box::pin(sleep(duration))
    }
    fn image(&self) -> Arc<ClusterState> {
        Arc::new(ClusterState::new())
    }
    fn propose(&self, _command: Command) -> BoxFuture<'static, Result<Committed, ProposeError>> {
        unreachable!("a reader does not propose")
    }
    fn is_controller(&self) -> bool {
        false
    }
    fn random_id(&self) -> Uuid {
        Uuid::nil()
    }
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }
}

/// Returns a batch with a record of 1,000 bytes for each timestamp.
pub(super) fn batch(base_offset: i64, timestamps: &[i64]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for timestamp_ms in timestamps {
        builder.append(*timestamp_ms, None, Some(&[0; 1000]), &[]).unwrap();
    }
    let mut bytes = builder.finish().unwrap().to_vec();
    bytes[..8].copy_from_slice(&base_offset.to_be_bytes());
    bytes
}

/// Returns batches of two records, whose timestamps are their offsets.
pub(super) fn batches(count: i64) -> Vec<Vec<u8>> {
    (0..count).map(|number| batch(2 * number, &[2 * number, 2 * number + 1])).collect()
}

pub(super) fn id(sequence: usize) -> ObjectId {
    ObjectId { epoch: LeaderEpoch(9), sequence: sequence as u64, cluster: ClusterId(Uuid::nil()) }
}

pub(super) fn request(prefix: Prefix, offset: i64) -> ReadRequest {
    ReadRequest {
        partition: prefix.source.0,
        offset: Offset(offset),
        leader_epoch: None,
        last_epoch: None,
        bytes_max: 1 << 20,
        from_follower: false,
        isolation: Isolation::ReadCommitted,
    }
}

/// Indexes chunks of two batches.
fn index(start: Offset, batches: &[Vec<u8>]) -> Index {
    let mut index =
        Index { start, end: start, chunks: Vec::new(), aborted: vec![ABORTED], producers: Bytes::new() };
    for pair in batches.chunks(2) {
        let headers = pair.iter().map(|batch| BatchHeader::parse(batch).unwrap());
        let bytes = pair.concat();
        let end = Offset(headers.clone().next_back().unwrap().next_offset());
        index.chunks.push(Chunk {
            start: index.end,
            end,
            position: index.log_bytes(),
            bytes: bytes.len().try_into().unwrap(),
            max_timestamp_ms: headers.map(|header| header.max_timestamp_ms).max().unwrap(),
            crc: crc32fast::hash(&bytes),
        });
        index.end = end;
    }
    index
}

pub(super) struct Fixture {
    pub(super) world: Arc<World>,
    pub(super) fetcher: Arc<Fetcher>,
    _task: JoinSet<()>,
}

impl Fixture {
    pub(super) fn new(cache_bytes: usize) -> Self {
        let world = Arc::new(World {
            objects: MemoryStore::default(),
            requests: AtomicUsize::new(0),
            corruptions: AtomicUsize::new(0),
        });
        let started = sleep(Duration::ZERO).deadline();
        let clock = Arc::new(PausedClock(move || started.elapsed()));
        let options = ReadOptions { cache_bytes, ..ReadOptions::default() };
        let fetcher = Fetcher::new(Loader::new(
            world.clone(),
            Health::new(clock.clone()),
            world.clone(),
            clock,
            options,
        ));
        let mut task = JoinSet::new();
        task.spawn(Arc::clone(&fetcher).run());
        Self { world, fetcher, _task: task }
    }

    /// Stores objects of `per_object` batches. If there are more than two, a page lists the first two. Epochs 1, 3 and 5
    /// begin at offsets 0, 4 and 8.
    pub(super) async fn upload(&self, partition: u32, batches: &[Vec<u8>], per_object: usize) -> Prefix {
        let partition = TopicPartition { topic: TopicId(Uuid::nil()), partition: PartitionIndex(partition) };
        let put = async |kind: Kind, id, bytes: Bytes| {
            self.world.objects.put(&kind.name(partition, id), vec![bytes.clone()]).await.unwrap();
            bytes.len() as u64
        };
        let mut objects = Vec::new();
        let mut pages = Vec::new();
        let mut end = Offset::ZERO;
        for (sequence, batches) in batches.chunks(per_object).enumerate() {
            let id = id(sequence);
            let index = index(end, batches);
            let bytes = put(Kind::Log, id, batches.concat().into()).await;
            let index_bytes = put(Kind::Index, id, index.encode()).await;
            let max_timestamp_ms = index.chunks.iter().map(|chunk| chunk.max_timestamp_ms).max().unwrap();
            objects.push(Entry {
                id,
                start: end,
                end: index.end,
                bytes,
                index_bytes,
                max_timestamp_ms,
                last_append_ms: 0,
            });
            end = index.end;
        }
        if let [first, second, _, ..] = objects[..] {
            let index_bytes = put(
                Kind::Page,
                first.id,
                Page { id: first.id, objects: objects.drain(..2).collect() }.encode(),
            )
            .await;
            let max_timestamp_ms = first.max_timestamp_ms.max(second.max_timestamp_ms);
            pages.push(Entry { end: second.end, index_bytes, max_timestamp_ms, ..first });
        }
        let epochs = [(1, 0), (3, 4), (5, 8)]
            .map(|(epoch, start)| EpochStart { epoch: LeaderEpoch(epoch), start: Offset(start) });
        let id = id(batches.len());
        let start = Offset::ZERO;
        let manifest =
            Manifest { partition, id, is_backup: false, start, end, epochs: epochs.into(), pages, objects };
        put(Kind::Manifest, id, manifest.encode()).await;
        Prefix { source: (partition, id.epoch), manifest: id, start, end, local_start: end }
    }

    pub(super) async fn read_at(&self, prefix: Prefix, offset: i64) -> Result<Read> {
        self.read(prefix, request(prefix, offset)).await
    }

    pub(super) async fn read(&self, prefix: Prefix, request: ReadRequest) -> Result<Read> {
        let bounds = Read {
            batches: Bytes::new(),
            next_offset: request.offset,
            high_watermark: prefix.end,
            last_stable_offset: prefix.end,
            aborted: Vec::new(),
            log_start: prefix.start,
            leader_epoch: prefix.source.1,
            arrival: None,
        };
        let woken = Arc::new(Woken::default());
        let waker: Arc<dyn FetchWaker> = woken.clone();
        match self.fetcher.read(prefix, &request, bounds.clone(), Some((&waker, 0))) {
            Err(FetchError::Tiered) => {
                timeout(Duration::from_secs(50), woken.0.notified()).await.expect("a wake-up")
            }
            outcome => return outcome,
        }
        self.fetcher.read(prefix, &request, bounds, None)
    }

    /// Reads a partition, one batch at a time.
    pub(super) async fn consume(&self, prefix: Prefix) -> Vec<u8> {
        let mut request = ReadRequest { bytes_max: 1, ..request(prefix, 0) };
        let mut bytes = Vec::new();
        while request.offset < prefix.end {
            let read = self.read(prefix, request).await.unwrap();
            bytes.extend_from_slice(&read.batches);
            request.offset = read.next_offset;
        }
        bytes
    }
}
