//! The leader's replication streams: what to send each follower, and from which offset. A stream is in one queue of its
//! feed at a time. Its push is built when it gets a send slot, so that it includes the records appended in the
//! meantime.

use super::{Effects, Partition, Role, leading::Leading};
use crate::{
    protocol::scheduler::Standing,
    stream::{
        Position, Push, PushedRecords, Refusal, Stretch,
        sender::{FeedQueue, Place},
    },
};
use cairn_base::ids::{BrokerId, Offset};
use cairn_storage::{Cleaning, DeletionCause, Log, ReadError, ReadRun, Residency};
use std::sync::Arc;

/// High watermark, log start and cleaning floor.
type Marks = (Offset, Offset, Cleaning);

/// The replication stream to one follower.
pub(super) struct Stream {
    follower: BrokerId,
    feed: Arc<FeedQueue>,
    stretch: Stretch,
    /// The next offset to send.
    cursor: Offset,
    /// The marks that were last sent.
    told: Option<Marks>,
    /// The stream is already in a queue of its feed, or must not be queued.
    queued: bool,
}

/// The result of a partition's send slot.
pub(crate) enum Turn {
    /// Send `push`, which has `bytes` of records. With `more`, the partition needs another slot: it has more records,
    /// or nothing else may be sent until this push has been.
    Push { push: Push, bytes: usize, more: Option<Standing> },
    /// The records are not in memory.
    Cold,
    /// The log is blocked on disk I/O. The partition keeps its slot.
    HeldUp,
    /// There is nothing to send, or the stream is no longer on this feed.
    Nothing,
}

impl Leading {
    /// Returns `Some(true)` for a position of the current stream, `Some(false)` for one of an older stream, and `None`
    /// for one that starts a new stream.
    pub(super) fn is_known(&self, feed: &FeedQueue, position: &Position) -> Option<bool> {
        let stream = self.streams.iter().find(|stream| stream.follower == feed.follower)?;
        let known = (stream.feed.number, stream.stretch.number);
        let sent = (feed.number, position.stretch.number);
        (sent <= known).then_some(sent == known)
    }

    /// Starts a stream at the follower's position. The caller queues it on the feed, unless nothing is to be sent.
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

    /// Returns the follower's replication priority: whether the high watermark waits for it.
    pub(super) fn standing(&self, follower: BrokerId) -> Standing {
        if self.state.waits_for(follower) { Standing::Awaited } else { Standing::Behind }
    }

    fn stream(&mut self, feed: &FeedQueue) -> Option<&mut Stream> {
        self.streams.iter_mut().find(|stream| stream.feed.number == feed.number)
    }
}

impl Partition {
    /// Returns the partition's entry for a feed's queue.
    pub(super) fn place(self: &Arc<Self>, stretch: &Stretch) -> Place {
        Place { partition: Arc::clone(self), number: stretch.number }
    }

    /// Queues all followers' streams after an append.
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

    /// Queues the streams whose followers lack a high watermark, log start or cleaning floor that no records have
    /// carried. Returns whether there were any.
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

    /// Builds the next push for this feed's follower, with about `bytes_max` of records. Sends nothing unless the
    /// stream still has this number.
    pub(crate) fn turn(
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
        // Read outside the state lock, because the read checks the bytes.
        match log.read(from, log.end(), bytes_max, residency) {
            Ok(run) => self.push(log, feed, (stretch, from, residency), run),
            // Building a rejection would also need the log's lock.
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
            // The stream was restarted in the meantime, and the new one has its own queue entry.
            return Turn::Nothing;
        }
        // After the read: `dropped_below` must cover every tombstone that the batches lack.
        let cleaning = log.cleaning();
        let marks = (high_watermark, log_start, cleaning);
        // Checked under the lock, so that a later append finds the stream unqueued and queues it.
        let has_more = next_offset < log.end();
        let is_news = has_more || !batches.is_empty() || stream.told != Some(marks);
        let more = if has_more {
            Some(standing)
        } else {
            // Stay queued, or an in-memory push could overtake this one from disk.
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

    /// Rejects the stream because the log cannot be read at its offset. The follower restarts it, immediately or after
    /// a delay.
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
            // Send nothing more on this stream: `queued` keeps it out of every queue.
            stream.queued = true;
        }
        Turn::Push { push: Push::Refused { stretch, reason }, bytes: 0, more: None }
    }

    pub(super) fn out_of_range(&self, log: &Log) -> Refusal {
        let (log_start, producers) = log.beginning();
        Refusal::OutOfRange { log_start, start_cause: start_cause(log_start), producers }
    }
}

/// A log start above 0 had its cause recorded before it advanced. Which cause it was makes no difference to a follower.
fn start_cause(log_start: Offset) -> Option<DeletionCause> {
    (log_start > Offset::ZERO).then_some(DeletionCause::Retention)
}
