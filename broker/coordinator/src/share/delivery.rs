//! The delivery state machine of one share group and partition, which runs on the partition's leader (decision 071). Does
//! no I/O and reads no clock.
//!
//! ```text
//! available ─acquire─► acquired ─accept─────────────────────────────────────────────────────────────► finished
//!     ▲                 │  │  └──reject, or release at the limit─► archiving ─dead letter─► dead ─discard─┘
//!     ├─────return──────┘  │                                                                 │
//!     ├─durable and due─ released ◄─release, expiry or closed session                        │
//!     └─durable, and room─ redriven ◄─redrive────────────────────────────────────────────────┘
//! ```
//!
//! After any call that changes the machine, its driver sends [`Delivery::take_write`] to the coordinator, produces
//! [`Delivery::dead_letters`], sets its timer to [`Delivery::next_deadline`], and reads at [`Delivery::next_read`] for the
//! members that wait. It calls [`Delivery::delay_last_attempts`] before each such read.
//!
//! Invariants:
//! * A record has at most one lock (Q1).
//! * Only acquisition, renewal and return are not written. Every other change is durable before it is confirmed, before
//!   the record is delivered again, and before its dead letter is sent.
//! * One write is in flight. The write after a failed one is a complete snapshot, which makes up for it.

mod acknowledge;
mod acquire;
mod compaction;
mod dead_jobs;
mod dead_letters;
mod deaths;
mod narrowing;
mod redrive;
mod runs;
mod snapshot;
mod spans;
#[cfg(test)]
mod tests;
mod update;

pub use acknowledge::{Ack, AckError, AckKind};
pub use acquire::{Acquired, AcquiredRange};
pub use compaction::{Scan, removed_letters};
pub use dead_jobs::{DEAD_RUNS_MAX, DeadJobs, Death};
pub use dead_letters::{DeadLetter, Origin, dead_letter_batch};
pub use deaths::Deaths;
pub use narrowing::last_attempt_delay;
pub use redrive::{DeadJobAction, Resolution, Resolved};
pub use runs::{Run, Runs};
pub use snapshot::{Snapshot, StoredRange, StoredState};
pub use spans::Cause;
pub use update::Update;

use crate::{CoordinatorBug, Planted};
use cairn_base::{
    clock::Monotonic,
    ids::{LeaderEpoch, Offset},
};
use cairn_record::DecompressLimit;
use cairn_replication::Isolation;
use deaths::DeadRecords;
use spans::{Span, Spans, State, Suspicion};
use std::{ops::Range, sync::Arc, time::Duration};
use update::Changes;

/// The longest delay before a redelivery.
pub const DELAY_MAX: Duration = Duration::from_secs(15 * 60);
/// The most that any broker accepts from a producer.
const DECOMPRESS_LIMIT: DecompressLimit = DecompressLimit { bytes_max: 256 << 20 };

/// The group's settings that concern delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// How long a lock lasts, from the acquisition and from each renewal.
    pub lock_duration: Duration,
    /// How often a record is delivered at most.
    pub delivery_limit: u16,
    /// No new record is acquired while this many are locked, released, available again or archiving.
    pub unfinished_max: u32,
    /// The delay before the second delivery. It doubles for each further one.
    pub backoff: Duration,
    /// Whether aborted records are delivered.
    pub isolation: Isolation,
    /// Whether members may renew their locks.
    pub may_renew: bool,
    /// Whether the group has a dead-letter topic.
    pub has_dead_letters: bool,
    /// Whether the feature level lets the state list dead jobs.
    pub lists_dead_jobs: bool,
    /// Whether the partition's topic is compacted.
    pub is_compacted: bool,
    /// How long the last attempt waits, if its record may have stopped a worker. See [`last_attempt_delay`].
    pub last_attempt_delay: Duration,
}

impl Settings {
    /// Whether a record passes through the archiving state: for its dead letter, or for a check that compaction has not
    /// removed it.
    fn needs_archiving(&self) -> bool {
        self.has_dead_letters || self.is_compacted
    }
}

/// One moment, by both clocks.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Decides when locks and delays end.
    pub monotonic: Monotonic,
    /// Carries delays from one leader to the next.
    pub wall_ms: i64,
}

/// The holder of a lock: a session on this broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner(pub u64);

impl Owner {
    /// Holds the locks of all workers that have no connection.
    pub const DETACHED: Self = Self(0);
}

/// A call to the coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// Counts from 1.
    pub sequence: u64,
    /// The state to store. With `None`, the coordinator only checks that the leader's token is current.
    pub snapshot: Option<Snapshot>,
    /// A shorter form of `snapshot`, to send in its place.
    pub update: Option<Update>,
}

