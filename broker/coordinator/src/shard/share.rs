//! The share groups of a shard: their writes, their tokens, and the rule that a name has one type of group at a time.

use super::{AfterWrite, ResponseReceiver, Shard, ShardContext, ShardState};
use crate::{
    CoordinatorError,
    share::{ShareError, ShareWrite, Token},
};
use cairn_base::ids::LeaderEpoch;
use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};
use tokio::sync::oneshot;

/// Issues tokens that never repeat, even after a group's records were deleted. A token is the shard's leader epoch and a
/// count of the process's tokens. Only one process leads in an epoch, though it may load the shard several times.
pub(crate) struct Tokens {
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) issued: Arc<AtomicU32>,
}

impl Tokens {
    pub(crate) fn next(&self) -> Token {
        // A record stores 0 for no token.
        let high = u64::from(self.leader_epoch.get().cast_unsigned()) + 1;
        Token((high << u32::BITS) | u64::from(self.issued.fetch_add(1, Ordering::Relaxed)))
    }
}

impl Shard {
    /// Submits writes of share groups. Returns one receiver per write. The caller holds the lock.
    pub(crate) fn write_shares(
        self: &Arc<Self>,
        context: &ShardContext,
        writes: Vec<ShareWrite>,
    ) -> Vec<ResponseReceiver<()>> {
        let submit = |write: ShareWrite| {
            let (responder, receiver) = oneshot::channel();
            self.write(context, &write.encode(), AfterWrite::Share { write, responder });
            receiver
        };
        writes.into_iter().map(submit).collect()
    }
}

impl ShardState {
    /// Whether the name belongs to a consumer group, or will once a commit in flight is durable.
    pub(crate) fn is_consumer_group(&self, group: &str) -> bool {
        self.groups.contains(group) || self.commits_in_flight.contains_key(group)
    }

    /// Fails if the name belongs to a share group.
    pub(crate) fn check_not_share_group(&self, group: &str) -> Result<(), CoordinatorError> {
        if self.shares.contains(group) { Err(ShareError::IsShareGroup.into()) } else { Ok(()) }
    }
}
