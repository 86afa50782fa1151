//! One member of the group. It copies batches of inputs to the output topic in transactions, and aborts or drops some on
//! purpose. All members except the first repeatedly leave and restart, so that partitions move during transactions.

use super::{Outcome, Output, POLL_INTERVAL, Shared, parse_input};
use crate::stopwatch::Stopwatch;
use cairn_client::{Error, GroupConsumer, GroupEvent, Record, TransactionError, TransactionalProducer};
use std::{sync::Arc, time::Duration};

const BATCH_RECORDS: usize = 200;
/// How long a batch waits for more records.
const BATCH_WAIT: Duration = Duration::from_millis(30);
const SESSION_TIMEOUT: Duration = Duration::from_secs(6);
const REJOIN_INTERVAL: Duration = Duration::from_secs(3);
const RESTART_DELAY: Duration = Duration::from_millis(300);

/// How a member intends to end a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Plan {
    Commit,
    /// Abort after all records and offsets are in their logs.
    Abort,
    /// Drop the transaction while its records are in flight.
    Drop,
}

impl Plan {
    fn of(transaction: usize) -> Self {
        match transaction % 8 {
            1 => Self::Abort,
            5 => Self::Drop,
            _ => Self::Commit,
        }
    }
}

/// Runs one instance after another until the workload stops.
pub(super) async fn run(shared: Shared, number: u32) {
    while !shared.is_stopped() {
        let Err(error) = Box::pin(run_instance(&shared, number)).await else { continue };
        // A delayed InitProducer request of this member can fence it.
        if error.retryable() || matches!(error, Error::Transaction(TransactionError::Fenced { .. })) {
            shared.recorder.record_error(error.to_string());
        } else {
            shared.recorder.record_failure(error.to_string());
        }
        tokio::time::sleep(RESTART_DELAY).await;
    }
}

async fn run_instance(shared: &Shared, number: u32) -> Result<(), Error> {
    let name = &*shared.options.input;
    let producer = shared.client.producer().transactional(format!("{name}-{number}"));
    let producer = producer.transaction_timeout(shared.options.transaction_timeout).build().await?;
    let consumer = shared.client.consumer().group(name).topics([name]).session_timeout(SESSION_TIMEOUT);
    let mut member = Member { shared, producer, consumer: consumer.manual_commit().build().await? };
    let age = Stopwatch::start();
    while !shared.is_stopped() && (number == 0 || age.elapsed() < REJOIN_INTERVAL) {
        let inputs = member.next_batch().await?;
        if !inputs.is_empty() && !member.process(&inputs).await? {
            member.consumer.rewind().await?;
        }
    }
    member.producer.close().await?;
    Ok(member.consumer.close().await?)
}

struct Member<'a> {
    shared: &'a Shared,
    producer: TransactionalProducer,
    consumer: GroupConsumer,
}

impl Member<'_> {
    /// Returns the inputs of the next transaction, which may be none.
    async fn next_batch(&mut self) -> Result<Vec<u64>, Error> {
        let mut inputs = Vec::new();
        let age = Stopwatch::start();
        while inputs.len() < BATCH_RECORDS {
            let wait =
                if inputs.is_empty() { POLL_INTERVAL } else { BATCH_WAIT.saturating_sub(age.elapsed()) };
            let Ok(event) = tokio::time::timeout(wait, self.consumer.next_event()).await else { break };
            match event.ok_or(TransactionError::Closed)?? {
                GroupEvent::Record(record) => inputs.extend(record.value.as_deref().and_then(parse_input)),
                // Half of the time, keep reading through a revocation. `commit_offsets` must then abort.
                GroupEvent::Revoked(_) if rand::random() => break,
                GroupEvent::Revoked(_) | GroupEvent::Assigned(_) | GroupEvent::Lost(_) => {}
            }
        }
        Ok(inputs)
    }

    /// Runs one transaction and records its outcome. Returns whether it committed.
    async fn process(&mut self, inputs: &[u64]) -> Result<bool, TransactionError> {
        let recorder = &self.shared.recorder;
        let number = recorder.begin(inputs);
        let mut result = self.transact(number, inputs).await;
        while let Err(error @ TransactionError::OutcomeUnknown { .. }) = &result {
            recorder.record_error(error.to_string());
            tokio::time::sleep(RESTART_DELAY).await;
            result = self.producer.retry_commit().await.map(|()| true);
        }
        let outcome = match &result {
            Ok(true) => Outcome::Committed,
            Err(error) if error.may_have_committed() => Outcome::Unknown,
            Ok(false) | Err(_) => Outcome::Aborted,
        };
        recorder.set_outcome(number, outcome);
        match result {
            Err(error) if error.retryable() => {
                recorder.record_error(error.to_string());
                Ok(false)
            }
            result => result,
        }
    }

    async fn transact(&mut self, number: usize, inputs: &[u64]) -> Result<bool, TransactionError> {
        let options = &self.shared.options;
        let mut transaction = self.producer.begin();
        for output in Output::all(number, inputs) {
            let record =
                Record::to(Arc::clone(&options.output)).partition(output.partition(options.partitions));
            transaction.send(record.value(output.value())).await?;
        }
        let plan = Plan::of(number);
        if plan == Plan::Drop {
            tokio::task::yield_now().await;
            return Ok(false);
        }
        transaction.commit_offsets(&self.consumer).await?;
        transaction.flush().await?;
        if plan == Plan::Abort {
            return transaction.abort().await.map(|()| false);
        }
        self.shared.recorder.set_outcome(number, Outcome::Unknown);
        transaction.commit().await.map(|()| true)
    }
}
