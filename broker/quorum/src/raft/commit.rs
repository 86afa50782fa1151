//! Group commit on the leader. Proposals that are queued together become one entry, with one sync on each voter. One
//! entry is in flight at a time, and the next one accumulates meanwhile.

use super::{codec::types::CommandBatch, commit_queue::Submissions, shared::Shared};
use cairn_metadata::ProposeError;
use cairn_storage::AppendError;
use std::sync::Arc;

/// The commit task. It runs on every broker for the lifetime of the quorum, but has work only on the leader.
pub(crate) async fn run(shared: Arc<Shared>, mut submissions: Submissions) {
    while let Some((group, bytes)) = submissions.next_group().await {
        write(&shared, group, bytes).await;
    }
}

async fn write(shared: &Shared, mut group: CommandBatch, bytes: usize) {
    let node = shared.node();
    if node.is_single_voter() {
        // No other node can change the state, so rejected commands need no entry and no sync.
        let rejections = node.machine.applied_copy().take_rejected(&mut group);
        shared.publisher.complete_proposals(rejections, 0);
        if group.commands.is_empty() {
            return;
        }
    }
    // Reserve first: once the Raft core has the entry, a full disk blocks the core instead of rejecting the proposals.
    if let Err(error) = node.log.reserve_space(bytes) {
        let rejection = match error {
            AppendError::NoSpace(error) => ProposeError::NoSpace(error.to_string()),
            AppendError::TooLarge { bytes, bytes_max } | AppendError::BeyondJournal { bytes, bytes_max } => {
                ProposeError::TooLarge { bytes, bytes_max }
            }
            AppendError::Failed(failure) => ProposeError::Failed(failure.into()),
            _ => ProposeError::Closed,
        };
        shared.publisher.proposals.lock().reject(&group.commands, &rejection);
        return;
    }
    // The proposer gets the outcome from the state machine or, after a leader change, from the new leader's first
    // entry.
    if let Err(error) = node.write(|| node.raft.client_write(group.clone())).await {
        tracing::debug!("metadata: the proposals were not committed: {error}");
    }
}
