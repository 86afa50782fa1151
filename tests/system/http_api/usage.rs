//! The sizes and rates of topics, a topic's groups, a broker's share and mirrors.

use super::{column, create, produce, start, wait_for_topic};
use crate::fixture;
use anyhow::{Result, ensure};
use cairn_tests::{command_line::CommandLine, http::Http, waiting::eventually};
use serde_json::{Value, json};
use tokio::task::block_in_place;

/// Waits until one field of a list's items has these values.
async fn lists(http: &Http, path: &str, pointer: &str, expected: Value) -> Result<()> {
    eventually(path, async || {
        let page = http.ok(&format!("GET {path}"), "").await?;
        ensure!(column(&page["items"], pointer) == expected, "{page}");
        Ok(Some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn usage_and_lag_are_sorted_and_become_unknown_without_their_leaders() -> Result<()> {
    let fixture = fixture()?;
    let (mut cluster, brokers) = start::<3>(&fixture, &[]).await?;
    let http = &brokers[0];
    create(http, "a", 3).await?;
    let single =
        r#"{"name": "b", "partitions": 3, "replication_factor": 1, "settings": {"retention.ms": "2h"}}"#;
    http.ok("POST topics", single).await?;
    for (topic, values) in [("a", &["x"][..]), ("b", &["x"; 5])] {
        wait_for_topic(&brokers, topic).await?;
        produce(http, topic, 0, values).await?;
    }
    for (group, topics) in [("first", &["a"][..]), ("second", &["a", "b"])] {
        let request = format!("PUT groups/{group}/offsets");
        let body = json!({"reset": {"to": "0", "topics": topics}});
        eventually("a commit", async || http.ok(&request, &body.to_string()).await.map(Some)).await?;
    }
    lists(http, "topics?internal=false&sort=-size", "/name", json!(["b", "a"])).await?;
    lists(http, "topics?internal=false&usage=true", "/usage/retention/ms", json!([604_800_000, 7_200_000]))
        .await?;
    assert_eq!(http.error("GET topics?sort=colour", "").await?, "400 INVALID_REQUEST");
    lists(http, "groups?sort=-lag", "/lag", json!([6, 1])).await?;
    lists(http, "groups?topic=b", "/lag", json!([5])).await?;
    eventually("the lag in the history", async || {
        let lags = column(&http.ok("GET groups/second/history", "").await?, "/lag");
        Ok((lags.as_array().unwrap().last() == Some(&json!(6))).then_some(()))
    })
    .await?;

    let leaders = column(&http.ok("GET topics/b", "").await?["partitions"], "/leader");
    let victim = if leaders.as_array().unwrap().contains(&json!(2)) { 2 } else { 3 };
    cluster.kill(victim)?;
    lists(http, "topics?search=b&usage=true", "/usage/size_bytes", json!([null])).await?;
    let share = format!("brokers/{victim}/topics?search=a");
    lists(http, &share, "/out_of_sync_replicas", json!([3])).await?;
    lists(http, &share, "/size_bytes", json!([null])).await?;
    assert_eq!(http.error("GET brokers/9", "").await?, "404 NOT_FOUND");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn api_reads_the_state_that_a_mirror_writes() -> Result<()> {
    let fixture = fixture()?;
    let (cluster, [http]) = start(&fixture, &[]).await?;
    create(&http, "t", 1).await?;
    produce(&http, "t", 0, &["a", "b"]).await?;
    let address = cluster.addresses().join(",");
    let line =
        format!("mirror t --source {address} --target {address} --prefix copy. --name m --exit-at-end");
    block_in_place(|| CommandLine::new(crate::programs::cairn(), address).run(line.split(' ')))?
        .expect_code(0)?;
    lists(&http, "mirrors", "/topics/0/name", json!(["copy.t"])).await?;
    lists(&http, "mirrors", "/problem", json!([null])).await
}
