//! Handles fetch responses: batches that continue a partition, and errors that end its subscription.

use super::{Event, State, signed};
use crate::{
    ConsumeError, Isolation, OutOfRange,
    consumer::{
        position::EpochHistory,
        received::{Received, check_run},
        truncation::Truncation,
    },
    retry::code_of,
};
use bytes::Bytes;
use cairn_proto::{
    record::Batch,
    v1::{AbortedTransaction, ErrorCode, FetchResponse},
};
use std::{sync::Arc, time::Instant};

/// The action that the fetch task must take after a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::consumer) enum FetchAction {
    Continue,
    /// The leader may have changed, and the response did not name the new one.
    RefreshRouting,
    /// Kept records were evicted, so other brokers may need a request.
    NotifyAll,
    /// A follower stopped serving the partition, so the consumer falls back to the leader.
    ReadFromLeader,
    /// The log was truncated, so the consumer asks the leader for the divergence point.
    FindDivergence(Truncation),
}

impl State {
    /// Returns the topic id and partition of an active subscription. Returns `None` for one that has ended, because
    /// another partition may have reused its index.
    pub(in crate::consumer) fn subscribed_partition(
        &self,
        broker: u32,
        subscription: u32,
    ) -> Option<(Bytes, u32)> {
        let index = self.streams.get(&broker)?.subscriptions.get(&subscription)?;
        let entry = self.partitions.get(*index).filter(|entry| entry.subscription == subscription)?;
        Some((entry.topic_id.clone(), entry.partition))
    }

    /// Handles a response whose batches have already been parsed and checksummed.
    pub(in crate::consumer) fn on_response(
        &mut self,
        broker: u32,
        response: &FetchResponse,
        received: Received,
        now: Instant,
    ) -> FetchAction {
        self.received_bytes += response.batches.len() as u64;
        let stream = self.streams.entry(broker).or_default();
        stream.credit_bytes -= signed(response.batches.len());
        let Some(index) = stream.subscriptions.get(&response.subscription_id).copied() else {
            return FetchAction::Continue;
        };
        let Some(entry) = self.partitions.get_mut(index) else { return FetchAction::Continue };
        if entry.subscription != response.subscription_id {
            return FetchAction::Continue;
        }
        if response.high_watermark >= 0 {
            entry.end.high_watermark = response.high_watermark;
        }
        if response.last_stable_offset >= 0 {
            entry.end.last_stable = response.last_stable_offset;
        }
        match code_of(response.error) {
            ErrorCode::None => {
                self.take_batches(index, broker, received, &response.aborted);
                if self.buffer.is_keeping(index) {
                    self.mark_stale(index);
                }
                if self.evict_excess() { FetchAction::NotifyAll } else { FetchAction::Continue }
            }
            _ => self.on_rejection(index, broker, response, now),
        }
    }

    fn take_batches(
        &mut self,
        index: usize,
        broker: u32,
        received: Received,
        aborted: &[AbortedTransaction],
    ) {
        let Some(entry) = self.partitions.get_mut(index) else { return };
        let checked =
            received.and_then(|batches| check_run(&batches, entry.fetch_offset).map(|end| (batches, end)));
        match checked {
            Ok((batches, _)) if batches.is_empty() => entry.backoff.reset(),
            Ok((batches, next_offset)) => {
                let offsets = (entry.fetch_offset, next_offset);
                entry.fetch_offset = next_offset;
                for header in batches.iter().map(Batch::header) {
                    entry.epochs.record_batch(header.base_offset, header.leader_epoch);
                }
                entry.backoff.reset();
                let aborted = match self.isolation {
                    Isolation::ReadCommitted => aborted.to_vec(),
                    Isolation::ReadUncommitted => Vec::new(),
                };
                let subscription = entry.subscription;
                self.push(index, Event::Records { batches, aborted, offsets, broker, subscription });
            }
            Err(reason) => {
                let error = ConsumeError::Corrupt {
                    topic: entry.topic.to_string(),
                    partition: entry.partition,
                    offset: entry.fetch_offset,
                    reason,
                };
                self.fail(index, error);
            }
        }
    }