/// The progress of the writes. One is in flight while `sent > ended`.
#[derive(Clone, Debug, Default)]
struct Writes {
    /// The sequence numbers of the last write that was taken, that has ended, and that has succeeded.
    sent: u64,
    ended: u64,
    durable: u64,
    /// Whether the last write had a snapshot.
    sent_snapshot: bool,
    /// Whether the next write needs a snapshot.
    is_dirty: bool,
    needs_check: bool,
}

impl Writes {
    /// Records a change, and returns the sequence number of the write that will store it.
    fn change(&mut self) -> u64 {
        self.is_dirty = true;
        self.sent + 1
    }
}

/// The records of one partition, as one group sees them.
#[derive(Clone, Debug)]
pub struct Delivery {
    settings: Settings,
    leader_epoch: LeaderEpoch,
    /// The unfinished records below `end`.
    spans: Spans,
    /// No record from this offset on has been delivered.
    end: Offset,
    /// `None` until the feature level allows them. Shared with the last snapshot.
    dead_jobs: Option<Arc<DeadJobs>>,
    /// `None` if the next write must be complete.
    changes: Option<Changes>,
    /// The sequence number of the write that stores the last redrive.
    redrive_write: u64,
    dead: DeadRecords,
    lost: u64,
    /// The latest scan of batches with holes.
    scan: Scan,
    writes: Writes,
    planted: Planted,
}

impl Delivery {
    /// Loads the state that the coordinator has returned.
    ///
    /// `log` ends at the high watermark, or at the end of the snapshot's leader epoch if that is lower. After an unclean
    /// election the offsets from there on may hold other records, so their state is dropped.
    pub fn open(
        snapshot: &Snapshot,
        leader_epoch: LeaderEpoch,
        log: Range<Offset>,
        settings: Settings,
        planted: Planted,
        now: Now,
    ) -> Self {
        let end = snapshot.end.min(log.end);
        let mut spans = Spans::default();
        let mut is_dirty = end < snapshot.end;
        for range in snapshot.ranges.iter().take_while(|range| range.first < end) {
            let state = match range.state {
                StoredState::Available => State::Available,
                StoredState::Delayed { due_ms } => {
                    let left_ms = u64::try_from(due_ms.saturating_sub(now.wall_ms)).unwrap_or(0);
                    let due = acknowledge::due_after(Duration::from_millis(left_ms), now);
                    // Otherwise a due time from a wrong clock would start a full delay on every new leader.
                    is_dirty |= due.wall_ms < due_ms;
                    State::Released { write: 0, due: Some(due) }
                }
                StoredState::Archiving(cause) => State::Archiving { write: 0, cause },
            };
            let span = Span::available(range.first..range.last.next().min(end));
            // The snapshot does not show how a delivery ended.
            let suspicion = if range.delivery_count > 0 { Suspicion::Raised } else { Suspicion::None };
            spans.push(Span { state, delivery_count: range.delivery_count, suspicion, ..span });
        }
        let mut delivery = Self {
            settings,
            leader_epoch,
            spans,
            end,
            dead_jobs: snapshot.dead_jobs_before(end),
            changes: Changes::since(0, snapshot),
            redrive_write: 0,
            dead: DeadRecords::new(snapshot.dead),
            lost: snapshot.lost,
            scan: Scan::default(),
            writes: Writes { is_dirty, ..Writes::default() },
            planted,
        };
        delivery.end_delays(now);
        delivery.configure(settings);
        delivery.on_log_start(log.start);
        delivery
    }

    /// Adopts new settings. Records at a lowered delivery limit are archived, and so are archiving records that have
    /// nothing left to wait for. Existing locks and delays keep their deadlines.
    pub fn configure(&mut self, settings: Settings) {
        self.settings = settings;
        if settings.lists_dead_jobs && self.dead_jobs.is_none() {
            self.dead_jobs = Some(Arc::new(DeadJobs::after(self.end)));
        }
        let ends_archiving = self.dead_jobs.is_some() && !settings.needs_archiving();
        let (spans, mut failures) = self.spans_and_failures();
        for span in &mut spans.0 {
            match span.state {
                State::Available | State::Released { .. }
                    if span.delivery_count >= settings.delivery_limit =>
                {
                    failures.archive(span, Cause::DeliveryLimit);
                }
                State::Archiving { cause, .. } if ends_archiving => failures.archive(span, cause),
                _ => {}
            }
        }
        spans.compact();
        self.make_room_for_dead_jobs();
        self.admit_redriven();
    }

