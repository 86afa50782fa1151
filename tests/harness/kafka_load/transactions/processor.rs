//! Copies one input partition to the output topic in transactions, and aborts or abandons some on purpose. After any
//! error, the processor restarts as a crashed application would: it fences its old instance and reads the stable offset.

use super::{
    READ_COMMITTED, RETRY_BACKOFF, Shared, committed_records, fetch,
    requests::{Instance, Rejection, require_ok},
};
use anyhow::{Context as _, Result};
use cairn_cli::transaction_workload::{Outcome, Output, parse_input};
use std::{collections::BTreeMap, time::Duration};

/// Limits one transaction. An instance that is connected to a paused broker restarts after this time.
const STEP_TIMEOUT: Duration = Duration::from_secs(4);
/// The pause between transactions, which bounds their rate.
const PAUSE: Duration = Duration::from_millis(80);

/// Runs one instance after another until the task is aborted.
pub(super) async fn run(shared: Shared, partition: u32) {
    loop {
        if let Err(error) = Box::pin(run_instance(&shared, partition)).await {
            match error.downcast_ref::<Rejection>() {
                Some(rejection) if !rejection.is_expected() => {
                    shared.recorder.record_failure(error.to_string())
                }
                _ => shared.recorder.record_error(error.to_string()),
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }
}

/// Returns `Ok` when the instance abandons an open transaction.
async fn run_instance(shared: &Shared, partition: u32) -> Result<()> {
    let mut instance = limited(Instance::start(shared, partition)).await?;
    let mut committed = limited(instance.stable_offset()).await?;
    let mut input = shared.leader(&shared.options.input, partition);
    loop {
        tokio::time::sleep(PAUSE).await;
        let data = fetch(&mut input, committed, READ_COMMITTED).await?;
        require_ok("Fetch", data.error_code)?;
        let mut next = committed;
        let records = committed_records(data, &mut next)?;
        let inputs: Vec<u64> =
            records.iter().filter_map(|record| parse_input(record.value.as_deref()?)).collect();
        if inputs.is_empty() {
            continue;
        }
        let number = shared.recorder.begin(&inputs);
        let written = limited(write(&mut instance, Output::all(number, &inputs), shared, next)).await;
        let is_abandoned = number % 16 == 5;
        let commits = number % 8 != 1;
        if written.is_err() || is_abandoned {
            shared.recorder.set_outcome(number, Outcome::Aborted);
            return written;
        }
        shared.recorder.set_outcome(number, if commits { Outcome::Unknown } else { Outcome::Aborted });
        let ended = limited(instance.end(commits)).await;
        match &ended {
            Ok(()) if commits => {
                shared.recorder.set_outcome(number, Outcome::Committed);
                committed = next;
            }
            // The request was sent once, so a non-retriable error must mean that nothing was committed.
            Err(error)
                if error.downcast_ref::<Rejection>().is_some_and(|rejection| !rejection.code.retriable()) =>
            {
                shared.recorder.set_outcome(number, Outcome::Aborted);
            }
            _ => {}
        }
        ended?;
    }
}

/// Writes a transaction's outputs and the input offset `next`.
async fn write(
    instance: &mut Instance,
    outputs: impl Iterator<Item = Output>,
    shared: &Shared,
    next: i64,
) -> Result<()> {
    let mut by_partition: BTreeMap<u32, Vec<String>> = BTreeMap::new();
    for output in outputs {
        by_partition.entry(output.partition(shared.options.partitions)).or_default().push(output.value());
    }
    for (partition, values) in by_partition {
        instance.produce(partition, &values).await?;
    }
    instance.commit_offset(next).await
}

async fn limited<T>(step: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::time::timeout(STEP_TIMEOUT, step).await.context("no response")?
}
