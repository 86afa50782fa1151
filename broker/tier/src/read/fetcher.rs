//! Serves reads from cached chunks without blocking, and queues the misses and prefetches as jobs for the tier's thread.
//! A job outlives the request that caused it, so a store that is slower than a client's timeout still delivers.

use super::{
    batches::{epoch_end, overlapping, select},
    cache::Class,
    items::{CachedChunk, Lease, Loaded, Prefix, Source},
    loader::{Loader, Result, unavailable},
    settings::ReadStats,
};
use bytes::Bytes;
use cairn_base::{clock::Monotonic, ids::Offset};
use cairn_replication::{FetchError, FetchWaker, Isolation, Read, ReadRequest};
use cairn_storage::arrival_of_stored;
use futures_util::{
    StreamExt as _,
    future::{BoxFuture, join},
    stream,
};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use tokio::sync::{Semaphore, mpsc, oneshot};

/// A waker, and the token to pass to it.
pub type Waiter<'a> = (&'a Arc<dyn FetchWaker>, u64);

/// A queued job holds no reference to the fetcher, which owns the queue.
type Job = Box<dyn FnOnce(Arc<Fetcher>) -> BoxFuture<'static, ()> + Send>;

type Waiters = Vec<(Weak<dyn FetchWaker>, u64)>;

/// The offsets that reads did not find in the cache.
#[derive(Default)]
struct Misses {
    loading: BTreeMap<(Source, Offset), Waiters>,
    /// Loads that found no records: the offset at which to continue, or the error.
    results: BTreeMap<(Source, Offset), (Result<Offset>, Monotonic)>,
}

/// The state that fetches share with the tier's thread.
pub(super) struct Fetcher {
    pub(super) loader: Loader,
    misses: Mutex<Misses>,
    jobs: mpsc::UnboundedSender<Job>,
    queued: Mutex<Option<mpsc::UnboundedReceiver<Job>>>,
    job_slots: Arc<Semaphore>,
    hit_count: AtomicU64,
    miss_count: AtomicU64,
}

impl Fetcher {
    pub(super) fn new(loader: Loader) -> Arc<Self> {
        let (jobs, queued) = mpsc::unbounded_channel();
        let job_slots = Arc::new(Semaphore::new(loader.options.jobs_max));
        Arc::new(Self {
            loader,
            misses: Mutex::default(),
            jobs,
            queued: Mutex::new(Some(queued)),
            job_slots,
            hit_count: AtomicU64::new(0),
            miss_count: AtomicU64::new(0),
        })
    }

    /// Runs the jobs, and releases idle memory.
    pub(super) async fn run(self: Arc<Self>) {
        let Some(mut queued) = self.queued.lock().take() else { return };
        let fetcher = Arc::clone(&self);
        let jobs = stream::poll_fn(move |context| queued.poll_recv(context));
        let jobs: BoxFuture<'static, ()> =
            Box::pin(jobs.for_each_concurrent(None, move |job| job(Arc::clone(&fetcher))));
        join(jobs, self.expire()).await;
    }

    async fn expire(&self) {
        let Loader { cache, host, clock, options, .. } = &self.loader;
        loop {
            host.sleep(options.idle_expiry / 2).await;
            cache.expire();
            let now = clock.now();
            self.misses.lock().results.retain(|_, (_, since)| now.since(*since) < options.idle_expiry);
        }
    }

    fn spawn<F>(&self, job: impl FnOnce(Arc<Self>) -> F + Send + 'static) -> Result<()>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let slot = Arc::clone(&self.job_slots).try_acquire_owned();
        let slot = slot.map_err(|_full| unavailable("too many reads are waiting for it"))?;
        let job: Job = Box::new(move |fetcher| {
            Box::pin(async move {
                job(fetcher).await;
                drop(slot);
            })
        });
        self.jobs.send(job).map_err(|_closed| unavailable("the broker is shutting down"))
    }

    /// Runs a job on the tier's thread, and returns its result.
    pub(super) async fn call<T, F>(&self, job: impl FnOnce(Arc<Self>) -> F + Send + 'static) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let (sender, result) = oneshot::channel();
        self.spawn(move |fetcher| async move { drop(sender.send(job(fetcher).await)) })?;
        result.await.unwrap_or_else(|_dropped| Err(unavailable("the broker is shutting down")))
    }

    /// Adds batches to `bounds`, which has the partition's offsets. The prefix must contain the requested offset.
    pub(super) fn read(
        &self,
        prefix: Prefix,
        request: &ReadRequest,
        bounds: Read,
        waiter: Option<Waiter<'_>>,
    ) -> Result<Read> {
        let position = (prefix.source, request.offset);
        if let Some(chunk) = self.loader.cached(prefix.source, request.offset) {
            return self.read_chunk(prefix, chunk, request, bounds);
        }
        let mut misses = self.misses.lock();
        match misses.results.get(&position) {
            Some((Ok(next_offset), _)) => return Ok(Read { next_offset: *next_offset, ..bounds }),
            Some((Err(error), since))
                if self.loader.clock.now().since(*since) < self.loader.options.retry_delay =>
            {
                return Err(error.clone());
            }
            _ => {}
        }
        let Some((waker, token)) = waiter else { return Err(FetchError::Tiered) };
        if !misses.loading.contains_key(&position) {
            self.spawn(move |fetcher| async move { fetcher.serve_miss(prefix, position.1).await })?;
            self.miss_count.fetch_add(1, Relaxed);
        }
        let waiters = misses.loading.entry(position).or_default();
        waiters.retain(|(waker, _)| waker.strong_count() > 0);
        waiters.push((Arc::downgrade(waker), token));
        Err(FetchError::Tiered)
    }

