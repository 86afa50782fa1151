//! Decides whether a consumer holds input of a transaction that did not commit. Does no I/O.
//!
//! A transaction may end before it has named its consumer, so the two are related by a logical clock, which advances with each
//! such end. A producer keeps the time of its latest abort, and a consumer the time at which it returned its oldest uncommitted
//! record. If the record came first, its results may be lost, and the consumer must rewind before its offsets are committed.
//!
//! A consumer checks every producer that has asked for its offsets. A new producer may replace one that failed before it asked,
//! so it starts with the latest abort of its client. A plain commit names no producer, so it checks all those of its client.

use parking_lot::Mutex;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

/// Shared by the process, because a producer and a consumer may belong to different clients.
static CLOCK: AtomicU64 = AtomicU64::new(0);

/// Returns a time after that of all records returned so far.
fn advance() -> u64 {
    CLOCK.fetch_add(1, Relaxed) + 1
}

/// The time of a producer's latest abort, or 0.
#[derive(Debug)]
struct LatestAbort(AtomicU64);

/// The time of the latest abort of any producer of a client, or 0.
#[derive(Debug, Default)]
pub(crate) struct ClientAborts(Mutex<u64>);

/// The time of an abort, and the times that it replaced.
#[derive(Clone, Copy, Debug)]
struct Abort {
    at: u64,
    producer_before: u64,
    client_before: u64,
}

/// The state of a producer's newest transaction.
#[derive(Clone, Copy, Debug)]
enum Stage {
    Open,
    Committing,
    /// It counts as aborted until its commit is confirmed, which restores the earlier times.
    InDoubt(Abort),
    Ended,
}

/// Records when a producer's transactions end without a commit.
#[derive(Debug)]
pub(crate) struct AbortLog {
    latest: Arc<LatestAbort>,
    client: Arc<ClientAborts>,
    stage: Stage,
}

impl AbortLog {
    pub(crate) fn new(client: Arc<ClientAborts>) -> Self {
        let latest = Arc::new(LatestAbort(AtomicU64::new(*client.0.lock())));
        Self { latest, client, stage: Stage::Ended }
    }

    pub(crate) fn on_begin(&mut self) {
        // The previous transaction may have been leaked.
        self.on_end();
        self.stage = Stage::Open;
    }

    /// Keeps the open transaction from counting as an abort.
    pub(crate) fn exempt(&mut self) {
        self.stage = Stage::Ended;
    }

    pub(crate) fn on_commit_requested(&mut self) {
        self.stage = Stage::Committing;
    }

    /// Records a confirmed commit. It clears no abort of a transaction that began while the commit was in doubt.
    pub(crate) fn on_committed(&mut self) {
        match self.stage {
            Stage::Open => return,
            Stage::InDoubt(abort) => self.retract(abort),
            Stage::Committing | Stage::Ended => {}
        }
        self.stage = Stage::Ended;
    }

    /// Records that the application has given up its transaction, committed or not.
    pub(crate) fn on_end(&mut self) {
        self.stage = match self.stage {
            Stage::Open => {
                self.record();
                Stage::Ended
            }
            Stage::Committing => Stage::InDoubt(self.record()),
            ended => ended,
        };
    }

    fn record(&self) -> Abort {
        let mut client = self.client.0.lock();
        let at = advance();
        let producer_before = self.latest.0.swap(at, Relaxed);
        let client_before = std::mem::replace(&mut *client, at);
        Abort { at, producer_before, client_before }
    }

    fn retract(&self, abort: Abort) {
        self.latest.0.store(abort.producer_before, Relaxed);
        let mut client = self.client.0.lock();
        // A later abort of another producer still counts.
        if *client == abort.at {
            *client = abort.client_before;
        }
    }
}

/// Orders a consumer's uncommitted records against the aborts of its producers.
#[derive(Debug, Default)]
pub(crate) struct AbortWatch {
    /// When the oldest uncommitted record was returned. A commit that leaves records does not advance it.
    oldest: Option<u64>,
    /// Counts the returned records.
    returned: u64,
    producers: Vec<Arc<LatestAbort>>,
    /// The latest abort that `producers` does not show.
    other_abort: u64,
}

impl AbortWatch {
    pub(crate) fn on_record(&mut self) {
        self.returned += 1;
        self.oldest.get_or_insert_with(|| CLOCK.load(Relaxed));
    }

    /// Returns the count to pass to [`on_commit`](Self::on_commit) for offsets that cover all records returned so far.
    pub(crate) fn returned(&self) -> u64 {
        self.returned
    }

    pub(crate) fn on_commit(&mut self, returned: u64) {
        if returned == self.returned {
            self.oldest = None;
        }
    }

    /// Returns whether a commit outside a transaction may cover all returned records. If so, they count as committed.
    pub(crate) fn admit_plain_commit(&mut self, client: &ClientAborts) -> bool {
        if self.needs_rewind() || self.oldest.is_some_and(|oldest| oldest < *client.0.lock()) {
            return false;
        }
        self.oldest = None;
        true
    }

    pub(crate) fn on_rewound(&mut self) {
        self.oldest = None;
    }

    /// Treats the uncommitted records as if they had just been returned.
    pub(crate) fn renew(&mut self) {
        self.oldest = self.oldest.map(|_| CLOCK.load(Relaxed));
    }

