//! Group commit on the leader. Proposals that are queued together become one entry, with one sync on each voter. One
//! entry is in flight at a time, and the next one accumulates meanwhile.

use super::{
    codec::{
        entry::PROPOSED_HEADER_BYTES,
        messages::BATCH_BYTES,
        types::{CommandBatch, Proposed},
    },
    shared::Shared,
};
use cairn_metadata::ProposeError;
use cairn_storage::AppendError;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};
use tokio::sync::mpsc;

/// Maximum bytes of proposals queued on the leader.
const QUEUE_BYTES_MAX: usize = 64 << 20;

/// Proposals for one term.
pub(super) struct Submission {
    term: u64,
    proposed: Vec<Proposed>,
    bytes: usize,
}

/// The sending end of the commit task's queue. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Queue {
    sender: mpsc::UnboundedSender<Submission>,
    bytes: Arc<AtomicUsize>,
}

/// The receiving end of the commit task's queue.
pub(crate) struct Submissions {
    receiver: mpsc::UnboundedReceiver<Submission>,
    bytes: Arc<AtomicUsize>,
}

pub(crate) fn queue() -> (Queue, Submissions) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let bytes = Arc::new(AtomicUsize::new(0));
    (Queue { sender, bytes: Arc::clone(&bytes) }, Submissions { receiver, bytes })
}

impl Queue {
    /// Queues proposals. Returns `false`, and queues nothing, if the queue is full.
    pub(super) fn submit(&self, term: u64, proposed: Vec<Proposed>) -> bool {
        let bytes = proposed.iter().map(|proposal| proposal.command.len() + PROPOSED_HEADER_BYTES).sum();
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        if before > 0 && before + bytes > QUEUE_BYTES_MAX {
            self.bytes.fetch_sub(bytes, Ordering::Relaxed);
            return false;
        }
        self.sender.send(Submission { term, proposed, bytes }).is_ok()
    }
}

/// The commit task. It runs on every broker for the lifetime of the quorum, but has work only on the leader.
pub(crate) async fn run(shared: Arc<Shared>, mut submissions: Submissions) {
    let mut deferred = None;
    loop {
        let first = match deferred.take() {
            Some(deferred) => deferred,
            None => match submissions.receiver.recv().await {
                Some(first) => first,
                None => return,
            },
        };
        let (mut group, mut bytes) =
            (CommandBatch { term: first.term, commands: first.proposed }, first.bytes);
        while let Ok(next) = submissions.receiver.try_recv() {
            if next.term != group.term || bytes + next.bytes > BATCH_BYTES {
                deferred = Some(next);
                break;
            }
            group.commands.extend(next.proposed);
            bytes += next.bytes;
        }
        submissions.bytes.fetch_sub(bytes, Ordering::Relaxed);
        write(&shared, group, bytes).await;
    }
}

async fn write(shared: &Shared, mut group: CommandBatch, bytes: usize) {
    let _write_guard = shared.write_lock.lock().await;
    let node = shared.node();
    if node.is_single_voter {
        // No other node can change the state, so rejected commands need no entry and no sync.
        let rejections = node.machine.applied_copy().take_rejected(&mut group);
        shared.publisher.complete_proposals(rejections, 0);
        if group.commands.is_empty() {
            return;
        }
    }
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
    if let Err(error) = node.raft.client_write(group).await {
        tracing::debug!("metadata: the proposals were not committed: {error}");
    }
}