    fn read_chunk(
        &self,
        prefix: Prefix,
        chunk: CachedChunk,
        request: &ReadRequest,
        bounds: Read,
    ) -> Result<Read> {
        let Loaded { located, batches, .. } = &chunk.value;
        if let Some(last_epoch) = request.last_epoch
            && let Some((epoch, end)) = epoch_end(&located.epochs, last_epoch, bounds.log_start)
            && (epoch != last_epoch || end < request.offset)
        {
            return Err(FetchError::Truncated { epoch, end });
        }
        self.hit_count.fetch_add(1, Relaxed);
        let readable_end = bounds.readable_end(request.isolation);
        let run = select(batches, request.offset..readable_end, request.bytes_max);
        let next_offset = run.as_ref().map_or(located.chunk.end, |run| run.offsets.end);
        if next_offset > readable_end {
            return Err(unavailable("this leader is still catching up"));
        }
        self.record_read(prefix, &chunk, next_offset);
        let Some(run) = run else {
            // The client repeats this offset until it gets records, and must not need this chunk again.
            self.record_result(prefix.source, request.offset, Ok(next_offset));
            return Ok(Read { next_offset, ..bounds });
        };
        let aborted = match request.isolation {
            Isolation::ReadCommitted => overlapping(&located.aborted, run.offsets),
            Isolation::ReadUncommitted => Vec::new(),
        };
        let append_ms = located.last_append_ms;
        let arrival = Some(arrival_of_stored(&*self.loader.clock, Offset::ZERO, append_ms, append_ms));
        let batches = Bytes::from_owner(Lease(chunk)).slice(run.bytes);
        Ok(Read { batches, arrival, next_offset, aborted, ..bounds })
    }

    /// Updates a chunk's class, and on its first read starts a prefetch. The window doubles while a consumer moves quickly
    /// from chunk to chunk.
    fn record_read(&self, prefix: Prefix, chunk: &CachedChunk, next_offset: Offset) {
        let loader = &self.loader;
        let now = self.loader.clock.now();
        let offsets = chunk.value.located.chunk;
        if chunk.value.first_read.get().is_none() {
            let previous = loader.cached(prefix.source, Offset(offsets.start.get() - 1));
            let previous = previous.and_then(|previous| previous.value.first_read.get().copied());
            let recent = previous.filter(|(at, _)| now.since(*at) < loader.options.unread_hold);
            let window = recent.map_or(1, |(_, window)| window * 2).min(loader.options.prefetch_chunks_max);
            chunk.value.first_read.get_or_init(|| (now, window));
            loader.classify(chunk, Class::Held);
            let _ =
                self.spawn(move |fetcher| async move { fetcher.prefetch(prefix, offsets.end, window).await });
        }
        if next_offset >= offsets.end.min(prefix.local_start) {
            loader.classify(chunk, Class::Consumed);
        }
    }

    fn record_result(&self, source: Source, offset: Offset, result: Result<Offset>) {
        let results = &mut self.misses.lock().results;
        if results.len() >= self.loader.options.jobs_max {
            results.clear();
        }
        results.insert((source, offset), (result, self.loader.clock.now()));
    }

    async fn serve_miss(&self, prefix: Prefix, offset: Offset) {
        if let Some(result) = self.load_for_read(&prefix, offset).await.transpose() {
            self.record_result(prefix.source, offset, result);
        }
        let waiters = self.misses.lock().loading.remove(&(prefix.source, offset));
        for (waker, token) in waiters.unwrap_or_default() {
            if let Some(waker) = waker.upgrade() {
                waker.wake(token);
            }
        }
    }

    /// Caches the chunk that contains `offset`. If compaction has left none, returns the offset at which to continue.
    async fn load_for_read(&self, prefix: &Prefix, offset: Offset) -> Result<Option<Offset>> {
        match self.loader.locate(prefix, offset, i64::MIN).await? {
            Some(located) if located.chunk.start <= offset => {
                let chunk = self.loader.chunk(prefix, located, None).await?;
                self.loader.classify(&chunk, Class::Held);
                Ok(None)
            }
            later => Ok(Some(later.map_or(prefix.end, |later| later.chunk.start).min(prefix.local_start))),
        }
    }

    /// Ignores errors, because the read that needs the chunk tries again.
    async fn prefetch(&self, prefix: Prefix, mut offset: Offset, window: usize) {
        for _ in 0..window {
            if offset >= prefix.local_start || self.loader.cache.is_contended() {
                return;
            }
            if let Some(end) = self.loader.requested_end(prefix.source, offset) {
                offset = end;
                continue;
            }
            let Ok(Some(located)) = self.loader.locate(&prefix, offset, i64::MIN).await else { return };
            let Some(permit) = self.loader.cache.reserve_spare(located.bytes()) else { return };
            offset = located.chunk.end;
            let _ = self.spawn(move |fetcher| async move {
                drop(fetcher.loader.chunk(&prefix, located, Some(permit)).await)
            });
        }
    }

    pub(super) fn stats(&self) -> ReadStats {
        ReadStats {
            hits: self.hit_count.load(Relaxed),
            misses: self.miss_count.load(Relaxed),
            ..self.loader.cache.stats()
        }
    }
}
