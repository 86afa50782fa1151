//! The leader's replication streams: what to send each follower, and from which offset. A stream is in one queue of its
//! sender at a time. Its push is built when it gets a send slot, so that it includes the records appended in the
//! meantime.

use super::{Effects, Partition, QueueEntry, Role, SenderQueue, leader_role::LeaderRole};
use crate::{
    protocol::{
        leader::LeaderState,
        log_growth::LogGrowth,
        messages::{Position, PositionRejection, Push, PushedRecords, StreamId},
        scheduler::Priority,
    },
    stream::attention::Reason,
};
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerId, Offset},
};
use cairn_storage::{Cleaning, DelayMean, DeletionCause, Log, ReadError, ReadRun, Residency};
use std::sync::Arc;

/// A partition with at most this many unsent bytes does not wait for a follower that is behind.
const UNSENT_BYTES_ALLOWED: u64 = 8 << 10;

/// High watermark, log start, cleaning floor and probe.
type Marks = (Offset, Offset, Cleaning, u64);

/// The replication stream to one follower.
struct PartitionStream {
    follower: BrokerId,
    sender: Arc<SenderQueue>,
    stream_id: StreamId,
    /// The next offset to send.
    cursor: Offset,
    /// The marks that were last sent.
    sent_marks: Option<Marks>,
    /// The stream is already in a queue of its sender, or must not be queued.
    queued: bool,
    /// The follower is paused, or the stream was rejected. It sends nothing more, so waiting would not help the follower.
    is_halted: bool,
    /// The partition's count of produced bytes, as far as `unsent_bytes` includes it.
    produced_bytes: u64,
    /// Bytes that were produced while commits waited for this follower, and are not yet sent. The sender has their sum.
    unsent_bytes: u64,
    /// The size of the last push that had records.
    last_push_bytes: usize,
    growth: LogGrowth,
}

impl PartitionStream {
    fn set_unsent(&mut self, bytes: u64) {
        self.sender.replace_unsent(self.unsent_bytes, bytes);
        self.unsent_bytes = bytes;
    }

    /// Estimates the size of the next push. Under a backlog, more records arrive while the stream is queued.
    fn next_push_bytes(&self) -> usize {
        usize::try_from(self.unsent_bytes).unwrap_or(usize::MAX).max(self.last_push_bytes)
    }

    fn queue(&mut self, partition: &Arc<Partition>, effects: &mut Effects) {
        self.queued = true;
        let entry = QueueEntry {
            partition: Arc::clone(partition),
            number: self.stream_id.number,
            bytes: self.next_push_bytes(),
        };
        if self.sender.push(entry, Priority::Awaited) {
            effects.senders.push(Arc::clone(&self.sender));
        }
    }
}

impl Drop for PartitionStream {
    fn drop(&mut self) {
        self.set_unsent(0);
    }
}

/// The result of a partition's send slot.
pub(crate) enum SendOutcome {
    /// Send `push`, which has `bytes` of records. With `more`, the partition needs another slot: it has more records,
    /// or nothing else may be sent until this push has been. With `is_growth`, [`LogGrowth`] covers it.
    Push { push: Push, bytes: usize, more: Option<Priority>, is_growth: bool },
    /// The records are not in memory.
    Cold,
    /// The log is blocked on disk I/O. The partition keeps its slot.
    Blocked,
    /// There is nothing to send, or the stream is no longer on this sender.
    Nothing,
}

/// A leader's streams: one for each follower that has reported in this epoch.
#[derive(Default)]
pub(super) struct Streams(Vec<PartitionStream>);

impl Streams {
    /// Returns `Some(true)` for a position of the current stream, `Some(false)` for one of an older stream, and `None`
    /// for one that starts a new stream.
    pub(super) fn is_current(&self, sender: &SenderQueue, position: &Position) -> Option<bool> {
        let stream = self.0.iter().find(|stream| stream.follower == sender.follower)?;
        let known = (stream.sender.number, stream.stream_id.number);
        let sent = (sender.number, position.stream_id.number);
        (sent <= known).then_some(sent == known)
    }

    /// Starts a stream at the follower's position. The caller queues it on the sender, unless nothing is to be sent.
    pub(super) fn begin(&mut self, sender: &Arc<SenderQueue>, position: &Position, produced_bytes: u64) {
        self.0.retain(|stream| stream.follower != sender.follower);
        self.0.push(PartitionStream {
            follower: sender.follower,
            sender: Arc::clone(sender),
            stream_id: position.stream_id,
            cursor: position.next_offset,
            sent_marks: None,
            queued: true,
            is_halted: position.is_paused,
            produced_bytes,
            unsent_bytes: 0,
            last_push_bytes: 0,
            growth: LogGrowth::default(),
        });
    }

