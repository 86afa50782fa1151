//! Reads the records between a partition's log start and its local start from the store, through a cache in memory.
//!
//! Invariants:
//! * Every failure of the store is [`FetchError::Remote`], which clients retry at the same offset. That includes a missing or
//!   corrupt object, because the broker cannot tell a lost object from a faulty gateway or the wrong bucket.
//! * A read returns batches of one chunk, and the aborted transactions of that chunk's index.
//!
//! Clients skip records after an out-of-range or corruption error, and only an operator may give records up. A cache on
//! disk would compete with the logs for space.

mod batches;
mod cache;
mod fetcher;
mod items;
mod lag;
mod loader;
mod search;
mod settings;
#[cfg(test)]
mod tests;

pub use fetcher::Waiter;
pub use settings::{ReadOptions, ReadStats};

use crate::{health::Health, host::Host, losses::Losses};
use cairn_base::{
    clock::SharedClock,
    ids::{LeaderEpoch, Offset, TopicPartition},
};
use cairn_metadata::TierKind;
use cairn_objects::Store;
use cairn_replication::{
    FetchError, FetchWaker, OffsetLookup, OffsetQuery, Read, ReadRequest, Replicas, Residency, Unread,
    UnreadQuery,
};
use fetcher::Fetcher;
use futures_util::future::{BoxFuture, join_all};
use items::Prefix;
use lag::Positions;
use loader::{Loader, Result, unavailable};
use std::{fmt, sync::Arc};
use tokio::sync::Notify;

/// One consumer may load a partition for each this many bytes of the cache. At 1 MiB per chunk, it takes a quarter.
const CACHE_BYTES_PER_LOAD: usize = 4 << 20;
/// While commits are delayed, one consumer may load this many times fewer partitions. Its downloads arrive together, and
/// then occupy the processors that live traffic needs.
const YIELD_DIVISOR: usize = 5;
/// One measurement of group lag downloads the next batch of at most this many positions.
const LAG_LOADS_MAX: usize = 8;

/// Reads from the store. Cheap to clone, and usable on any thread while the tier polls [`Reader::run`].
#[derive(Clone)]
pub struct Reader {
    fetcher: Arc<Fetcher>,
    positions: Arc<Positions>,
    replicas: Replicas,
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader").finish_non_exhaustive()
    }
}

#[derive(Default)]
struct Woken(Notify);

impl FetchWaker for Woken {
    fn wake(&self, _token: u64) {
        self.0.notify_one();
    }
}

impl Reader {
    pub(crate) fn new(
        store: Arc<dyn Store>,
        health: Arc<Health>,
        host: Arc<dyn Host>,
        replicas: Replicas,
        clock: SharedClock,
        options: ReadOptions,
    ) -> Self {
        let fetcher = Fetcher::new(Loader::new(store, health, host, clock, options));
        Self { fetcher, positions: Arc::default(), replicas }
    }

