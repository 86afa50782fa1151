//! Handles fetch responses: batches that continue a partition, and errors that end its subscription.

use super::{Event, State, signed};
use crate::{
    ConsumeError, OutOfRange,
    consumer::{
        cut::Cut,
        position::Epochs,
        received::{Received, check_run},
    },
    retry::code_of,
};
use bytes::Bytes;
use cairn_proto::{
    record::Batch,
    v1::{ErrorCode, FetchResponse},
};
use std::{sync::Arc, time::Instant};

/// The action that the fetch task must take after a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::consumer) enum Then {
    GoOn,
    /// The leader may have changed, and the response did not name the new one.
    AskWhoLeads,
    /// A follower stopped serving the partition, so the consumer falls back to the leader.
    ReadFromLeader,
    /// The log was truncated, so the consumer asks the leader for the divergence point.
    AskWhereItParts(Cut),
}

impl State {
    /// Returns the topic id and partition of an active subscription. Returns `None` for one that has ended, because
    /// another partition may have reused its index.
    pub(in crate::consumer) fn place(&self, broker: u32, subscription: u32) -> Option<(Bytes, u32)> {
        let index = self.lanes.get(&broker)?.subscriptions.get(&subscription)?;
        let one = self.partitions.get(*index).filter(|one| one.subscription == subscription)?;
        Some((one.topic_id.clone(), one.partition))
    }

    /// Handles a response whose batches have already been parsed and checksummed.
    pub(in crate::consumer) fn received(
        &mut self,
        broker: u32,
        response: &FetchResponse,
        received: Received,
        now: Instant,
    ) -> Then {
        let lane = self.lanes.entry(broker).or_default();
        lane.credit_bytes -= signed(response.batches.len());
        let Some(index) = lane.subscriptions.get(&response.subscription_id).copied() else {
            return Then::GoOn;
        };
        let Some(one) = self.partitions.get_mut(index) else { return Then::GoOn };
        if one.subscription != response.subscription_id {
            return Then::GoOn;
        }
        if response.high_watermark >= 0 {
            one.high_watermark = response.high_watermark;
        }
        match code_of(response.error) {
            ErrorCode::None => {
                self.take_batches(index, broker, received);
                Then::GoOn
            }
            _ => self.refused(index, broker, response, now),
        }
    }

    fn take_batches(&mut self, index: usize, broker: u32, received: Received) {
        let Some(one) = self.partitions.get_mut(index) else { return };
        let checked =
            received.and_then(|batches| check_run(&batches, one.fetch_offset).map(|end| (batches, end)));
        match checked {
            Ok((batches, _)) if batches.is_empty() => one.backoff.reset(),
            Ok((batches, next_offset)) => {
                let offsets = (one.fetch_offset, next_offset);
                one.fetch_offset = next_offset;
                for header in batches.iter().map(Batch::header) {
                    one.epochs.reads(header.base_offset, header.leader_epoch);
                }
                one.backoff.reset();
                let bytes: usize = batches.iter().map(Batch::total_bytes).sum();
                self.lanes.entry(broker).or_default().buffered_bytes += bytes;
                self.push(Event::Records { index, batches, offsets, broker });
            }
            Err(reason) => {
                let error = ConsumeError::Corrupt {
                    topic: one.topic.to_string(),
                    partition: one.partition,
                    offset: one.fetch_offset,
                    reason,
                };
                self.fail(index, error);
            }
        }
    }

    fn refused(&mut self, index: usize, broker: u32, response: &FetchResponse, now: Instant) -> Then {
        let code = code_of(response.error);
        let lane = self.lanes.entry(broker).or_default();
        lane.subscriptions.remove(&response.subscription_id);
        lane.stale = true;
        let Some(one) = self.partitions.get_mut(index) else { return Then::GoOn };
        one.subscription = 0;
        // After any error from a follower, retry at the leader, whose response is authoritative.
        if one.leave_follower() {
            self.touch(index);
            return Then::ReadFromLeader;
        }
        // If the route changed since the subscription, retry at the new leader immediately.
        let has_moved = one.subscribed_at != one.route;
        match code {
            ErrorCode::OffsetOutOfRange => {
                let target = match self.policy {
                    OutOfRange::Error => -1,
                    OutOfRange::Earliest => response.log_start_offset,
                    OutOfRange::Latest => response.high_watermark,
                };
                if target < 0 {
                    let error = one.error(code, response);
                    self.fail(index, error);
                } else {
                    one.fetch_offset = target;
                    one.epochs = Epochs::default();
                    self.retrying = true;
                    one.retry_at = Some(now + one.backoff.wait(rand::random()));
                    self.push(Event::Moved { index, offset: target });
                }
                Then::GoOn
            }
            ErrorCode::LogTruncated if self.policy != OutOfRange::Error && one.epochs.last() >= 0 => {
                one.parting = true;
                Then::AskWhereItParts(Cut {
                    index,
                    topic: Arc::clone(&one.topic),
                    partition: one.partition,
                    offset: one.fetch_offset,
                    epochs: one.epochs.clone(),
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
                self.retrying = true;
                one.retry_at = (!has_moved).then(|| now + one.backoff.wait(rand::random()));
                match has_moved || response.current_leader.is_some() {
                    true => Then::GoOn,
                    false => Then::AskWhoLeads,
                }
            }
            code => {
                let error = one.error(code, response);
                self.fail(index, error);
                Then::GoOn
            }
        }
    }

    pub(in crate::consumer) fn fail(&mut self, index: usize, error: ConsumeError) {
        if let Some(one) = self.partitions.get_mut(index) {
            (one.stopped, one.parting) = (true, false);
            one.subscription = 0;
            one.retry_at = None;
            self.touch(index);
        }
        self.push(Event::Failed { index, error });
    }

    pub(super) fn push(&mut self, event: Event) {
        self.events.push_back(event);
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
        consumer::{ReadOptions, state::Assigned},
        routing::RoutingTable,
    };
    use cairn_proto::v1::{PartitionRouting, TopicRouting, WatchResponse};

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
        let assigned = |name: &str| Assigned::new(table.topic(name).unwrap(), 0, 0, 0);
        let options = ReadOptions { buffer_bytes: 1, policy: OutOfRange::Error, rack: String::new() };
        let mut state = State::new(vec![assigned("a")], options);
        state.begin_session(1);
        let subscription = state.plan(1, clock::now()).unwrap().subscribe[0].subscription_id;
        assert_eq!(state.place(1, subscription), Some(("a".into(), 0)));
        state.remove(0);
        assert_eq!(state.install(assigned("b")), 0, "the index is reused");
        assert_eq!(state.place(1, subscription), None);
    }
}
