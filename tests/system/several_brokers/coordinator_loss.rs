//! After an operator accepts a loss in `__transaction_state`, its transactional ids can write again.

use super::{
    create_replicated,
    cut_off::{run, start},
    fixture,
};
use anyhow::Result;
use cairn_client::{Client, Record};

/// Starts an instance of one transactional id, which commits `count` transactions.
async fn commit_as_new_instance(client: &Client, count: usize) -> Result<()> {
    let mut producer = client.producer().transactional("x").build().await?;
    for _ in 0..count {
        let mut transaction = producer.begin();
        transaction.send(Record::to("t").partition(0).value_copy("v")).await?;
        transaction.commit().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn transactional_id_commits_after_its_coordinator_lost_records() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = start(&fixture, 5)?;
    let client = cluster.client().await?;
    create_replicated(&client, "t", 1).await?;
    run(&cluster, "topic reassign t --replicas 1").await?;
    commit_as_new_instance(&client, 1).await?;
    run(&cluster, "topic reassign __transaction_state --replicas 3,4,5").await?;
    cluster.kill(3)?;
    commit_as_new_instance(&client, 5).await?;
    [4, 5].into_iter().try_for_each(|id| cluster.kill(id))?;
    cluster.start_one(3)?;
    let elect =
        "topic elect-leaders __transaction_state --partition 0 --unclean --replica 3 --accept-data-loss";
    run(&cluster, elect).await?;
    cluster.start_some(&[4, 5])?;
    commit_as_new_instance(&client, 2).await?;
    client.close().await;
    Ok(())
}
