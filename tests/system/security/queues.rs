//! Quotas and revoked permissions on the gRPC calls of queues, and the owner of a Kafka share session. `grpc_rules` checks
//! the permissions of each call.

use super::{PASSWORD, Secured, TOPIC, USER, cairn, sasl};
use crate::{function_deploy::expect, queues::next};
use anyhow::{Context as _, Result};
use cairn_client::{AckError, Acl, ConsumeError, Operation, Pattern, QuotaEntity, QuotaKey, Record};
use cairn_proto::{
    kafka::{ErrorCode, RequestBody},
    v1::{TakeRequest, queues_client::QueuesClient},
};
use cairn_tests::{kafka::KafkaConnection, kafka_share::ShareMember};
use std::time::Duration;
use tokio::time::timeout;

/// Long enough to show that a record is held back. The quota's pause lasts minutes.
const HELD: Duration = Duration::from_millis(500);

#[tokio::test]
async fn quota_pauses_deliveries_and_revocation_ends_them() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let user = QuotaEntity::user(USER);
    let group = (Operation::Read, Pattern::group("workers"));
    secured.grant(&[(Operation::All, Pattern::topic(TOPIC)), group]).await?;
    secured.admin.alter_quotas(&user, &[(QuotaKey::ConsumerByteRate, 1000.0)], &[]).await?;
    secured.admin.reset_queue("workers", [(TOPIC.to_owned(), 0, 0)]).await?;
    let producer = secured.client.producer().build().await?;
    for value in [vec![0; 200_000], vec![1]] {
        producer.send_and_wait(Record::to(TOPIC).value(value)).await?;
    }
    let mut queue = secured.user_client().await?.queue("workers").topics([TOPIC]).build().await?;
    next(&mut queue).await?.accept().await?;
    let channel = secured.files.login(USER, PASSWORD)?.channel(secured.broker.grpc_address(), "test")?;
    let take = TakeRequest { group: "workers".into(), topics: vec![TOPIC.into()], ..Default::default() };
    assert!(timeout(HELD, QueuesClient::new(channel).take(take)).await.is_err());
    assert!(timeout(HELD, queue.next_message()).await.is_err());
    secured.admin.alter_quotas(&user, &[], QuotaKey::ALL).await?;
    let held = next(&mut queue).await?;

    // `grant` would also revoke the group for a moment, which ends the membership.
    let deny = Acl::deny(format!("User:{USER}"), Operation::Read, Pattern::topic(TOPIC));
    secured.admin.create_acls(&[deny]).await?;
    assert!(matches!(
        held.accept().await,
        Err(AckError::Rejected { code: cairn_client::ErrorCode::NotAuthorized, .. })
    ));
    producer.send_and_wait(Record::to(TOPIC).value("secret")).await?;
    let denied = timeout(Duration::from_secs(60), queue.next_message()).await?.context("the queue ended")?;
    assert!(
        matches!(denied, Err(ConsumeError::Rejected { code: cairn_client::ErrorCode::NotAuthorized, .. })),
        "{denied:?}"
    );
    Ok(())
}

#[tokio::test]
async fn manuals_acls_suffice_for_a_redrive_and_a_discard() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    let user = cairn(secured.broker.grpc_address())
        .with_variable("CAIRN_CA_FILE", secured.files.0.join("clients/ca.pem"))
        .with_variable("CAIRN_USERNAME", USER)
        .with_variable("CAIRN_PASSWORD", PASSWORD);
    secured.client.producer().build().await?.send_and_wait(Record::to(TOPIC).value("job")).await?;
    let mut queue = secured.client.queue("workers").topics([TOPIC]).build().await?;
    next(&mut queue).await?.reject().await?;
    let on_queue = |operation| (operation, Pattern::group("workers"));
    let reads_topic = (Operation::Read, Pattern::topic(TOPIC));
    secured.grant(&[on_queue(Operation::Describe), (Operation::Describe, Pattern::topic(TOPIC))]).await?;
    expect(&user, "cairn queue dead-jobs workers", 0, "rejected")?;
    expect(&user, "cairn queue redrive workers", 1, "not authorized")?;
    secured.grant(&[on_queue(Operation::Read), reads_topic.clone()]).await?;
    expect(&user, "cairn queue redrive workers", 0, "redrove 1 dead job")?;
    next(&mut queue).await?.reject().await?;
    expect(&user, "cairn queue discard workers --yes", 1, "not authorized")?;
    secured.grant(&[on_queue(Operation::Delete), reads_topic]).await?;
    expect(&user, "cairn queue discard workers --yes", 0, "discarded 1 dead job")?;
    Ok(())
}

async fn first_error(kafka: &mut KafkaConnection, request: impl Into<RequestBody>) -> Result<ErrorCode> {
    Ok(kafka.call_any(1, request).await?.frame(0, 1)?.first_error().unwrap_or(ErrorCode::NONE))
}

#[tokio::test]
async fn another_user_cannot_close_or_replace_a_share_session() -> Result<()> {
    let secured = Secured::start(&[]).await?;
    secured
        .grant(&[(Operation::Read, Pattern::topic(TOPIC)), (Operation::Read, Pattern::group("workers"))])
        .await?;
    let topic_id: uuid::Uuid = secured.admin.describe_topic(TOPIC).await?.summary.topic_id.parse()?;
    let mut member = ShareMember::new("workers", "a", topic_id);
    let mut namesake = member.clone();
    let mut user = secured.user_kafka().await?;
    let mut admin = secured.kafka().await?;
    assert!(sasl::plain(&mut admin, "admin", &secured.files.admin_password()?).await?.error_code.is_none());

    assert_eq!(first_error(&mut user, member.fetch(0, &[])).await?, ErrorCode::NONE);
    assert_eq!(first_error(&mut admin, namesake.close(&[])).await?, ErrorCode::SHARE_SESSION_NOT_FOUND);
    for _ in 0..2 {
        assert_eq!(first_error(&mut admin, namesake.fetch(0, &[])).await?, ErrorCode::NONE);
    }
    let mut second = secured.user_kafka().await?;
    assert_eq!(first_error(&mut second, member.acknowledge(&[])).await?, ErrorCode::NONE);
    Ok(())
}
