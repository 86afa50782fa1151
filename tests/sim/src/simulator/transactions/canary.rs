//! Producers that commit small transactions at a steady pace, so that a lasting fault can require progress (I46). The processors
//! pause and crash too often for that.

use super::{
    Layout,
    history::Flow,
    rpc::{Port, Request, Response},
};
use crate::simulator::event::Produce;
use anyhow::Result;
use cairn_base::ids::TopicPartition;
use cairn_coordinator::transaction::{self, Identity};
use cairn_record::{BatchBuilder, BatchOptions};
use cairn_replication::{Acks, TransactionalWriter};
use std::time::Duration;

/// One canary for each pair of a coordinator's partition and an output. Neighbouring numbers have different coordinators.
pub(in crate::simulator) const CANARIES: u8 = 4;
const CALL_TIMEOUT: Duration = Duration::from_millis(900);
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(3);
/// The key and the value of every record. No processor uses the key, and the model takes only eight bytes for a serial.
const CONTENT: &[u8] = b"canary";

/// Commits transactions until the faults are over. After any failure, a new instance aborts what is open.
pub(super) async fn run(port: Port, layout: Layout, number: u8) -> Result<()> {
    let id = format!("canary-{number}");
    let [first, second] = layout.outputs;
    let partition = if number < CANARIES / 2 { first } else { second };
    let mut identity = None;
    while !port.history().is_ending() {
        if let Some(producer) = identity {
            identity = commit(&port, &id, producer, partition).await?;
            if identity.is_some() {
                port.history().record_progress(Flow::Canary(number));
                port.sleep_ms(300..600).await;
            }
        } else {
            port.sleep_ms(20..100).await;
            let init = transaction::Request::Init { timeout: TRANSACTION_TIMEOUT, current: None };
            identity = coordinate(&port, &id, init).await;
        }
    }
    Ok(())
}

/// Returns the identity for the next transaction, if this one has committed.
async fn commit(
    port: &Port,
    id: &str,
    producer: Identity,
    partition: TopicPartition,
) -> Result<Option<Identity>> {
    let mut builder = BatchBuilder::new(BatchOptions { transactional: true, ..BatchOptions::default() });
    builder.set_producer(producer.producer_id.get(), producer.epoch, 0);
    builder.append(0, Some(CONTENT), Some(CONTENT), &[])?;
    let produce = Produce { partition, leader_epoch: None, acks: Acks::All, batch: builder.finish()? };
    let writer = TransactionalWriter { transactional_id: id.into(), registers: true, is_internal: false };
    let response = port.call(Request::Produce(produce, writer), false, CALL_TIMEOUT).await;
    if !matches!(response, Some(Response::Produced(Ok(_)))) {
        return Ok(None);
    }
    Ok(coordinate(port, id, transaction::Request::End { producer, commits: true, connection: None }).await)
}

async fn coordinate(port: &Port, id: &str, request: transaction::Request) -> Option<Identity> {
    match port.call(Request::Transaction(id.to_string(), request), false, CALL_TIMEOUT).await? {
        Response::Transaction(result) => result.ok(),
        _ => None,
    }
}
