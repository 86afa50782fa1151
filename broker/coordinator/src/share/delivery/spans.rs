//! The unfinished records of one partition, as runs of consecutive offsets with the same state.

use super::Owner;
use cairn_base::{clock::Monotonic, ids::Offset};
use std::ops::Range;

/// Why a job is dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A member rejected it.
    Rejected,
    /// Its last allowed delivery ended without an accept.
    DeliveryLimit,
}

/// When a delayed record becomes available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Due {
    pub(super) at: Monotonic,
    /// The same moment by the wall clock, for the next leader.
    pub(super) wall_ms: i64,
}

/// A record's state. `write` is the sequence number of the first write that stores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Available,
    Acquired(Owner),
    /// Becomes available once the write is durable and the delay has passed.
    Released {
        write: u64,
        due: Option<Due>,
    },
    /// Needs a dead letter, or a check against compaction, once the write is durable.
    Archiving {
        write: u64,
        cause: Cause,
    },
    /// Accepted, skipped, or moved to the dead jobs. [`Spans::compact`] removes it.
    Finished,
}

/// Whether a record may have stopped its worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Suspicion {
    None,
    /// Its last delivery ended without an acknowledgement or in an unknown way, or its last attempt has begun.
    Raised,
    /// The delay of its last attempt has begun. Otherwise like `Raised`.
    Delayed,
}

/// The offsets `first..end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) first: Offset,
    pub(super) end: Offset,
    pub(super) delivery_count: u16,
    pub(super) state: State,
    pub(super) suspicion: Suspicion,
    /// When the latest lock expires.
    pub(super) lock_end: Monotonic,
}

impl Span {
    pub(super) fn available(Range { start: first, end }: Range<Offset>) -> Self {
        Self {
            first,
            end,
            delivery_count: 0,
            state: State::Available,
            suspicion: Suspicion::None,
            lock_end: Monotonic::default(),
        }
    }

    pub(super) fn records(&self) -> u64 {
        distance(self.first, self.end)
    }

    /// Extends this span by `next`, if that follows directly and is otherwise equal.
    fn absorb(&mut self, next: &Self) -> bool {
        let continues = self.end == next.first && *self == Self { first: self.first, end: self.end, ..*next };
        if continues {
            self.end = next.end;
        }
        continues
    }
}

/// The number of offsets in `first..end`.
pub(super) fn distance(first: Offset, end: Offset) -> u64 {
    u64::try_from(end.get().saturating_sub(first.get())).unwrap_or(0)
}

/// Ascending, disjoint and non-empty spans. The limit of unfinished records keeps the list short enough to scan.
#[derive(Clone, Debug, Default)]
pub(super) struct Spans(pub(super) Vec<Span>);

impl Spans {
    pub(super) fn records(&self) -> u64 {
        self.0.iter().map(Span::records).sum()
    }

    /// Appends a span above all others.
    pub(super) fn push(&mut self, span: Span) {
        assert!(self.0.last().is_none_or(|last| last.end <= span.first), "Q1: {span:?} is tracked twice");
        if !self.0.last_mut().is_some_and(|last| last.absorb(&span)) {
            self.0.push(span);
        }
    }

    /// Adds spans whose offsets are not tracked.
    pub(super) fn insert(&mut self, spans: impl Iterator<Item = Span>) {
        self.0.extend(spans);
        self.0.sort_by_key(|span| span.first);
        assert!(self.0.is_sorted_by(|a, b| a.end <= b.first), "Q1: a redriven job is tracked twice");
        self.compact();
    }

    /// The spans that end after `offset`.
    pub(super) fn after(&self, offset: Offset) -> &[Span] {
        self.0.get(self.index_of(offset)..).unwrap_or_default()
    }

    /// Splits the spans at both ends of `offsets`, and returns those in between.
    pub(super) fn within(&mut self, offsets: Range<Offset>) -> &mut [Span] {
        if offsets.is_empty() {
            return &mut [];
        }
        let indexes = self.split(offsets.start)..self.split(offsets.end);
        self.0.get_mut(indexes).unwrap_or_default()
    }

    /// Removes finished spans and merges equal neighbors.
    pub(super) fn compact(&mut self) {
        self.0.retain(|span| span.state != State::Finished);
        self.0.dedup_by(|next, span| span.absorb(next));
        if self.0.is_empty() {
            self.0.shrink_to(4);
        }
    }

    fn index_of(&self, offset: Offset) -> usize {
        self.0.partition_point(|span| span.end <= offset)
    }

    /// Returns the index of the first span that starts at or after `offset`, after splitting the one that contains it.
    fn split(&mut self, offset: Offset) -> usize {
        let index = self.index_of(offset);
        let Some(span) = self.0.get_mut(index).filter(|span| span.first < offset) else { return index };
        let rest = Span { first: offset, ..*span };
        span.end = offset;
        self.0.insert(index + 1, rest);
        index + 1
    }
}
