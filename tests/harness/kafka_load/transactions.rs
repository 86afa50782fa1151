//! The Kafka clients of the CLI's transactional workload: one processor per input partition, and a read_committed reader
//! of the output. Processors of even partitions use version 1 of the transaction protocol, and the others version 2.

mod processor;
mod requests;

use super::{
    FINISH_TIMEOUT,
    consume::{DECOMPRESS_LIMIT, READ_COMMITTED, fetch},
    leader::Leader,
};
use anyhow::{Context as _, Result, bail};
use cairn_cli::transaction_workload::{TransactionOptions, TransactionRecorder};
use cairn_proto::{
    kafka::fetch::PartitionData,
    record::{Batch, Record},
};
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::task::JoinSet;

const READER: &str = "Kafka";
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// What all clients share.
#[derive(Clone, Debug)]
struct Shared {
    addresses: Arc<[String]>,
    options: TransactionOptions,
    recorder: TransactionRecorder,
    /// The offsets that the reader reads to, indexed by partition.
    final_ends: Arc<OnceLock<Vec<i64>>>,
}

impl Shared {
    fn leader(&self, topic: &Arc<str>, partition: u32) -> Leader {
        Leader::of(Arc::clone(&self.addresses), Arc::clone(topic), partition)
    }
}

/// The running clients. Dropping this aborts their tasks.
#[derive(Debug)]
pub struct KafkaTransactions {
    shared: Shared,
    _processors: JoinSet<()>,
    readers: JoinSet<Result<()>>,
}

impl KafkaTransactions {
    /// Starts the clients of a workload that has no members of its own.
    pub fn start(
        addresses: Vec<String>,
        options: &TransactionOptions,
        recorder: &TransactionRecorder,
    ) -> Self {
        let options = options.clone();
        let recorder = recorder.clone();
        let shared = Shared { addresses: addresses.into(), options, recorder, final_ends: Arc::default() };
        let mut processors = JoinSet::new();
        let mut readers = JoinSet::new();
        for partition in 0..shared.options.partitions {
            processors.spawn(processor::run(shared.clone(), partition));
            readers.spawn(read(shared.clone(), partition));
        }
        Self { shared, _processors: processors, readers }
    }

    /// Waits until the reader has reached `ends`, which the finished workload returned.
    ///
    /// # Errors
    /// The reader received a non-retriable error or timed out.
    pub async fn finish(mut self, ends: Vec<i64>) -> Result<()> {
        self.shared.final_ends.get_or_init(|| ends);
        let stalled = "the Kafka reader stalled";
        while let Some(ended) =
            tokio::time::timeout(FINISH_TIMEOUT, self.readers.join_next()).await.context(stalled)?
        {
            ended??;
        }
        self.shared.recorder.complete_reading(READER);
        Ok(())
    }
}

/// Records one partition of the output until it reaches the final offset.
async fn read(shared: Shared, partition: u32) -> Result<()> {
    let mut leader = shared.leader(&shared.options.output, partition);
    let mut offset = 0;
    let index = usize::try_from(partition)?;
    while shared.final_ends.get().and_then(|ends| ends.get(index)).is_none_or(|end| offset < *end) {
        match fetch(&mut leader, offset, READ_COMMITTED).await {
            Ok(data) if data.error_code.is_none() => {
                for record in committed_records(data, &mut offset)? {
                    shared.recorder.record_read(READER, partition, record.offset, record.value.as_deref());
                }
            }
            Ok(data) if !data.error_code.retriable() => {
                bail!("partition {partition}: the Kafka reader at {offset} received an error: {data:?}")
            }
            Ok(_) | Err(_) => {
                leader.disconnect();
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
        }
    }
    Ok(())
}

/// Returns the visible records from `offset` on, and moves `offset` past the response. This does not share the Rust
/// client's filter, so that the two check each other.
fn committed_records(data: PartitionData, offset: &mut i64) -> Result<Vec<Record>> {
    let mut aborted = data.aborted_transactions.unwrap_or_default();
    let mut bytes = data.records.unwrap_or_default();
    let mut visible = Vec::new();
    while let Some(batch) = Batch::split_first(&mut bytes)? {
        batch.check_crc()?;
        let header = batch.header();
        let covering = aborted.iter().position(|entry| {
            entry.producer_id == header.producer_id && entry.first_offset <= header.base_offset
        });
        match (batch.marker(), covering) {
            (Some(marker), Some(index)) if !marker.commits => _ = aborted.swap_remove(index),
            (Some(_), _) | (None, Some(_)) => {}
            (None, None) => {
                let records: Vec<Record> = batch.records(DECOMPRESS_LIMIT)?.collect::<Result<_, _>>()?;
                visible.extend(records.into_iter().filter(|record| record.offset >= *offset));
            }
        }
        *offset = header.next_offset();
    }
    Ok(visible)
}