    /// Ends all streams, because a new leader epoch begins.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn on_sender(&mut self, sender: &SenderQueue) -> Option<&mut PartitionStream> {
        self.0.iter_mut().find(|stream| stream.sender.number == sender.number)
    }

    /// Whether a follower for which the `leader` waits has too many unsent bytes.
    fn is_any_behind(&self, leader: &LeaderState) -> bool {
        self.0.iter().any(|stream| {
            stream.unsent_bytes > UNSENT_BYTES_ALLOWED
                && stream.sender.is_behind()
                && leader.waits_for(stream.follower)
        })
    }

    /// Counts the newly produced bytes as unsent, and queues every stream that is not queued.
    fn queue_all(&mut self, partition: &Arc<Partition>, leader: &LeaderState, effects: &mut Effects) {
        for stream in &mut self.0 {
            let produced_bytes = partition.traffic.read().produced_bytes;
            let added = produced_bytes.saturating_sub(stream.produced_bytes);
            stream.produced_bytes = produced_bytes;
            let is_counted = !stream.is_halted && leader.waits_for(stream.follower);
            let unsent = if is_counted { stream.unsent_bytes + added } else { 0 };
            stream.set_unsent(unsent);
            if !stream.queued {
                stream.queue(partition, effects);
            }
        }
    }

    /// Queues the streams that last sent other marks. Returns whether there were any.
    fn queue_outdated(&mut self, partition: &Arc<Partition>, marks: Marks, effects: &mut Effects) -> bool {
        let is_outdated = |stream: &&mut PartitionStream| stream.sent_marks != Some(marks) && !stream.queued;
        let mut any = false;
        for stream in self.0.iter_mut().filter(is_outdated) {
            any = true;
            stream.queue(partition, effects);
        }
        any
    }
}

impl LeaderRole {
    /// Returns the follower's replication priority: whether the high watermark waits for it.
    pub(super) fn priority(&self, follower: BrokerId) -> Priority {
        if self.state.waits_for(follower) { Priority::Awaited } else { Priority::CatchUp }
    }

    /// Queues all followers' streams after an append or a new probe.
    pub(super) fn push_records(&mut self, partition: &Arc<Partition>, effects: &mut Effects) {
        self.streams.queue_all(partition, &self.state, effects);
        let log_end = partition.log.as_ref().map_or(Offset::ZERO, Log::end);
        if self.state.time_followers(log_end, || partition.shared.clock.now()) {
            partition.shared.attention.push(partition, Reason::Delays);
        }
        if !self.state.followers.is_empty() {
            partition.shared.attention.push(partition, Reason::Tick);
        }
    }

    /// Queues the streams whose followers lack a high watermark, log start or cleaning floor that no records have
    /// carried. Returns whether there were any.
    pub(super) fn push_marks(
        &mut self,
        partition: &Arc<Partition>,
        high_watermark: Offset,
        log_start: Offset,
        effects: &mut Effects,
    ) -> bool {
        let cleaning = partition.log.as_ref().map(Log::cleaning).unwrap_or_default();
        let marks = (high_watermark, log_start, cleaning, self.proofs.probe());
        self.streams.queue_outdated(partition, marks, effects)
    }
}

impl Partition {
    /// Whether further batches must wait, so that a slow in-sync follower does not fall behind until it leaves the ISR.
    pub(crate) fn is_follower_behind(&self) -> bool {
        let state = self.state.lock();
        let Role::Leader(leading) = &state.role else { return false };
        leading.streams.is_any_behind(&leading.state)
    }

    /// Whether this broker leads the partition, and its high watermark waits for the follower.
    pub(crate) fn waits_for(&self, follower: BrokerId) -> bool {
        matches!(&self.state.lock().role, Role::Leader(leading) if leading.state.waits_for(follower))
    }

    /// Passes each follower's delays since the last call to `visit`, if this broker leads the partition.
    pub(crate) fn take_follower_delays(
        self: &Arc<Self>,
        now: Monotonic,
        visit: impl FnMut(BrokerId, DelayMean),
    ) {
        if let Role::Leader(leading) = &mut self.state.lock().role
            && leading.state.take_follower_delays(now, visit)
        {
            self.shared.attention.put_back(self, Reason::Delays);
        }
    }

    /// Builds the next push for this sender's follower, with about `bytes_max` of records. Sends nothing unless the
    /// stream still has this number.
    pub(crate) fn next_push(
        &self,
        sender: &SenderQueue,
        number: u64,
        bytes_max: usize,
        residency: Residency,
    ) -> SendOutcome {
        let Some(log) = &self.log else { return SendOutcome::Nothing };
        let mut state = self.state.lock();
        let Role::Leader(leading) = &mut state.role else { return SendOutcome::Nothing };
        let Some(stream) =
            leading.streams.on_sender(sender).filter(|stream| stream.stream_id.number == number)
        else {
            return SendOutcome::Nothing;
        };
        let stream_id = stream.stream_id;
        let from = stream.cursor;
        stream.growth.record_end(log.end());
        let is_urgent = residency == Residency::MayBlock
            && (stream.growth.covers_next_push() || leading.state.waits_for(sender.follower));
        drop(state);
        // Read outside the state lock, because the read checks the bytes.
        let read = if is_urgent {
            log.read_urgently(from, log.end(), bytes_max)
        } else {
            log.read(from, log.end(), bytes_max, residency)
        };
        match read {
            Ok(run) => self.build_push(log, sender, stream_id, from, residency, run),
            // Building a rejection would also need the log's lock.
            Err(_) if residency == Residency::Required && log.is_blocked() => SendOutcome::Blocked,
            Err(ReadError::WouldBlock) => SendOutcome::Cold,
            Err(error) => self.reject(log, sender, stream_id, &error),
        }
    }

