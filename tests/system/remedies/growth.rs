//! Growth from one broker to three, and other cases in which `--quorum` differs from the data directory.

use super::{cairn, fix, run, succeed};
use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    doctor::Doctor,
    waiting::eventually,
};
use tokio::task::block_in_place;

/// The commands of the procedure in the manual, without their comments.
fn documented_commands() -> Result<Vec<String>> {
    let page =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/operate/operations.md"))?;
    let (_, section) = page.split_once("### Growing from one broker to three").context("no section")?;
    let block = section.split("```").nth(1).context("no commands")?;
    Ok(block.lines().skip(1).filter_map(|line| line.split('#').next()).map(Into::into).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn documented_growth_to_three_brokers_survives_the_loss_of_the_first() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = Cluster::stopped(&fixture, &ClusterOptions::of(3).expecting_warnings())?;
    let first = cairn(&cluster.addresses()[0]);
    let with_quorum = cluster.command_of(1)?;
    let alone = fixture.broker_on(cluster.data(1)?).argument("--offsets-topic-partitions").argument("2");
    cluster.set_command(1, alone)?;
    block_in_place(|| cluster.start_one(1))?;
    succeed(&first, "topic create old --partitions 3")?;
    first.run_with_input(["produce", "old", "--partition", "0"], b"before\n")?.expect_code(0)?;
    succeed(&first, "group reset-offsets g --topic old --to end")?;
    block_in_place(|| cluster.stop(1))?;

    cluster.set_command(1, with_quorum)?;
    block_in_place(|| cluster.start_one(1))?;
    let start_others = async { block_in_place(|| cluster.start_all()) };
    Doctor::new(first.clone()).resolve("quorum-mismatch", start_others).await?;
    let mut printed = String::new();
    for line in documented_commands()? {
        if line.contains("--fix") {
            // Other tests write to the same disk.
            let line = format!("{line} --ignore disk-low,disk-filling --output json");
            fix(&first, &line, &["too-few-voters", "single-replica"]).await?;
        } else {
            printed += block_in_place(|| first.run_in_shell(&line))?.expect_code(0).context(line)?.text()?;
        }
    }
    ensure!(printed.contains("quorum: voters 1,2,3"), "{printed}");
    let partitions = succeed(&first, "topic describe old")?["partition_details"].take();
    let is_preferred = |id: u32| (0..3).any(|index| partitions[index]["replicas"][0] == id);
    ensure!((1..=3).all(is_preferred), "{partitions}");

    succeed(&first, "cluster health --wait 50s")?;
    cluster.kill(1)?;
    let second = cairn(&cluster.addresses()[1]);
    second.run_with_input(["produce", "old", "--partition", "0"], b"after\n")?.expect_code(0)?;
    ensure!(run(&second, "consume old --exit-at-end")?.text()? == "before\nafter\n");
    ensure!(run(&second, "consume old --group g --exit-at-end")?.text()? == "after\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_that_formed_its_own_cluster_joins_with_an_empty_directory() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = Cluster::start(&fixture, &ClusterOptions::of(3).expecting_warnings())?;
    let third = cairn(&cluster.addresses()[2]);
    block_in_place(|| cluster.stop(3))?;
    cluster.wipe(3)?;
    let alone = fixture.broker_on(cluster.data(3)?).argument("--broker-id").argument("3");
    block_in_place(|| alone.start()?.kill())?;
    block_in_place(|| cluster.start_one(3))?;
    eventually("a warning", async || {
        Ok(cluster.broker(3)?.output().contains("--quorum contradicts").then_some(()))
    })
    .await?;
    let restart_empty = async {
        cluster.kill(3)?;
        cluster.wipe(3)?;
        block_in_place(|| cluster.start_one(3))
    };
    Doctor::new(third.clone()).resolve("quorum-mismatch", restart_empty).await?;
    ensure!(succeed(&third, "cluster status")?["brokers"].as_array().map(Vec::len) == Some(3));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quorum_address_of_another_cluster_is_found_although_the_ids_match() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = Cluster::start(&fixture, &ClusterOptions::of(3).expecting_warnings())?;
    let addresses = cluster.addresses();
    let correct = cluster.command_of(3)?;
    let [foreign, second, third] = [(0, ":9097"), (1, ":9096"), (2, ":9096")]
        .map(|(index, port)| addresses[index].replace(":9095", port));
    let other = fixture.small_broker().internal_address(&foreign).argument(format!("--quorum=1@{foreign}"));
    let _other = block_in_place(|| other.start())?;
    let mistaken = fixture
        .broker_on(cluster.data(3)?)
        .internal_address(&third)
        .argument("--broker-id=3")
        .argument(format!("--quorum=1@{foreign},2@{second},3@{third}"))
        .expecting_warning(r#""level":"WARN""#);
    let mut restart = |command| {
        cluster.set_command(3, command)?;
        block_in_place(|| cluster.stop(3).and_then(|()| cluster.start_one(3)))
    };
    restart(mistaken)?;
    Doctor::new(cairn(&addresses[0])).resolve("quorum-mismatch", async { restart(correct) }).await
}
