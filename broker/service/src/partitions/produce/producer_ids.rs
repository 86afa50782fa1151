//! Issues ids to idempotent producers from blocks allocated through the metadata log. No id is issued twice.

use crate::{Access, AdmissionError, Context, Partitions};
use cairn_base::ids::{LogId, ProducerId};
use cairn_metadata::{ClusterState, Command, Outcome, ProposeError};
use std::{
    ops::Range,
    sync::atomic::{AtomicI64, Ordering},
    time::Duration,
};
use tokio::sync::Mutex;

/// The number of ids that one metadata command allocates.
const BLOCK: u32 = 1000;
/// How often an allocation checks the contact with the quorum.
const CONTACT_POLL: Duration = Duration::from_millis(100);
/// The highest producer epoch. After it, the producer receives a new id.
const PRODUCER_EPOCH_MAX: i16 = i16::MAX - 1;

/// The unused ids of the current block.
#[derive(Debug, Default)]
pub(crate) struct ProducerIds {
    block: Mutex<Block>,
    /// The end of the blocks allocated to this broker. The published image may briefly lag behind it.
    issued_below: AtomicI64,
}

#[derive(Debug, Default)]
struct Block {
    ids: Range<i64>,
    /// The image's `next_log`, which rises with every new topic, when `ids` was last compared with the topics.
    checked_at: LogId,
}

impl Block {
    /// Whether a topic would take a new producer from this block for one that wrote to its predecessor. Such a producer is safe,
    /// but its first batches get the weaker of the two sequence checks.
    fn predates_a_topic(&mut self, image: &ClusterState) -> bool {
        if self.checked_at == image.next_log {
            return false;
        }
        let predates =
            image.topics.values().any(|topic| topic.earlier_producers_below.get() > self.ids.start);
        if !predates {
            self.checked_at = image.next_log;
        }
        predates
    }
}

/// A producer's id and epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdentity {
    /// The producer id, which is unique in the cluster.
    pub producer: ProducerId,
    /// Incremented each time the producer initializes with its id, which fences its earlier in-flight batches.
    pub epoch: i16,
}

/// Why a producer could not be initialized.
#[derive(Clone, Debug, thiserror::Error)]
pub enum InitProducerError {
    /// Admission control rejected the call.
    #[error(transparent)]
    Rejected(#[from] AdmissionError),
    /// The cluster never issued this id and epoch.
    #[error(
        "producer id {producer} with epoch {epoch} was never issued: send -1 and -1 for a new one, or an id below {known_below} \
         with an epoch of 0 to {PRODUCER_EPOCH_MAX}"
    )]
    NeverIssued {
        /// The producer id in the request.
        producer: i64,
        /// The producer epoch in the request.
        epoch: i32,
        /// The exclusive upper bound of the allocated ids.
        known_below: i64,
    },
    /// The metadata did not allocate a block.
    #[error("cannot allocate a block of producer ids: {0}")]
    Propose(#[from] ProposeError),
    /// The deadline passed. Ids may have been used up; that is harmless.
    #[error("timed out allocating a block of producer ids: retry")]
    TimedOut,
}

impl InitProducerError {
    /// Whether the same request may succeed later.
    pub fn retryable(&self) -> bool {
        match self {
            Self::Rejected(rejection) => rejection.retryable(),
            Self::NeverIssued { .. } => false,
            Self::Propose(error) => error.retryable(),
            Self::TimedOut => true,
        }
    }
}

impl Partitions {
    /// Returns a new producer id if `producer` and `epoch` are both -1, otherwise the next epoch of the given id.
    ///
    /// # Errors
    /// See [`InitProducerError`].
    pub async fn init_producer_id(
        &self,
        context: &Context,
        producer: i64,
        epoch: i32,
    ) -> Result<ProducerIdentity, InitProducerError> {
        let timeout = self.base.admission.admit(context, Access::ProducerId)?;
        if (producer, epoch) != (-1, -1) {
            let issued_below = self.producer_ids.issued_below.load(Ordering::Acquire);
            let known_below = self.base.image().next_producer.get().max(issued_below);
            let valid_epoch =
                i16::try_from(epoch).ok().filter(|epoch| (0..=PRODUCER_EPOCH_MAX).contains(epoch));
            let Some(valid_epoch) = valid_epoch.filter(|_| (0..known_below).contains(&producer)) else {
                return Err(InitProducerError::NeverIssued { producer, epoch, known_below });
            };
            if valid_epoch < PRODUCER_EPOCH_MAX {
                return Ok(ProducerIdentity { producer: ProducerId(producer), epoch: valid_epoch + 1 });
            }
        }
        let fresh = self
            .base
            .with_timeout(timeout, self.next_producer_id())
            .await
            .ok_or(InitProducerError::TimedOut)?;
        Ok(ProducerIdentity { producer: fresh?, epoch: 0 })
    }

    /// Returns once this broker has no contact with the quorum. A producer then gets its id sooner from another broker.
    async fn quorum_contact_lost(&self) {
        while !self.base.is_metadata_stale() {
            self.base.sleep(CONTACT_POLL).await;
        }
    }

    pub(crate) async fn next_producer_id(&self) -> Result<ProducerId, ProposeError> {
        let mut block = self.producer_ids.block.lock().await;
        let is_outdated = block.predates_a_topic(&self.base.image()) && !self.base.is_metadata_stale();
        if !is_outdated && let Some(id) = block.ids.next() {
            return Ok(ProducerId(id));
        }
        // Without contact, nothing is proposed.
        let allocate = async { self.base.host.propose(Command::AllocateProducerIds { count: BLOCK }).await };
        let allocated = tokio::select! {
            biased;
            () = self.quorum_contact_lost() => return Err(ProposeError::NoLeader),
            allocated = allocate => allocated?,
        };
        let Outcome::ProducerIds { first, count } = allocated.outcome else {
            unreachable!("the metadata answers an allocation with ids");
        };
        let first = first.get();
        // Ids that are unused at a restart are skipped, never reissued.
        block.ids = first + 1..first + i64::from(count);
        self.producer_ids.issued_below.fetch_max(block.ids.end, Ordering::AcqRel);
        Ok(ProducerId(first))
    }
}
