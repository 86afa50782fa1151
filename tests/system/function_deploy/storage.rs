//! Concurrent changes to a pool, and the chunks of modules.

use super::{Background, expect, json, run, wait_for, write_module};
use anyhow::{Result, ensure};
use cairn_client::{Client, OffsetAt, Record};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    command_line::CommandLine,
    http::Http,
    reading::read_all,
    waiting::eventually,
};
use std::collections::BTreeMap;

/// Waits until compaction would keep exactly these chunks.
async fn expect_chunks(client: &Client, expected: &[&str]) -> Result<()> {
    let matches = async || {
        let records = read_all(client, "cairn-functions-default").await?.into_iter();
        let chunks = records.filter(|record| record.partition == 1);
        let latest: BTreeMap<_, _> = chunks.map(|record| (record.key, record.value)).collect();
        let keys: Vec<_> = latest.into_iter().filter_map(|(key, value)| value.and(key)).collect();
        ensure!(keys == expected, "{keys:?}");
        Ok(Some(()))
    };
    eventually("the chunks", matches).await
}

/// Runs the deployments at once, and returns their sorted exit codes.
fn race(cairn: &CommandLine, deployments: &[String]) -> Result<Vec<Option<i32>>> {
    let start = |arguments| Background::start(cairn, &format!("function deploy {arguments}"));
    let mut running = deployments.iter().map(start).collect::<Result<Vec<_>>>()?;
    let mut codes =
        running.iter_mut().map(|command| Ok(command.0.wait()?.code())).collect::<Result<Vec<_>>>()?;
    codes.sort_unstable();
    Ok(codes)
}

#[tokio::test]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn concurrent_deployments_make_no_cycle_and_keep_modules_intact() -> Result<()> {
    let fixture = crate::fixture()?;
    let options = ClusterOptions::of(3).argument("--offsets-topic-partitions", "1");
    let cluster = Cluster::start(
        &fixture,
        &options.argument("--default-replication-factor", "1").expecting_warnings(),
    )?;
    let cairn = &fixture.cairn(cluster.broker(1)?);
    let client = cluster.client().await?;
    run(cairn, "cairn topic create a b c in out --replication-factor 3")?;

    // All three find the pool empty in their first check. Whichever commits last would close the ring.
    let ring = ["a --to b", "b --to c", "c --to a"].map(|route| format!("{route:.1} --jq . --from {route}"));
    assert_eq!(race(cairn, &ring)?, [Some(0), Some(0), Some(1)]);
    assert_eq!(json(cairn, "function list")?.len(), 2);
    let topics = client.admin().list_topics().await?;
    ensure!(topics.iter().all(|topic| topic.internal || topic.replication_factor == 3), "{topics:?}");

    let mut deployments = Vec::new();
    for (name, padding) in [("first", 1_200_000), ("second", 1_300_000), ("small", 1)] {
        let path = fixture.path().join(name);
        write_module(&path, padding)?;
        deployments.push(format!("copy --from in --to out --wasm {}", path.display()));
    }
    assert_eq!(race(cairn, &deployments[..2])?, [Some(0), Some(0)]);
    ensure!(json(cairn, "function describe copy")?[0]["version"] == 2);
    expect_chunks(&client, &["copy/0", "copy/1", "copy/2"]).await?;
    let _worker = Background::start(cairn, "function worker")?;
    expect(cairn, "echo copied | cairn produce in && cairn consume out --count 1", 0, "copied")?;

    let small = format!("cairn function deploy {}", deployments[2]);
    expect(cairn, &small, 0, "version 3")?;
    expect(cairn, &small, 0, "unchanged")?;
    expect_chunks(&client, &["copy/0"]).await?;
    run(cairn, "cairn function delete copy")?;
    expect_chunks(&client, &[]).await?;

    // The HTTP API deletes the same things, while a worker runs the function.
    run(cairn, &format!("cairn function deploy {} --start beginning", deployments[0]))?;
    wait_for(cairn, "cairn function describe copy", "1 in, 1 out").await?;
    let http = Http::new(cluster.broker(1)?.http_address(), None);
    let stale = http.error("DELETE functions/default/copy?expected_version_id=0.1", "").await?;
    assert_eq!(stale, "409 FUNCTION_CHANGED");
    expect_chunks(&client, &["copy/0", "copy/1", "copy/2"]).await?;
    http.ok("DELETE functions/default/copy", "").await?;
    assert_eq!(http.error("DELETE functions/default/copy", "").await?, "404 NOT_FOUND");
    assert_eq!(http.error("GET groups/cairn-function-copy", "").await?, "404 UNKNOWN_GROUP");
    expect_chunks(&client, &[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn deployment_that_starts_before_its_group_is_deleted_cannot_commit() -> Result<()> {
    /// The name of the pool's definitions topic, and its transactional id.
    const POOL: &str = "cairn-functions-default";
    let fixture = crate::fixture()?;
    let options = ClusterOptions::of(1).argument("--offsets-topic-partitions", "1");
    let cluster = Cluster::start(&fixture, &options.expecting_warnings())?;
    let cairn = &fixture.cairn(cluster.broker(1)?);
    let client = cluster.client().await?;
    let admin = client.admin();
    let ignored_record = || Record::to(POOL).partition(0).key("/ignored".to_owned());
    run(cairn, "cairn topic create a b && cairn function deploy f --from a --to b --jq .")?;

    // The command deletes the definition, and waits for this member to leave.
    let member = Box::pin(client.consumer().group("cairn-function-f").topics(["a"]).build()).await?;
    let mut deletion = Background::start(cairn, "function delete f --yes")?;
    wait_for(cairn, "cairn function list", "no functions").await?;

    // An open transaction then blocks its read of the definitions, which follows its barrier and the abort marker.
    let mut blocker = Box::pin(client.producer().transactional("blocker").build()).await?;
    let mut blocking = blocker.begin();
    let delivery = blocking.send_with_delivery(ignored_record()).await?;
    blocking.flush().await?;
    let blocked_at = delivery.await?.offset;
    member.close().await?;
    let is_reading = async || {
        let ends = admin.list_offsets(POOL, &[0], OffsetAt::Latest).await?;
        Ok((ends[0].offset > Some(blocked_at + 2)).then_some(()))
    };
    eventually("the aborted barrier", is_reading).await?;

    // A deployment starts meanwhile. It loses its start offsets, so it must fail and start again.
    let mut deployer = Box::pin(client.producer().transactional(POOL).build()).await?;
    admin.set_group_offsets("cairn-function-f", vec![("a".to_owned(), 0, 0)]).await?;
    blocking.commit().await?;
    ensure!(deletion.0.wait()?.success());
    expect(cairn, "cairn group list", 0, "no groups yet")?;
    let mut deployment = deployer.begin();
    deployment.send(ignored_record()).await?;
    ensure!(deployment.commit().await.is_err(), "the deployment committed without its start offsets");
    Ok(())
}
