//! A cache with a memory budget. An item counts from before its download until its last user drops it, even after eviction.
//!
//! Invariants:
//! * Usage exceeds the budget only while a single larger item is the only one.
//! * Reservations succeed in order of arrival. A caller holds no item while it waits, so it cannot deadlock.
//! * A prefetch never waits, and evicts only chunks that have been read.

use super::settings::{ReadOptions, ReadStats};
use crate::host::Host;
use cairn_base::clock::{Monotonic, SharedClock};
use futures_util::future::select;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::sync::Notify;

/// Determines when an item is evicted. Within a class, the oldest goes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    /// A chunk that no consumer is known to need.
    Consumed,
    /// A chunk that a consumer has requested, and not yet read to its end.
    Held,
    /// A chunk that a consumer will probably request.
    Prefetched,
    /// A manifest, page or index. These may keep a quarter of the budget, because each serves many chunks.
    Metadata,
}

#[derive(Debug, Default)]
struct Memory {
    used: AtomicUsize,
    peak: AtomicUsize,
    /// Memory was released, or an item became evictable.
    changed: Notify,
}

/// Reserved memory, released on drop.
#[derive(Debug)]
pub(super) struct Permit {
    memory: Arc<Memory>,
    bytes: usize,
}

impl Permit {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Releases all but `bytes`.
    pub(super) fn shrink_to(&mut self, bytes: usize) {
        let excess = self.bytes.saturating_sub(bytes);
        self.bytes -= excess;
        self.memory.used.fetch_sub(excess, Relaxed);
        self.memory.changed.notify_one();
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

struct Slot<V> {
    value: V,
    bytes: usize,
    /// Its key in [`Slots::order`].
    rank: (Class, u64),
}

struct Slots<K, V> {
    by_key: BTreeMap<K, Slot<V>>,
    order: BTreeMap<(Class, u64), (K, Monotonic)>,
    bytes: BTreeMap<Class, usize>,
    insertions: u64,
}

impl<K: Ord + Copy, V> Slots<K, V> {
    fn insert(&mut self, key: K, value: V, bytes: usize, class: Class, now: Monotonic) {
        self.remove(key);
        self.insertions += 1;
        let rank = (class, self.insertions);
        self.order.insert(rank, (key, now));
        *self.bytes.entry(class).or_default() += bytes;
        self.by_key.insert(key, Slot { value, bytes, rank });
    }

    fn remove(&mut self, key: K) {
        if let Some(slot) = self.by_key.remove(&key) {
            self.order.remove(&slot.rank);
            *self.bytes.entry(slot.rank.0).or_default() -= slot.bytes;
        }
    }

    fn bytes(&self, class: Class) -> usize {
        self.bytes.get(&class).copied().unwrap_or(0)
    }

    fn oldest(&self, class: Class) -> Option<(K, Monotonic)> {
        self.order.range((class, 0)..=(class, u64::MAX)).next().map(|(_, oldest)| *oldest)
    }
}

/// The cache. Each value owns the [`Permit`] for its memory.
pub(super) struct Cache<K, V> {
    options: ReadOptions,
    clock: SharedClock,
    memory: Arc<Memory>,
    /// Usage rises only under this lock.
    slots: Mutex<Slots<K, V>>,
    /// Orders the waiting reservations. The first one holds the lock.
    queue: tokio::sync::Mutex<()>,
    waiting: AtomicUsize,
}

impl<K: Ord + Copy, V: Clone> Cache<K, V> {
    pub(super) fn new(options: ReadOptions, clock: SharedClock) -> Self {
        Self {
            options,
            clock,
            memory: Arc::default(),
            slots: Mutex::new(Slots {
                by_key: BTreeMap::new(),
                order: BTreeMap::new(),
                bytes: BTreeMap::new(),
                insertions: 0,
            }),
            queue: tokio::sync::Mutex::default(),
            waiting: AtomicUsize::new(0),
        }
    }

    /// Returns the first item whose key is at least `key`.
    pub(super) fn first_from(&self, key: K) -> Option<(K, V)> {
        self.slots.lock().by_key.range(key..).next().map(|(key, slot)| (*key, slot.value.clone()))
    }

    pub(super) fn get(&self, key: K) -> Option<V> {
        self.slots.lock().by_key.get(&key).map(|slot| slot.value.clone())
    }

    /// Stores an item as the newest of `class`, even if it is already cached.
    pub(super) fn insert(&self, key: K, value: V, bytes: usize, class: Class) {
        self.slots.lock().insert(key, value, bytes, class, self.clock.now());
        self.memory.changed.notify_one();
    }

    /// Waits for memory. Only a shutdown may cancel this call.
    pub(super) async fn reserve(&self, bytes: usize, host: &dyn Host) -> Permit {
        if !self.is_contended()
            && let Some(permit) = self.try_reserve(&mut self.slots.lock(), bytes)
        {
            return permit;
        }
        self.waiting.fetch_add(1, Relaxed);
        let _first = self.queue.lock().await;
        loop {
            let permit = self.try_reserve(&mut self.slots.lock(), bytes);
            if let Some(permit) = permit {
                self.waiting.fetch_sub(1, Relaxed);
                return permit;
            }
            // The end of a hold causes no notification.
            let recheck = host.sleep((self.options.unread_hold / 4).max(Duration::from_millis(1)));
            select(pin!(self.memory.changed.notified()), recheck).await;
        }
    }

    /// Reserves memory for a prefetch, if that leaves a quarter of the budget for misses.
    pub(super) fn reserve_spare(&self, bytes: usize) -> Option<Permit> {
        let mut slots = self.slots.lock();
        let needed = self.memory.used.load(Relaxed).saturating_sub(slots.bytes(Class::Consumed));
        if self.is_contended() || needed + bytes > self.options.cache_bytes / 4 * 3 {
            return None;
        }
        while !self.fits(bytes) {
            let (key, _) = slots.oldest(Class::Consumed)?;
            slots.remove(key);
        }
        Some(self.take(bytes))
    }

    fn try_reserve(&self, slots: &mut Slots<K, V>, bytes: usize) -> Option<Permit> {
        let budget = self.options.cache_bytes;
        let now = self.clock.now();
        let metadata_max = (budget / 4).min(budget.saturating_sub(bytes));
        while !self.fits(bytes) {
            let (key, _) = slots
                .oldest(Class::Consumed)
                .or(slots.oldest(Class::Metadata).filter(|_| slots.bytes(Class::Metadata) > metadata_max))
                .or(slots
                    .oldest(Class::Held)
                    .filter(|(_, since)| now.since(*since) >= self.options.unread_hold))
                .or(slots.oldest(Class::Prefetched))?;
            slots.remove(key);
        }
        Some(self.take(bytes))
    }

    fn fits(&self, bytes: usize) -> bool {
        let used = self.memory.used.load(Relaxed);
        used == 0 || used.saturating_add(bytes) <= self.options.cache_bytes
    }

    fn take(&self, bytes: usize) -> Permit {
        let used = self.memory.used.fetch_add(bytes, Relaxed) + bytes;
        self.memory.peak.fetch_max(used, Relaxed);
        Permit { memory: Arc::clone(&self.memory), bytes }
    }

    /// Evicts the idle items.
    pub(super) fn expire(&self) {
        let mut slots = self.slots.lock();
        let now = self.clock.now();
        let idle = slots.order.values().filter(|(_, since)| now.since(*since) >= self.options.idle_expiry);
        for key in idle.map(|(key, _)| *key).collect::<Vec<_>>() {
            slots.remove(key);
        }
    }

    /// Whether a download is waiting for memory.
    pub(super) fn is_contended(&self) -> bool {
        self.waiting.load(Relaxed) > 0
    }

    pub(super) fn stats(&self) -> ReadStats {
        ReadStats {
            cache_bytes: self.memory.used.load(Relaxed) as u64,
            cache_bytes_peak: self.memory.peak.load(Relaxed) as u64,
            cache_bytes_max: self.options.cache_bytes as u64,
            waiting: self.waiting.load(Relaxed) as u64,
            ..ReadStats::default()
        }
    }
}
