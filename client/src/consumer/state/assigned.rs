//! The fetch state of one assigned partition: its position, its source broker and whether it needs a subscription.

use super::stall::Stall;
use crate::{
    ConsumeError,
    consumer::position::{EpochHistory, LogEnd, Position},
    retry::RETRY_BACKOFF,
    routing::{PartitionRoute, TopicRoute},
};
use bytes::Bytes;
use cairn_pacing::Backoff;
use cairn_proto::v1::{ErrorCode, FetchResponse};
use std::{sync::Arc, time::Instant};

/// One assigned partition.
#[derive(Debug)]
pub(in crate::consumer) struct AssignedPartition {
    pub(in crate::consumer) topic: Arc<str>,
    pub(super) topic_id: Bytes,
    pub(in crate::consumer) partition: u32,
    pub(super) route: PartitionRoute,
    /// The broker to read from: the leader, or an in-sync follower in the consumer's rack.
    pub(super) source: Option<u32>,
    /// The route under which a follower rejected the fetch. Only the leader is used until the route changes.
    leader_only: Option<PartitionRoute>,
    /// The route at the time of the subscription.
    pub(super) subscribed_route: PartitionRoute,
    /// The offset after the last received record.
    pub(super) fetch_offset: i64,
    /// The leader epochs of the records received before `fetch_offset`.
    pub(super) epochs: EpochHistory,
    pub(in crate::consumer) end: LogEnd,
    /// The initial `end` came from a broker that could not prove its leadership.
    pub(in crate::consumer) started_without_quorum: bool,
    /// The current subscription id, or 0 for none.
    pub(super) subscription: u32,
    /// An error was returned or is queued. The application must seek to continue.
    pub(super) stopped: bool,
    /// The log was truncated below the position, and the lookup of the divergence point is in progress.
    pub(super) diverged: bool,
    /// The partition is no longer assigned, and its index can be reused.
    pub(in crate::consumer) removed: bool,
    pub(super) retry_at: Option<Instant>,
    pub(super) backoff: Backoff,
    pub(super) stall: Stall,
}

impl AssignedPartition {
    pub(in crate::consumer) fn new(route: &TopicRoute, partition: u32, offset: i64, end: LogEnd) -> Self {
        let known = route.partition(partition).unwrap_or(PartitionRoute::UNKNOWN);
        Self {
            topic: Arc::clone(&route.name),
            topic_id: route.topic_id.clone(),
            partition,
            route: known,
            source: known.leader,
            leader_only: None,
            subscribed_route: PartitionRoute::UNKNOWN,
            fetch_offset: offset,
            epochs: EpochHistory::default(),
            end,
            started_without_quorum: false,
            subscription: 0,
            stopped: offset == Position::UNSET.offset,
            diverged: false,
            removed: false,
            retry_at: None,
            backoff: RETRY_BACKOFF,
            stall: Stall::None,
        }
    }

    /// Sets the leader epoch of the record before the start offset (-1 if unknown).
    pub(in crate::consumer) fn with_last_epoch(mut self, last_epoch: i32) -> Self {
        self.epochs = EpochHistory::from_position(Position { offset: self.fetch_offset, last_epoch });
        self
    }

    pub(in crate::consumer) fn position(&self) -> Position {
        Position { offset: self.fetch_offset, last_epoch: self.epochs.last() }
    }

    pub(super) fn needs_subscription(&self, broker: u32, now: Instant) -> bool {
        !self.stopped
            && !self.diverged
            && self.source == Some(broker)
            && self.subscription == 0
            && self.retry_at.is_none_or(|at| at <= now)
    }

    /// Switches from a follower to the leader. Returns whether a follower was serving the partition.
    pub(super) fn fall_back_to_leader(&mut self) -> bool {
        let was_follower = self.source != self.route.leader;
        if was_follower {
            self.leader_only = Some(self.route);
            self.source = self.route.leader;
        }
        was_follower
    }

    /// Updates the leader and the broker to read from. Returns whether either changed.
    pub(super) fn update_route(&mut self, route: PartitionRoute, source: Option<u32>) -> bool {
        let source = if self.leader_only == Some(route) { route.leader } else { source };
        if (route, source) == (self.route, self.source) {
            return false;
        }
        if source != self.source {
            self.subscription = 0;
        }
        self.route = route;
        self.source = source;
        self.retry_at = None;
        self.backoff.reset();
        self.stall = Stall::None;
        true
    }

    /// Logs the leader's reason if it has rejected the same offset as unavailable or unreadable for a while.
    pub(super) fn log_stall(&mut self, response: &FetchResponse, now: Instant) {
        let topic = &self.topic;
        let partition = self.partition;
        let offset = self.fetch_offset;
        let is_waiting = matches!(response.error(), ErrorCode::OffsetNotAvailable | ErrorCode::StorageFailed);
        if is_waiting && self.stall.record(offset, now) {
            tracing::warn!("waiting for offset {offset} of {topic}/{partition}: {}", response.message);
        }
    }

    /// Whether the leader has rejected the next offset as unavailable or unreadable for a while.
    pub(in crate::consumer) fn is_stalled(&self) -> bool {
        !self.removed && self.stall.is_lasting_at(self.fetch_offset)
    }

    pub(super) fn error(&self, code: ErrorCode, response: &FetchResponse) -> ConsumeError {
        let topic = self.topic.to_string();
        let partition = self.partition;
        let offset = self.fetch_offset;
        let reason = response.message.clone();
        match code {
            ErrorCode::OffsetOutOfRange => ConsumeError::OffsetOutOfRange {
                topic,
                partition,
                offset,
                log_start: response.log_start_offset,
                high_watermark: response.high_watermark,
            },
            ErrorCode::Damaged => ConsumeError::Damaged {
                topic,
                partition,
                damaged_from: response.damaged_from,
                damaged_to: response.damaged_to,
                reason,
            },
            ErrorCode::LogTruncated => ConsumeError::LogTruncated { topic, partition, offset, reason },
            code => {
                // The broker identifies the topic by its id if the client may no longer describe it.
                let id = uuid::Uuid::from_slice(&self.topic_id).unwrap_or_default();
                let reason = reason.replace(&format!("\"{id}\""), &format!("{topic:?}"));
                ConsumeError::Rejected { topic, partition, code, reason }
            }
        }
    }
}
