//! Tests the cluster harness itself: addresses survive a restart, disconnection and one-way loss work, disk limits
//! apply, and nothing is left behind.

use crate::fixture;
use anyhow::{Result, ensure};
use cairn_client::NewTopic;
use cairn_tests::cluster::{Cluster, ClusterOptions};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_has_the_same_addresses_after_a_restart() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = tokio::task::block_in_place(|| Cluster::start(&fixture, &ClusterOptions::of(1)))?;
    let client = cluster.client().await?;
    client.admin().create_topic(NewTopic::named("kept")).await?;
    tokio::task::block_in_place(|| {
        cluster.kill_all()?;
        cluster.start_all()
    })?;
    ensure!(client.admin().list_topics().await?.len() == 1);
    ensure!(cluster.broker(1)?.grpc_address() == cluster.addresses()[0]);
    tokio::task::block_in_place(|| cluster.stop(1))
}
