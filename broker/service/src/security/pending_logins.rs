//! Limits the number and the memory of connections that have not logged in yet, by closing the oldest.

use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc};
use tokio_util::sync::CancellationToken;

const CONNECTIONS_MAX: usize = 4096;
/// The estimated memory of a connection and its TLS handshake, without its requests.
const CONNECTION_BYTES: usize = 32 << 10;

/// The connections that have not logged in yet.
#[derive(Debug)]
pub(super) struct PendingLogins(Arc<Mutex<Queue>>);

#[derive(Debug, Default)]
struct Queue {
    next: u64,
    /// The token that closes each connection, and its bytes. The oldest is first.
    entries: BTreeMap<u64, (CancellationToken, usize)>,
    bytes: usize,
    bytes_max: usize,
}

impl Queue {
    fn insert(&mut self, number: u64, evicted: CancellationToken, bytes: usize) {
        self.entries.insert(number, (evicted, bytes));
        self.bytes += bytes;
        while (self.entries.len() > CONNECTIONS_MAX || self.bytes > self.bytes_max)
            && let Some((_, (oldest, bytes))) = self.entries.pop_first()
        {
            self.bytes -= bytes;
            oldest.cancel();
        }
    }

    fn remove(&mut self, number: u64) -> Option<CancellationToken> {
        let (evicted, bytes) = self.entries.remove(&number)?;
        self.bytes -= bytes;
        Some(evicted)
    }
}

/// An entry of [`PendingLogins`], removed on drop.
#[derive(Debug)]
pub(super) struct PendingLogin(Arc<Mutex<Queue>>, u64);

impl PendingLogins {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self(Arc::new(Mutex::new(Queue { bytes_max, ..Queue::default() })))
    }

    /// Adds a connection, which must close when `evicted` is cancelled.
    pub(super) fn add(&self, evicted: CancellationToken) -> PendingLogin {
        let mut queue = self.0.lock();
        queue.next += 1;
        let number = queue.next;
        queue.insert(number, evicted, CONNECTION_BYTES);
        PendingLogin(Arc::clone(&self.0), number)
    }
}

impl PendingLogin {
    pub(super) fn set_request_bytes(&self, bytes: usize) {
        let mut queue = self.0.lock();
        if let Some(evicted) = queue.remove(self.1) {
            queue.insert(self.1, evicted, CONNECTION_BYTES + bytes);
        }
    }
}

impl Drop for PendingLogin {
    fn drop(&mut self) {
        self.0.lock().remove(self.1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_connections_make_room_for_new_ones_and_for_requests() {
        let pending = PendingLogins::new((CONNECTIONS_MAX + 1) * CONNECTION_BYTES);
        let tokens: Vec<_> = (0..CONNECTIONS_MAX + 3).map(|_| CancellationToken::new()).collect();
        let evicted = || (0..tokens.len()).filter(|index| tokens[*index].is_cancelled()).collect::<Vec<_>>();
        drop(pending.add(tokens[0].clone()));
        let entries: Vec<_> = tokens[1..].iter().map(|token| pending.add(token.clone())).collect();
        assert_eq!(evicted(), [1, 2]);
        entries[100].set_request_bytes(3 * CONNECTION_BYTES);
        assert_eq!(evicted(), [1, 2, 3, 4]);
    }
}
