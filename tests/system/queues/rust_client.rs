//! The Rust client's queue consumer.

use super::{GROUP, TOPIC, configure, expect_counts, join, next, produce, start};
use anyhow::Result;
use cairn_client::{AckError, ConsumeError, ErrorCode, GroupError, Header, QueueMessage, Record};
use std::time::{Duration, Instant};
use tokio::{task::block_in_place, time::timeout};

/// A third of it passes before each renewal, so a lock survives a stall of two seconds.
const LOCK: Duration = Duration::from_millis(3600);

fn delivery(message: &QueueMessage) -> (i64, u32) {
    (message.record().offset, message.delivery_count())
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_renewed_released_returned_and_accepted_durably() -> Result<()> {
    let fixture = crate::fixture()?;
    let (mut cluster, client) = start(&fixture, 1, 1).await?;
    configure(&client, &[("share.record.lock.duration.ms", &LOCK.as_millis().to_string())]).await?;
    let record = Record::to(TOPIC).key("k").value("slow").header("a", "1").null_header("b");
    client.producer().build().await?.send_and_wait(record).await?;
    let mut first = join(&client).await?;
    let mut second = join(&client).await?;

    // A held message outlasts its lock, and blocks neither the partition nor other members.
    let held = next(&mut first).await?;
    let headers: Vec<_> = held.record().headers.iter().collect();
    assert_eq!(
        headers,
        [("a", Some("1".into())), ("b", None)].map(|(key, value)| Header { key: key.into(), value })
    );
    assert!(timeout(LOCK + Duration::from_millis(500), second.next_message()).await.is_err());
    produce(&client, 0, &["fails"]).await?;
    drop(next(&mut second).await?);
    let again = next(&mut second).await?;
    assert_eq!(delivery(&again), (1, 2));
    again.put_back().await?;
    let again = next(&mut second).await?;
    assert_eq!(delivery(&again), (1, 2));
    let released = Instant::now();
    again.release_after(Duration::from_millis(300)).await?;
    let again = next(&mut second).await?;
    assert!(delivery(&again) == (1, 3) && released.elapsed() >= Duration::from_millis(300));
    again.reject().await?;
    held.accept().await?;
    expect_counts(&client, [0, 0, 1]).await?;

    // Closing returns prefetched records without counting their delivery.
    first.close().await;
    produce(&client, 0, &["job"; 20]).await?;
    for _ in 0..10 {
        next(&mut second).await?.accept().await?;
    }
    second.close().await;
    assert_eq!(client.admin().describe_queue(GROUP).await?.summary.members, 0);
    let mut third = join(&client).await?;
    let lost = next(&mut third).await?;
    assert_eq!(lost.delivery_count(), 1);

    // A restart ends the locks, and keeps the confirmed accepts.
    block_in_place(|| cluster.kill(1).and_then(|()| cluster.start_one(1)))?;
    expect_counts(&client, [10, 0, 1]).await?;
    assert!(matches!(lost.accept().await, Err(AckError::LockLost | AckError::OutcomeUnknown { .. })));
    let mut accepted = 0;
    while accepted < 10 {
        accepted += usize::from(next(&mut third).await?.accept().await.is_ok());
    }
    expect_counts(&client, [0, 0, 1]).await?;

    // A name belongs to one kind of group.
    let consumer = client.consumer().group(GROUP).topics([TOPIC]).build().await;
    assert!(matches!(consumer, Err(ConsumeError::Group(GroupError::OtherKind { .. }))), "{consumer:?}");
    client.admin().set_group_offsets("readers", [(TOPIC.to_owned(), 0, 0)]).await?;
    let member = client.queue("readers").topics([TOPIC]).build().await;
    assert!(
        matches!(
            member,
            Err(ConsumeError::Group(GroupError::Rejected { code: ErrorCode::GroupOfOtherKind, .. }))
        ),
        "{member:?}"
    );
    Ok(())
}
