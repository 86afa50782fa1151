//! `cairn seal keygen` and `run` against real brokers: kills, outages, losses, and copies of the directory.

use anyhow::{Context as _, Result};
use cairn_client::{Client, LossyElection, NewTopic, Record, TopicAlteration};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    command_line::CommandLine,
    doctor::SteadyLoad,
    fixture::Fixture,
    sealer::SealerProcess,
    waiting::eventually,
};
use serde_json::{Value, json};
use std::{fs, os::unix::fs::PermissionsExt as _, path::PathBuf, time::Duration};

/// A cluster, and a key for its topic `t`.
struct Site {
    cluster: Cluster,
    client: Client,
    cairn: CommandLine,
    public_key: String,
    fixture: Fixture,
}

impl Site {
    async fn start(brokers: u8, topic: NewTopic) -> Result<Self> {
        let fixture = crate::fixture()?;
        let options =
            ClusterOptions::of(brokers).argument("--offsets-topic-partitions", "1").expecting_warnings();
        let cluster = Cluster::start(&fixture, &options)?;
        let client = cluster.client().await?;
        client.admin().create_topic(topic).await?;
        let cairn = CommandLine::new(crate::programs::cairn(), cluster.addresses().join(","));
        let mut site = Self { cluster, client, cairn, public_key: String::new(), fixture };
        site.public_key = site.shell("cairn seal keygen example.com --key seal.key", 0)?.trim().to_owned();
        Ok(site)
    }

    /// Runs a command in the fixture's directory. Returns its output if it succeeds, and otherwise its errors.
    fn shell(&self, line: &str, code: i32) -> Result<String> {
        let done = self.cairn.run_in_shell(&format!("cd '{}' && {line}", self.fixture.path().display()))?;
        let done = done.expect_code(code).with_context(|| line.to_owned())?;
        Ok(if code == 0 { done.text()?.to_owned() } else { done.errors })
    }

    fn sealer(&self, arguments: &str) -> Result<SealerProcess> {
        SealerProcess::start(&self.cairn, self.fixture.path(), &format!("t --interval 10ms {arguments}"))
    }

    async fn seal_to_end(&self, directory: &str) -> Result<SealerProcess> {
        let mut sealer = self.sealer(&format!("--dir {directory} --until-end"))?;
        assert_eq!(sealer.exit_code(false).await?, Some(0), "{}", sealer.output());
        Ok(sealer)
    }

    fn verify(&self, arguments: &str) -> Result<Value> {
        let line =
            format!("cairn seal verify t --public-key '{}' --output json {arguments}", self.public_key);
        Ok(serde_json::from_str(&self.shell(&line, 0)?)?)
    }

    async fn write(&self, partition: u32, count: u32) -> Result<()> {
        let producer = self.client.producer().build().await?;
        let mut deliveries = Vec::new();
        for number in 0..count {
            deliveries
                .push(producer.send(Record::to("t").partition(partition).value(number.to_string())).await?);
        }
        for delivery in deliveries {
            delivery.await?;
        }
        Ok(())
    }

    /// Returns the directory of a partition's latest tree, and the offset after its checkpoint.
    fn latest_tree(&self, partition: u32) -> Result<(PathBuf, i64)> {
        let entries = fs::read_dir(self.fixture.path().join(format!("e/t/{partition}")))?;
        let trees =
            entries.filter_map(|entry| Some(entry.ok()?.path())).filter(|path| path.extension().is_none());
        let tree = trees.max().context("no tree")?;
        let checkpoint = fs::read_to_string(tree.join("checkpoint"))?;
        let (origin, size) = checkpoint.lines().next().zip(checkpoint.lines().nth(1)).context("no size")?;
        Ok((tree, origin.rsplit('-').next().context("no offset")?.parse::<i64>()? + size.parse::<i64>()?))
    }

