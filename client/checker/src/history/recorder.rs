//! Records a history from concurrent tasks. It tracks the highest offsets that each client has seen, because later
//! responses to the same client must not be lower.

use super::{History, ObservedOffset, Outcome, Reading, RecordId, Route, Send};
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

/// Records one history. Cheap to clone; clones share it.
#[derive(Clone, Debug, Default)]
pub struct Recorder {
    history: Arc<Mutex<History>>,
    acknowledged: Arc<AtomicU64>,
    /// By partition: the greatest end that this client knows of.
    ends: Arc<Mutex<HashMap<u32, i64>>>,
    /// By partition: the greatest offset that the group has committed.
    committed: Arc<Mutex<HashMap<u32, i64>>>,
}

/// Identifies a send whose outcome has not been recorded yet.
#[derive(Clone, Copy, Debug)]
#[must_use = "a send without an outcome stays unknown"]
pub struct SendHandle(usize);

fn raise(offsets: &Mutex<HashMap<u32, i64>>, partition: u32, offset: i64) {
    let mut offsets = offsets.lock();
    let known = offsets.entry(partition).or_insert(offset);
    *known = offset.max(*known);
}

fn known(offsets: &Mutex<HashMap<u32, i64>>, partition: u32) -> i64 {
    offsets.lock().get(&partition).copied().unwrap_or(0)
}

impl Recorder {
    /// Returns a recorder for a client with its own connections. It shares the history but not the known end offsets.
    #[must_use]
    pub fn for_another_client(&self) -> Self {
        Self { ends: Arc::default(), ..self.clone() }
    }

    /// Records a send just before it happens. Its outcome is unknown until [`Self::record_outcome`] is called.
    pub fn record_send(&self, id: RecordId, route: Route, digest: u64) -> SendHandle {
        let mut history = self.history.lock();
        history.sends.push(Send { id, route, digest, outcome: Outcome::Unknown });
        SendHandle(history.sends.len() - 1)
    }

    /// Records the outcome of a send.
    pub fn record_outcome(&self, send: SendHandle, outcome: Outcome) {
        if let Outcome::Acknowledged { partition, offset } = outcome {
            self.acknowledged.fetch_add(1, Ordering::Relaxed);
            raise(&self.ends, partition, offset.saturating_add(1));
        }
        if let Some(send) = self.history.lock().sends.get_mut(send.0) {
            send.outcome = outcome;
        }
    }

    /// How many sends are acknowledged so far.
    #[must_use]
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Adds what one consumer saw.
    pub fn add_reading(&self, reading: Reading) {
        self.history.lock().readings.push(reading);
    }

    /// The highest end offset that this client has seen for a partition. Call this before sending the request to a
    /// broker.
    #[must_use]
    pub fn known_end(&self, partition: u32) -> i64 {
        known(&self.ends, partition)
    }

    /// Records the end offset that a broker reported, together with the one known before the request.
    pub fn record_end(&self, partition: u32, known: i64, actual: i64) {
        raise(&self.ends, partition, actual);
        self.history.lock().ends.push(ObservedOffset { partition, known, actual });
    }

    /// Records that the group committed this offset.
    pub fn record_commit(&self, partition: u32, offset: i64) {
        raise(&self.committed, partition, offset);
    }

    /// The greatest offset that the group has committed in a partition.
    #[must_use]
    pub fn known_commit(&self, partition: u32) -> i64 {
        known(&self.committed, partition)
    }

    /// Records that a group member resumed from this committed offset.
    pub fn record_resume(&self, partition: u32, actual: i64) {
        let known = self.known_commit(partition);
        self.history.lock().resumed.push(ObservedOffset { partition, known, actual });
    }

    /// Returns a copy of the history.
    #[must_use]
    pub fn history(&self) -> History {
        self.history.lock().clone()
    }

    /// Returns the history without copying it, and leaves an empty one.
    #[must_use]
    pub fn take(&self) -> History {
        std::mem::take(&mut self.history.lock())
    }
}
