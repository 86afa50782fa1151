//! A Rust member's pattern and changed subscription under ACLs.

use super::{Secured, TOPIC, USER};
use crate::client_library::subscriptions::{create, expect, expect_first_record, write};
use anyhow::{Context as _, Result, bail, ensure};
use cairn_client::{Acl, AclFilter, ErrorCode, GroupConsumer, GroupError, Operation, Pattern, Permission};
use std::time::Duration;
use tokio::time::timeout;

const GROUP: &str = "readers";
const TIMEOUT: Duration = Duration::from_secs(30);

/// Starts a broker with a topic that the user may read, one that it may only describe, and one that is hidden from it.
async fn start() -> Result<(Secured, GroupConsumer)> {
    let secured = Secured::start(&[]).await?;
    for topic in ["orders-open", "orders-listed", "orders-hidden"] {
        create(&secured.client, topic).await?;
    }
    let needs = [
        (Operation::Read, Pattern::group(GROUP)),
        (Operation::Read, Pattern::topic("orders-open")),
        (Operation::Describe, Pattern::topic("orders-listed")),
    ];
    secured.grant(&needs).await?;
    let client = secured.user_client().await?;
    let mut consumer = client.consumer().group(GROUP).pattern("orders-.*").build().await?;
    expect_first_record(&mut consumer, "orders-open").await?;
    Ok((secured, consumer))
}

async fn allow_read(secured: &Secured, topic: &str) -> Result<()> {
    let acl = Acl::allow(format!("User:{USER}"), Operation::Read, Pattern::topic(topic));
    Ok(secured.admin.create_acls(&[acl]).await?)
}

/// Denies an operation on a topic, and writes a record that the consumer must not receive.
async fn deny(secured: &Secured, operation: Operation, topic: &str) -> Result<()> {
    secured.admin.create_acls(&[Acl::deny(format!("User:{USER}"), operation, Pattern::topic(topic))]).await?;
    write(&secured.client, topic).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pattern_follows_the_permission_to_read() -> Result<()> {
    let (secured, mut consumer) = start().await?;
    for (topic, operation) in [("orders-listed", Operation::Read), ("orders-hidden", Operation::All)] {
        allow_read(&secured, topic).await?;
        expect_first_record(&mut consumer, topic).await?;
        consumer.commit().await?;
        deny(&secured, operation, topic).await?;
        expect(&mut consumer, &format!("revoked {topic}/0")).await?;
    }
    write(&secured.client, "orders-open").await?;
    expect(&mut consumer, "orders-open at 1").await?;
    consumer.commit().await?;
    Ok(consumer.close().await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn matched_topic_continues_after_a_short_denial() -> Result<()> {
    let (secured, mut consumer) = start().await?;
    consumer.commit().await?;
    deny(&secured, Operation::Read, "orders-open").await?;
    if let Ok(next) = timeout(Duration::from_millis(50), consumer.next_record()).await {
        bail!("{next:?}");
    }
    // The denial has most likely ended before a heartbeat met it, so the partition stays assigned.
    let mut filter = AclFilter::default();
    filter.permission = Some(Permission::Deny);
    secured.admin.delete_acls(filter).await?;
    let next = timeout(TIMEOUT, consumer.next_record()).await?;
    ensure!(matches!(&next, Some(Ok(record)) if record.offset == 1), "{next:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn denied_change_of_subscription_keeps_the_previous_one() -> Result<()> {
    let (secured, mut consumer) = start().await?;
    let denied = consumer.subscribe([TOPIC]).await;
    ensure!(matches!(denied, Err(GroupError::Rejected { code: ErrorCode::NotAuthorized, .. })), "{denied:?}");
    write(&secured.client, "orders-open").await?;
    expect(&mut consumer, "orders-open at 1").await?;

    // A member with more permissions takes the other topics, and does not reveal the hidden one.
    let mut other = secured.client.consumer().group(GROUP).pattern("orders-(listed|hidden)").build().await?;
    while other.assignment().len() < 2 {
        timeout(TIMEOUT, other.next_event()).await?.context("the consumer has ended")??;
    }
    let description = secured.user_client().await?.admin().describe_group(GROUP).await?;
    ensure!(!format!("{description:?}").contains("orders-hidden"), "{description:?}");
    write(&secured.client, "orders-open").await?;
    expect(&mut consumer, "orders-open at 2").await
}
