//! A client that creates state without end is rejected and named, while other clients continue.

use super::{TOPIC, options, start};
use crate::fixture;
use anyhow::{Result, ensure};
use cairn_proto::{
    kafka::{ErrorCode, init_producer_id::InitProducerIdRequest},
    record::BatchOptions,
};
use cairn_tests::{
    kafka::{KafkaConnection, expect_code},
    waiting::eventually,
    wire,
};
use tokio::task::block_in_place;

/// Three quarters of the producers' part of 1 MiB.
const PRODUCERS: i64 = 1152;
const FIRST_ID: i64 = 1_000_000;

async fn write(kafka: &mut KafkaConnection, producer: i64, base_sequence: i32) -> Result<(ErrorCode, i64)> {
    let options = BatchOptions {
        producer_id: FIRST_ID + producer,
        producer_epoch: 0,
        base_sequence,
        ..Default::default()
    };
    let response = kafka.produce(9, TOPIC, wire::batch(options, &[b"value"])?.into()).await?;
    Ok((response.error_code, response.base_offset))
}

async fn initialize(kafka: &mut KafkaConnection, number: usize) -> Result<ErrorCode> {
    let transactional_id = Some(format!("{number:020000}"));
    let request =
        InitProducerIdRequest { transactional_id, transaction_timeout_ms: 60_000, ..Default::default() };
    Ok(kafka.call(4, &request).await?.error_code)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn floods_are_rejected_and_named() -> Result<()> {
    let fixture = fixture()?;
    let (mut cluster, doctor) = start(&fixture, &options(1)).await?;
    let usual = cluster.command_of(1)?;
    let mut restart = |command| {
        block_in_place(|| cluster.stop(1))?;
        cluster.set_command(1, command)?;
        block_in_place(|| cluster.start_one(1))?;
        anyhow::Ok(cluster.kafka_addresses().remove(0))
    };
    let small = usual.clone().argument("--state-memory-bytes-max=1MiB");
    let address = restart(small.clone())?;
    let kafka = &mut KafkaConnection::open(&address).await?;
    let mut accepted = 0;
    while write(kafka, accepted, 0).await?.0.is_none() {
        accepted += 1;
        ensure!(accepted <= PRODUCERS, "the flood has entered the reserve");
    }
    // If a producer's batch is in flight during the broker's periodic count, it counts twice until the next one.
    ensure!(accepted >= PRODUCERS - 1, "only {accepted} producers were accepted");
    eventually("room for the last producer", async || {
        let (code, _) = write(&mut KafkaConnection::open(&address).await?, PRODUCERS - 1, 0).await?;
        Ok(code.is_none().then_some(()))
    })
    .await?;
    expect_code(write(kafka, 5000, 0).await?.0, ErrorCode::NOT_ENOUGH_REPLICAS, "a new producer")?;
    expect_code(write(kafka, 5000, 1).await?.0, ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, "its next batch")?;
    ensure!(write(kafka, 7, 0).await? == (ErrorCode::NONE, 7), "a retry was not recognized");
    expect_code(write(kafka, 7, 1).await?.0, ErrorCode::NONE, "a known producer")?;

    for number in 0..7 {
        eventually("an id", async || {
            let code = initialize(&mut KafkaConnection::open(&address).await?, number).await?;
            Ok(code.is_none().then_some(()))
        })
        .await?;
    }
    expect_code(initialize(kafka, 7).await?, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, "a new id")?;
    expect_code(initialize(kafka, 0).await?, ErrorCode::NONE, "a known id")?;
    doctor
        .finds("state-memory", "producers use 75% of their memory budget on broker 1, and User:ANONYMOUS")
        .await?;

    // Loaded state counts, and leaves the reserve free.
    restart(small)?;
    doctor.finds("state-memory", "producers use 75%").await?;
    doctor.finds("state-memory", "transactional-ids use 74%").await?;
    let kafka = &mut KafkaConnection::open(&address).await?;
    expect_code(write(kafka, 5000, 0).await?.0, ErrorCode::NONE, "a producer in the reserve")?;
    doctor.resolve("state-memory", async { restart(usual).map(drop) }).await
}
