//! Writes outcomes and the offsets of their inputs in one transaction.

use super::{
    failure::Failure,
    function::Function,
    health::Health,
    window::{Inputs, Outcome},
};
use crate::records::{Rejection, output_record};
use cairn_client::{GroupConsumer, TransactionError, TransactionalProducer};
use std::{sync::Arc, time::Duration};
use tokio::{task::yield_now, time::sleep};

/// The writer yields after this many records, so that the caller can keep the sandbox's pipes moving.
const RECORDS_PER_YIELD: usize = 512;
const COMMIT_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Why a transaction is not known to have committed.
#[derive(Debug)]
pub(super) enum WriteError {
    /// A topic rejected one of the records because of its content.
    Rejected { reason: String, is_too_large: bool },
    /// The cause is transient, such as a rebalance or a change of leader.
    Aborted(Failure),
    /// The cause lies in the environment, and may last.
    Failed(Failure),
    /// The producer was fenced before it learned the result, so the transaction may have committed.
    Unknown(Failure),
}

impl From<TransactionError> for WriteError {
    fn from(error: TransactionError) -> Self {
        if let Some(Rejection { reason, is_too_large }) = Rejection::of(&error) {
            return Self::Rejected { reason, is_too_large };
        }
        match &error {
            TransactionError::Produce(cause) => Self::Failed(Failure::cannot("write a record", cause)),
            _ if error.may_have_committed() => Self::Unknown(Failure::cannot("confirm a commit", &error)),
            TransactionError::Aborted { .. } | TransactionError::Fenced { .. } => {
                Self::Aborted(Failure::cannot("commit", &error))
            }
            _ => Self::Failed(Failure::cannot("commit", &error)),
        }
    }
}

/// A function's transactional producer, which exists only while the function has work.
pub(super) struct Writer<'a> {
    function: &'a Function,
    outputs: Vec<Arc<str>>,
    dead_letters: Option<Arc<str>>,
    producer: Option<TransactionalProducer>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(function: &'a Function) -> Self {
        let spec = &function.definition.spec;
        let outputs = spec.outputs.iter().map(|topic| Arc::from(topic.as_str())).collect();
        Self { function, outputs, dead_letters: spec.dead_letters().map(Arc::from), producer: None }
    }

    /// Commits `outcomes`, which belong to the first of the `inputs`. Retries until the result is known.
    pub(super) async fn commit(
        &mut self,
        consumer: &GroupConsumer,
        inputs: &Inputs,
        outcomes: &[Outcome],
        health: &mut Health<'_>,
    ) -> Result<(), WriteError> {
        let mut producer = match self.producer.take() {
            Some(producer) => producer,
            None => health.watch(Box::pin(self.start_producer())).await?,
        };
        let mut result = health.watch(Box::pin(self.write(&mut producer, consumer, inputs, outcomes))).await;
        while let Err(TransactionError::OutcomeUnknown { reason }) = &result {
            health.report(Failure::cannot("confirm a commit", reason));
            sleep(COMMIT_RETRY_INTERVAL).await;
            result = producer.retry_commit().await;
        }
        if !matches!(result, Err(TransactionError::Fenced { .. })) {
            self.producer = Some(producer);
        }
        Ok(result?)
    }

    /// Stops the producer, after the abort of its last transaction.
    pub(super) async fn close(&mut self) {
        if let Some(producer) = self.producer.take() {
            // The transaction's timeout, or the next producer, ends a transaction whose abort is not confirmed.
            let _ = producer.close().await;
        }
    }

    async fn start_producer(&self) -> Result<TransactionalProducer, TransactionError> {
        let shared = &self.function.shared;
        let group = &self.function.group;
        let timeout = shared.options.transaction_timeout;
        let builder = shared.client.producer().delivery_timeout(timeout);
        builder
            .transactional(format!("{group}-{}", shared.options.id))
            .transaction_timeout(timeout)
            .build()
            .await
    }

    async fn write(
        &self,
        producer: &mut TransactionalProducer,
        consumer: &GroupConsumer,
        inputs: &Inputs,
        outcomes: &[Outcome],
    ) -> Result<(), TransactionError> {
        let mut transaction = producer.begin();
        let mut sent = 0_usize;
        for (input, outcome) in inputs.records().iter().zip(outcomes) {
            let outputs = outcome
                .iter()
                .flatten()
                .filter_map(|output| output_record(&self.outputs, input.timestamp_ms, output));
            let failed = outcome.as_ref().err().zip(self.dead_letters.as_ref());
            let letter = failed.map(|(failed, topic)| failed.dead_letter(topic, input, &self.function.group));
            for record in outputs.chain(letter) {
                transaction.send(record).await?;
                sent += 1;
                if sent.is_multiple_of(RECORDS_PER_YIELD) {
                    yield_now().await;
                }
            }
        }
        transaction.commit_offsets_before(consumer, &inputs.first_after(outcomes.len())).await?;
        transaction.commit().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_client::ProduceError;

    #[test]
    fn only_a_records_content_counts_as_a_rejection() {
        let is_rejection =
            |error| matches!(TransactionError::Produce(error).into(), WriteError::Rejected { .. });
        let refused = |code| ProduceError::Refused { code, reason: String::new(), retryable: false };
        assert!(is_rejection(refused("BATCH_TOO_LARGE")));
        assert!(is_rejection(ProduceError::InvalidRecord { reason: String::new() }));
        for code in ["NOT_AUTHORIZED", "UNAUTHENTICATED", "STORAGE_FULL", "CORRUPT_BATCH", "UNKNOWN"] {
            assert!(!is_rejection(refused(code)), "{code}");
        }
        assert!(!is_rejection(ProduceError::UnknownTopic { topic: String::new() }));
    }
}
