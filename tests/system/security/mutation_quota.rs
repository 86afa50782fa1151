//! `controller_mutation_rate` limits the partitions that a client creates and deletes, through every interface.

use super::{PASSWORD, Secured, TOPIC, USER};
use anyhow::{Result, ensure};
use cairn_client::{NewTopic, Operation, Pattern, QuotaEntity, QuotaKey, TopicAlteration};
use cairn_proto::{
    kafka::{
        ErrorCode,
        create_topics::{CreatableTopic, CreateTopicsRequest},
        delete_topics::DeleteTopicsRequest,
    },
    v1::{self, batches_client::BatchesClient, proposed_change::Kind},
};
use cairn_tests::kafka::{KafkaConnection, metadata_request};
use std::time::{Duration, Instant};

async fn start(rate: f64) -> Result<Secured> {
    let secured = Secured::start(&[]).await?;
    secured.grant(&[(Operation::All, Pattern::topic("*"))]).await?;
    secured
        .admin
        .alter_quotas(&QuotaEntity::user(USER), &[(QuotaKey::ControllerMutationRate, rate)], &[])
        .await?;
    Ok(secured)
}

/// Creates topics with one partition each. Returns their error codes, and whether the client must pause.
async fn create(
    kafka: &mut KafkaConnection,
    version: i16,
    names: &[&str],
    validate_only: bool,
) -> Result<(Vec<ErrorCode>, bool)> {
    let topic = |name: &&str| CreatableTopic {
        name: (*name).into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let request = CreateTopicsRequest {
        topics: names.iter().map(topic).collect(),
        validate_only,
        ..Default::default()
    };
    let response = kafka.call(version, &request).await?;
    Ok((response.topics.iter().map(|topic| topic.error_code).collect(), response.throttle_time_ms > 0))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_in_debt_is_rejected_on_every_interface() -> Result<()> {
    let secured = start(0.001).await?;
    let kafka = &mut secured.user_kafka().await?;
    let throttled = ErrorCode::THROTTLING_QUOTA_EXCEEDED;
    assert_eq!(create(kafka, 7, &["a"], true).await?, (vec![ErrorCode::NONE], false));
    assert_eq!(create(kafka, 7, &[TOPIC], false).await?, (vec![ErrorCode::TOPIC_ALREADY_EXISTS], false));
    assert_eq!(create(kafka, 7, &["a", "b"], false).await?, (vec![ErrorCode::NONE, throttled], true));

    let mut kafka = secured.user_kafka().await?;
    let automatic = kafka.call(12, &metadata_request("b", true)).await?;
    assert_eq!(automatic.topics[0].error_code, ErrorCode::LEADER_NOT_AVAILABLE);
    let deleted =
        kafka.call(5, &DeleteTopicsRequest { topic_names: vec!["a".into()], ..Default::default() }).await?;
    ensure!(deleted.responses[0].error_code == throttled && deleted.throttle_time_ms > 0, "{deleted:?}");

    let admin = secured.user_client().await?.admin();
    let error = admin.alter_topic(TopicAlteration::of("a").partitions(2)).await.expect_err("over the quota");
    ensure!(error.to_string().contains("controller_mutation_rate"), "{error}");
    admin.alter_topic(TopicAlteration::of("a").config("retention.ms", "-1")).await?;
    let [_, user, other] = secured.http()?;
    assert_eq!(user.error("POST topics", r#"{"name": "b"}"#).await?, "429 THROTTLED");
    other.ok("POST topics", r#"{"name": "b"}"#).await?;
    Ok(())
}

#[tokio::test]
async fn old_kafka_request_succeeds_and_the_next_one_waits() -> Result<()> {
    let secured = start(0.001).await?;
    let mut first = secured.user_kafka().await?;
    let mut second = secured.user_kafka().await?;
    assert_eq!(create(&mut first, 4, &["a", "b"], false).await?, (vec![ErrorCode::NONE; 2], true));
    let mut next = Box::pin(create(&mut second, 4, &["c"], false));
    ensure!(tokio::time::timeout(Duration::from_millis(500), &mut next).await.is_err());
    secured.admin.alter_quotas(&QuotaEntity::user(USER), &[], QuotaKey::ALL).await?;
    assert_eq!(next.await?, (vec![ErrorCode::NONE], false));
    Ok(())
}

#[tokio::test]
async fn grpc_call_waits_for_a_small_debt() -> Result<()> {
    let secured = start(1.0).await?;
    let admin = secured.user_client().await?.admin();
    let started = Instant::now();
    admin.create_topic(NewTopic::named("a").partitions(12)).await?;
    admin.delete_topic("a").await?;
    ensure!(started.elapsed() >= Duration::from_secs(1));
    Ok(())
}

#[tokio::test]
async fn batch_does_not_wait_for_a_debt_and_the_client_completes_it() -> Result<()> {
    let secured = start(2.0).await?;
    let creation = |name: &str, partitions| {
        let request = v1::CreateTopicRequest { name: name.into(), partitions, ..Default::default() };
        let other = Some(v1::ProposedChange { kind: Some(Kind::CreateTopic(request)) });
        v1::GroupOrOtherChange { group: None, other }
    };
    let channel = secured.files.login(USER, PASSWORD)?.channel(secured.broker.grpc_address(), "test")?;
    let request = v1::MakeChangesRequest { changes: vec![creation("a", 24), creation("b", 1)] };
    let response = BatchesClient::new(channel).make_changes(request).await?.into_inner();
    let codes = Vec::from_iter(response.results.iter().map(v1::ChangeResult::error));
    assert_eq!(codes, [v1::ErrorCode::None, v1::ErrorCode::Throttled]);

    let topics = Vec::from(["b", "c"].map(|name| NewTopic::named(name).partitions(1)));
    for result in secured.user_client().await?.admin().create_topics(topics).await {
        result?;
    }
    Ok(())
}
