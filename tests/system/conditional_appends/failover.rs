//! Conditional appends on three brokers, with a leader that is cut off and one that is killed.

use super::{conflict, post, produce, record, values};
use anyhow::{Context as _, Result};
use cairn_client::{AppendError, Client, NewTopic};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    http::Http,
    waiting::eventually,
};
use serde_json::json;
use std::{
    sync::atomic::{AtomicBool, AtomicI64, Ordering},
    time::Duration,
};

/// Returns the leader once all replicas are in sync.
async fn leader(client: &Client) -> Result<u8> {
    eventually("a full ISR", async || {
        let partition = client.admin().describe_topic("t").await?.partitions.pop().context("a partition")?;
        Ok(partition.leader.filter(|_| partition.isr.len() == 3).map(u8::try_from).transpose()?)
    })
    .await
}

/// Writes until `stop` is set, and returns the offset and value of each write that succeeded.
async fn race(
    client: &Client,
    name: &str,
    progress: &AtomicI64,
    stop: &AtomicBool,
) -> Result<Vec<(i64, String)>> {
    let mut end = progress.load(Ordering::Relaxed);
    let mut written = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let value = format!("{name} {end}");
        match client.append_at(end, [record(&value)]).send().await {
            Ok(_) => {
                written.push((end, value));
                end += 1;
            }
            Err(AppendError::Conflict { end_offset, is_final: true, .. }) => end = end_offset,
            Err(error) => return Err(error.into()),
        }
        progress.fetch_max(end, Ordering::Relaxed);
    }
    Ok(written)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_offset_has_one_winner_and_retries_succeed_after_a_failover() -> Result<()> {
    let fixture = crate::fixture()?;
    let mut cluster = Cluster::start(&fixture, &ClusterOptions::of(3).expecting_warnings())?;
    let client = cluster.client().await?;
    client.admin().create_topic(NewTopic::named("t").partitions(1).replication_factor(3)).await?;
    let first = leader(&client).await?;
    let followers: Vec<u8> = cluster.ids().into_iter().filter(|id| *id != first).collect();
    let http = |cluster: &Cluster, id| anyhow::Ok(Http::new(cluster.broker(id)?.http_address(), None));
    let cairn = fixture.cairn(cluster.broker(followers[0])?);

    let posted = post(&http(&cluster, followers[0])?, 0, "posted", "a").await?;
    assert_eq!(posted.0, 200, "{posted:?}");
    produce(&cairn, "--expect-offset 1 --append-id piped", "b\n", 0)?;
    let mut sent = client.append_at(2, [record("c")]);
    let delivered = sent.send().await?;

    let progress = &AtomicI64::new(3);
    let stop = &AtomicBool::new(false);
    let reach = async |end: i64| {
        eventually("more writes", async || Ok((progress.load(Ordering::Relaxed) >= end).then_some(()))).await
    };
    let fault = async {
        reach(20).await?;
        cluster.kill(first)?;
        reach(progress.load(Ordering::Relaxed) + 20).await?;
        stop.store(true, Ordering::Relaxed);
        anyhow::Ok(())
    };
    let writer = |name| race(&client, name, progress, stop);
    let (x, y, z, ()) = tokio::try_join!(writer("x"), writer("y"), writer("z"), fault)?;
    let mut winners = [x, y, z].concat();
    winners.sort();
    let log: Vec<(i64, String)> = (0..).zip(values(&client, "t").await?).collect();
    assert_eq!(winners, log[3..], "exactly the writes that reported success are in the log");

    for id in &followers {
        assert_eq!(post(&http(&cluster, *id)?, 0, "posted", "a").await?, posted);
        let (status, problem) = post(&http(&cluster, *id)?, 0, "another", "a").await?;
        assert_eq!(
            (status, &problem["conflict"]),
            (409, &json!({"end_offset": log.len(), "is_final": true}))
        );
    }
    assert_eq!(produce(&cairn, "--expect-offset 1 --append-id piped", "b\n", 0)?["end_offset"], 2);
    assert_eq!(sent.send().await?, delivered);

    cluster.start_one(first)?;
    check_cut_off_leader(&cluster, &client, i64::try_from(log.len())?).await
}

/// The leader can neither commit nor prove its leadership, so it reports no conflict.
async fn check_cut_off_leader(cluster: &Cluster, client: &Client, end: i64) -> Result<()> {
    let leader = leader(client).await?;
    let pause_others = |is_paused| {
        cluster.ids().into_iter().filter(|id| *id != leader).try_for_each(|id| cluster.pause(id, is_paused))
    };
    pause_others(true)?;
    // A process does not stop at the instant of the signal.
    tokio::time::sleep(Duration::from_millis(300)).await;
    let append = |offset, value| client.append_at(offset, [record(value)]).timeout(Duration::from_secs(2));
    let mut one = append(end, "one");
    let mut two = append(end, "two");
    let mut stale = append(0, "stale");
    for result in <[_; 3]>::from(tokio::join!(one.send(), two.send(), stale.send())) {
        assert!(
            matches!(result, Err(AppendError::OutcomeUnknown { .. } | AppendError::Failed(_))),
            "{result:?}"
        );
    }
    pause_others(false)?;
    let mut one = one.timeout(Duration::from_secs(60));
    let mut two = two.timeout(Duration::from_secs(60));
    let winner = match (one.send().await, two.send().await) {
        (Ok(_), Err(AppendError::Conflict { is_final: true, .. })) => "one",
        (Err(AppendError::Conflict { is_final: true, .. }), Ok(_)) => "two",
        results => anyhow::bail!("expected one winner: {results:?}"),
    };
    assert_eq!(conflict(client, 0).await?, (end + 1, true));
    assert_eq!(values(client, "t").await?.pop().as_deref(), Some(winner));
    Ok(())
}
