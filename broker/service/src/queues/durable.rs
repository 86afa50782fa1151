//! What a response waits for: the write of its acknowledgements, or a proof of leadership.

use super::error::QueueError;
use crate::Queues;
use cairn_base::ids::{LeaderEpoch, TopicPartition};
use cairn_replication::FetchError;
use tokio::sync::{oneshot, watch};

/// A proof of leadership. The channel closes without a value if it fails.
pub(super) type Proof = oneshot::Receiver<()>;

/// The acknowledgements of one call, which have been applied but not yet confirmed.
#[derive(Debug)]
pub struct Durable {
    pub(super) sequence: u64,
    pub(super) durable: watch::Receiver<u64>,
    pub(super) proof: Option<Proof>,
}

impl Durable {
    /// Waits until the changes are durable.
    ///
    /// # Errors
    /// [`QueueError::OutcomeUnknown`] if the write failed. A renewal fails if this broker is no longer the leader.
    pub async fn wait(mut self) -> Result<(), QueueError> {
        if self.durable.wait_for(|durable| *durable >= self.sequence).await.is_err() {
            let cause =
                "the partition's leader changed, the queue was reset, or its coordinator is unavailable";
            return Err(QueueError::OutcomeUnknown(cause.into()));
        }
        match self.proof {
            Some(proof) => proof.await.or(Err(FetchError::NotLeader.into())),
            None => Ok(()),
        }
    }
}

impl Queues {
    /// Starts a proof. The caller holds no lock of a queue.
    pub(super) fn start_proof(&self, partition: TopicPartition, epoch: LeaderEpoch) -> Proof {
        let (sender, proof) = oneshot::channel();
        self.replicas.after_proof(partition, epoch, Box::new(move || sender.send(()).unwrap_or(())));
        proof
    }
}
