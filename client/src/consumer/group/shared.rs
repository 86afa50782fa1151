//! State shared by a group consumer and its tasks: the membership, and the messages between the heartbeat task and the
//! application.

use super::{
    commit_task::Offsets,
    membership::{AssignmentId, Membership, PartitionKey},
    read_tracker::ReadTracker,
    subscription::{Proposal, Subscription},
    watchdog::Activity,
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
    collections::{HashMap, VecDeque},
    sync::{Arc, atomic::AtomicBool},
    task::Waker,
    time::Duration,
};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// The longest wait of a heartbeat with a pattern. The coordinator matches new topics when the next one arrives.
const PATTERN_WAIT_MAX: Duration = Duration::from_secs(1);

/// The group consumer's configuration.
#[derive(Clone, Debug)]
pub(super) struct Options {
    pub(super) instance_id: Option<String>,
    pub(super) session_timeout: Duration,
    pub(super) rebalance_timeout: Duration,
    /// How long the application may take to poll again after it has received a record or an event.
    pub(super) processing_timeout: Duration,
    pub(super) auto_commit: Option<Duration>,
    pub(super) reset: OffsetReset,
    /// If set, `reset` applies only to the partitions that existed when the consumer was built, and the others start at
    /// their beginning. Holds the partition counts by topic id, once `join` has listed them.
    pub(super) existing: Option<HashMap<String, u32>>,
}

impl Options {
    /// Returns where a partition without a committed offset starts.
    pub(super) fn reset_of(&self, key: &PartitionKey) -> OffsetReset {
        let is_new = self.existing.as_ref().is_some_and(|existing| {
            let id = uuid::Uuid::from_slice(&key.topic_id).unwrap_or_default();
            existing.get(&id.to_string()).is_none_or(|count| key.partition.partition >= *count)
        });
        if is_new { OffsetReset::Earliest } else { self.reset }
    }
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
    pub(super) subscription: Subscription,
    pub(super) proposal: Option<Proposal>,
    pub(super) inbox: VecDeque<Inbound>,
    /// The final offsets of released partitions, and the epoch to confirm after committing them.
    pub(super) released: Option<(Offsets, AssignmentId)>,
    /// This member has timed out, and the application has not polled since.
    pub(super) is_evicted: bool,
    pub(super) waker: Option<Waker>,
}

impl GroupState {
    /// Adopts the proposed subscription if the coordinator has accepted a `request` that carried it.
    pub(super) fn on_accepted(&mut self, request: &GroupHeartbeatRequest) {
        if let Some(mut proposal) = self.take_proposal(request) {
            proposal.decide(Ok(()));
            self.subscription = proposal.subscription;
        }
    }

    /// Removes the proposal if `request` carried it.
    pub(super) fn take_proposal(&mut self, request: &GroupHeartbeatRequest) -> Option<Proposal> {
        self.proposal.take_if(|Proposal { subscription, .. }| {
            subscription.topics.iter().eq(&request.topics)
                && subscription.pattern.as_deref().unwrap_or_default() == request.pattern
        })
    }
}

/// State shared by the consumer and its tasks.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) coordinator: Coordinator,
    pub(super) options: Options,
    pub(super) isolation: Isolation,
    pub(super) state: Mutex<GroupState>,
    pub(super) reads: Mutex<ReadTracker>,
    pub(super) activity: Activity,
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
    pub(super) fn new(
        coordinator: Coordinator,
        options: Options,
        subscription: Subscription,
        consumer: &Consumer,
    ) -> Self {
        let state = GroupState {
            membership: Membership::new(new_member_id(), options.session_timeout),
            subscription,
            proposal: None,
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
            activity: Activity::default(),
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

    /// Ends this incarnation of the member, which rejoins at the application's next poll.
    pub(super) fn evict(&self) {
        {
            let mut state = self.state.lock();
            state.released = None;
            state.is_evicted = true;
            if let Some(proposal) = &mut state.proposal {
                proposal.reply = None;
            }
            let lost = state.membership.reset(new_member_id());
            state.inbox.push_back(Inbound::Lost(lost));
        }
        self.wake();
    }

    /// Builds the next heartbeat request.
    pub(super) fn heartbeat(&self) -> GroupHeartbeatRequest {
        let milliseconds = |duration: Duration| u32::try_from(duration.as_millis()).unwrap_or(u32::MAX);
        let state = self.state.lock();
        let (member_epoch, known_epoch) = state.membership.epochs();
        let wait = self.options.session_timeout / 3;
        let (subscription, wait) = match &state.proposal {
            // The caller of `subscribe` waits for the response.
            Some(proposal) => (&proposal.subscription, Duration::ZERO),
            None if state.subscription.pattern.is_some() => (&state.subscription, wait.min(PATTERN_WAIT_MAX)),
            None => (&state.subscription, wait),
        };
        GroupHeartbeatRequest {
            group: self.coordinator.name.clone(),
            member_id: state.membership.member_id().to_owned(),
            member_epoch,
            known_epoch,
            instance_id: self.options.instance_id.clone().unwrap_or_default(),
            session_timeout_ms: milliseconds(self.options.session_timeout),
            rebalance_timeout_ms: milliseconds(self.options.rebalance_timeout),
            topics: subscription.topics.iter().cloned().collect(),
            pattern: subscription.pattern.clone().unwrap_or_default(),
            wait_ms: milliseconds(wait),
        }
    }
}
