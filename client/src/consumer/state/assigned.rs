//! The fetch state of one assigned partition: its position, its source broker and whether it needs a subscription.

use crate::{
    ConsumeError,
    consumer::position::{Epochs, Position},
    retry::{Backoff, code_name},
    routing::{PartitionRoute, TopicRoute},
};
use bytes::Bytes;
use cairn_proto::v1::{ErrorCode, FetchResponse};
use std::{sync::Arc, time::Instant};

/// One assigned partition.
#[derive(Debug)]
pub(in crate::consumer) struct Assigned {
    pub(in crate::consumer) topic: Arc<str>,
    pub(super) topic_id: Bytes,
    pub(in crate::consumer) partition: u32,
    pub(super) route: PartitionRoute,
    /// The broker to read from: the leader, or an in-sync follower in the consumer's rack.
    pub(super) reader: Option<u32>,
    /// The route under which a follower rejected the fetch. Only the leader is used until the route changes.
    leader_only: Option<PartitionRoute>,
    /// The route at the time of the subscription.
    pub(super) subscribed_at: PartitionRoute,
    /// The offset after the last received record.
    pub(super) fetch_offset: i64,
    /// The leader epochs of the records received before `fetch_offset`.
    pub(super) epochs: Epochs,
    pub(in crate::consumer) high_watermark: i64,
    /// The current subscription id, or 0 for none.
    pub(super) subscription: u32,
    pub(super) paused: bool,
    /// An error was returned or is queued. The application must seek to continue.
    pub(super) stopped: bool,
    /// The log was truncated below the position, and the lookup of the divergence point is in progress.
    pub(super) parting: bool,
    /// The partition is no longer assigned, and its index can be reused.
    pub(in crate::consumer) removed: bool,
    pub(super) retry_at: Option<Instant>,
    pub(super) backoff: Backoff,
}

impl Assigned {
    pub(in crate::consumer) fn new(
        route: &TopicRoute,
        partition: u32,
        offset: i64,
        high_watermark: i64,
    ) -> Self {
        let known = route.partition(partition).unwrap_or(PartitionRoute::UNKNOWN);
        Self {
            topic: Arc::clone(&route.name),
            topic_id: route.topic_id.clone(),
            partition,
            route: known,
            reader: known.leader,
            leader_only: None,
            subscribed_at: PartitionRoute::UNKNOWN,
            fetch_offset: offset,
            epochs: Epochs::default(),
            high_watermark,
            subscription: 0,
            paused: false,
            stopped: offset == Position::NOWHERE.offset,
            parting: false,
            removed: false,
            retry_at: None,
            backoff: Backoff::retrying(),
        }
    }

    /// Sets the leader epoch of the record before the start offset (-1 if unknown).
    pub(in crate::consumer) fn behind(mut self, last_epoch: i32) -> Self {
        self.epochs = Epochs::behind(Position { offset: self.fetch_offset, last_epoch });
        self
    }

    pub(in crate::consumer) fn position(&self) -> Position {
        Position { offset: self.fetch_offset, last_epoch: self.epochs.last() }
    }

    pub(super) fn wants(&self, broker: u32, now: Instant) -> bool {
        !self.paused
            && !self.stopped
            && !self.parting
            && self.reader == Some(broker)
            && self.subscription == 0
            && self.retry_at.is_none_or(|at| at <= now)
    }

    /// Switches from a follower to the leader. Returns whether a follower was serving the partition.
    pub(super) fn leave_follower(&mut self) -> bool {
        let followed = self.reader != self.route.leader;
        if followed {
            self.leader_only = Some(self.route);
            self.reader = self.route.leader;
        }
        followed
    }

    /// Updates the leader and the broker to read from. Returns whether either changed.
    pub(super) fn moved(&mut self, route: PartitionRoute, reader: Option<u32>) -> bool {
        let reader = if self.leader_only == Some(route) { route.leader } else { reader };
        if (route, reader) == (self.route, self.reader) {
            return false;
        }
        if reader != self.reader {
            self.subscription = 0;
        }
        (self.route, self.reader) = (route, reader);
        self.retry_at = None;
        self.backoff.reset();
        true
    }

    pub(super) fn error(&self, code: ErrorCode, response: &FetchResponse) -> ConsumeError {
        let (topic, partition, offset) = (self.topic.to_string(), self.partition, self.fetch_offset);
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
            code => ConsumeError::Refused { topic, partition, code: code_name(code), reason },
        }
    }
}
