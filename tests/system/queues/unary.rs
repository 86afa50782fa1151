//! The calls `Take` and `Acknowledge`, which any broker forwards to the leaders.

use super::{GROUP, TOPIC, configure, expect_counts, produce, start};
use anyhow::{Context as _, Result, ensure};
use cairn_proto::v1::{self, AcknowledgementType, ErrorCode, queues_client::QueuesClient};
use cairn_tests::waiting::eventually;
use futures_util::future::try_join_all;
use std::{collections::BTreeSet, time::Duration};
use tonic::transport::Channel;

#[derive(Clone)]
pub(super) struct Worker(pub(super) QueuesClient<Channel>);

impl Worker {
    pub(super) async fn connect(address: &str) -> Result<Self> {
        Ok(Self(QueuesClient::connect(format!("http://{address}")).await?))
    }

    async fn try_take(&self, topic: &str, max_records: u32, wait_ms: u32) -> Result<v1::TakeResponse> {
        let group = GROUP.into();
        let topics = vec![topic.into()];
        let request = v1::TakeRequest { group, topics, max_records, wait_ms, ..Default::default() };
        Ok(self.0.clone().take(request).await?.into_inner())
    }

    pub(super) async fn take(&self, max_records: u32, wait_ms: u32) -> Result<Vec<v1::Receipt>> {
        let response = self.try_take(TOPIC, max_records, wait_ms).await?;
        ensure!(response.error() == ErrorCode::None, "{response:?}");
        Ok(response.records.into_iter().filter_map(|record| record.receipt).collect())
    }

