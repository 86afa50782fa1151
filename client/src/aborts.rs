//! Decides whether a consumer holds input of a transaction that did not commit. Does no I/O.
//!
//! A transaction may end before it has named its consumer, so the two are related by a logical clock, which advances with each
//! such end. A producer keeps the time of its latest abort, and a consumer the time at which it returned its oldest uncommitted
//! record. If the record came first, its results may be lost, and the consumer must rewind before its offsets are committed.
//!
//! A consumer checks every producer that has asked for its offsets. A new producer may replace one that failed before it asked,
//! so it starts with the latest abort of its client. A plain commit names no producer, so it also checks those of its client
//! that have aborted in the calling task. Other tasks' transactions are taken to be unrelated.

use crate::caller::Caller;
use parking_lot::Mutex;
use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

/// How many pairs of a task and a producer a client remembers.
const RECENT_MAX: usize = 64;

/// Shared by the process, because a producer and a consumer may belong to different clients.
static CLOCK: AtomicU64 = AtomicU64::new(0);

/// Returns a time after that of all records returned so far.
fn advance() -> u64 {
    CLOCK.fetch_add(1, Relaxed) + 1
}

/// The time of a producer's latest abort, or 0.
#[derive(Debug)]
struct LatestAbort(AtomicU64);

/// The aborts of all producers of a client.
#[derive(Debug, Default)]
pub(crate) struct ClientAborts {
    latest: AtomicU64,
    /// The producers that aborted last, each with the task in which it did. The newest is first.
    recent: Mutex<VecDeque<(Caller, Arc<LatestAbort>)>>,
}

impl ClientAborts {
    fn record(&self, producer: &Arc<LatestAbort>, now: u64) {
        self.latest.fetch_max(now, Relaxed);
        let current = Caller::current();
        let mut recent = self.recent.lock();
        recent.retain(|(caller, known)| *caller != current || !Arc::ptr_eq(known, producer));
        recent.push_front((current, Arc::clone(producer)));
        recent.truncate(RECENT_MAX);
    }

    /// Returns the latest abort of the producers that have aborted in the calling task, or 0.
    fn latest_of_caller(&self) -> u64 {
        let current = Caller::current();
        let recent = self.recent.lock();
        let own = recent.iter().filter(|(caller, _)| *caller == current);
        own.map(|(_, producer)| producer.0.load(Relaxed)).max().unwrap_or(0)
    }
}

/// The state of a producer's newest transaction.
#[derive(Clone, Copy, Debug)]
enum Stage {
    Open,
    Committing,
    /// It counts as aborted until its commit is confirmed, which restores the `previous` time.
    InDoubt {
        previous: u64,
    },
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
        let latest = Arc::new(LatestAbort(client.latest.load(Relaxed).into()));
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
            Stage::InDoubt { previous } => self.latest.0.store(previous, Relaxed),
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
            Stage::Committing => Stage::InDoubt { previous: self.record() },
            ended => ended,
        };
    }

    /// Records an abort, and returns the time of the previous one.
    fn record(&self) -> u64 {
        let now = advance();
        self.client.record(&self.latest, now);
        self.latest.0.swap(now, Relaxed)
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
        if self.needs_rewind() || self.oldest.is_some_and(|oldest| oldest < client.latest_of_caller()) {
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

    #[tokio::test]
    async fn plain_commit_checks_only_the_aborts_of_its_own_task() {
        let (mut producer, mut consumer) = pair();
        let client = Arc::clone(&producer.client);
        consumer.on_record();
        for _ in 0..=RECENT_MAX {
            let mut other = AbortLog::new(Arc::clone(&client));
            tokio::task::JoinSet::from_iter([async move { abort(&mut other) }]).join_all().await;
        }
        assert_eq!(client.recent.lock().len(), RECENT_MAX);
        assert!(consumer.admit_plain_commit(&client));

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
