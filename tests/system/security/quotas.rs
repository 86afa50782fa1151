//! Quotas slow a client down on both protocols, and end as soon as they are removed. `benches/peers/security.sh` measures their
//! accuracy.

use super::{PASSWORD, Secured, TOPIC, USER, sasl};
use anyhow::{Context as _, Result, bail, ensure};
use cairn_client::{EntityName, Operation, Pattern, QuotaEntity, QuotaKey, Record, StartAt};
use cairn_proto::{kafka::ResponseBody, record::BatchOptions};
use cairn_tests::{
    kafka::{Fetch, metadata_request, produce_request},
    kafka_share::{ShareMember, acquired, configure_group},
    waiting::eventually,
    wire,
};
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// Long enough to show that a request is held back. The pauses in these tests last minutes.
const HELD: Duration = Duration::from_millis(500);

async fn start(key: QuotaKey, value: f64) -> Result<Secured> {
    let secured = Secured::start(&[]).await?;
    secured.grant(&[(Operation::All, Pattern::topic(TOPIC))]).await?;
    secured.admin.alter_quotas(&QuotaEntity::user(USER), &[(key, value)], &[]).await?;
    Ok(secured)
}

async fn remove_quotas(secured: &Secured) -> Result<()> {
    Ok(secured.admin.alter_quotas(&QuotaEntity::user(USER), &[], QuotaKey::ALL).await?)
}

#[tokio::test]
async fn kafka_client_gets_its_response_and_is_then_paused() -> Result<()> {
    let secured = start(QuotaKey::ProducerByteRate, 1000.0).await?;
    let request =
        produce_request(TOPIC, -1, wire::batch(BatchOptions::default(), &[&vec![0; 200_000]])?.into());
    let mut current = secured.user_kafka().await?;
    let mut old = secured.user_kafka().await?;
    assert!((170_000..=200_000).contains(&current.call(9, &request).await?.throttle_time_ms));
    let metadata = metadata_request(TOPIC, false);
    let mut held = std::pin::pin!(futures_util::future::select(
        Box::pin(current.call(12, &metadata)),
        Box::pin(old.call(5, &request))
    ));
    ensure!(
        timeout(HELD, &mut held).await.is_err(),
        "neither the next request nor an old version's response gets through"
    );
    secured.client.producer().build().await?.send_and_wait(Record::to(TOPIC).value("another user")).await?;
    remove_quotas(&secured).await?;
    match held.await {
        futures_util::future::Either::Left((first, second)) => first.and(second.await.map(drop)),
        futures_util::future::Either::Right((first, second)) => first.and(second.await.map(drop)),
    }
}

#[tokio::test]
async fn protocols_share_one_consumer_quota() -> Result<()> {
    let secured = start(QuotaKey::ConsumerByteRate, 1000.0).await?;
    secured.client.producer().build().await?.send_and_wait(Record::to(TOPIC).value(vec![0; 200_000])).await?;
    let fetch = Fetch {
        topic: TOPIC,
        topic_id: uuid::Uuid::nil(),
        offset: 0,
        min_bytes: 1,
        max_wait_ms: 0,
        max_bytes: 1 << 20,
    };
    assert!(secured.user_kafka().await?.call(12, &fetch.request()).await?.throttle_time_ms > 170_000);
    let mut consumer =
        secured.user_client().await?.consumer().assign_all(TOPIC).from(StartAt::Beginning).build().await?;
    ensure!(timeout(HELD, consumer.next_record()).await.is_err());
    remove_quotas(&secured).await?;
    consumer.next_record().await.context("a record")?.map(drop).map_err(Into::into)
}

#[tokio::test]
async fn share_fetch_counts_against_the_consumer_quota() -> Result<()> {
    let secured = start(QuotaKey::ConsumerByteRate, 1000.0).await?;
    secured
        .grant(&[(Operation::All, Pattern::topic(TOPIC)), (Operation::All, Pattern::group("workers"))])
        .await?;
    secured.client.producer().build().await?.send_and_wait(Record::to(TOPIC).value(vec![0; 200_000])).await?;
    let mut kafka = secured.user_kafka().await?;
    let topic = secured.admin.describe_topic(TOPIC).await?;
    configure_group(&mut kafka, "workers", &[("share.auto.offset.reset", "earliest")]).await?;
    let mut member = ShareMember::new("workers", "a", topic.summary.topic_id.parse()?);
    let response = kafka.call_any(2, member.fetch(1, &[])).await?;
    let ResponseBody::ShareFetch(response) = response else { bail!("{response:?}") };
    assert_eq!(acquired(&response), [(0, 1)]);
    assert!(response.throttle_time_ms > 170_000, "{}", response.throttle_time_ms);
    Ok(())
}

#[tokio::test]
async fn rust_producer_is_slowed_without_errors() -> Result<()> {
    let secured = start(QuotaKey::ProducerByteRate, 100_000.0).await?;
    let producer = secured.user_client().await?.producer().build().await?;
    let started = Instant::now();
    for _ in 0..2 {
        producer.send_and_wait(Record::to(TOPIC).value(vec![0; 500_000])).await?;
    }
    ensure!(
        started.elapsed() >= Duration::from_secs(4),
        "the pause is longer than the client's silence timeout"
    );
    Ok(())
}

#[tokio::test]
async fn request_time_is_charged() -> Result<()> {
    let secured = start(QuotaKey::RequestPercentage, 0.000_01).await?;
    assert!(
        secured.user_kafka().await?.call(12, &metadata_request(TOPIC, false)).await?.throttle_time_ms > 0
    );
    Ok(())
}

#[tokio::test]
async fn connections_are_limited_by_user_and_by_address() -> Result<()> {
    let mut secured = start(QuotaKey::ConnectionsMax, 1.0).await?;
    secured.broker.expect_warning("exceeds the quota");
    let first = secured.user_kafka().await?;
    assert!(sasl::plain(&mut secured.kafka().await?, USER, PASSWORD).await.is_err());
    drop(first);
    eventually("the closed connection no longer counts", async || secured.user_kafka().await.map(Some))
        .await?;

    let addresses = QuotaEntity::new(None, None, Some(EntityName::Default));
    secured.admin.alter_quotas(&addresses, &[(QuotaKey::ConnectionCreationRate, 1.0)], &[]).await?;
    let opened = futures_util::future::join_all((0..30).map(|_| secured.kafka())).await;
    assert!((1..30).contains(&opened.iter().flatten().count()));
    secured
        .admin
        .alter_quotas(&addresses, &[(QuotaKey::ConnectionsMax, 1.0)], &[QuotaKey::ConnectionCreationRate])
        .await?;
    assert!(secured.kafka().await.is_err(), "the administrator's connection is the one");
    Ok(())
}