    /// Records an abort that counts for this consumer only.
    pub(crate) fn on_abort(&mut self) {
        self.other_abort = advance();
    }

    /// Adds a producer, and removes those that were dropped.
    pub(crate) fn watch(&mut self, producer: &AbortLog) {
        self.producers.retain_mut(|latest| {
            let Some(dropped) = Arc::get_mut(latest) else { return true };
            self.other_abort = self.other_abort.max(*dropped.0.get_mut());
            false
        });
        if !self.producers.iter().any(|latest| Arc::ptr_eq(latest, &producer.latest)) {
            self.producers.push(Arc::clone(&producer.latest));
        }
    }

    /// Whether an uncommitted record was returned before an abort.
    pub(crate) fn needs_rewind(&self) -> bool {
        let aborts = self.producers.iter().map(|latest| latest.0.load(Relaxed));
        let latest = aborts.fold(self.other_abort, u64::max);
        self.oldest.is_some_and(|oldest| oldest < latest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair() -> (AbortLog, AbortWatch) {
        (AbortLog::new(Arc::default()), AbortWatch::default())
    }

    fn abort(producer: &mut AbortLog) {
        producer.on_begin();
        producer.on_end();
    }

    fn is_blocked(consumer: &mut AbortWatch, producer: &AbortLog) -> bool {
        consumer.watch(producer);
        consumer.needs_rewind()
    }

    #[test]
    fn abort_blocks_earlier_records_until_a_rewind() {
        for clear in [AbortWatch::on_rewound, AbortWatch::renew] {
            let (mut producer, mut consumer) = pair();
            consumer.on_record();
            abort(&mut producer);
            consumer.on_record();
            assert!(is_blocked(&mut consumer, &producer));
            clear(&mut consumer);
            consumer.on_record();
            assert!(!is_blocked(&mut consumer, &producer));
        }
    }

    #[test]
    fn abort_without_uncommitted_records_blocks_nothing() {
        let (mut producer, mut consumer) = pair();
        consumer.on_record();
        consumer.on_commit(consumer.returned());
        abort(&mut producer);
        consumer.on_record();
        assert!(!is_blocked(&mut consumer, &producer));
    }

    #[test]
    fn record_returned_after_the_offsets_were_taken_stays_uncommitted() {
        let (mut producer, mut consumer) = pair();
        let covered = consumer.returned();
        consumer.on_record();
        consumer.on_commit(covered);
        abort(&mut producer);
        assert!(is_blocked(&mut consumer, &producer));
    }

    #[test]
    fn rewind_before_the_end_of_the_transaction_counts() {
        let (mut producer, mut consumer) = pair();
        consumer.on_record();
        producer.on_begin();
        consumer.on_rewound();
        producer.on_end();
        consumer.on_record();
        assert!(!is_blocked(&mut consumer, &producer));
    }

    #[test]
    fn abort_of_a_replaced_producer_still_counts() {
        let (mut producer, mut consumer) = pair();
        let mut stranger = AbortWatch::default();
        consumer.watch(&producer);
        consumer.on_record();
        stranger.on_record();
        abort(&mut producer);
        assert!(is_blocked(&mut stranger, &AbortLog::new(Arc::clone(&producer.client))));
        drop(producer);
        assert!(is_blocked(&mut consumer, &AbortLog::new(Arc::default())));
        assert_eq!(consumer.producers.len(), 1);
    }

    #[test]
    fn abort_of_an_unrelated_producer_blocks_nothing() {
        let (producer, mut consumer) = pair();
        consumer.on_record();
        abort(&mut AbortLog::new(Arc::clone(&producer.client)));
        assert!(!is_blocked(&mut consumer, &producer));
    }

    #[test]
    fn plain_commit_checks_the_aborts_of_its_client() {
        let (mut producer, mut consumer) = pair();
        let client = Arc::clone(&producer.client);
        consumer.on_record();
        abort(&mut AbortLog::new(Arc::default()));
        assert!(consumer.admit_plain_commit(&client), "the abort was another client's");

        abort(&mut producer);
        consumer.on_record();
        assert!(consumer.admit_plain_commit(&client), "the abort had no uncommitted input");

        consumer.on_record();
        producer.on_begin();
        producer.on_commit_requested();
        producer.on_end();
        assert!(!consumer.admit_plain_commit(&client));
        producer.on_committed();
        assert!(consumer.admit_plain_commit(&client));

        consumer.on_record();
        producer.on_begin();
        producer.on_commit_requested();
        producer.on_end();
        abort(&mut AbortLog::new(Arc::clone(&client)));
        producer.on_committed();
        assert!(!consumer.admit_plain_commit(&client));
    }

    #[test]
    fn commit_in_doubt_blocks_until_it_is_confirmed() {
        for has_later_transaction in [false, true] {
            let (mut producer, mut consumer) = pair();
            consumer.on_record();
            producer.on_begin();
            producer.on_commit_requested();
            producer.on_end();
            assert!(is_blocked(&mut consumer, &producer));
            if has_later_transaction {
                abort(&mut producer);
            }
            producer.on_committed();
            assert_eq!(is_blocked(&mut consumer, &producer), has_later_transaction);
        }
    }
}
