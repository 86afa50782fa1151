//! What the fixtures contain from level 2 on: transactions, users, ACLs, quotas and cluster-wide settings.

use super::{
    brokers::eventually,
    content::{cairn, run},
};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, OffsetReset, Record, Transaction, TransactionalProducer};
use cairn_tests::cluster::Cluster;

const TOPIC: &str = "ledger";

/// For each setting: the command that makes it, the command that shows it, and a part of that command's JSON output.
const SETTINGS: [(&str, &str, &str); 5] = [
    ("user create shop", "user list", r#""shop""#),
    ("acl allow shop --operation write --topic invoices", "acl list", r#""invoices""#),
    ("quota set --user shop producer_byte_rate=7654321", "quota list", "7654321"),
    ("cluster config set message.max.bytes=2345678", "cluster config", "2345678"),
    ("cluster balancer throughput 345678901", "cluster balancer", "345678901"),
];

async fn begin<'a>(producer: &'a mut TransactionalProducer, value: &str) -> Result<Transaction<'a>> {
    let mut transaction = producer.begin();
    transaction.send(Record::to(TOPIC).partition(0).value_copy(value)).await?;
    transaction.flush().await?;
    Ok(transaction)
}

/// Writes the part that a clean restart puts into checkpoints and snapshots.
pub(super) async fn write_first_half(cluster: &Cluster) -> Result<()> {
    run(cluster, "acl mode audit", "")?;
    SETTINGS.iter().try_for_each(|(set, ..)| run(cluster, set, ""))?;
    run(cluster, &format!("topic create {TOPIC} --config retention.ms=-1"), "")?;
    let client = cluster.client().await?;
    let mut producer = client.producer().transactional("clerk").build().await?;
    begin(&mut producer, "first").await?.commit().await?;
    begin(&mut producer, "aborted").await?.abort().await?;
    client.close().await;
    Ok(())
}

/// Leaves a transaction open, and commits another one after it together with a group's offset.
pub(super) async fn write_second_half(cluster: &Cluster) -> Result<()> {
    let client = cluster.client().await?;
    let mut crashed = client.producer().transactional("crashed").build().await?;
    // Dropping the transaction would abort it.
    std::mem::forget(begin(&mut crashed, "open").await?);
    std::mem::forget(crashed);

    let consumer = client.consumer().group("audit").topics(["orders"]).offset_reset(OffsetReset::Earliest);
    let mut consumer = consumer.manual_commit().build().await?;
    consumer.next_record().await.context("an order")??;
    let mut producer = client.producer().transactional("clerk").build().await?;
    let mut transaction = begin(&mut producer, "second").await?;
    transaction.commit_offsets(&consumer).await?;
    transaction.commit().await?;
    ensure!(!client.admin().open_transactions().await?.is_empty(), "no transaction is open");
    client.close().await;
    Ok(())
}

/// The offset that the transaction committed for its group.
pub(super) const GROUP: (&str, i64) = ("audit", 1);

/// Checks the settings and the outcome of each transaction, and that both transactional ids can still write.
pub(super) async fn check(cluster: &Cluster, client: &Client) -> Result<()> {
    for (_, show, expected) in SETTINGS {
        let shown = cairn(cluster).run(format!("--output json {show}").split(' '))?.expect_code(0)?;
        ensure!(shown.text()?.contains(expected), "{show}: {}", shown.text()?);
    }
    for id in ["crashed", "clerk"] {
        let mut producer = client.producer().transactional(id).build().await?;
        begin(&mut producer, "aborted").await?.abort().await?;
    }
    eventually("the committed records", async || {
        let read = cairn(cluster).run(["consume", TOPIC, "--from", "beginning", "--exit-at-end"])?;
        ensure!(read.text()? == "first\nsecond\n", "{}", read.text()?);
        Ok(())
    })
    .await
}
