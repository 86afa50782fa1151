//! What each tool shows when two of three brokers die together, which leaves the metadata without any sign of a fault.

use super::{cairn, options, start};
use crate::fixture;
use anyhow::{Result, ensure};
use cairn_tests::{http::Http, waiting::eventually};
use tokio::task::block_in_place;

const EFFECT: &str = "writes fail in 3 of 3 partitions";
const STALE: &str = "This page may be out of date";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn every_tool_reports_that_writes_fail_without_a_majority() -> Result<()> {
    let fixture = fixture()?;
    let (mut cluster, doctor) = start(&fixture, &options(3)).await?;
    let cairn = cairn(&cluster);
    let http = Http::new(cluster.broker(1)?.http_address(), None);
    let shows = async |path: &str, present: &[&str], absent: &str| {
        eventually(path, async || {
            let text = String::from_utf8(http.raw(&format!("GET {path}"), "\r\n").await?.bytes().await?)?;
            ensure!(
                present.iter().all(|part| text.contains(part)) && !text.contains(absent),
                "{path}: {text}"
            );
            Ok(Some(()))
        })
        .await
    };
    [2, 3].into_iter().try_for_each(|id| cluster.pause(id, true))?;
    [2, 3].into_iter().try_for_each(|id| cluster.kill(id))?;

    shows("/metrics", &["cairn_partitions_unwritable 3\n"], "cairn_brokers_unreachable 0").await?;
    shows("/api/v1/cluster", &[r#""unwritable_partitions":3"#], r#""stale":false"#).await?;
    shows("/api/v1/brokers", &[r#""unreachable":true"#], r#""state":"unreachable""#).await?;
    shows("/console/?diagnose=true", &[STALE, EFFECT, ">1 of 3<"], "is healthy").await?;
    shows("/console/topics", &[STALE, ">3 unwritable<"], ">healthy<").await?;
    shows("/console/topics/orders", &[STALE], ">healthy<").await?;
    shows("/console/brokers", &[STALE, ">unreachable<"], ">controller<").await?;
    shows("/console/groups", &[STALE, "no report from brokers 2, 3."], "There are no groups").await?;
    shows("/api/v1/cluster/events?problems_only=true", &["controller_lost"], r#""level":"INFO""#).await?;
    for command in [&["doctor"][..], &["cluster", "status"]] {
        eventually("the effect comes first", async || {
            let output = block_in_place(|| cairn.run(command))?;
            ensure!(output.text()?.starts_with(&format!("outage: {EFFECT}")), "{}", output.text()?);
            Ok(Some(()))
        })
        .await?;
    }
    eventually("no partition is called ok", async || {
        let output = block_in_place(|| cairn.run(["topic", "describe", "orders"]))?;
        Ok((output.text()?.matches("see below").count() == 3).then_some(()))
    })
    .await?;

    doctor.finds("broker-down", "broker 2 is down").await?;
    doctor.resolve("broker-down", async { block_in_place(|| cluster.start_all()) }).await?;
    shows("/console/topics", &[">healthy<"], STALE).await?;
    shows("/metrics", &["cairn_partitions_unwritable 0\n"], "cairn_quorum_contact 0").await
}
