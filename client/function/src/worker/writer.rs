//! Writes outcomes and the offsets of their inputs in one transaction. Each offset carries its partition's [`History`].

use super::{
    EventKind,
    failure::Failure,
    function::{Function, now_ms},
    health::Health,
    history::{Ends, History, topic_key},
    window::{Inputs, Outcome},
};
use crate::{
    output_schemas::OutputSchemas,
    records::{Rejection, output_record},
};
use cairn_client::{
    Admin, Delivered, Delivery, GroupConsumer, GroupPartition, TransactionError, TransactionalProducer,
};
use futures_util::FutureExt as _;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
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
    schemas: OutputSchemas,
    producer: Option<TransactionalProducer>,
    /// The committed history of each input partition that was assigned.
    histories: BTreeMap<u32, History>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(function: &'a Function) -> Self {
        let spec = &function.definition.spec;
        let outputs = spec.outputs.iter().map(|topic| Arc::from(topic.as_str())).collect();
        Self {
            function,
            outputs,
            dead_letters: spec.dead_letters().map(Arc::from),
            schemas: OutputSchemas::new(function.shared.client.schemas(), spec),
            producer: None,
            histories: BTreeMap::new(),
        }
    }

    /// Reads the histories of new partitions. The consumer assigns a partition only once its offset is stable.
    pub(super) async fn on_assigned(&mut self, partitions: &[GroupPartition]) -> Result<(), Failure> {
        let offsets = self.function.stored_offsets().await?;
        for GroupPartition { partition, .. } in partitions {
            let stored = offsets.iter().find(|entry| entry.partition == *partition);
            self.histories.insert(*partition, History::decode(stored.map_or("", |entry| &entry.metadata)));
        }
        Ok(())
    }

    /// Commits `outcomes`, which belong to the first of the `inputs`. Retries until the result is known.
    pub(super) async fn commit(
        &mut self,
        consumer: &GroupConsumer,
        inputs: &Inputs,
        outcomes: &[Outcome],
        health: &mut Health<'_>,
    ) -> Result<(), WriteError> {
        let function = self.function;
        let warn = |message| function.report(EventKind::Warning, message);
        let registered = self.schemas.register(outcomes.iter().flatten().flatten(), warn).await;
        registered.map_err(|error| WriteError::Failed(Failure::cannot("use the schema registry", &error)))?;
        let mut producer = match self.producer.take() {
            Some(producer) => producer,
            None => health.watch(Box::pin(self.start_producer())).await?,
        };
        let mut changed = BTreeMap::new();
        let write = self.write(&mut producer, consumer, inputs, outcomes, &mut changed);
        let mut result = health.watch(Box::pin(write)).await;
        while let Err(TransactionError::OutcomeUnknown { reason }) = &result {
            health.report(Failure::cannot("confirm a commit", reason));
            sleep(COMMIT_RETRY_INTERVAL).await;
            result = producer.retry_commit().await;
        }
        if !matches!(result, Err(TransactionError::Fenced { .. })) {
            self.producer = Some(producer);
        }
        result?;
        self.histories.extend(changed);
        Ok(())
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

    /// Puts the histories that the transaction changes into `changed`.
    async fn write(
        &self,
        producer: &mut TransactionalProducer,
        consumer: &GroupConsumer,
        inputs: &Inputs,
        outcomes: &[Outcome],
        changed: &mut BTreeMap<u32, History>,
    ) -> Result<(), TransactionError> {
        let mut transaction = producer.begin();
        let mut sent = 0_usize;
        // The first input offset with an output, and the deliveries, of each input partition.
        let mut spans: BTreeMap<u32, (i64, Vec<Delivery>)> = BTreeMap::new();
        for (input, outcome) in inputs.records().iter().zip(outcomes) {
            let outputs = outcome
                .iter()
                .flatten()
                .filter_map(|output| output_record(&self.outputs, input.timestamp_ms, output));
            let failed = outcome.as_ref().err().zip(self.dead_letters.as_ref());
            let letter = failed.map(|(failed, topic)| failed.dead_letter(topic, input, &self.function.group));
            for record in outputs.chain(letter) {
                let delivery = transaction.send_with_delivery(record).await?;
                let (_, deliveries) = spans.entry(input.partition).or_insert((input.offset, Vec::new()));
                deliveries.pop_if(|last| last.shares_batch_with(&delivery));
                deliveries.push(delivery);
                sent += 1;
                if sent.is_multiple_of(RECORDS_PER_YIELD) {
                    yield_now().await;
                }
            }
        }
        transaction.flush().await?;
        let admin = self.function.shared.client.admin();
        let cluster = admin.routed_cluster_id().unwrap_or_default();
        let committed = |partition: u32| self.histories.get(&partition).cloned().unwrap_or_default();
        let mut encoded = BTreeMap::new();
        for (partition, (from, deliveries)) in spans {
            let mut history = committed(partition);
            history.add(from, now_ms(), ends_of(&admin, deliveries).await?);
            encoded.insert(partition, history.encode(&cluster));
            changed.insert(partition, history);
        }
        let metadata = |_: &str, partition: u32| {
            encoded.get(&partition).cloned().unwrap_or_else(|| committed(partition).encode(&cluster))
        };
        // `inputs` holds every uncommitted record, also after a topic has rejected an earlier transaction.
        consumer.skip_rewind();
        transaction
            .commit_offsets_with_metadata(consumer, &inputs.first_after(outcomes.len()), metadata)
            .await?;
        transaction.commit().await
    }
}

/// Returns where these outputs end. A flush must have succeeded since they were sent.
async fn ends_of(admin: &Admin, deliveries: Vec<Delivery>) -> Result<Ends, TransactionError> {
    let mut by_name: BTreeMap<Arc<str>, BTreeMap<u32, i64>> = BTreeMap::new();
    for delivery in deliveries {
        if let Some(Ok(Delivered { topic, partition, offset, .. })) = delivery.now_or_never() {
            by_name.entry(topic).or_default().insert(partition, offset + 1);
        }
    }
    let mut ends = Ends::new();
    for (topic, partitions) in by_name {
        // The producer has just used the route, so this sends no request. A topic without an id was deleted.
        let id = Box::pin(admin.routed_topic_id(&topic)).await;
        let id = id.map_err(|error| TransactionError::Aborted { reason: error.to_string() })?;
        ends.extend(id.map(|id| (topic_key(&id).to_owned(), partitions)));
    }
    Ok(ends)
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_client::{ErrorCode, ProduceError};

    #[test]
    fn only_a_records_content_counts_as_a_rejection() {
        let is_rejection =
            |error| matches!(TransactionError::Produce(error).into(), WriteError::Rejected { .. });
        let rejected = |code| ProduceError::Rejected { code, reason: String::new(), retryable: false };
        assert!(is_rejection(rejected(ErrorCode::BatchTooLarge)));
        assert!(is_rejection(ProduceError::InvalidRecord { reason: String::new() }));
        for code in [
            ErrorCode::NotAuthorized,
            ErrorCode::Unauthenticated,
            ErrorCode::StorageFull,
            ErrorCode::CorruptBatch,
            ErrorCode::Unknown,
        ] {
            assert!(!is_rejection(rejected(code)), "{code}");
        }
        assert!(!is_rejection(ProduceError::UnknownTopic { topic: String::new() }));
    }
}
