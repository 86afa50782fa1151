//! Copies a topic from one real broker to another through the client's API for links, and promotes it.

use anyhow::{Context as _, Result};
use cairn_client::{
    AppendError, Client, Isolation, NewTopic, OffsetAt, Record, StartAt,
    link::{Fetch, Import, Partition, PartitionError},
};
use cairn_tests::waiting::eventually;
use std::time::Duration;

const TOPIC: &str = "orders";
/// Long enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

fn record(value: &str) -> Record {
    Record::to(TOPIC).partition(0).value_copy(value)
}

/// Returns the offsets and values of the first `count` committed records.
async fn committed(client: &Client, count: usize) -> Result<Vec<(i64, String)>> {
    let consumer = client.consumer().assign_all(TOPIC).from(StartAt::Beginning);
    let mut consumer = consumer.isolation(Isolation::ReadCommitted).build().await?;
    let mut records = Vec::new();
    while records.len() < count {
        let record = tokio::time::timeout(TIMEOUT, consumer.next_record()).await?.context("no record")??;
        records.push((record.offset, record.value_str()?.context("no value")?.to_owned()));
    }
    Ok(records)
}

/// Writes two plain records, of which it deletes the first, and an aborted and a committed transaction.
async fn fill(source: &Client) -> Result<()> {
    source.append_at(0, [record("deleted"), record("plain")]).send().await?;
    let mut producer = source.producer().transactional("writer").build().await?;
    let mut aborted = producer.begin();
    aborted.send(record("aborted")).await?;
    aborted.flush().await?;
    aborted.abort().await?;
    let mut transaction = producer.begin();
    transaction.send(record("committed")).await?;
    transaction.commit().await?;
    // A deletion closes the segment, and a fetch reads only one, so it follows the last marker.
    committed(source, 3).await?;
    source.admin().delete_records(TOPIC, 0, Some(1)).await?;
    Ok(())
}

#[tokio::test]
async fn copy_has_equal_offsets_and_accepts_producers_only_after_its_promotion() -> Result<()> {
    let fixture = crate::fixture()?;
    let east_broker = fixture.broker().start()?;
    let west_broker = fixture.broker_on(fixture.path().join("west")).start()?;
    let source = Client::connect(east_broker.grpc_address()).await?;
    let target = Client::connect(west_broker.grpc_address()).await?;
    let source_id = source.admin().create_topic(NewTopic::named(TOPIC).partitions(2)).await?.topic_id;
    fill(&source).await?;
    let link = target.link("east");
    let copy_id = link.create_topic(NewTopic::named(TOPIC).partitions(2)).await?.topic_id;

    let fetches = [
        Fetch::new(Partition::new(TOPIC, &source_id, 0), 1),
        Fetch::new(Partition::new(TOPIC, &source_id, 1), 0),
    ];
    let fetched = eventually("the last marker is readable", async || {
        let results = source.fetch_batches(&fetches, 1 << 20, Duration::ZERO).await;
        let fetched = results.into_iter().flatten().collect::<Result<Vec<_>, _>>()?;
        Ok(Some(fetched).filter(|fetched| fetched[0].next_offset == 6))
    })
    .await?;
    let mut imports = Vec::new();
    for (number, fetched) in (0..).zip(fetched) {
        imports.push(Import::new(
            Partition::new(TOPIC, &copy_id, number),
            0,
            fetched.log_start,
            fetched.source,
        ));
    }
    assert_eq!(link.import(&imports).await, [Ok(6), Ok(0)]);
    assert_eq!(link.import(&imports).await, [Err(PartitionError::Conflict { end_offset: 6 }), Ok(0)]);
    assert_eq!(link.ends(TOPIC, &copy_id).await?, [6, 0]);
    assert_eq!(committed(&target, 2).await?, [(1, "plain".to_owned()), (4, "committed".to_owned())]);

    let producer = target.producer().build().await?;
    let rejected = producer.send_and_wait(record("early")).await.unwrap_err();
    assert!(rejected.to_string().contains("cairn link promote"), "{rejected}");
    let rejected = target.append_at(0, [record("early")]).send().await;
    assert!(matches!(rejected, Err(AppendError::Failed(_))), "{rejected:?}");

    let promoted = link.promote(TOPIC, &copy_id).await?;
    assert_eq!(link.promote(TOPIC, &copy_id).await?, promoted);
    assert_eq!(producer.send_and_wait(record("own")).await?.offset, 6);
    assert!(matches!(link.import(&imports).await[0], Err(PartitionError::NotLinked(_))));
    let at_promotion = OffsetAt::EpochEnd(promoted.leader_epoch - 1);
    assert_eq!(target.admin().list_offsets(TOPIC, &[0], at_promotion).await?[0].offset, Some(6));
    assert_eq!(target.admin().linked_topics().await?, [promoted]);

    link.link_topic(TOPIC, &copy_id).await?;
    assert_eq!(link.ends(TOPIC, &copy_id).await?, [7, 0]);
    Ok(())
}
