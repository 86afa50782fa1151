//! Tracks which returned records the application has not finished. Does no I/O.
//!
//! A record carries a [`Token`], which its clones and its value share. The record is finished once every token was dropped outside a
//! panic *and* the consumer was polled afterwards. A drop alone proves nothing, because an error or a cancelled future
//! also drops the record.
//!
//! The polling task knows how its own work ended, and polls again only if it means to go on. It has not waited for work
//! that is still running at a poll. So a record that was held during a poll is never finished if another task drops it.
//!
//! Only unfinished records are stored, so memory follows what the application holds.

use crate::caller::Caller;
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    fmt,
    ops::RangeInclusive,
    sync::Arc,
    time::{Duration, Instant},
};

/// The consumer's index of a partition, and a serial number. An offset is not unique, because a seek repeats it.
type RecordId = (usize, u64);

/// A record that is not finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Unfinished {
    /// The consumer's index of the partition.
    pub(super) index: usize,
    pub(super) offset: i64,
    /// The partition's position before this record. It is lower than `offset` if the log has a gap there.
    pub(super) position: i64,
    pub(super) returned_at: Instant,
}

/// Why a dropped record is not finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Doubt {
    /// A panic dropped one of its tokens.
    Panicked,
    /// It was held during a poll, and a task that does not poll dropped its last token.
    DroppedElsewhere,
}

#[derive(Debug)]
struct Entry {
    record: Unfinished,
    tokens: usize,
    doubt: Option<Doubt>,
}

#[derive(Debug, Default)]
struct Records {
    entries: BTreeMap<RecordId, Entry>,
    /// The records whose last token was dropped since the last poll. One that was held during a poll has the task that did it.
    dropped: Vec<(RecordId, Option<Caller>)>,
    next_serial: u64,
    /// The value of `next_serial` at the last poll.
    polled_serial: u64,
}

fn ids_of(index: usize) -> RangeInclusive<RecordId> {
    (index, 0)..=(index, u64::MAX)
}

/// Keeps a record unfinished while it exists. The default token belongs to no tracker. All tokens are equal.
#[derive(Default)]
pub(super) struct Token(Option<(Arc<Mutex<Records>>, RecordId)>);

impl Token {
    /// Returns the same bytes, which now keep the record unfinished too. Applications often pass on only a record's value, and
    /// a closure that names only that field captures no other.
    pub(super) fn attach_to(&self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(TrackedBytes { bytes, _token: self.clone() })
    }
}

struct TrackedBytes {
    bytes: Bytes,
    _token: Token,
}

impl AsRef<[u8]> for TrackedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Clone for Token {
    fn clone(&self) -> Self {
        if let Some((records, id)) = &self.0
            && let Some(entry) = records.lock().entries.get_mut(id)
        {
            entry.tokens += 1;
        }
        Self(self.0.clone())
    }
}

impl Drop for Token {
    #[inline]
    fn drop(&mut self) {
        if let Some((records, id)) = &self.0 {
            records.lock().on_drop(*id, std::thread::panicking());
        }
    }
}

impl PartialEq for Token {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Token {}

// The lock is never held across application code, so a panic leaves the records consistent.
impl std::panic::UnwindSafe for Token {}
impl std::panic::RefUnwindSafe for Token {}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

impl Records {
    fn on_drop(&mut self, id: RecordId, is_panicking: bool) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        entry.tokens -= 1;
        if is_panicking {
            entry.doubt = Some(Doubt::Panicked);
        }
        if entry.tokens == 0 {
            self.dropped.push((id, (id.1 < self.polled_serial).then(Caller::current)));
        }
    }

    /// Keeps only the first of a partition's doubtful records, which is enough to hold back its commits.
    fn merge_doubtful(&mut self, index: usize) {
        let is_doubtful = |entry: &Entry| entry.doubt.is_some() && entry.tokens == 0;
        let doubtful = self.entries.range(ids_of(index)).filter(|(_, entry)| is_doubtful(entry));
        let first = doubtful.min_by_key(|(_, entry)| entry.record.position).map(|(id, _)| *id);
        self.entries
            .extract_if(ids_of(index), |id, entry| is_doubtful(entry) && Some(*id) != first)
            .for_each(drop);
    }
}

/// The unfinished records of one consumer.
#[derive(Debug, Default)]
pub(super) struct Tracker {
    records: Arc<Mutex<Records>>,
}

impl Tracker {
    /// Starts tracking a record that is about to be returned.
    pub(super) fn track(&self, record: Unfinished) -> Token {
        let mut records = self.records.lock();
        let id = (record.index, records.next_serial);
        records.next_serial += 1;
        records.entries.insert(id, Entry { record, tokens: 1, doubt: None });
        Token(Some((Arc::clone(&self.records), id)))
    }

    /// Finishes the dropped records. Returns the first one that was dropped and is not finished, if any.
    pub(super) fn on_poll(&self) -> Option<(Unfinished, Doubt)> {
        let mut records = self.records.lock();
        records.polled_serial = records.next_serial;
        let mut doubtful = None;
        while let Some((id, dropped_by)) = records.dropped.pop() {
            let Some(mut entry) = records.entries.remove(&id) else { continue };
            if dropped_by.is_some_and(|task| task != Caller::current()) {
                entry.doubt.get_or_insert(Doubt::DroppedElsewhere);
            }
            if let Some(doubt) = entry.doubt {
                doubtful = Some((entry.record, doubt));
                records.entries.insert(id, entry);
                records.merge_doubtful(id.0);
            }
        }
        doubtful
    }

