//! The bounded queue of proposals that wait for the leader's commit task.

use super::codec::{
    entry::PROPOSED_HEADER_BYTES,
    messages::BATCH_BYTES,
    types::{CommandBatch, Proposed},
};
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};
use tokio::sync::mpsc;

/// Maximum bytes of proposals queued on the leader.
const QUEUE_BYTES_MAX: usize = 64 << 20;

/// Proposals for one term.
struct Submission {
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
    /// The submission that did not fit the previous group.
    deferred: Option<Submission>,
    bytes: Arc<AtomicUsize>,
}

pub(crate) fn queue() -> (Queue, Submissions) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let bytes = Arc::new(AtomicUsize::new(0));
    (Queue { sender, bytes: Arc::clone(&bytes) }, Submissions { receiver, deferred: None, bytes })
}

impl Queue {
    /// Queues proposals. Returns `false`, and queues nothing, if the queue is full or closed.
    pub(super) fn submit(&self, term: u64, proposed: Vec<Proposed>) -> bool {
        let bytes = proposed.iter().map(|proposal| proposal.command.len() + PROPOSED_HEADER_BYTES).sum();
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        if before > 0 && before + bytes > QUEUE_BYTES_MAX {
            self.bytes.fetch_sub(bytes, Ordering::Relaxed);
            return false;
        }
        self.sender.send(Submission { term, proposed, bytes }).is_ok()
    }

    /// Whether the commit task has ended, because the broker is stopping.
    pub(super) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }
}

impl Submissions {
    /// Waits for proposals, and returns those of one term that fit one entry, with their size in bytes. Returns `None` once the
    /// queue is closed and empty.
    pub(super) async fn next_group(&mut self) -> Option<(CommandBatch, usize)> {
        let first = match self.deferred.take() {
            Some(deferred) => deferred,
            None => self.receiver.recv().await?,
        };
        let mut group = CommandBatch { term: first.term, commands: first.proposed };
        let mut bytes = first.bytes;
        while let Ok(next) = self.receiver.try_recv() {
            if next.term != group.term || bytes + next.bytes > BATCH_BYTES {
                self.deferred = Some(next);
                break;
            }
            group.commands.extend(next.proposed);
            bytes += next.bytes;
        }
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        Some((group, bytes))
    }
}
