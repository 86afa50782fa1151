//! The connections whose clients have not sent anything yet. They stay open until their idle timeout, because some clients
//! connect long before their first request and never reconnect. A listener that is short of connections closes the oldest.

use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::Semaphore;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The silent connections of the listeners that share a pool. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct SilentConnections(Arc<Mutex<Queue>>);

#[derive(Debug, Default)]
struct Queue {
    next: u64,
    /// The oldest is first.
    entries: BTreeMap<u64, Entry>,
}

#[derive(Debug)]
struct Entry {
    /// The permits of the connection's listener, which identify it.
    listener: Arc<Semaphore>,
    evicted: CancellationToken,
    dropped: CancellationToken,
}

/// An entry of [`SilentConnections`], removed on drop.
#[derive(Debug)]
pub(super) struct SilentConnection {
    queue: SilentConnections,
    number: u64,
    /// Cancelled when the connection must close.
    pub(super) evicted: CancellationToken,
    _dropped: DropGuard,
}

impl SilentConnections {
    pub(super) fn add(&self, listener: &Arc<Semaphore>) -> SilentConnection {
        let evicted = CancellationToken::new();
        let dropped = CancellationToken::new();
        let entry =
            Entry { listener: Arc::clone(listener), evicted: evicted.clone(), dropped: dropped.clone() };
        let mut queue = self.0.lock();
        queue.next += 1;
        let number = queue.next;
        queue.entries.insert(number, entry);
        SilentConnection { queue: self.clone(), number, evicted, _dropped: dropped.drop_guard() }
    }

    /// Evicts the oldest connection of `listener`, or of any listener. The result is cancelled once that connection has
    /// closed, or its client has turned out to be active.
    pub(super) fn evict(&self, listener: Option<&Arc<Semaphore>>) -> Option<CancellationToken> {
        let is_candidate = |_: &u64, entry: &mut Entry| {
            listener.is_none_or(|listener| Arc::ptr_eq(listener, &entry.listener))
        };
        let (_, oldest) = self.0.lock().entries.extract_if(.., is_candidate).next()?;
        oldest.evicted.cancel();
        Some(oldest.dropped)
    }
}

impl Drop for SilentConnection {
    fn drop(&mut self) {
        self.queue.0.lock().entries.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_listener_evicts_only_its_own_connections_and_the_oldest_first() {
        let silent = SilentConnections::default();
        let [first, second] = std::array::from_fn(|_| Arc::new(Semaphore::new(0)));
        drop(silent.add(&second));
        let connections = [&first, &second, &second].map(|listener| silent.add(listener));
        let evicted = || connections.each_ref().map(|connection| connection.evicted.is_cancelled());
        let dropped = silent.evict(Some(&second)).expect("a silent connection");
        assert_eq!(evicted(), [false, true, false]);
        silent.evict(None).expect("a silent connection");
        assert_eq!(evicted(), [true, true, false]);
        assert!(silent.evict(Some(&first)).is_none());
        assert!(!dropped.is_cancelled());
        drop(connections);
        assert!(dropped.is_cancelled());
    }
}
