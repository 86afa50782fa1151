//! The in-flight window of one partition: up to five batches that have a sequence number but no final response. Does no
//! I/O; it takes events and decides what may be sent.
//!
//! Invariants:
//! * Batches are sent in sequence order. A batch is retried only when no later batch is in flight. Its successors,
//!   which the broker must have rejected, are then resent in order.
//! * At most five batches, acknowledged or not, are sent from the oldest unacknowledged one on. A broker remembers that
//!   many for deduplication.
//! * Until a batch has been appended under an identity, only one is in flight at a time. A broker may accept any
//!   sequence from an unknown producer and would not notice a rejected predecessor. The same applies after a long idle
//!   time.
//! * Each sequence is used by one batch, whose bytes are the same in every attempt. The remainder of a partially
//!   rejected batch counts as a new batch.
//! * A batch that may have been appended is never sent under another producer id or sequence. When an abandoned or
//!   rejected batch leaves a sequence gap, the window requests a new identity. Once nothing is in flight, it fails the
//!   ambiguous batches and renumbers the rest from 0 (KIP-360).

use std::collections::VecDeque;

/// The producer id and epoch under which a partition's batches are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) producer_id: i64,
    pub(crate) epoch: i16,
    /// Increases with each identity of a producer, to distinguish an exhausted identity from its successor.
    pub(crate) generation: u64,
}

/// Returns the sequence after `count` records that start at `sequence`. Wraps from 2³¹ − 1 to 0.
pub(crate) fn sequence_after(sequence: i32, count: i32) -> i32 {
    let sum = i64::from(sequence) + i64::from(count);
    let wrapped = if sum > i64::from(i32::MAX) { sum - i64::from(i32::MAX) - 1 } else { sum };
    i32::try_from(wrapped).unwrap_or(0)
}

/// One batch of the window.
#[derive(Debug)]
pub(crate) struct Entry<B> {
    pub(crate) batch: B,
    /// The sequence of the first record, or -1 without idempotence.
    pub(crate) sequence: i32,
    records: i32,
    /// The batch's position in the order of admission.
    ordinal: u64,
    /// The id of the request in flight.
    sent: Option<u64>,
    /// Whether an earlier attempt may have appended it.
    pub(crate) ambiguous: bool,
}

impl<B> Entry<B> {
    /// Returns the number of records, without those that the broker has rejected individually.
    pub(crate) fn records(&self) -> i32 {
        self.records
    }

    /// Whether the batch may be in the log if the producer stops waiting for it now.
    pub(crate) fn may_be_appended(&self) -> bool {
        self.ambiguous || self.sent.is_some()
    }
}

/// The meaning of an out-of-order error for a batch.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum OutOfOrder {
    /// An earlier batch must be retried first or was abandoned. This batch will be resent.
    Retry,
    /// This was the oldest batch, so the broker has lost this producer's sequence state.
    UnknownProducer,
    /// The request is no longer in flight.
    Stale,
}

/// The sequenced batches of one partition. The module documentation lists the invariants.
#[derive(Debug)]
pub(crate) struct Window<B> {
    entries: VecDeque<Entry<B>>,
    next_ordinal: u64,
    batches_max: u64,
    /// `None` without idempotence.
    identity: Option<Identity>,
    next_sequence: i32,
    /// A batch was appended under this identity, so the broker knows the next expected sequence.
    is_known: bool,
    /// The sequences have a gap, so nothing more is sent under this identity.
    renewal: bool,
}

impl<B> Window<B> {
    pub(crate) fn new(batches_max: u64, identity: Option<Identity>) -> Self {
        Self {
            entries: VecDeque::new(),
            next_ordinal: 0,
            batches_max,
            identity,
            next_sequence: 0,
            is_known: false,
            renewal: false,
        }
    }

    /// Assumes that the broker has expired the identity. Only one batch is in flight at a time until one is appended.
    pub(crate) fn assume_expired(&mut self) {
        self.is_known = false;
    }

