//! The times and sizes of queues that no configuration key sets. The simulator shortens them.

use super::observation::Observation;
use cairn_coordinator::Planted;
use std::time::Duration;
use tokio::sync::mpsc;

/// A broker uses the defaults.
#[derive(Clone, Debug)]
pub struct QueueOptions {
    /// This long after its last call to the coordinator, an unused queue is dropped, and a used one checks its token.
    pub review_after: Duration,
    /// How long an Open is retried before the sessions get its error. It covers a failover of the coordinator.
    pub opens_fail_for: Duration,
    /// How long writes may fail before the queue closes. Locks therefore survive a failover of the coordinator.
    pub writes_fail_for: Duration,
    /// How long a call waits for an Open, a check or a slow read, even if it does not wait for records.
    pub prepare_wait: Duration,
    /// How long the coordinator's broker works on a call. A stalled shard delays the request's other calls at most this long.
    pub serve_timeout: Duration,
    /// The most dead letters in one batch.
    pub letters_max: usize,
    /// The time limit of one attempt to write dead letters.
    pub letters_timeout: Duration,
    /// Receives every change of a lock.
    pub observer: Option<mpsc::UnboundedSender<Observation>>,
    /// A bug of the delivery machine.
    pub planted: Planted,
}

impl Default for QueueOptions {
    fn default() -> Self {
        Self {
            review_after: Duration::from_secs(60),
            opens_fail_for: Duration::from_secs(2),
            writes_fail_for: Duration::from_secs(10),
            prepare_wait: Duration::from_secs(3),
            serve_timeout: Duration::from_secs(4),
            letters_max: 500,
            letters_timeout: Duration::from_secs(30),
            observer: None,
            planted: Planted::default(),
        }
    }
}
