//! What a leader sends each follower, and from where. A stream is in one queue of its feed at a time; what is sent is decided
//! when its turn comes, so that records that came meanwhile go along.

use super::{Effects, Partition, Role, leading::Leading};
use crate::{
    ids::{BrokerId, Offset},
    replication::{
        feed::{FeedQueue, Place},
        link::{Position, Push, PushedRecords, Refusal, Stretch},
        turns::Standing,
    },
    storage::{Cleaning, DeletionCause, Log, ReadError, ReadRun, Residency},
};
use std::sync::Arc;

/// High watermark, log start and cleaning floor.
type Marks = (Offset, Offset, Cleaning);

/// To one follower.
pub(super) struct Stream {
    follower: BrokerId,
    feed: Arc<FeedQueue>,
    stretch: Stretch,
    /// What is sent next.
    cursor: Offset,
    /// What it was told last.
    told: Option<Marks>,
    /// It stands in a queue of its feed, or is to be put in none.
    queued: bool,
}

/// What a partition does with its turn.
pub(in crate::replication) enum Turn {
    /// Sends this, with so many bytes of records. `more`: and waits for another turn, because it has more, or because nothing may
    /// be sent before this is on its way.
    Push { push: Push, bytes: usize, more: Option<Standing> },
    /// Its records are not in memory.
    Cold,
    /// Its log waits for the disk: it keeps its turn.
    HeldUp,
    /// Nothing to send, or not to this feed any more.
    Nothing,
}

impl Leading {
    /// Whether a position belongs to the present stretch; `false` for an older one, `None` for one that begins anew.
    pub(super) fn is_known(&self, feed: &FeedQueue, position: &Position) -> Option<bool> {
        let stream = self.streams.iter().find(|stream| stream.follower == feed.follower)?;
        let known = (stream.feed.number, stream.stretch.number);
        let sent = (feed.number, position.stretch.number);
        (sent <= known).then_some(sent == known)
    }

    /// Sends to this follower from its position on. The caller puts the stream in its feed's queue, unless nothing is to be sent.
    pub(super) fn begin(&mut self, feed: &Arc<FeedQueue>, position: &Position) {
        self.streams.retain(|stream| stream.follower != feed.follower);
        self.streams.push(Stream {
            follower: feed.follower,
            feed: Arc::clone(feed),
            stretch: position.stretch,
            cursor: position.next_offset,
            told: None,
            queued: true,
        });
    }

    /// Whether anybody waits for a follower.
    pub(super) fn standing(&self, follower: BrokerId) -> Standing {
        if self.state.waits_for(follower) { Standing::Awaited } else { Standing::Behind }
    }

    fn stream(&mut self, feed: &FeedQueue) -> Option<&mut Stream> {
        self.streams.iter_mut().find(|stream| stream.feed.number == feed.number)
    }
}

impl Partition {
    /// For the queue of a feed.
    pub(super) fn place(self: &Arc<Self>, stretch: &Stretch) -> Place {
        Place { partition: Arc::clone(self), number: stretch.number }
    }

    /// Something was appended: every follower gets it.
    pub(super) fn push_records(self: &Arc<Self>, leading: &mut Leading, effects: &mut Effects) {
        for stream in leading.streams.iter_mut().filter(|stream| !stream.queued) {
            stream.queued = true;
            if stream.feed.push(self.place(&stream.stretch), Standing::Awaited) {
                effects.feeds.push(Arc::clone(&stream.feed));
            }
        }
        if !leading.state.followers.is_empty() {
            self.watch(leading);
        }
    }

    /// Tells followers a high watermark, log start or cleaning floor that no records have carried along. Whether there was anybody.
    pub(super) fn push_marks(
        self: &Arc<Self>,
        leading: &mut Leading,
        (high_watermark, log_start): (Offset, Offset),
        effects: &mut Effects,
    ) -> bool {
        let marks = (high_watermark, log_start, self.log.as_ref().map(Log::cleaning).unwrap_or_default());
        let untold = |stream: &&mut Stream| stream.told != Some(marks) && !stream.queued;
        let mut any = false;
        for stream in leading.streams.iter_mut().filter(untold) {
            (stream.queued, any) = (true, true);
            if stream.feed.push(self.place(&stream.stretch), Standing::Awaited) {
                effects.feeds.push(Arc::clone(&stream.feed));
            }
        }
        any
    }

