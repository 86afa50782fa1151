//! Tests the producer against a broker with injected faults: reported results agree with the log, each record is
//! appended once and in order, and no call waits longer than necessary.

use crate::fake::{FakeBroker, Fault};
use cairn_client::{Acks, Client, Compression, Delivered, Delivery, ProduceError, Producer, Record};
use cairn_proto::v1::ErrorCode;
use std::time::Duration;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(20);

async fn client(broker: &FakeBroker) -> Client {
    Client::builder(broker.address()).request_timeout(Duration::from_secs(5)).build().await.unwrap()
}

fn record(number: usize) -> Record {
    Record::to("t").partition(0).value(number.to_string())
}

fn texts(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

/// Sends one record in its own batch, so that each fault affects a single record.
async fn send_one(producer: &Producer, number: usize) -> Delivery {
    let delivery = producer.send(record(number)).await.unwrap();
    tokio::task::yield_now().await;
    delivery
}

async fn await_all(deliveries: Vec<Delivery>) -> Vec<Result<Delivered, ProduceError>> {
    let mut results = Vec::new();
    for delivery in deliveries {
        results.push(timeout(TIMEOUT, delivery).await.expect("every delivery resolves"));
    }
    results
}

#[tokio::test]
async fn records_are_appended_in_order_and_report_their_offsets() {
    let broker = FakeBroker::start(&[("t", 1)]);
    let client = client(&broker).await;
    for compression in [Compression::None, Compression::Lz4] {
        let before = broker.values("t", 0).len();
        let producer = client.producer().compression(compression).build().await.unwrap();
        let mut deliveries = Vec::new();
        for number in 0..1_000 {
            deliveries.push(producer.send(record(number)).await.unwrap());
        }
        for (number, result) in await_all(deliveries).await.into_iter().enumerate() {
            let delivered = result.unwrap();
            assert_eq!(delivered.offset, i64::try_from(before + number).unwrap());
            assert_eq!((&*delivered.topic, delivered.partition), ("t", 0));
        }
        assert_eq!(broker.values("t", 0)[before..], texts(1_000));
        producer.close(TIMEOUT).await.unwrap();
    }
    client.close().await;
}

#[tokio::test]
async fn transient_faults_cause_no_loss_duplicates_or_reordering() {
    let broker = FakeBroker::start(&[("t", 1)]);
    let client = client(&broker).await;
    let producer = client.producer().batch_bytes(1).build().await.unwrap();
    broker.queue_faults(&[
        Fault::None,
        Fault::Reject(ErrorCode::NotEnoughReplicas),
        Fault::None,
        Fault::AppendAndDisconnect,
        Fault::AppendAndFail(ErrorCode::OutcomeUnknown),
        Fault::Disconnect,
        Fault::Reject(ErrorCode::StorageFull),
        Fault::AppendAndFail(ErrorCode::NotEnoughReplicasAfterAppend),
        Fault::Reject(ErrorCode::NotLeader),
        Fault::None,
        Fault::AppendAndDisconnect,
    ]);
    let mut deliveries = Vec::new();
    for number in 0..200 {
        deliveries.push(send_one(&producer, number).await);
        tokio::time::sleep(Duration::from_micros(300)).await;
    }
    for (number, result) in await_all(deliveries).await.into_iter().enumerate() {
        assert_eq!(
            result.unwrap().offset,
            i64::try_from(number).unwrap(),
            "the original offset of a duplicate"
        );
    }
    assert_eq!(broker.values("t", 0), texts(200));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_restart_causes_no_errors() {
    let mut broker = FakeBroker::start(&[("t", 1)]);
    let client = client(&broker).await;
    let producer = client.producer().build().await.unwrap();
    let mut deliveries = Vec::new();
    for number in 0..3_000 {
        deliveries.push(producer.send(record(number)).await.unwrap());
        if number % 600 == 599 {
            broker.restart();
        }
        if number % 50 == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
    for (number, result) in await_all(deliveries).await.into_iter().enumerate() {
        assert_eq!(result.unwrap().offset, i64::try_from(number).unwrap());
    }
    assert_eq!(broker.values("t", 0), texts(3_000));
}

#[tokio::test]
async fn delivery_timeout_reports_sent_as_unknown_and_unsent_as_not_appended() {
    let broker = FakeBroker::start(&[("t", 1)]);
    let _clock = broker.drive_clock();
    let client = client(&broker).await;
    let options = client.producer().batch_bytes(1).delivery_timeout(Duration::from_millis(300));
    let producer = options.build().await.unwrap();
    send_one(&producer, 0).await.await.unwrap();
    broker.set_persistent_fault(Some(Fault::Ignore));
    let mut deliveries = Vec::new();
    for number in 1..20 {
        deliveries.push(send_one(&producer, number).await);
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    let results = await_all(deliveries).await;
    let is_unknown = |result: &Result<_, _>| matches!(result, Err(ProduceError::OutcomeUnknown { .. }));
    assert!(results[..5].iter().all(is_unknown), "five batches were in flight: {results:?}");
    // The other batches are sent as these expire, or are never sent.
    let unknown = results.iter().filter(|result| is_unknown(result)).count();
    assert!(unknown >= broker.requests() - 1, "every batch that the broker saw is unknown: {results:?}");
    for timed_out in results.iter().filter(|result| !is_unknown(result)) {
        assert!(
            matches!(timed_out, Err(error @ ProduceError::TimedOut { .. }) if error.nothing_appended()),
            "{timed_out:?}"
        );
    }
    // The unused sequences leave no gap, because a new epoch starts at 0.
    broker.set_persistent_fault(None);
    assert_eq!(timeout(TIMEOUT, send_one(&producer, 99).await).await.unwrap().unwrap().offset, 1);
    assert_eq!(broker.values("t", 0), ["0", "99"]);
}

#[tokio::test]
async fn unsent_record_times_out_as_not_appended() {
    let mut broker = FakeBroker::start(&[("t", 1)]);
    let _clock = broker.drive_clock();
    let client = client(&broker).await;
    // The timeout exceeds the longest reconnection backoff, which the last record may have to wait for.
    let options = client.producer().delivery_timeout(Duration::from_secs(2));
    let producer = options.build().await.unwrap();
    producer.send(record(0)).await.unwrap().await.unwrap();
    broker.kill();
    // Wait for the client to notice.
    tokio::time::sleep(Duration::from_millis(200)).await;
    let timed_out = timeout(TIMEOUT, producer.send(record(1)).await.unwrap()).await.unwrap().unwrap_err();
    assert!(matches!(timed_out, ProduceError::TimedOut { .. }) && timed_out.retryable(), "{timed_out}");
    assert!(timed_out.to_string().contains("not appended"), "{timed_out}");
    broker.restart();
    assert_eq!(timeout(TIMEOUT, producer.send(record(2)).await.unwrap()).await.unwrap().unwrap().offset, 1);
}

#[tokio::test]
async fn permanently_rejected_batch_does_not_fail_later_batches() {
    let broker = FakeBroker::start(&[("t", 1)]);
    let client = client(&broker).await;
    let producer = client.producer().batch_bytes(1).build().await.unwrap();
    broker.queue_faults(&[Fault::None, Fault::Reject(ErrorCode::InvalidTimestamp)]);
    let mut deliveries = Vec::new();
    for number in 0..6 {
        deliveries.push(send_one(&producer, number).await);
        tokio::time::sleep(Duration::from_micros(300)).await;
    }
    let results = await_all(deliveries).await;
    assert!(matches!(&results[1], Err(ProduceError::InvalidRecord { .. })), "{results:?}");
    assert_eq!(results.iter().filter(|result| result.is_ok()).count(), 5, "{results:?}");
    assert_eq!(broker.values("t", 0), ["0", "2", "3", "4", "5"]);
}

#[tokio::test]
async fn invalid_record_does_not_fail_rest_of_its_batch() {
    for is_idempotent in [true, false] {
        let broker = FakeBroker::start(&[("t", 1)]);
        broker.state.lock().keys_required = true;
        let client = client(&broker).await;
        let options = client.producer().linger(Duration::from_secs(60)).idempotent(is_idempotent);
        let producer = options.build().await.unwrap();
        let mut deliveries = Vec::new();
        for number in 0..100 {
            let record = if number % 10 == 3 { record(number) } else { record(number).key("k") };
            deliveries.push(producer.send(record).await.unwrap());
        }
        // All records stay in one batch until the flush.
        let flushed = timeout(TIMEOUT, producer.flush()).await.unwrap();
        assert!(matches!(flushed, Err(ProduceError::Undelivered { records: 10, .. })), "{flushed:?}");
        let statistics = producer.statistics();
        assert_eq!((statistics.delivered_records, statistics.failed_records), (90, 10));
        let mut next_offset = 0;
        for (number, result) in await_all(deliveries).await.into_iter().enumerate() {
            if number % 10 == 3 {
                assert!(matches!(result, Err(ProduceError::InvalidRecord { .. })), "{number}: {result:?}");
            } else {
                assert_eq!(result.unwrap().offset, next_offset, "{number}");
                next_offset += 1;
            }
        }
        let good: Vec<String> = texts(100).into_iter().filter(|text| !text.ends_with('3')).collect();
        assert_eq!(broker.values("t", 0), good);
        client.close().await;
    }
}

#[tokio::test]
async fn dropping_producer_resolves_all_deliveries() {
    let broker = FakeBroker::start(&[("t", 1), ("never", 1)]);
    let client = client(&broker).await;
    broker.set_persistent_fault(Some(Fault::Ignore));
    let producer = client.producer().linger(Duration::from_secs(60)).build().await.unwrap();
    let unsent = producer.send(record(1)).await.unwrap();
    let other = client.producer().batch_bytes(1).build().await.unwrap();
    let sent = other.send(record(2)).await.unwrap();
    while broker.requests() == 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    drop((producer, other));
    assert_eq!(timeout(TIMEOUT, unsent).await.unwrap(), Err(ProduceError::Closed));
    let sent = timeout(TIMEOUT, sent).await.unwrap();
    assert!(matches!(sent, Err(ProduceError::OutcomeUnknown { .. })), "{sent:?}");
    assert!(broker.values("t", 0).is_empty());
}

#[tokio::test]
async fn close_waits_until_deadline_and_rejects_later_sends() {
    let broker = FakeBroker::start(&[("t", 1)]);
    let client = client(&broker).await;
    let producer = client.producer().linger(Duration::from_secs(60)).build().await.unwrap();
    let delivery = producer.send(record(1)).await.unwrap();
    producer.close(TIMEOUT).await.unwrap();
    assert_eq!(timeout(Duration::ZERO, delivery).await.expect("resolved by close").unwrap().offset, 0);
    assert_eq!(producer.send(record(2)).await.unwrap_err(), ProduceError::Closed);
    assert_eq!(producer.try_send(record(2)).unwrap_err(), ProduceError::Closed);

    broker.set_persistent_fault(Some(Fault::Ignore));
    let producer = client.producer().build().await.unwrap();
    let delivery = producer.send(record(3)).await.unwrap();
    let timed_out = producer.close(Duration::from_millis(50)).await;
    assert!(matches!(timed_out, Err(ProduceError::OutcomeUnknown { .. })), "{timed_out:?}");
    assert!(timeout(Duration::ZERO, delivery).await.expect("resolved by close").is_err());
}

#[tokio::test]
async fn full_buffer_blocks_send_and_fails_try_send() {
    let broker = FakeBroker::start(&[("t", 1)]);
    let client = client(&broker).await;
    let producer = client.producer().buffer_bytes(1_000).build().await.unwrap();
    broker.set_persistent_fault(Some(Fault::Reject(ErrorCode::StorageFull)));
    let large = || Record::to("t").value(vec![b'x'; 600]);
    let first = producer.send(large()).await.unwrap();
    assert!(
        matches!(producer.try_send(large()), Err(error @ ProduceError::BufferFull { .. }) if error.retryable())
    );
    assert!(timeout(Duration::from_millis(50), producer.send(large())).await.is_err(), "send waits");
    broker.set_persistent_fault(None);
    let second = timeout(TIMEOUT, producer.send(large())).await.unwrap().unwrap();
    assert_eq!((first.await.unwrap().offset, second.await.unwrap().offset), (0, 1));
    let error = producer.send(Record::to("t").value(vec![0; 1_001])).await.unwrap_err();
    assert!(error.to_string().contains("buffer_bytes = 1000"), "{error}");
}

#[tokio::test]
async fn invalid_sends_fail_immediately_with_a_reason() {
    let broker = FakeBroker::start(&[("t", 2)]);
    let client = client(&broker).await;
    let options = client.producer().acks(Acks::Leader).build().await.unwrap_err();
    assert!(options.to_string().contains("idempotent(false)"), "{options}");

    let producer = client.producer().build().await.unwrap();
    let missing = timeout(TIMEOUT, producer.send(Record::to("nowhere"))).await.unwrap().unwrap_err();
    assert_eq!(missing, ProduceError::UnknownTopic { topic: "nowhere".to_owned() });
    let partition = producer.send(Record::to("t").partition(2)).await.unwrap_err();
    assert!(matches!(partition, ProduceError::UnknownPartition { partitions: 2, .. }), "{partition}");
    let before_1970 = producer.send_and_wait(Record::to("t").timestamp_ms(-2)).await.unwrap();
    assert_eq!(before_1970.timestamp_ms, -2);
    let large = producer.send(Record::to("t").value(vec![0; 2 << 20])).await.unwrap_err();
    assert!(large.to_string().contains("max.message.bytes = 1048576"), "{large}");
    // A topic that is created after a failed lookup is found.
    client.admin().create_topic(cairn_client::NewTopic::named("nowhere")).await.unwrap();
    let delivery =
        timeout(TIMEOUT, producer.send(Record::to("nowhere").value("here"))).await.unwrap().unwrap();
    assert_eq!(delivery.await.unwrap().offset, 0);
    // Deleting a topic fails its pending records.
    broker.set_persistent_fault(Some(Fault::Reject(ErrorCode::UnknownTopicOrPartition)));
    let delivery = producer.send(Record::to("nowhere").value("gone")).await.unwrap();
    client.admin().delete_topic("nowhere").await.unwrap();
    let gone = timeout(TIMEOUT, delivery).await.unwrap().unwrap_err();
    // The outcome is unknown if a retry was in flight.
    assert!(
        matches!(gone, ProduceError::UnknownTopic { .. } | ProduceError::OutcomeUnknown { .. }),
        "{gone}"
    );
}

#[tokio::test]
async fn record_too_large_after_compression_is_not_sent() {
    let broker = FakeBroker::start(&[("t", 1)]);
    let _clock = broker.drive_clock();
    let client = client(&broker).await;
    let producer = client.producer().compression(Compression::Lz4).build().await.unwrap();
    let noise: Vec<u8> = std::iter::repeat_with(rand::random::<u8>).take(2 << 20).collect();
    let large = producer.send(Record::to("t").value(noise)).await.unwrap();
    let rejected = timeout(TIMEOUT, large).await.unwrap().unwrap_err();
    assert!(matches!(rejected, ProduceError::RecordTooLarge { limit_bytes: 1_048_576, .. }), "{rejected}");
    let small = producer.send(Record::to("t").value(vec![0; 2 << 20])).await.unwrap();
    assert_eq!(
        timeout(TIMEOUT, small).await.unwrap().unwrap().offset,
        0,
        "this record compresses below the limit"
    );
    assert_eq!(broker.requests(), 1);
}

#[tokio::test]
async fn try_send_eventually_reports_unknown_topic() {
    let broker = FakeBroker::start(&[("t", 1)]);
    let client = client(&broker).await;
    let producer = client.producer().build().await.unwrap();
    let try_send = async |topic: &'static str| loop {
        match producer.try_send(Record::to(topic)) {
            Err(ProduceError::RoutingUnknown { .. }) => tokio::time::sleep(Duration::from_millis(5)).await,
            result => return result,
        }
    };
    assert!(timeout(TIMEOUT, try_send("t")).await.unwrap().is_ok());
    let missing = timeout(TIMEOUT, try_send("later")).await.expect("the lookup completes").unwrap_err();
    assert_eq!(missing, ProduceError::UnknownTopic { topic: "later".to_owned() });
    client.admin().create_topic(cairn_client::NewTopic::named("later")).await.unwrap();
    producer.try_send(Record::to("later")).unwrap().await.unwrap();
}

#[tokio::test]
async fn weaker_acknowledgements_work_without_idempotence() {
    let broker = FakeBroker::start(&[("t", 1)]);
    let _clock = broker.drive_clock();
    let client = client(&broker).await;
    for (acks, offset) in [(Acks::Leader, 0), (Acks::None, -1)] {
        let producer = client.producer().acks(acks).idempotent(false).build().await.unwrap();
        let delivery = producer.send(record(0)).await.unwrap();
        assert_eq!(timeout(TIMEOUT, delivery).await.unwrap().unwrap().offset, offset);
        producer.close(TIMEOUT).await.unwrap();
    }
    assert_eq!(
        broker.values("t", 0).len(),
        2,
        "close waits until the broker has received unacknowledged records"
    );
}

#[tokio::test]
async fn client_close_stops_its_producers() {
    let broker = FakeBroker::start(&[("t", 1)]);
    let client = client(&broker).await;
    broker.set_persistent_fault(Some(Fault::Ignore));
    let producer = client.producer().build().await.unwrap();
    let pending = producer.send(record(0)).await.unwrap();
    timeout(TIMEOUT, client.close()).await.expect("close waits for its own tasks only");
    assert!(timeout(TIMEOUT, pending).await.unwrap().is_err());
    let rejected = timeout(TIMEOUT, producer.send(record(1))).await.unwrap().unwrap_err();
    assert_eq!(rejected, ProduceError::Closed);
}

#[tokio::test]
async fn key_always_maps_to_same_partition() {
    let broker = FakeBroker::start(&[("t", 10)]);
    let client = client(&broker).await;
    let producer = client.producer().build().await.unwrap();
    for _ in 0..3 {
        let delivery = producer.send(Record::to("t").key("abc").value("v")).await.unwrap();
        assert_eq!(delivery.await.unwrap().partition, 7, "where Kafka's clients put this key");
    }
}

#[tokio::test]
async fn client_handles_more_topics_than_the_watch_limit() {
    let broker = FakeBroker::start(&[("t", 1)]);
    broker.state.lock().watch_topics_max = Some(5);
    let client = client(&broker).await;
    let producer = client.producer().build().await.unwrap();
    for number in 0..8 {
        let topic = format!("nowhere-{number}");
        let missing = timeout(TIMEOUT, producer.send(Record::to(topic.as_str()))).await.unwrap().unwrap_err();
        assert_eq!(missing, ProduceError::UnknownTopic { topic });
    }
    assert_eq!(timeout(TIMEOUT, producer.send(record(0))).await.unwrap().unwrap().await.unwrap().offset, 0);
    // The client still sees topics being created and deleted.
    client.admin().create_topic(cairn_client::NewTopic::named("nowhere-7")).await.unwrap();
    let later = || Record::to("nowhere-7").value("here");
    producer.send(later()).await.unwrap().await.unwrap();
    client.admin().delete_topic("nowhere-7").await.unwrap();
    let gone = async {
        while let Ok(delivery) = producer.send(later()).await {
            assert!(delivery.await.is_err(), "it was deleted");
        }
    };
    timeout(TIMEOUT, gone).await.unwrap();
}

#[tokio::test]
async fn producer_build_retries_until_id_is_allocated() {
    let broker = FakeBroker::start(&[("t", 1)]);
    let client = client(&broker).await;
    let errors = [ErrorCode::OutcomeUnknown, ErrorCode::TimedOut, ErrorCode::OutcomeUnknown];
    broker.state.lock().producer_id_errors.extend(errors);
    let producer = client.producer().build().await.unwrap();
    assert_eq!(producer.send(record(0)).await.unwrap().await.unwrap().offset, 0);
}
