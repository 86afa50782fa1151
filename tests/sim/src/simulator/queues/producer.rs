//! The producers of jobs. One writes plain batches, and the other writes transactions around them.

use super::{
    Layout,
    rpc::{self, CALL_TIMEOUT},
};
use crate::simulator::{
    event::Produce,
    transactions::{Port, Request, Response},
};
use anyhow::Result;
use cairn_base::ids::TopicPartition;
use cairn_coordinator::transaction::{self, Identity};
use cairn_record::{BatchBuilder, BatchOptions};
use cairn_replication::{Acks, TransactionalWriter};
use std::{collections::BTreeMap, time::Duration};

const TRANSACTIONAL_ID: &str = "jobs";
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(3);
/// Jobs have so few keys that compaction removes some before they are finished.
const KEYS: u64 = 6;

/// Writes plain batches until the faults are over. It repeats none.
pub(super) async fn run_plain(port: Port, layout: Layout) -> Result<()> {
    while !port.history().is_ending() {
        let produce = jobs(&port, layout.any_queue(&port), BatchBuilder::new(BatchOptions::default()))?.0;
        rpc::Request::Produce(produce).send(&port).await;
        port.sleep_ms(50..500).await;
    }
    Ok(())
}

/// Runs transactions until the faults are over. After any failure, a new instance aborts what is open.
pub(super) async fn run_transactional(port: Port, layout: Layout) -> Result<()> {
    while !port.history().is_ending() {
        let init = transaction::Request::Init { timeout: TRANSACTION_TIMEOUT, current: None };
        let mut identity = coordinate(&port, init).await;
        while let Some(producer) = identity.filter(|_| !port.history().is_ending()) {
            identity = transact(&port, layout, producer).await?;
            port.sleep_ms(100..900).await;
        }
        port.sleep_ms(50..300).await;
    }
    Ok(())
}

/// Returns the identity for the next transaction, if this one has ended.
async fn transact(port: &Port, layout: Layout, producer: Identity) -> Result<Option<Identity>> {
    let mut sequences = BTreeMap::<_, i32>::new();
    for _ in 0..port.pick(1..4) {
        let partition = layout.any_queue(port);
        let sequence = sequences.entry(partition).or_default();
        let mut builder = BatchBuilder::new(BatchOptions { transactional: true, ..BatchOptions::default() });
        builder.set_producer(producer.producer_id.get(), producer.epoch, *sequence);
        let (produce, count) = jobs(port, partition, builder)?;
        *sequence += count;
        let writer = TransactionalWriter {
            transactional_id: TRANSACTIONAL_ID.into(),
            registers: true,
            is_internal: false,
        };
        let response = port.call(Request::Produce(produce, writer), false, CALL_TIMEOUT).await;
        if !matches!(response, Some(Response::Produced(Ok(_)))) {
            return Ok(None);
        }
        port.sleep_ms(0..300).await;
    }
    let end = transaction::Request::End { producer, commits: port.chance(0.6), connection: None };
    Ok(coordinate(port, end).await)
}

async fn coordinate(port: &Port, request: transaction::Request) -> Option<Identity> {
    match port.call(Request::Transaction(TRANSACTIONAL_ID.into(), request), false, CALL_TIMEOUT).await? {
        Response::Transaction(result) => result.ok(),
        _ => None,
    }
}

/// Returns a batch of jobs with unique values, and their number.
pub(super) fn jobs(
    port: &Port,
    partition: TopicPartition,
    mut builder: BatchBuilder,
) -> Result<(Produce, i32)> {
    for _ in 0..port.pick(1..5) {
        // The model of transactions would take a value of eight bytes for a serial.
        let value = format!("job-{:06}", port.history().next_number());
        builder.append(0, Some(&port.pick(0..KEYS).to_be_bytes()), Some(value.as_bytes()), &[])?;
    }
    let count = builder.record_count();
    Ok((Produce { partition, leader_epoch: None, acks: Acks::All, batch: builder.finish()? }, count))
}
