//! Conditional appends on the partition's leader.

use crate::{Access, AdmissionError, Context, Partitions, ServiceBug};
use bytes::Bytes;
use cairn_base::ids::{Offset, TopicPartition};
use cairn_replication::{Acks, ProduceError, ProduceRequest, Produced};
use tokio::sync::oneshot;

impl Partitions {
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
        self.base.admission.admit(context, Access::Authenticated)?;
        let batch = self.base.admission.request_memory(batch.len()).await?.attach(batch);
        let request = ProduceRequest { partition, leader_epoch: None, acks: Acks::All, batch };
        let (sender, receiver) = oneshot::channel();
        let expected = (!self.base.planted.is(ServiceBug::ConditionIgnored)).then_some(expected);
        self.append(context, request, expected, None, self.base.clock.now(), move |outcome| {
            drop(sender.send(outcome))
        });
        let outcome =
            receiver.await.unwrap_or_else(|_| Err(ProduceError::OutcomeUnknown("the broker stopped".into())));
        Ok(outcome.inspect_err(|error| self.record_invalid_batch(context, partition.topic, error)))
    }
}
