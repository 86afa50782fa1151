//! State shared by a group consumer and its tasks: the membership, and the messages between the heartbeat task and the
//! application.

use super::{
    commit_task::Offsets,
    membership::{AssignmentId, Membership, PartitionKey},
    read_tracker::ReadTracker,
};
use crate::{
    GroupError, Isolation, OffsetReset, OutOfRange,
    client_core::{Core, Handle},
    consumer::{Consumer, state::AssignedPartition},
    coordinator::Coordinator,
};
use cairn_proto::v1::GroupHeartbeatRequest;
use parking_lot::Mutex;
use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Arc, atomic::AtomicBool},
    task::Waker,
    time::Duration,
};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// The group consumer's configuration.
#[derive(Clone, Debug)]
pub(super) struct Options {
    pub(super) topics: BTreeSet<String>,
    pub(super) instance_id: Option<String>,
    pub(super) session_timeout: Duration,
    pub(super) rebalance_timeout: Duration,
    /// How long the application may take to poll again after it has received a record or an event.
    pub(super) processing_timeout: Duration,
    pub(super) auto_commit: Option<Duration>,
    pub(super) reset: OffsetReset,
}

impl OffsetReset {
    pub(super) fn out_of_range_policy(self) -> OutOfRange {
        match self {
            Self::Earliest => OutOfRange::Earliest,
            Self::Latest => OutOfRange::Latest,
            Self::None => OutOfRange::Error,
        }
    }
}

/// A newly assigned partition whose start position is resolved.
#[derive(Debug)]
pub(super) struct ResolvedPartition {
    pub(super) key: PartitionKey,
    pub(super) assignment: AssignmentId,
    pub(super) assigned: AssignedPartition,
    /// The start position is the group's committed offset.
    pub(super) is_committed: bool,
    /// There is no committed offset, and the reset policy is to fail.
    pub(super) needs_seek: bool,
}

/// An event from the member's tasks, applied at the application's next poll.
#[derive(Debug)]
pub(super) enum Inbound {
    Assigned(Vec<ResolvedPartition>),
    Revoked(Vec<PartitionKey>, AssignmentId),
    Lost(Vec<PartitionKey>),
    Failed(GroupError),
}

#[derive(Debug)]
pub(super) struct GroupState {
    pub(super) membership: Membership,
    pub(super) inbox: VecDeque<Inbound>,
    /// The final offsets of released partitions, and the epoch to confirm after committing them.
    pub(super) released: Option<(Offsets, AssignmentId)>,
    /// The group removed this member, and the application has not polled since.
    pub(super) is_evicted: bool,
    pub(super) waker: Option<Waker>,
}

/// State shared by the consumer and its tasks.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) coordinator: Coordinator,
    pub(super) options: Options,
    pub(super) isolation: Isolation,
    pub(super) state: Mutex<GroupState>,
    pub(super) reads: Mutex<ReadTracker>,
    /// Wakes the heartbeat task when it has an update for the coordinator.
    pub(super) changed: Notify,
    /// Notified when the leave request has completed or failed.
    pub(super) left: Notify,
    pub(super) commit_is_due: AtomicBool,
    pub(super) stop: CancellationToken,
    /// Set when the consumer is dropped. Dropping the last handle stops the client's tasks, so this one keeps them
    /// running until the member has left the group.
    pub(super) client: Mutex<Option<Arc<Handle>>>,
}

pub(super) fn new_member_id() -> String {
    uuid::Uuid::new_v4().to_string()
}

impl Shared {
    pub(super) fn new(coordinator: Coordinator, options: Options, consumer: &Consumer) -> Self {
        let state = GroupState {
            membership: Membership::new(new_member_id(), options.session_timeout),
            inbox: VecDeque::new(),
            released: None,
            is_evicted: false,
            waker: None,
        };
        Self {
            coordinator,
            options,
            isolation: consumer.shared.state.lock().isolation,
            state: Mutex::new(state),
            reads: Mutex::default(),
            changed: Notify::new(),
            left: Notify::new(),
            commit_is_due: AtomicBool::new(false),
            stop: consumer.shared.stop.child_token(),
            client: Mutex::new(None),
        }
    }

    pub(super) fn core(&self) -> &Arc<Core> {
        &self.coordinator.core
    }

    pub(super) fn push(&self, inbound: Inbound) {
        self.state.lock().inbox.push_back(inbound);
        self.wake();
    }

    pub(super) fn wake(&self) {
        let waker = self.state.lock().waker.take();
        waker.into_iter().for_each(Waker::wake);
    }

    /// Builds the next heartbeat request.
    pub(super) fn heartbeat(&self) -> GroupHeartbeatRequest {
        let milliseconds = |duration: Duration| u32::try_from(duration.as_millis()).unwrap_or(u32::MAX);
        let state = self.state.lock();
        let (member_epoch, known_epoch) = state.membership.epochs();
        GroupHeartbeatRequest {
            group: self.coordinator.name.clone(),
            member_id: state.membership.member_id().to_owned(),
            member_epoch,
            known_epoch,
            instance_id: self.options.instance_id.clone().unwrap_or_default(),
            session_timeout_ms: milliseconds(self.options.session_timeout),
            rebalance_timeout_ms: milliseconds(self.options.rebalance_timeout),
            topics: self.options.topics.iter().cloned().collect(),
            wait_ms: milliseconds(self.options.session_timeout / 3),
        }
    }
}