    async fn wait_until_sealed(&self, sealer: &SealerProcess, partition: u32, end: i64) -> Result<()> {
        let is_sealed = async || Ok((self.latest_tree(partition)?.1 == end).then_some(()));
        eventually(&format!("t/{partition} to be sealed to {end}"), is_sealed)
            .await
            .with_context(|| sealer.output())
    }
}

fn losses(sealer: &SealerProcess) -> Value {
    sealer.events("loss", &["partition", "from", "to", "cause"]).into()
}

fn trees(sealer: &SealerProcess) -> Value {
    sealer.events("tree", &["partition", "first_offset", "cause", "new"]).into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_sealer_keeps_one_consistent_tree_for_each_partition() -> Result<()> {
    let site = Site::start(1, NewTopic::named("t").partitions(2)).await?;
    let load = SteadyLoad::start(&site.client, "t", 2, 1000).await?;
    for round in 0..6 {
        let before = site.latest_tree(1).map_or(0, |(_, end)| end);
        let sealer = site.sealer("--dir e")?;
        let has_grown = async || Ok((site.latest_tree(1)?.1 > before).then_some(()));
        eventually("a checkpoint", has_grown).await.with_context(|| sealer.output())?;
        tokio::time::sleep(Duration::from_millis(round * 17 % 100)).await;
        drop(sealer);
        // The evidence must extend the checkpoints of the earlier rounds.
        site.verify("--dir e --save saved")?;
    }
    drop(load);
    let sealer = site.seal_to_end("e").await?;
    assert_eq!(trees(&sealer), json!([[0, 0, "first", false], [1, 0, "first", false]]));
    assert!(site.verify("--dir e --since saved")?["records"].as_u64() > Some(0));

    let key = site.fixture.path().join("seal.key");
    let secret = fs::read(&key)?;
    assert!(site.shell("cairn seal keygen example.com --key seal.key", 1)?.contains("exists"));
    assert_eq!((fs::read(&key)?, fs::metadata(&key)?.permissions().mode() & 0o777), (secret, 0o600));
    site.shell("cairn seal keygen example.com --key other.key", 0)?;
    assert!(site.shell("cairn seal run t --key other.key --dir e", 1)?.contains("belongs to the key"));
    site.shell("cairn seal run missing --key seal.key --dir e", 4)?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_of_the_directory_replaces_the_sealer_and_does_not_extend_its_tree() -> Result<()> {
    let site = Site::start(1, NewTopic::named("t")).await?;
    site.write(0, 10).await?;
    site.seal_to_end("e").await?;
    site.shell("cp -r e backup", 0)?;
    site.write(0, 10).await?;
    let group = site.seal_to_end("e").await?.events("joined", &["group"]).remove(0);
    let offsets = site.client.admin().describe_group(group[0].as_str().context("no group")?).await?.offsets;
    assert_eq!(offsets[0].offset, 20);

    let mut first = site.sealer("--dir e")?;
    first.wait_for("continuing").await?;
    assert!(site.shell("cairn seal run t --key seal.key --dir e", 1)?.contains("another sealer is using"));
    // The backup's tree would get other leaves for these offsets than the original has.
    site.client.admin().delete_records("t", 0, Some(15)).await?;
    let second = site.seal_to_end("backup").await?;
    assert_eq!(trees(&second), json!([[0, 10, "restored", true]]));
    assert_eq!(losses(&second), json!([[0, 10, 15, "deleted"]]));
    assert_eq!(first.exit_code(false).await?, Some(1));
    assert!(first.output().contains("a copy of this directory"), "{}", first.output());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sealer_follows_new_partitions_write_errors_outages_and_a_recreated_topic() -> Result<()> {
    let mut site = Site::start(1, NewTopic::named("t").config("durability", "async")).await?;
    let admin = site.client.admin();
    site.write(0, 300).await?;
    admin.delete_records("t", 0, Some(290)).await?;
    let mut sealer = site.sealer("--dir e")?;
    site.wait_until_sealed(&sealer, 0, 300).await?;
    sealer.wait_for("durability=async").await?;
    admin.alter_topic(TopicAlteration::of("t").partitions(2)).await?;
    site.write(1, 5).await?;
    site.wait_until_sealed(&sealer, 1, 5).await?;

    let obstacle = site.latest_tree(0)?.0.join("checkpoint.next");
    fs::create_dir(&obstacle)?;
    site.write(0, 1).await?;
    sealer.wait_for("cannot write").await?;
    site.shell("mv e away", 0)?;
    sealer.wait_for("no longer the directory").await?;
    site.shell("mv -T away e", 0).context("the sealer has recreated its directory")?;
    fs::remove_dir(obstacle)?;
    site.wait_until_sealed(&sealer, 0, 301).await?;

    site.cluster.stop(1)?;
    site.cluster.start_one(1)?;
    let mut producer = site.client.producer().transactional("app").build().await?;
    let mut transaction = producer.begin();
    transaction.send(Record::to("t").partition(0).value("aborted")).await?;
    transaction.flush().await?;
    transaction.abort().await?;
    site.wait_until_sealed(&sealer, 0, 303).await?;
    assert_eq!(site.verify("--dir e")?["records"], 16);

    admin.delete_topic("t").await?;
    admin.create_topic(NewTopic::named("t")).await?;
    site.write(0, 400).await?;
    site.wait_until_sealed(&sealer, 0, 400).await?;
    assert_eq!(sealer.exit_code(true).await?, Some(0));
    assert_eq!(
        trees(&sealer),
        json!([[0, 290, "first", true], [1, 0, "first", true], [0, 0, "recreated", true]])
    );
    assert_eq!(losses(&sealer), json!([[0, 290, 303, "recreated"]]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn offline_partition_stops_no_other_and_its_truncation_starts_a_new_tree() -> Result<()> {
    let topic = NewTopic::named("t").partitions(3).replication_factor(2).config("min.insync.replicas", "1");
    let mut site = Site::start(3, topic).await?;
    let admin = site.client.admin();
    let partitions = admin.describe_topic("t").await?.partitions;
    let [leader, follower] = [0, 1].map(|index| partitions[0].replicas[index]);
    let is_other = |found: &&cairn_client::PartitionDescription| !found.replicas.contains(&leader);
    let other = partitions.iter().find(is_other).context("all partitions are on one broker")?.partition;
    site.write(0, 100).await?;
    // The group's partition needs all brokers for its creation.
    site.seal_to_end("e").await?;
    site.cluster.kill(follower.try_into()?)?;
    site.write(0, 100).await?;
    site.seal_to_end("stopped").await?;
    let running = site.sealer("--dir e")?;
    site.wait_until_sealed(&running, 0, 200).await?;

    site.cluster.kill(leader.try_into()?)?;
    site.cluster.start_one(follower.try_into()?)?;
    site.write(other, 7).await?;
    site.wait_until_sealed(&running, other, 7).await?;
    let elected = async || {
        let found = admin.describe_topic("t").await?.partitions.remove(0);
        if found.leader.is_none() {
            let topic = "t".into();
            let partition_epoch = found.partition_epoch;
            admin
                .elect_leader_and_accept_loss(&LossyElection {
                    topic,
                    partition: 0,
                    replica: follower,
                    partition_epoch,
                })
                .await?;
        }
        Ok(found.leader.filter(|elected| *elected == follower))
    };
    eventually("the follower's election", elected).await?;
    site.cluster.start_one(leader.try_into()?)?;
    running.wait_for("truncated").await?;
    // The log ends at the stopped sealer's position again, so only the leader epochs show the truncation.
    site.write(0, 100).await?;
    site.wait_until_sealed(&running, 0, 200).await?;
    for sealer in [running, site.seal_to_end("stopped").await?] {
        assert_eq!(losses(&sealer), json!([[0, 100, 200, "truncated"]]), "{}", sealer.output());
    }
    site.verify("--dir e --accept-loss")?;
    site.verify("--dir stopped --accept-loss").map(drop)
}