    /// Returns the highest position that a commit of this partition may have, or `None` if all its records are finished.
    pub(super) fn limit(&self, index: usize) -> Option<i64> {
        self.records.lock().entries.range(ids_of(index)).map(|(_, entry)| entry.record.position).min()
    }

    /// Returns the oldest record that is held or doubtful, if it was returned at least `timeout` ago.
    pub(super) fn overdue(&self, now: Instant, timeout: Duration) -> Option<Unfinished> {
        let records = self.records.lock();
        let blocking = records.entries.iter().filter(|(_, entry)| entry.tokens > 0 || entry.doubt.is_some());
        let oldest = blocking.min_by_key(|((_, serial), _)| *serial)?.1.record;
        (now.saturating_duration_since(oldest.returned_at) >= timeout).then_some(oldest)
    }

    /// Stops tracking those records of a partition whose offset matches.
    pub(super) fn forget(&self, index: usize, matches: impl Fn(i64) -> bool) {
        let entries = &mut self.records.lock().entries;
        entries.extract_if(ids_of(index), |_, entry| matches(entry.record.offset)).for_each(drop);
    }

    /// Stops tracking all records returned so far.
    pub(super) fn forget_all(&self) {
        self.records.lock().entries.retain(|_, _| false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const PARTITIONS: usize = 3;

    fn record(index: usize, offset: i64) -> Unfinished {
        Unfinished { index, offset, position: offset, returned_at: crate::clock::now() }
    }

    fn drop_in_panic(token: Token) {
        let unwound = std::panic::catch_unwind(move || {
            let _token = token;
            std::panic::resume_unwind(Box::new(()))
        });
        assert!(unwound.is_err());
    }

    #[derive(Clone, Debug)]
    enum Step {
        Return(usize),
        Clone(usize),
        Drop(usize),
        Panic(usize),
        Poll,
        Release(usize),
        Commit,
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            8 => (0..PARTITIONS).prop_map(Step::Return),
            2 => any::<usize>().prop_map(Step::Clone),
            10 => any::<usize>().prop_map(Step::Drop),
            1 => any::<usize>().prop_map(Step::Panic),
            5 => Just(Step::Poll),
            1 => (0..PARTITIONS).prop_map(Step::Release),
            1 => Just(Step::Commit),
        ]
    }

    /// The model keeps every record. Its position in the list is its offset.
    struct Modelled {
        index: usize,
        has_panicked: bool,
        is_finished: bool,
    }

    proptest! {
        #[test]
        fn limit_is_the_first_unfinished_record(steps in prop::collection::vec(step(), 0..200)) {
            let tracker = Tracker::default();
            let mut model: Vec<Modelled> = Vec::new();
            let mut held: Vec<(usize, Token)> = Vec::new();
            for step in steps {
                match step {
                    Step::Return(index) => {
                        held.push((model.len(), tracker.track(record(index, model.len() as i64))));
                        model.push(Modelled { index, has_panicked: false, is_finished: false });
                    }
                    Step::Clone(_) | Step::Drop(_) | Step::Panic(_) if held.is_empty() => {}
                    Step::Clone(at) => held.push(held[at % held.len()].clone()),
                    Step::Drop(at) => drop(held.remove(at % held.len())),
                    Step::Panic(at) => {
                        let (number, token) = held.remove(at % held.len());
                        model[number].has_panicked = true;
                        drop_in_panic(token);
                    }
                    Step::Poll => {
                        tracker.on_poll();
                        for (number, record) in model.iter_mut().enumerate() {
                            let is_held = held.iter().any(|(held, _)| *held == number);
                            record.is_finished |= !is_held && !record.has_panicked;
                        }
                        prop_assert!(tracker.records.lock().entries.len() <= held.len() + PARTITIONS);
                    }
                    Step::Release(index) => {
                        tracker.forget(index, |_| true);
                        model.iter_mut().for_each(|record| record.is_finished |= record.index == index);
                    }
                    Step::Commit => {
                        tracker.forget_all();
                        model.iter_mut().for_each(|record| record.is_finished = true);
                    }
                }
                for index in 0..PARTITIONS {
                    let first = model.iter().position(|record| record.index == index && !record.is_finished);
                    prop_assert_eq!(tracker.limit(index), first.map(|number| number as i64));
                }
            }
        }
    }

    #[test]
    fn another_thread_finishes_a_record_only_before_the_next_poll() {
        let tracker = Tracker::default();
        let drop_elsewhere = |token: Token| std::thread::spawn(move || drop(token)).join().unwrap();
        drop_elsewhere(tracker.track(record(0, 0)));
        assert_eq!(tracker.on_poll(), None);
        assert_eq!(tracker.limit(0), None);

        for offset in [1, 2] {
            let spawned = record(0, offset);
            let token = tracker.track(spawned);
            assert_eq!(tracker.on_poll(), None);
            drop_elsewhere(token);
            assert_eq!(tracker.on_poll(), Some((spawned, Doubt::DroppedElsewhere)));
            assert_eq!(tracker.limit(0), Some(1));
            assert_eq!(tracker.records.lock().entries.len(), 1);
        }
    }

    #[test]
    fn panicked_record_is_reported_once_and_later_becomes_overdue() {
        let tracker = Tracker::default();
        let first = record(1, 7);
        let minute = Duration::from_secs(60);
        drop_in_panic(tracker.track(first));
        let _later = tracker.track(record(0, 3));
        assert_eq!([(); 2].map(|()| tracker.on_poll()), [Some((first, Doubt::Panicked)), None]);
        assert_eq!(tracker.overdue(first.returned_at + minute / 2, minute), None);
        assert_eq!(tracker.overdue(first.returned_at + minute, minute), Some(first));
    }
}
