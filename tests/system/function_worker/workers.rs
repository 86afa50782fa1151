//! Workers start before their pool and their cluster, share a function, and hand its partitions over.

use super::{Site, value_of};
use anyhow::Result;
use cairn_client::{NewTopic, Record};
use cairn_tests::waiting::eventually;
use rustix::process::{Pid, Signal, kill_process};
use std::ops::Range;

const PARTITIONS: u32 = 4;
const BATCH: u32 = 3000;

impl Site {
    async fn write_numbers(&self, numbers: Range<u32>) -> Result<()> {
        let record = |number: u32| Record::to("in").partition(number % PARTITIONS).value(number.to_string());
        self.send(numbers.map(record)).await
    }

    /// Requires that `out` has each number below `end` once, in the order of its input partition.
    async fn expect_numbers(&self, end: u32) -> Result<()> {
        let records = self.read("out", end.try_into()?).await?;
        let mut numbers =
            records.iter().map(|record| value_of(record).parse()).collect::<Result<Vec<u32>, _>>()?;
        let mut expected: Vec<u32> = (0..end).collect();
        for list in [&mut numbers, &mut expected] {
            list.sort_by_key(|number| number % PARTITIONS);
        }
        assert!(numbers == expected, "{} records instead of {end}, or in another order", numbers.len());
        Ok(())
    }

    async fn wait_until_shared(&self) -> Result<()> {
        let is_shared = async || {
            let members = self.client.admin().describe_group("cairn-function-f").await?.members;
            Ok(members.iter().map(|member| member.partitions.len()).eq([2, 2]).then_some(()))
        };
        eventually("two members with two partitions each", is_shared).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_wait_for_the_cluster_and_hand_over_partitions_exactly_once() -> Result<()> {
    let mut site = Site::start().await?;
    site.cluster.kill(1)?;
    // This worker's session outlasts the test, so its partitions move only if it leaves the group.
    let first = site.worker("--session-timeout 10m")?;
    first.wait_for("retrying").await?;
    site.cluster.start_one(1)?;
    first.wait_for("ready").await?;
    site.client = site.cluster.client().await?;
    let admin = site.client.admin();
    admin.create_topic(NewTopic::named("in").partitions(PARTITIONS)).await?;
    site.create(&["out"]).await?;
    let topics = admin.list_topics().await?;
    assert!(!topics.iter().any(|topic| topic.name.starts_with("cairn-")), "{topics:?}");
    assert_eq!(first.events()?.last().map(String::as_str), Some("ready"));

    site.run("cairn function deploy f --from in --to out --jq .")?;
    site.write_numbers(0..BATCH).await?;
    let second = site.worker("--session-timeout 3s --transaction-timeout 4s")?;
    site.wait_until_shared().await?;
    site.write_numbers(BATCH..2 * BATCH).await?;
    first.terminate()?;
    site.expect_numbers(2 * BATCH).await?;
    site.wait_for("f", "/counters/input", 2 * BATCH).await?;

    let third = site.worker("--session-timeout 3s")?;
    site.wait_until_shared().await?;
    site.write_numbers(2 * BATCH..3 * BATCH).await?;
    drop(second);
    site.cluster.kill(1)?;
    site.cluster.start_one(1)?;
    site.expect_numbers(3 * BATCH).await?;

    // The worker is stalled while another function takes the name. Its old code must not get the new function's input.
    kill_process(Pid::from_child(&third.child), Signal::STOP)?;
    site.create(&["negated"]).await?;
    site.run("cairn function delete f --yes && cairn function deploy f --from in --to negated --jq '0 - .' --start end")?;
    site.write("in", [1]).await?;
    kill_process(Pid::from_child(&third.child), Signal::CONT)?;
    site.expect("negated", [-1]).await?;
    site.expect_numbers(3 * BATCH).await?;
    third.terminate()
}