    /// Returns the future that runs all downloads. Call it once.
    pub fn run(&self) -> BoxFuture<'static, ()> {
        Box::pin(Arc::clone(&self.fetcher).run())
    }

    /// The lost objects that this broker knows of.
    pub(crate) fn losses(&self) -> Arc<Losses> {
        Arc::clone(&self.fetcher.loader.losses)
    }

    /// Returns the cache's usage and counters.
    pub fn stats(&self) -> ReadStats {
        self.fetcher.stats()
    }

    /// How many partitions one consumer may load at once, so that the cache has room for other consumers. The limit is
    /// lower while this broker's commits are delayed.
    pub fn loads_per_consumer(&self) -> usize {
        let divisor = if self.replicas.has_delayed_commits() { YIELD_DIVISOR } else { 1 };
        (self.loads_per_consumer_max() / divisor).max(1)
    }

    /// [`Self::loads_per_consumer`] while commits are not delayed. It never changes.
    pub fn loads_per_consumer_max(&self) -> usize {
        (self.fetcher.loader.options.cache_bytes / CACHE_BYTES_PER_LOAD).max(1)
    }

    /// Serves a read for which the replica returned [`FetchError::Tiered`]. Never blocks. The batches count against the cache's
    /// budget until they are dropped. If there are none, compaction has left no record before the result's next offset.
    ///
    /// # Errors
    /// [`FetchError::Tiered`] on a cache miss. With a waiter, this starts the download, whose end wakes the waiter once.
    pub fn try_read(&self, request: &ReadRequest, waiter: Option<Waiter<'_>>) -> Result<Read> {
        let bounds = self
            .replicas
            .read(&ReadRequest { bytes_max: 0, last_epoch: None, ..*request }, Residency::Required)?;
        match self.prefix(request.partition)? {
            Some(prefix) if (prefix.start..prefix.end).contains(&request.offset) => {
                self.fetcher.read(prefix, request, bounds, waiter)
            }
            _ => Err(not_listed(request.offset)),
        }
    }

    /// Like [`Reader::try_read`], but waits for the download. Cancel-safe.
    ///
    /// # Errors
    /// See [`FetchError`].
    pub async fn read(&self, request: &ReadRequest) -> Result<Read> {
        let woken = Arc::new(Woken::default());
        let waker: Arc<dyn FetchWaker> = woken.clone();
        loop {
            match self.try_read(request, Some((&waker, 0))) {
                Err(FetchError::Tiered) => woken.0.notified().await,
                outcome => return outcome,
            }
        }
    }

    /// Extends the result of a lookup in the local log to the whole log. The local lookup must come first, so that a rising
    /// local start leaves no offset unsearched.
    ///
    /// # Errors
    /// The lookup needs the store, which has failed.
    pub async fn list_offset(
        &self,
        partition: TopicPartition,
        query: OffsetQuery,
        local: OffsetLookup,
    ) -> Result<OffsetLookup> {
        let since_ms = match query {
            OffsetQuery::Timestamp(timestamp_ms) => Some(timestamp_ms),
            OffsetQuery::MaxTimestamp => None,
            OffsetQuery::EpochEnd(epoch) => {
                let (leader_epoch, offset) =
                    self.epoch_end(partition, epoch, local.leader_epoch.zip(local.offset)).await?.unzip();
                return Ok(OffsetLookup { offset, leader_epoch, ..local });
            }
            _ => return Ok(local),
        };
        let Some(prefix) = self.prefix(partition)? else { return Ok(local) };
        let search = move |fetcher: Arc<Fetcher>| async move {
            let timestamp_ms = match since_ms {
                Some(timestamp_ms) => timestamp_ms,
                None => {
                    fetcher.loader.greatest_timestamp(&prefix).await?.max(local.timestamp_ms.unwrap_or(0))
                }
            };
            fetcher.loader.first_since(&prefix, timestamp_ms).await
        };
        match self.fetcher.call(search).await? {
            None if prefix.end < prefix.local_start => Err(not_listed(prefix.end)),
            found => Ok(found.unwrap_or(local)),
        }
    }

    /// Corrects the end of a leader epoch. The local log reports its own start for every epoch that it has forgotten.
    ///
    /// # Errors
    /// The lookup needs the store, which has failed.
    pub async fn epoch_end(
        &self,
        partition: TopicPartition,
        epoch: LeaderEpoch,
        local: Option<(LeaderEpoch, Offset)>,
    ) -> Result<Option<(LeaderEpoch, Offset)>> {
        let Some(((_, end), (start, local_start))) = local.zip(self.replicas.starts(partition)) else {
            return Ok(local);
        };
        let image = self.fetcher.loader.host.image();
        let is_current = image.partition(partition).is_some_and(|record| epoch >= record.leader_epoch);
        if end > local_start || is_current {
            return Ok(local);
        }
        let pointer = image.tiering.pointer(partition);
        if Some(epoch) >= pointer.and_then(|pointer| pointer.last_epoch) {
            // Until an adoption, the epoch may end between the pointer's end and the local start.
            let listed_end = pointer.map_or(start, |pointer| pointer.end.max(start));
            return if listed_end < local_start { Err(not_listed(listed_end)) } else { Ok(local) };
        }
        let Some(prefix) = self.prefix(partition)? else { return Ok(local) };
        let lookup = move |fetcher: Arc<Fetcher>| async move {
            let manifest = fetcher.loader.manifest(&prefix).await?;
            Ok(batches::epoch_end(&manifest.value.epochs, epoch, prefix.start).or(local))
        };
        self.fetcher.call(lookup).await
    }

    /// Completes the results of [`Replicas::unread`] for positions below the local start. Stops waiting for the store when
    /// `timeout` completes, and a later call then finds the result.
    pub async fn complete_unread(
        &self,
        queries: &[UnreadQuery],
        results: &mut [Option<Unread>],
        timeout: impl Future,
    ) {
        let mut tiered = Vec::new();
        let mut loads = Vec::new();
        for (query, unread) in queries.iter().zip(results) {
            let (Some(unread), Ok(Some(prefix))) = (unread, self.prefix(query.partition)) else { continue };
            let position = query.offset.max(unread.log_start);
            if query.known == Some(position) || !(prefix.start..prefix.local_start).contains(&position) {
                continue;
            }
            if loads.len() < LAG_LOADS_MAX && self.positions.get(&prefix, position).is_none() {
                let positions = Arc::clone(&self.positions);
                loads.push(self.fetcher.call(move |fetcher| async move {
                    positions.load(&fetcher.loader, &prefix, position).await
                }));
            }
            tiered.push((prefix, position, unread));
        }
        tokio::select! {
            biased;
            _ = join_all(loads) => {}
            _ = timeout => {}
        }
        for (prefix, position, unread) in tiered {
            if let Some(next) = self.positions.get(&prefix, position) {
                next.apply(position, unread);
            }
        }
    }

    /// Returns the partition's prefix in the store, or `None` if all its records are local.
    fn prefix(&self, partition: TopicPartition) -> Result<Option<Prefix>> {
        let (log_start, local_start) = self.replicas.starts(partition).ok_or(FetchError::NotLeader)?;
        if log_start >= local_start {
            return Ok(None);
        }
        // This image is at least as new as the one that allowed the local start to rise.
        let image = self.fetcher.loader.host.image();
        let pointer = image
            .tiering
            .pointer(partition)
            .filter(|pointer| pointer.kind == TierKind::Tier && !pointer.is_empty());
        let prefix = pointer.and_then(|pointer| {
            let source = (partition, image.partition(partition)?.leader_epoch);
            Some(Prefix {
                source,
                manifest: pointer.manifest?,
                start: pointer.start,
                end: pointer.end,
                local_start,
            })
        });
        prefix.map(Some).ok_or_else(|| not_listed(log_start))
    }
}

/// The replica has not applied a deletion yet, or a quorum recovery has moved the pointer back.
fn not_listed(offset: Offset) -> FetchError {
    unavailable(format_args!("the metadata lists no object for offset {offset}"))
}