    /// The current settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The leader epoch in which the state was opened. Reads must name it.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// Whether the machine can be dropped without losing a lock, a write or a pending dead letter, and without repeating
    /// the delay of a last attempt. A worker that seldom fetches would otherwise never get that attempt.
    pub fn is_idle(&self) -> bool {
        let is_busy = |span: &Span| match span.state {
            State::Acquired(_) => true,
            State::Archiving { .. } => !self.is_archiving_final(),
            _ => span.suspicion == Suspicion::Delayed,
        };
        !self.writes.is_dirty && self.writes.sent == self.writes.ended && !self.spans.0.iter().any(is_busy)
    }

    /// Requests a check of the token, which a reset or a deletion voids without notice. It has passed once
    /// [`Self::is_durable`] holds for the result.
    pub fn request_check(&mut self) -> u64 {
        self.writes.needs_check = true;
        self.writes.sent + 1
    }

    /// Whether the write with this sequence number, or a later one, has succeeded.
    pub fn is_durable(&self, sequence: u64) -> bool {
        sequence <= self.writes.durable
    }

    /// Whether a write is needed and none is in flight.
    pub fn has_write(&self) -> bool {
        self.writes.sent == self.writes.ended && (self.writes.is_dirty || self.writes.needs_check)
    }

    /// Returns the next write, if [`Self::has_write`] holds.
    pub fn take_write(&mut self) -> Option<Write> {
        if !self.has_write() {
            return None;
        }
        let Writes { sent, is_dirty, .. } = self.writes;
        self.writes = Writes {
            sent: sent + 1,
            sent_snapshot: is_dirty,
            is_dirty: false,
            needs_check: false,
            ..self.writes
        };
        self.dead.on_write_sent();
        let sequence = sent + 1;
        if !is_dirty {
            return Some(Write { sequence, snapshot: None, update: None });
        }
        let snapshot = self.snapshot();
        let update = self.changes.as_mut().and_then(|changes| changes.next_update(&snapshot));
        if update.is_none() {
            self.changes = Changes::since(sequence, &snapshot);
        }
        Some(Write { sequence, snapshot: Some(snapshot), update })
    }

    /// Records that the write in flight has succeeded. Returns the dead records that it was the first to store.
    pub fn on_written(&mut self, now: Now) -> Deaths {
        let sent = self.writes.sent;
        self.writes.ended = sent;
        self.writes.durable = sent;
        self.end_delays(now);
        self.spans.compact();
        self.admit_redriven();
        if self.planted.is(CoordinatorBug::ArchiveBeforeDeadLetter) {
            let is_new = |span: &Span| matches!(span.state, State::Archiving { write, .. } if write == sent);
            self.writes.is_dirty |= self.spans.0.iter().any(is_new);
        }
        self.dead.on_written()
    }

    /// Records that the write in flight may or may not have succeeded. The next write replaces it. If the coordinator has
    /// fenced the token, drop the machine instead.
    pub fn on_write_failed(&mut self) {
        self.writes.ended = self.writes.sent;
        self.writes.is_dirty |= self.writes.sent_snapshot;
        self.changes = None;
        self.writes.needs_check = true;
    }

    /// The state as the next write would store it.
    pub fn snapshot(&self) -> Snapshot {
        let mut ranges: Vec<StoredRange> = Vec::with_capacity(self.spans.0.len());
        for span in &self.spans.0 {
            let (state, delivery_count) = match span.state {
                State::Released { due: Some(_), .. }
                    if ranges.is_empty() && self.planted.is(CoordinatorBug::StartPassesDelayed) =>
                {
                    continue;
                }
                State::Archiving { write, .. }
                    if self.planted.is(CoordinatorBug::ArchiveBeforeDeadLetter) && self.is_durable(write) =>
                {
                    continue;
                }
                State::Available | State::Released { due: None, .. } => {
                    (StoredState::Available, span.delivery_count)
                }
                State::Acquired(_) => (StoredState::Available, span.delivery_count - 1),
                State::Released { due: Some(due), .. } => {
                    (StoredState::Delayed { due_ms: due.wall_ms }, span.delivery_count)
                }
                State::Archiving { cause, .. } => (StoredState::Archiving(cause), span.delivery_count),
                State::Finished => continue,
            };
            let first = span.first;
            let last = span.end.advance(-1);
            match ranges.last_mut() {
                Some(range)
                    if (range.last.next(), range.state, range.delivery_count)
                        == (first, state, delivery_count) =>
                {
                    range.last = last;
                }
                _ => ranges.push(StoredRange { first, last, delivery_count, state }),
            }
        }
        Snapshot {
            end: self.end,
            ranges,
            leader_epoch: Some(self.leader_epoch),
            dead_jobs: self.dead_jobs.clone(),
            dead: self.dead.total,
            lost: self.lost,
        }
    }
}