    /// Whether a batch may be sent while an earlier one is unacknowledged.
    fn may_pipeline(&self) -> bool {
        self.is_known || self.identity.is_none()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether any batch was ever admitted.
    pub(crate) fn was_used(&self) -> bool {
        self.next_ordinal > 0
    }

    pub(crate) fn identity(&self) -> Option<Identity> {
        self.identity
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = &Entry<B>> {
        self.entries.iter()
    }

    /// Returns the first batch that matches the predicate.
    pub(crate) fn find(&mut self, predicate: impl Fn(&B) -> bool) -> Option<&mut B> {
        self.entries.iter_mut().map(|entry| &mut entry.batch).find(|batch| predicate(batch))
    }

    /// Whether another batch can be admitted.
    ///
    /// There is no room while a batch awaits a retry: the new batch could not be sent, and it can keep growing in the
    /// batcher. The limit counts the oldest batch and all later ones, acknowledged or not, so that the broker still
    /// recognizes a retry of the oldest.
    pub(crate) fn has_room(&self) -> bool {
        let oldest = self.entries.front().map_or(self.next_ordinal, |entry| entry.ordinal);
        !self.renewal
            && self.next_ordinal - oldest < self.batches_max
            && (self.may_pipeline() || self.entries.is_empty())
            && self.entries.iter().all(|entry| entry.sent.is_some())
    }

    /// Whether any batch is in flight.
    pub(crate) fn is_sending(&self) -> bool {
        self.entries.iter().any(|entry| entry.sent.is_some())
    }

    /// Whether a new identity is needed before anything more is sent.
    pub(crate) fn needs_renewal(&self) -> bool {
        self.renewal
    }

    /// Admits a batch of `records` records. Returns its base sequence, or -1 without idempotence.
    pub(crate) fn admit(&mut self, batch: B, records: i32) -> i32 {
        assert!(self.has_room(), "a batch was admitted to a window without room");
        let sequence = if self.identity.is_some() { self.next_sequence } else { -1 };
        self.next_sequence = sequence_after(self.next_sequence, records);
        let ordinal = self.next_ordinal;
        self.next_ordinal += 1;
        self.entries.push_back(Entry { batch, sequence, records, ordinal, sent: None, ambiguous: false });
        sequence
    }

    /// The batch to send next, if one may be sent now.
    pub(crate) fn next_to_send(&mut self) -> Option<&mut Entry<B>> {
        if self.renewal {
            return None;
        }
        let first = self.entries.iter().position(|entry| entry.sent.is_none())?;
        let is_early = first > 0 && !self.may_pipeline();
        if is_early || self.entries.iter().skip(first).any(|entry| entry.sent.is_some()) {
            return None;
        }
        self.entries.get_mut(first)
    }

    /// Records that the batch from [`next_to_send`](Self::next_to_send) was sent as `request`.
    pub(crate) fn sent(&mut self, request: u64) {
        let entry = self.next_to_send();
        assert!(entry.is_some(), "`sent` was called with no batch ready to send");
        if let Some(entry) = entry {
            entry.sent = Some(request);
        }
    }

    fn position(&self, request: u64) -> Option<usize> {
        self.entries.iter().position(|entry| entry.sent == Some(request))
    }

    /// Whether this request is still in flight.
    pub(crate) fn is_in_flight(&self, request: u64) -> bool {
        self.position(request).is_some()
    }

    /// Removes a batch that the broker appended. Returns `None` for a stale request.
    pub(crate) fn appended(&mut self, request: u64) -> Option<Entry<B>> {
        let entry = self.acknowledged(request)?;
        self.is_known = true;
        Some(entry)
    }

    /// Removes the batch of this request. Returns `None` for a stale request.
    pub(crate) fn acknowledged(&mut self, request: u64) -> Option<Entry<B>> {
        let position = self.position(request)?;
        self.entries.remove(position)
    }

    /// Marks a batch for retry. `ambiguous` means that this attempt may have appended it. Returns false for a stale
    /// request.
    pub(crate) fn mark_for_retry(&mut self, request: u64, ambiguous: bool) -> bool {
        let Some(position) = self.position(request) else { return false };
        if let Some(entry) = self.entries.get_mut(position) {
            entry.sent = None;
            entry.ambiguous |= ambiguous;
        }
        true
    }

    /// Handles an out-of-order sequence error.
    pub(crate) fn out_of_order(&mut self, request: u64) -> OutOfOrder {
        match self.position(request) {
            None => OutOfOrder::Stale,
            Some(0) if !self.renewal => {
                self.mark_for_retry(request, false);
                self.renewal = self.identity.is_some();
                OutOfOrder::UnknownProducer
            }
            Some(_) => {
                self.mark_for_retry(request, false);
                OutOfOrder::Retry
            }
        }
    }

    /// Handles a fencing error: the broker knows a newer epoch of this producer id. Returns false for a stale request.
    pub(crate) fn fenced(&mut self, request: u64) -> bool {
        let known = self.mark_for_retry(request, false);
        self.renewal |= known && self.identity.is_some();
        known
    }

    /// Removes a batch that the broker rejected permanently.
    pub(crate) fn on_rejection(&mut self, request: u64) -> Option<Entry<B>> {
        let entry = self.acknowledged(request)?;
        self.require_renewal();
        Some(entry)
    }

    /// Handles the permanent rejection of the records at these indexes. The others are resent as a new batch. Returns
    /// `None` if that is impossible: no record remains, or an earlier attempt may have appended the whole batch.
    pub(crate) fn on_partial_rejection(&mut self, request: u64, records: &[i32]) -> Option<&mut B> {
        let position = self.position(request)?;
        let entry = self.entries.get_mut(position)?;
        let left = entry.records.checked_sub(i32::try_from(records.len()).ok()?)?;
        let are_valid = records.is_sorted_by(|previous, next| previous < next)
            && records.iter().all(|record| (0..entry.records).contains(record));
        if records.is_empty() || left == 0 || !are_valid || entry.ambiguous {
            return None;
        }
        entry.records = left;
        entry.sent = None;
        self.renewal |= self.identity.is_some();
        Some(&mut entry.batch)
    }

    /// Removes all batches that match `abandon`, without waiting to learn whether they were appended.
    pub(crate) fn abandon(&mut self, mut abandon: impl FnMut(&Entry<B>) -> bool) -> Vec<Entry<B>> {
        let mut removed = Vec::new();
        let mut kept = VecDeque::with_capacity(self.entries.len());
        for entry in self.entries.drain(..) {
            if abandon(&entry) {
                removed.push(entry);
            } else {
                kept.push_back(entry);
            }
        }
        self.entries = kept;
        if !removed.is_empty() {
            self.require_renewal();
        }
        removed
    }

    /// Marks all in-flight batches as ambiguous and due for a retry, which reveals whether they were appended.
    pub(crate) fn disconnected(&mut self) {
        for entry in &mut self.entries {
            entry.ambiguous |= entry.sent.take().is_some();
        }
    }

    /// Marks all batches in flight for a retry, when no broker has read them.
    pub(crate) fn mark_unsent(&mut self) {
        for entry in &mut self.entries {
            entry.sent = None;
        }
    }

    /// Stops sending under the current identity.
    pub(crate) fn require_renewal(&mut self) {
        self.renewal |= self.identity.is_some();
    }

    /// Switches to a new identity if one is needed and nothing is in flight. Removes and returns the ambiguous batches,
    /// and renumbers the rest from 0. Returns `None` if it is too early or the identity is not newer.
    pub(crate) fn renew(&mut self, identity: Identity) -> Option<Vec<Entry<B>>> {
        let newer = self.identity.is_some_and(|old| identity.generation > old.generation);
        if !self.renewal || self.is_sending() || !newer {
            return None;
        }
        let ambiguous = self.abandon(|entry| entry.ambiguous);
        self.identity = Some(identity);
        self.renewal = false;
        self.is_known = false;
        self.next_sequence = 0;
        for entry in &mut self.entries {
            entry.sequence = self.next_sequence;
            self.next_sequence = sequence_after(self.next_sequence, entry.records);
        }
        Some(ambiguous)
    }
}

#[cfg(test)]
mod tests;