    fn on_rejection(
        &mut self,
        index: usize,
        broker: u32,
        response: &FetchResponse,
        now: Instant,
    ) -> FetchAction {
        let code = code_of(response.error);
        let stream = self.streams.entry(broker).or_default();
        stream.subscriptions.remove(&response.subscription_id);
        stream.by_partition.remove(&index);
        stream.stale.insert(index);
        let Some(entry) = self.partitions.get_mut(index) else { return FetchAction::Continue };
        entry.subscription = 0;
        // If the error lasts, the subscription after the kept records receives it again.
        if self.buffer.is_keeping(index) {
            return FetchAction::Continue;
        }
        // After any error from a follower, retry at the leader, whose response is authoritative.
        if entry.fall_back_to_leader() {
            self.mark_stale(index);
            return FetchAction::ReadFromLeader;
        }
        entry.log_stall(response, now);
        // If the route changed since the subscription, retry at the new leader immediately.
        let is_rerouted = entry.subscribed_route != entry.route;
        match code {
            ErrorCode::OffsetOutOfRange => {
                let target = match self.policy {
                    OutOfRange::Error => -1,
                    OutOfRange::Earliest => response.log_start_offset,
                    OutOfRange::Latest => response.high_watermark,
                };
                if target < 0 {
                    let error = entry.error(code, response);
                    self.fail(index, error);
                } else {
                    entry.fetch_offset = target;
                    entry.epochs = EpochHistory::default();
                    self.retrying.insert(index);
                    entry.retry_at = Some(now + entry.backoff.next_jittered(rand::random()));
                    self.push(index, Event::Reset(target));
                }
                FetchAction::Continue
            }
            ErrorCode::LogTruncated if self.policy != OutOfRange::Error && entry.epochs.last() >= 0 => {
                entry.diverged = true;
                FetchAction::FindDivergence(Truncation {
                    index,
                    topic: Arc::clone(&entry.topic),
                    partition: entry.partition,
                    offset: entry.fetch_offset,
                    epochs: entry.epochs.clone(),
                })
            }
            ErrorCode::NotLeader
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::OffsetNotAvailable
            | ErrorCode::StorageFailed
            | ErrorCode::ShuttingDown
            | ErrorCode::Throttled
            | ErrorCode::TimedOut
            | ErrorCode::Unknown => {
                self.retrying.insert(index);
                entry.retry_at = (!is_rerouted).then(|| now + entry.backoff.next_jittered(rand::random()));
                match is_rerouted || response.current_leader.is_some() {
                    true => FetchAction::Continue,
                    false => FetchAction::RefreshRouting,
                }
            }
            code => {
                let error = entry.error(code, response);
                self.fail(index, error);
                FetchAction::Continue
            }
        }
    }

    pub(in crate::consumer) fn fail(&mut self, index: usize, error: ConsumeError) {
        if let Some(entry) = self.partitions.get_mut(index) {
            entry.stopped = true;
            entry.diverged = false;
            entry.subscription = 0;
            entry.retry_at = None;
            self.mark_stale(index);
        }
        // The error must not wait behind kept records until the partition is resumed.
        if self.buffer.is_paused(index) {
            self.buffer.discard(index, false);
        }
        self.push(index, Event::Failed(error));
    }

    pub(super) fn push(&mut self, index: usize, event: Event) {
        self.buffer.push(index, event);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        clock,
        consumer::{LogEnd, ReadOptions, state::AssignedPartition},
        routing::RoutingTable,
    };
    use cairn_proto::v1::{PartitionRouting, TopicRouting, WatchResponse};
    use std::time::Duration;

    #[test]
    fn lasting_unavailability_or_storage_failure_is_a_stall() {
        let partitions = vec![PartitionRouting { leader: 1, ..PartitionRouting::default() }];
        let topics = vec![TopicRouting { name: "a".to_owned(), partitions, ..TopicRouting::default() }];
        let mut table = RoutingTable::default();
        table.apply(WatchResponse { topics, ..WatchResponse::default() }, Some(1));
        let stalls = |code: ErrorCode| {
            let mut entry = AssignedPartition::new(table.topic("a").unwrap(), 0, 0, LogEnd::UNKNOWN);
            let response = FetchResponse { error: code.into(), ..FetchResponse::default() };
            let start = clock::now();
            entry.log_stall(&response, start);
            entry.log_stall(&response, start + Duration::from_secs(5));
            entry.is_stalled()
        };
        let codes = [ErrorCode::OffsetNotAvailable, ErrorCode::StorageFailed, ErrorCode::Throttled];
        assert_eq!(codes.map(stalls), [true, true, false]);
    }

    #[test]
    fn ended_subscription_maps_to_no_partition() {
        let topic = |name: &str| TopicRouting {
            name: name.to_owned(),
            topic_id: name.to_owned().into(),
            partitions: vec![PartitionRouting { leader: 1, ..PartitionRouting::default() }],
            ..TopicRouting::default()
        };
        let mut table = RoutingTable::default();
        let topics = vec![topic("a"), topic("b")];
        table.apply(WatchResponse { topics, ..WatchResponse::default() }, Some(1));
        let assigned = |name: &str| AssignedPartition::new(table.topic(name).unwrap(), 0, 0, LogEnd::UNKNOWN);
        let options = ReadOptions {
            buffer_bytes: 1,
            policy: OutOfRange::Error,
            isolation: Isolation::default(),
            rack: String::new(),
        };
        let mut state = State::new(vec![assigned("a")], options);
        state.begin_session(1);
        let subscription = state.next_request(1, clock::now()).unwrap().subscribe[0].subscription_id;
        assert_eq!(state.subscribed_partition(1, subscription), Some(("a".into(), 0)));
        state.remove(0);
        assert_eq!(state.install(assigned("b")), 0, "the index is reused");
        assert_eq!(state.subscribed_partition(1, subscription), None);
    }
}
