//! The client's view of one `Receive` stream: its partitions, credit, records and acknowledgements in flight.
//!
//! Invariant: `credit` is at most the broker's remaining credit plus the records in flight, so the client never waits for records
//! that the broker may not send.

use super::{Delivery, LinkId, LockId, Partition};
use crate::ConsumedRecord;
use cairn_proto::v1::{self, Acknowledgement, AcknowledgementResult, AcknowledgementType, Receipt};
use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    task::{Poll, Waker},
    time::{Duration, Instant},
};
use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};

/// With the longest topic names, this many acknowledgements still fit a request.
const ACKNOWLEDGEMENTS_PER_REQUEST_MAX: usize = 2000;
/// A lock is renewed this many times within its duration.
const RENEWALS_PER_LOCK: u32 = 3;
/// An empty request is sent after this long. On a slow link the broker's ping waits behind records, and the client would look dead.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// A record that the broker has locked for this stream.
#[derive(Debug)]
struct Lock {
    receipt: Receipt,
    duration: Duration,
    /// The time of the arrival or of the last renewal.
    since: Instant,
}

#[derive(Debug)]
pub(super) struct Link {
    pub(super) id: LinkId,
    /// Its records were returned, and the application has taken none of its records since.
    pub(super) was_passed_over: bool,
    subscribed: BTreeSet<Partition>,
    credit: u32,
    /// Credit was granted since it was last cleared.
    has_granted: bool,
    /// The `clear_credit` requests that the broker has not confirmed.
    clears: u32,
    /// The records that the application has not seen, in order of arrival.
    buffer: VecDeque<(Lock, ConsumedRecord)>,
    /// The messages that the application holds.
    held: HashMap<u64, Lock>,
    /// The next request, without its acknowledgements.
    request: Option<v1::ReceiveRequest>,
    unsent: VecDeque<Acknowledgement>,
    /// The time and the waiter of each acknowledgement without a result, in order.
    pending: VecDeque<(Instant, Option<oneshot::Sender<AcknowledgementResult>>)>,
    keepalive_at: Option<Instant>,
    sender: Option<Waker>,
    _abort: DropGuard,
}

impl Link {
    pub(super) fn new(id: LinkId, abort: CancellationToken) -> Self {
        Self {
            id,
            was_passed_over: false,
            subscribed: BTreeSet::new(),
            credit: 0,
            has_granted: false,
            clears: 0,
            buffer: VecDeque::new(),
            held: HashMap::new(),
            request: None,
            unsent: VecDeque::new(),
            pending: VecDeque::new(),
            keepalive_at: None,
            sender: None,
            _abort: abort.drop_guard(),
        }
    }

    /// Makes `partitions` the stream's partitions.
    pub(super) fn subscribe(&mut self, partitions: BTreeSet<Partition>) {
        if partitions == self.subscribed {
            return;
        }
        let previous = std::mem::replace(&mut self.subscribed, partitions);
        let added = by_topic(self.subscribed.difference(&previous));
        let removed = by_topic(previous.difference(&self.subscribed));
        let request = self.next_request();
        // The broker removes after it adds, so an unsent removal would undo this addition.
        for unsent in &mut request.remove {
            let again = added.iter().find(|new| new.topic == unsent.topic);
            unsent.partitions.retain(|partition| again.is_none_or(|new| !new.partitions.contains(partition)));
        }
        request.add.extend(added);
        request.remove.extend(removed);
    }

    /// Raises the credit and the buffer together to `window`, once they have fallen to half of it.
    pub(super) fn grant(&mut self, window: u32) {
        let ahead = self.credit.saturating_add(u32::try_from(self.buffer.len()).unwrap_or(u32::MAX));
        if ahead <= window / 2 && !self.subscribed.is_empty() {
            self.credit = self.credit + window - ahead;
            self.has_granted = true;
            let request = self.next_request();
            request.add_credit = request.add_credit.saturating_add(window - ahead);
        }
    }

    pub(super) fn oldest_arrival(&self) -> Option<Instant> {
        self.buffer.front().map(|(lock, _)| lock.since)
    }

    /// Hands the oldest record to the application.
    pub(super) fn take(&mut self, serial: u64) -> Option<Delivery> {
        let (lock, record) = self.buffer.pop_front()?;
        let delivery_count = lock.receipt.delivery_count;
        self.held.insert(serial, lock);
        self.was_passed_over = false;
        Some(Delivery { record, delivery_count, lock: LockId { link: self.id, serial } })
    }