    pub(super) async fn send(
        &self,
        kind: AcknowledgementType,
        receipts: &[v1::Receipt],
    ) -> Result<Vec<ErrorCode>> {
        let acknowledgement = |receipt: &v1::Receipt| v1::Acknowledgement {
            receipt: Some(receipt.clone()),
            r#type: kind.into(),
            delay_ms: None,
        };
        let acknowledgements = receipts.iter().map(acknowledgement).collect();
        let request = v1::AcknowledgeRequest { group: GROUP.into(), acknowledgements, only_local: false };
        let response = self.0.clone().acknowledge(request).await?.into_inner();
        ensure!(response.error() == ErrorCode::None, "{response:?}");
        Ok(response.results.iter().map(v1::AcknowledgementResult::error).collect())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn receipt_does_not_match_a_record_of_a_recreated_topic() -> Result<()> {
    let fixture = crate::fixture()?;
    let (cluster, client) = start(&fixture, 1, 1).await?;
    configure(&client, &[]).await?;
    let worker = Worker::connect(&cluster.addresses()[0]).await?;
    let take = || eventually("a record arrives", async || Ok(worker.take(1, 20_000).await?.pop()));
    produce(&client, 0, &["old"]).await?;
    let old = take().await?;
    client.admin().delete_topic(TOPIC).await?;
    client.admin().create_topic(cairn_client::NewTopic::named(TOPIC).partitions(1)).await?;
    produce(&cluster.client().await?, 0, &["new"]).await?;
    let new = take().await?;
    assert_eq!((old.offset, old.delivery_count), (new.offset, new.delivery_count));
    let results = worker.send(AcknowledgementType::Accept, &[old, new]).await?;
    assert_eq!(results, [ErrorCode::NotAssigned, ErrorCode::None]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_acknowledgement_of_a_request_has_its_own_result() -> Result<()> {
    use ErrorCode::{InvalidRequest, NotAssigned};
    const DONE: ErrorCode = ErrorCode::None;
    let fixture = crate::fixture()?;
    let (cluster, client) = start(&fixture, 1, 1).await?;
    configure(&client, &[]).await?;
    let worker = Worker::connect(&cluster.addresses()[0]).await?;
    produce(&client, 0, &["a"; 6]).await?;
    let mut receipts = Vec::new();
    while receipts.len() < 6 {
        receipts.extend(worker.take(6, 20_000).await?);
    }
    receipts[2].delivery_count = 2;
    receipts[4].delivery_count = u32::MAX;
    let sent = [5, 2, 0, 3, 4, 1, 0].map(|index| receipts[index].clone());
    let results = worker.send(AcknowledgementType::Accept, &sent).await?;
    assert_eq!(results, [DONE, NotAssigned, DONE, DONE, InvalidRequest, DONE, NotAssigned]);
    expect_counts(&client, [0, 2, 0]).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn slow_leader_delivers_although_a_nearer_one_has_records() -> Result<()> {
    let fixture = crate::fixture()?;
    let (cluster, client) = start(&fixture, 5, 5).await?;
    configure(&client, &[]).await?;
    for partition in 0..5 {
        produce(&client, partition, &["a"]).await?;
    }
    // A broker with a replica of the queue's state delays all leaders alike. At least one of four has none.
    for slow in 1..=4 {
        let worker = Worker::connect(&cluster.addresses()[usize::from(slow)]).await?;
        let takes_all = async || {
            let taken = worker.take(5, 20_000).await?;
            worker.send(AcknowledgementType::Return, &taken).await?;
            Ok((taken.len() == 5).then_some(()))
        };
        eventually("every partition delivers", takes_all).await?;
        eventually("the slow leader delivers too", async || {
            cluster.pause(slow, true)?;
            let resume = async {
                tokio::time::sleep(Duration::from_millis(300)).await;
                cluster.pause(slow, false)
            };
            let (taken, resumed) = tokio::join!(takes_all(), resume);
            resumed.and(taken)
        })
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_that_skip_a_stalled_leader_do_not_close_its_connection() -> Result<()> {
    let fixture = crate::fixture()?;
    let (cluster, client) = start(&fixture, 3, 3).await?;
    configure(&client, &[]).await?;
    let worker = Worker::connect(&cluster.addresses()[0]).await?;
    for partition in 0..3 {
        produce(&client, partition, &["a"]).await?;
    }
    let takes_all = async || {
        let taken = worker.take(3, 20_000).await?;
        worker.send(AcknowledgementType::Return, &taken).await?;
        Ok((taken.len() == 3).then_some(()))
    };
    eventually("every partition delivers", takes_all).await?;

    let only_wait = async |_| {
        let group = GROUP.into();
        let topics = vec![TOPIC.into()];
        worker.0.clone().take(v1::TakeRequest { group, topics, only_wait: true, ..Default::default() }).await
    };
    cluster.pause(3, true)?;
    let resume = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        cluster.pause(3, false)
    };
    let (responses, resumed) = tokio::join!(try_join_all((0..64).map(only_wait)), resume);
    resumed?;
    responses?;
    eventually("the stalled leader delivers again", takes_all).await?;
    let output = cluster.broker(3)?.output();
    ensure!(!output.contains("pending-accept streams"), "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn any_broker_takes_and_acknowledges_across_leaders_and_a_failover() -> Result<()> {
    use {AcknowledgementType::*, ErrorCode::NotAssigned};
    const DONE: ErrorCode = ErrorCode::None;
    let fixture = crate::fixture()?;
    let (mut cluster, client) = start(&fixture, 3, 6).await?;
    configure(&client, &[("share.record.lock.duration.ms", "600000"), ("share.redelivery.backoff.ms", "0")])
        .await?;
    let first = Worker::connect(&cluster.addresses()[0]).await?;
    let second = Worker::connect(&cluster.addresses()[1]).await?;
    assert_eq!(first.take(1, 0).await?, []);
    assert_eq!(first.try_take("missing", 1, 0).await?.error(), ErrorCode::UnknownTopicOrPartition);
    assert_eq!(first.try_take(TOPIC, 10_001, 0).await?.error(), ErrorCode::InvalidRequest);

    // A waiting call gets a record from each partition, wherever its leader is.
    let mut receipts = Vec::new();
    for partition in 0..6 {
        let take = eventually("a record arrives", async || Ok(first.take(5, 20_000).await?.pop()));
        receipts.push(tokio::try_join!(take, produce(&client, partition, &["a"]))?.0);
    }
    assert!(receipts.iter().map(|receipt| receipt.partition).eq(0..6), "{receipts:?}");
    assert_eq!(second.send(Unspecified, &receipts[..1]).await?, [ErrorCode::InvalidRequest]);
    assert_eq!(second.send(Renew, &receipts).await?, [DONE; 6]);
    assert_eq!(second.send(Accept, &receipts[..1]).await?, [DONE]);
    assert_eq!(first.send(Release, &receipts).await?, [NotAssigned, DONE, DONE, DONE, DONE, DONE]);

    // Every partition gets its turn although all have records, and an old receipt does not complete a later delivery.
    let mut seen = BTreeSet::new();
    for _ in 0..500 {
        let taken = first.take(1, 20_000).await?;
        assert_eq!(taken.iter().map(|receipt| receipt.delivery_count).collect::<Vec<_>>(), [2]);
        assert_eq!(
            first.send(Accept, &[receipts[taken[0].partition as usize].clone()]).await?,
            [NotAssigned]
        );
        assert_eq!(first.send(Return, &taken).await?, [DONE]);
        if seen.insert(taken[0].partition) && seen.len() == 5 {
            break;
        }
    }
    assert_eq!(seen.len(), 5, "{seen:?}");

    // A leader's locks end with it, and its successor delivers the records again.
    let mut locked = Vec::new();
    while locked.len() < 5 {
        locked.extend(second.take(5, 20_000).await?);
    }
    let partitions = client.admin().describe_topic(TOPIC).await?.partitions;
    let leader_of = |receipt: &v1::Receipt| partitions[receipt.partition as usize].leader;
    let victim =
        locked.iter().filter_map(leader_of).find(|leader| *leader != 1).context("a remote leader")?;
    let (lost, kept): (Vec<_>, Vec<_>) =
        locked.into_iter().partition(|receipt| leader_of(receipt) == Some(victim));
    assert!(first.send(Accept, &kept).await?.iter().all(|code| *code == DONE));
    cluster.kill(victim.try_into()?)?;
    for _ in 0..lost.len() {
        let taken =
            eventually("a record is delivered again", async || Ok(first.take(1, 20_000).await?.pop()))
                .await?;
        assert_eq!(leader_of(&taken), Some(victim));
        assert!(first.send(Accept, &lost).await?.iter().all(|code| *code == NotAssigned));
        assert_ne!(first.send(Accept, &[taken]).await?, [NotAssigned]);
    }
    expect_counts(&client, [0, 0, 0]).await
}
