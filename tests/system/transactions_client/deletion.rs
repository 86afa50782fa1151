//! Deleting records that belong to transactions.

use super::{Scenario, written};
use anyhow::Result;
use std::time::Duration;

#[tokio::test]
async fn deletion_directly_after_a_commit_removes_its_records() -> Result<()> {
    let scenario = Scenario::start().await?;
    let mut producer = scenario.producer("id").await?;
    let admin = scenario.client.admin();
    for round in 0..20 {
        written(&mut producer, &["a"]).await?.commit().await?;
        // Each transaction has one record and one marker.
        let end = 2 * round + 1;
        let start = admin.delete_records("out", 0, (round % 2 == 0).then_some(end)).await?;
        assert!(start >= end, "round {round}: the log starts at {start}");
    }
    Ok(())
}

#[tokio::test]
async fn deletion_reports_a_transaction_that_stays_open() -> Result<()> {
    let scenario = Scenario::start().await?;
    let mut producer = scenario.producer("id").await?;
    let transaction = written(&mut producer, &["a"]).await?;
    let error = scenario.client.admin().delete_records("out", 0, None).await.expect_err("a record remains");
    assert!(error.to_string().contains("a transaction is open"), "{error}");
    transaction.commit().await?;
    super::expect_committed(&scenario.client, &["a"]).await
}

#[tokio::test]
async fn deletion_waits_for_a_transaction_that_ends_soon() -> Result<()> {
    let scenario = Scenario::start().await?;
    let mut producer = scenario.producer("id").await?;
    let admin = scenario.client.admin();
    let transaction = written(&mut producer, &["a"]).await?;
    let commit = async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        transaction.commit().await
    };
    let (start, committed) = tokio::join!(admin.delete_records("out", 0, Some(1)), commit);
    committed?;
    assert_eq!(start?, 1);
    Ok(())
}