    pub(super) fn acknowledge(
        &mut self,
        serial: u64,
        kind: AcknowledgementType,
        delay_ms: Option<u32>,
        now: Instant,
    ) -> Option<oneshot::Receiver<AcknowledgementResult>> {
        let receipt = self.held.remove(&serial)?.receipt;
        let (waiter, result) = oneshot::channel();
        self.send(
            Acknowledgement { receipt: Some(receipt), r#type: kind.into(), delay_ms },
            Some(waiter),
            now,
        );
        Some(result)
    }

    /// Withdraws the credit and returns the buffered records.
    pub(super) fn give_back(&mut self, now: Instant) {
        if std::mem::take(&mut self.has_granted) {
            self.credit = 0;
            let request = self.next_request();
            request.add_credit = 0;
            let was_unsent = std::mem::replace(&mut request.clear_credit, true);
            self.clears += u32::from(!was_unsent);
        }
        while let Some((lock, _)) = self.buffer.pop_front() {
            self.was_passed_over = true;
            self.send(acknowledgement(lock.receipt, AcknowledgementType::Return), None, now);
        }
    }

    /// Renews the locks that are due, and keeps the stream alive. A failed renewal shows in the message's acknowledgement.
    pub(super) fn renew(&mut self, now: Instant) {
        let mut due = Vec::new();
        for lock in self.held.values_mut() {
            if now.saturating_duration_since(lock.since) >= lock.duration / RENEWALS_PER_LOCK {
                lock.since = now;
                due.push(acknowledgement(lock.receipt.clone(), AcknowledgementType::Renew));
            }
        }
        due.into_iter().for_each(|renewal| self.send(renewal, None, now));
        if *self.keepalive_at.get_or_insert(now + KEEPALIVE_INTERVAL) <= now {
            self.next_request();
        }
    }

    pub(super) fn poll_request(&mut self, waker: &Waker) -> Poll<v1::ReceiveRequest> {
        if self.request.is_none() && self.unsent.is_empty() {
            self.sender = Some(waker.clone());
            return Poll::Pending;
        }
        self.keepalive_at = None;
        let count = self.unsent.len().min(ACKNOWLEDGEMENTS_PER_REQUEST_MAX);
        let acknowledgements = self.unsent.drain(..count).collect();
        Poll::Ready(v1::ReceiveRequest { acknowledgements, ..self.request.take().unwrap_or_default() })
    }

    pub(super) fn on_record(
        &mut self,
        receipt: Receipt,
        record: ConsumedRecord,
        duration: Duration,
        now: Instant,
    ) {
        self.credit = self.credit.saturating_sub(1);
        self.buffer.push_back((Lock { receipt, duration, since: now }, record));
    }

    pub(super) fn on_results(&mut self, results: Vec<AcknowledgementResult>, is_credit_cleared: bool) {
        self.clears = self.clears.saturating_sub(is_credit_cleared.into());
        for result in results {
            if let Some((_, Some(waiter))) = self.pending.pop_front() {
                // The application need not wait for the result.
                let _ = waiter.send(result);
            }
        }
    }

    pub(super) fn on_removed(&mut self, partition: &Partition) {
        self.subscribed.remove(partition);
    }

    pub(super) fn is_late(&self, timeout: Duration, now: Instant) -> bool {
        self.pending.front().is_some_and(|(sent, _)| now.saturating_duration_since(*sent) >= timeout)
    }

    pub(super) fn is_drained(&self) -> bool {
        self.clears == 0 && self.pending.is_empty()
    }

    fn send(
        &mut self,
        acknowledgement: Acknowledgement,
        waiter: Option<oneshot::Sender<AcknowledgementResult>>,
        now: Instant,
    ) {
        self.unsent.push_back(acknowledgement);
        self.pending.push_back((now, waiter));
        self.next_request();
    }

    /// Schedules a request, and returns it for changes.
    fn next_request(&mut self) -> &mut v1::ReceiveRequest {
        if let Some(sender) = self.sender.take() {
            sender.wake();
        }
        self.request.get_or_insert_default()
    }
}

fn acknowledgement(receipt: Receipt, kind: AcknowledgementType) -> Acknowledgement {
    Acknowledgement { receipt: Some(receipt), r#type: kind.into(), delay_ms: None }
}

/// Groups sorted partitions by topic.
fn by_topic<'a>(partitions: impl Iterator<Item = &'a Partition>) -> Vec<v1::TopicPartitions> {
    let mut topics: Vec<v1::TopicPartitions> = Vec::new();
    for (topic, partition) in partitions {
        match topics.last_mut().filter(|last| *last.topic == **topic) {
            Some(last) => last.partitions.push(*partition),
            None => {
                topics.push(v1::TopicPartitions { topic: topic.to_string(), partitions: vec![*partition] })
            }
        }
    }
    topics
}
