//! Conditional appends on the partition's leader.

use crate::{Access, AdmissionError, Broker, Context, with_timeout};
use bytes::Bytes;
use cairn_base::{
    ids::{Offset, TopicPartition},
    levels::Feature,
};
use cairn_replication::{Acks, ProduceError, ProduceRequest, Produced};
use std::time::Duration;
use tokio::sync::oneshot;

/// How long a request waits for a new cluster to raise its feature level.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(5);

impl Broker {
    /// Whether every broker that may lead a partition checks conditions.
    pub async fn allows_conditional_appends(&self) -> bool {
        let feature = Feature::ConditionalAppends;
        let mut images = self.metadata().watch();
        if self.level_limit().allows(feature) {
            let _ = with_timeout(LEVEL_TIMEOUT, images.wait_for(|image| image.feature_level.allows(feature)))
                .await;
        }
        images.borrow().feature_level.allows(feature)
    }

    /// Appends a batch with `acks=all` if its first record gets the offset `expected`. The caller has checked the permission.
    /// Dropping the future does not withdraw the batch.
    ///
    /// # Errors
    /// Admission control rejected the call; nothing was appended.
    pub async fn produce_at(
        &self,
        context: &Context,
        partition: TopicPartition,
        expected: Offset,
        batch: Bytes,
    ) -> Result<Result<Produced, ProduceError>, AdmissionError> {
        self.admission().admit(context, Access::Authenticated)?;
        let batch = self.admission().request_memory(batch.len()).await?.attach(batch);
        let request = ProduceRequest { partition, leader_epoch: None, acks: Acks::All, batch };
        let (sender, receiver) = oneshot::channel();
        self.append(request, Some(expected), None, self.clock().now(), move |outcome| {
            drop(sender.send(outcome))
        });
        let outcome =
            receiver.await.unwrap_or_else(|_| Err(ProduceError::OutcomeUnknown("the broker stopped".into())));
        Ok(outcome.inspect_err(|error| self.record_invalid_batch(context, partition.topic, error)))
    }
}