    fn build_push(
        &self,
        log: &Log,
        sender: &SenderQueue,
        stream_id: StreamId,
        from: Offset,
        residency: Residency,
        run: ReadRun,
    ) -> SendOutcome {
        let ReadRun { bytes: batches, next_offset, arrival } = run;
        if residency == Residency::MayBlock {
            self.traffic.count_cold_read(batches.len());
        }
        let mut state = self.state.lock();
        let Role::Leader(leading) = &mut state.role else { return SendOutcome::Nothing };
        let high_watermark = leading.state.high_watermark();
        let log_start = log.start();
        let start_cause = match leading.has_deletes() {
            true => Some(DeletionCause::DeleteRecords),
            false => start_cause(log_start),
        };
        let priority = leading.priority(sender.follower);
        let probe = leading.proofs.probe();
        let Some(stream) = leading.streams.on_sender(sender) else { return SendOutcome::Nothing };
        if stream.stream_id != stream_id {
            // The stream was restarted in the meantime, and the new one has its own queue entry.
            return SendOutcome::Nothing;
        }
        // After the read: `dropped_below` must cover every tombstone that the batches lack.
        let cleaning = log.cleaning();
        let marks = (high_watermark, log_start, cleaning, probe);
        // Checked under the lock, so that a later append finds the stream unqueued and queues it.
        let has_more = next_offset < log.end();
        let has_update = has_more || !batches.is_empty() || stream.sent_marks != Some(marks);
        let more = if has_more {
            Some(priority)
        } else {
            // Stay queued, or an in-memory push could overtake this one from disk.
            (has_update && residency == Residency::MayBlock).then_some(Priority::Awaited)
        };
        let is_growth = stream.growth.covers_next_push();
        stream.growth.record_push(from, next_offset);
        stream.cursor = next_offset;
        stream.sent_marks = Some(marks);
        stream.queued = more.is_some();
        let bytes = batches.len();
        let is_awaited = has_more && priority == Priority::Awaited;
        let unsent = if is_awaited { stream.unsent_bytes.saturating_sub(bytes as u64) } else { 0 };
        stream.set_unsent(unsent);
        if bytes > 0 {
            stream.last_push_bytes = bytes;
        }
        drop(state);
        if !has_update {
            return SendOutcome::Nothing;
        }
        // A follower must not discard its records while this log is corrupt: it may hold their only intact copy.
        let dropped_below = if log.first_damaged().is_some() { Offset::ZERO } else { cleaning.dropped_below };
        let cleaning = Cleaning { dropped_below, ..cleaning };
        let push = PushedRecords {
            stream_id,
            from,
            next_offset,
            batches,
            arrival,
            high_watermark,
            log_start,
            start_cause,
            cleaning,
            probe,
        };
        SendOutcome::Push { push: Push::Records(push), bytes, more, is_growth }
    }

    /// Rejects the stream because the log cannot be read at its offset. The follower restarts it, immediately or after
    /// a delay.
    fn reject(&self, log: &Log, sender: &SenderQueue, stream_id: StreamId, error: &ReadError) -> SendOutcome {
        let reason = match error {
            ReadError::OutOfRange { .. } => self.out_of_range(log),
            ReadError::Closed => return SendOutcome::Nothing,
            _ => {
                tracing::warn!(topic_id = %self.id.topic, partition = self.id.partition.get(),
                    follower = sender.follower.get(), %error, "cannot read the log for a follower");
                PositionRejection::Unreadable
            }
        };
        if let Role::Leader(leading) = &mut self.state.lock().role
            && let Some(stream) =
                leading.streams.on_sender(sender).filter(|stream| stream.stream_id == stream_id)
        {
            // Send nothing more on this stream: `queued` keeps it out of every queue.
            stream.queued = true;
            stream.is_halted = true;
            stream.set_unsent(0);
        }
        SendOutcome::Push {
            push: Push::Rejected { stream_id, reason },
            bytes: 0,
            more: None,
            is_growth: false,
        }
    }

    pub(super) fn out_of_range(&self, log: &Log) -> PositionRejection {
        let (log_start, producers) = log.start_snapshot();
        PositionRejection::OutOfRange { log_start, start_cause: start_cause(log_start), producers }
    }
}

/// A log start above 0 had its cause recorded before it advanced. Which cause it was makes no difference to a follower.
fn start_cause(log_start: Offset) -> Option<DeletionCause> {
    (log_start > Offset::ZERO).then_some(DeletionCause::Retention)
}