    /// What goes to this feed's follower now, about `bytes_max` of records; nothing in another stretch than that of this number.
    pub(in crate::replication) fn turn(
        &self,
        (feed, number): (&FeedQueue, u64),
        bytes_max: usize,
        residency: Residency,
    ) -> Turn {
        let Some(log) = &self.log else { return Turn::Nothing };
        let (stretch, from) = match &mut self.state.lock().role {
            Role::Leader(leading) => match leading.stream(feed).filter(|one| one.stretch.number == number) {
                Some(stream) => (stream.stretch, stream.cursor),
                None => return Turn::Nothing,
            },
            _ => return Turn::Nothing,
        };
        // Without the lock: the bytes are looked at.
        match log.read(from, log.end(), bytes_max, residency) {
            Ok(run) => self.push(log, feed, (stretch, from, residency), run),
            // Also what a refusal says is looked up in the log.
            Err(_) if residency == Residency::Required && log.is_held_up() => Turn::HeldUp,
            Err(ReadError::WouldBlock) => Turn::Cold,
            Err(error) => self.refuse(log, feed, stretch, &error),
        }
    }

    fn push(
        &self,
        log: &Log,
        feed: &FeedQueue,
        (stretch, from, residency): (Stretch, Offset, Residency),
        run: ReadRun,
    ) -> Turn {
        let ReadRun { bytes: batches, next_offset } = run;
        let mut state = self.state.lock();
        let Role::Leader(leading) = &mut state.role else { return Turn::Nothing };
        let (high_watermark, log_start) = (leading.state.high_watermark(), log.start());
        let start_cause = match leading.has_deletes() {
            true => Some(DeletionCause::DeleteRecords),
            false => start_cause(log_start),
        };
        let standing = leading.standing(feed.follower);
        let Some(stream) = leading.stream(feed) else { return Turn::Nothing };
        if stream.stretch != stretch {
            // It began anew meanwhile, and has another place in the queue.
            return Turn::Nothing;
        }
        // After the read: `dropped_below` must cover every tombstone that the batches lack.
        let cleaning = log.cleaning();
        let marks = (high_watermark, log_start, cleaning);
        // Looked at under the lock: what is appended behind this finds the stream in no queue, and puts it there.
        let has_more = next_offset < log.end();
        let is_news = has_more || !batches.is_empty() || stream.told != Some(marks);
        let more = if has_more {
            Some(standing)
        } else {
            // Whoever sends from memory would overtake what comes from the disk.
            (is_news && residency == Residency::MayBlock).then_some(Standing::Awaited)
        };
        (stream.cursor, stream.told, stream.queued) = (next_offset, Some(marks), more.is_some());
        drop(state);
        if !is_news {
            return Turn::Nothing;
        }
        let bytes = batches.len();
        // A follower must not discard its records while this log is corrupt: it may hold their only intact copy.
        let dropped_below = if log.first_damaged().is_some() { Offset::ZERO } else { cleaning.dropped_below };
        let cleaning = Cleaning { dropped_below, ..cleaning };
        let push = PushedRecords {
            stretch,
            from,
            next_offset,
            batches,
            high_watermark,
            log_start,
            start_cause,
            cleaning,
        };
        Turn::Push { push: Push::Records(push), bytes, more }
    }

    /// The log cannot be read there: the follower begins anew, now or later.
    fn refuse(&self, log: &Log, feed: &FeedQueue, stretch: Stretch, error: &ReadError) -> Turn {
        let reason = match error {
            ReadError::OutOfRange { .. } => self.out_of_range(log),
            ReadError::Closed => return Turn::Nothing,
            _ => {
                tracing::warn!("{} cannot be read for broker {}: {error}", self.id, feed.follower);
                Refusal::Unreadable
            }
        };
        if let Role::Leader(leading) = &mut self.state.lock().role
            && let Some(stream) = leading.stream(feed).filter(|stream| stream.stretch == stretch)
        {
            // Nothing more of this stretch: `queued` keeps it out of every queue.
            stream.queued = true;
        }
        Turn::Push { push: Push::Refused { stretch, reason }, bytes: 0, more: None }
    }

    pub(super) fn out_of_range(&self, log: &Log) -> Refusal {
        let (log_start, producers) = log.beginning();
        Refusal::OutOfRange { log_start, start_cause: start_cause(log_start), producers }
    }
}

/// A start above 0 was recorded with its cause before it moved; which one it was makes no difference to a follower.
fn start_cause(log_start: Offset) -> Option<DeletionCause> {
    (log_start > Offset::ZERO).then_some(DeletionCause::Retention)
}
