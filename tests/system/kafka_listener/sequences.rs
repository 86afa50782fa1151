//! Idempotent producers that a partition does not know: new ones, and those that outlived their topic.

use super::TestServer;
use anyhow::{Result, ensure};
use cairn_proto::{
    kafka::{
        ErrorCode,
        delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic},
        delete_topics::DeleteTopicsRequest,
        init_producer_id::InitProducerIdRequest,
    },
    record::BatchOptions,
};
use cairn_tests::{kafka::expect_code, wire};

const TOPIC: &str = "orders";
const PRODUCE: i16 = 9;

async fn new_producer(server: &mut TestServer) -> Result<i64> {
    Ok(server.kafka.call(4, &InitProducerIdRequest::default()).await?.producer_id)
}

/// Sends one record with each sequence, and checks each response.
async fn send(server: &mut TestServer, producer_id: i64, steps: &[(i32, ErrorCode)]) -> Result<()> {
    for (base_sequence, expected) in steps.iter().copied() {
        let options =
            BatchOptions { producer_id, producer_epoch: 0, base_sequence, ..BatchOptions::default() };
        let response = server.kafka.produce(PRODUCE, TOPIC, wire::batch(options, &[b"x"])?.into()).await?;
        expect_code(response.error_code, expected, &format!("sequence {base_sequence}"))?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_producer_cannot_skip_its_first_batch_after_records_were_deleted() -> Result<()> {
    let mut server = TestServer::start().await?;
    server.kafka.create_topic(TOPIC, 1).await?;
    let earlier = new_producer(&mut server).await?;
    let new = new_producer(&mut server).await?;
    send(&mut server, earlier, &[(0, ErrorCode::NONE), (1, ErrorCode::NONE)]).await?;
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 2 }];
    let topics = vec![DeleteRecordsTopic { name: TOPIC.into(), partitions }];
    let deleted = server.kafka.call(2, &DeleteRecordsRequest { topics, timeout_ms: 30_000 }).await?;
    ensure!(deleted.topics[0].partitions[0].low_watermark == 2, "{deleted:?}");
    send(
        &mut server,
        new,
        &[(1, ErrorCode::UNKNOWN_PRODUCER_ID), (0, ErrorCode::NONE), (1, ErrorCode::NONE)],
    )
    .await?;
    send(&mut server, earlier, &[(2, ErrorCode::NONE)]).await?;
    server.stop().await
}

/// Sends one record that exceeds the topic's limit.
async fn send_too_large(server: &mut TestServer, producer_id: i64, base_sequence: i32) -> Result<()> {
    let options = BatchOptions { producer_id, producer_epoch: 0, base_sequence, ..BatchOptions::default() };
    let batch = wire::batch(options, &[&vec![7; 1 << 20]])?;
    let response = server.kafka.produce(PRODUCE, TOPIC, batch.into()).await?;
    expect_code(response.error_code, ErrorCode::MESSAGE_TOO_LARGE, &format!("sequence {base_sequence}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_producer_continues_after_its_first_batches_are_rejected_permanently() -> Result<()> {
    let retry = ErrorCode::NOT_ENOUGH_REPLICAS;
    let out_of_order = ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER;
    let mut server = TestServer::start().await?;
    server.kafka.create_topic(TOPIC, 1).await?;

    // aiokafka never sends a rejected sequence again.
    let skipping = new_producer(&mut server).await?;
    send_too_large(&mut server, skipping, 0).await?;
    send_too_large(&mut server, skipping, 1).await?;
    send(&mut server, skipping, &[(2, retry), (3, out_of_order), (2, ErrorCode::NONE), (3, ErrorCode::NONE)])
        .await?;

    // Java's client loses both responses once, and then sends a smaller batch in place of the rejected one.
    let splitting = new_producer(&mut server).await?;
    for _ in 0..2 {
        send_too_large(&mut server, splitting, 0).await?;
        send(&mut server, splitting, &[(1, retry)]).await?;
    }
    send(&mut server, splitting, &[(0, ErrorCode::NONE), (1, ErrorCode::NONE)]).await?;

    // The leader has never seen batch 0, so the producer may still send it.
    let delayed = new_producer(&mut server).await?;
    send_too_large(&mut server, delayed, 1).await?;
    send(&mut server, delayed, &[(2, out_of_order), (2, out_of_order), (0, ErrorCode::NONE)]).await?;
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn producers_continue_in_order_when_their_topic_is_recreated() -> Result<()> {
    let mut server = TestServer::start().await?;
    server.kafka.create_topic(TOPIC, 1).await?;
    let idle = new_producer(&mut server).await?;
    let busy = new_producer(&mut server).await?;
    for producer in [idle, busy] {
        send(&mut server, producer, &[(0, ErrorCode::NONE)]).await?;
    }
    let request =
        DeleteTopicsRequest { topic_names: vec![TOPIC.into()], timeout_ms: 30_000, ..Default::default() };
    expect_code(
        server.kafka.call(4, &request).await?.responses[0].error_code,
        ErrorCode::NONE,
        "DeleteTopics",
    )?;
    send(&mut server, busy, &[(1, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)]).await?;
    server.kafka.create_topic(TOPIC, 1).await?;
    send(&mut server, idle, &[(1, ErrorCode::NONE)]).await?;
    // Batch 2 was in flight when batch 1 was rejected.
    let retry = ErrorCode::NOT_ENOUGH_REPLICAS;
    send(&mut server, busy, &[(2, retry), (1, retry), (2, ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER)]).await?;
    send(&mut server, busy, &[(1, ErrorCode::NONE), (2, ErrorCode::NONE)]).await?;
    server.stop().await
}
