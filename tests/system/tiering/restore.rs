//! `cairn cluster restore` after the loss of every disk.

mod adoption;
mod backups;
mod catch_up;
mod damage;
mod encryption;
mod every_feature;
mod expiry;
mod linked;
mod lost_objects;
mod ownership;
mod read_only;
mod repair;
mod startup;
mod tools;

use super::{Tiered, expect_records, options, produce, tiered_topic, value};
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, Isolation, NewTopic, Record, RestoreOptions, StartAt};
use cairn_tests::{cluster::Cluster, command_line::CommandOutput, reading::read_all, waiting::eventually};
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicI64, Ordering},
    time::Duration,
};
use tokio::{task::block_in_place, time::timeout};

const FLAGS: &[(&str, &str)] = &[("--offsets-topic-partitions", "1")];
const OFFSETS_TOPIC: &str = "__consumer_offsets";

impl Tiered {
    /// Starts a new cluster of one broker with the same store.
    async fn sibling(&self) -> Result<Self> {
        let fixture = crate::fixture()?;
        let bucket = self.bucket.clone();
        let options = options(1, &bucket).argument(FLAGS[0].0, FLAGS[0].1);
        let cluster = block_in_place(|| Cluster::start(&fixture, &options))?;
        Ok(Self { client: cluster.client().await?, cluster, bucket, fixture })
    }

    /// Starts the stopped brokers, and connects a new client.
    async fn start_again(&mut self) -> Result<()> {
        self.client.close().await;
        block_in_place(|| self.cluster.start_all())?;
        self.client = self.cluster.client().await?;
        Ok(())
    }

    /// Waits until the store has the current metadata. Returns the cluster's id.
    async fn wait_backed_up(&self) -> Result<String> {
        eventually("the metadata is backed up", async || {
            let status = self.client.admin().tier_status().await?;
            Ok(status.backup_is_current.then_some(status.cluster_id))
        })
        .await
    }

    /// Waits until the store has the first partition of a tiered or compacted topic up to `end`.
    async fn wait_stored(&self, topic: &str, end: i64) -> Result<()> {
        eventually("the records are in the store", async || {
            let topics = self.client.admin().tier_status().await?.topics;
            Ok(topics
                .iter()
                .any(|found| found.name == topic && found.partitions[0].remote_end >= Some(end))
                .then_some(()))
        })
        .await
    }

    /// Runs a command of words without spaces, and checks its exit code.
    fn run_line(&self, line: &str, code: i32) -> Result<CommandOutput> {
        block_in_place(|| self.cairn().run(line.split(' ')))?.expect_code(code)
    }

    fn run_json(&self, line: &str, code: i32) -> Result<Value> {
        self.run_line(&format!("{line} --output json"), code)?.json()
    }

    /// The folder of this cluster's objects for a topic's first partition.
    async fn folder_of(&self, topic: &str) -> Result<PathBuf> {
        let admin = self.client.admin();
        let cluster = admin.cluster_status().await?.cluster_id;
        Ok(self.bucket.join(cluster).join(admin.describe_topic(topic).await?.summary.topic_id).join("0"))
    }
}

/// The files in `folder` with this extension, oldest first.
fn files(folder: &Path, extension: &str) -> Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|found| found == extension));
    paths.sort();
    Ok(paths)
}

fn compacted_topic(name: &str) -> NewTopic {
    NewTopic::named(name)
        .partitions(1)
        .config("remote.storage.enable", "true")
        .config("cleanup.policy", "compact")
}

/// The reported start and end of a topic's first partition.
fn restored_range(report: &Value, topic: &str) -> Result<(i64, i64)> {
    let found =
        report["partitions"].as_array().into_iter().flatten().find(|partition| partition["topic"] == topic);
    let range = found.and_then(|found| found["start_offset"].as_i64().zip(found["end_offset"].as_i64()));
    range.with_context(|| format!("no range of {topic} in {report}"))
}

/// Writes the numbered record with its number as the key.
async fn write_keyed(client: &Client, topic: &str, number: i64) -> Result<()> {
    let producer = client.producer().build().await?;
    producer.send(Record::to(topic).key(number.to_string()).value(value(number))).await?.await?;
    Ok(())
}

async fn committed_offset(client: &Client, topic: &str) -> Result<i64> {
    let offsets = client.admin().describe_group("readers").await?.offsets;
    Ok(offsets.iter().find(|offset| offset.topic == topic).context("no committed offset")?.offset)
}

/// Writes numbered records until it is dropped, and counts the acknowledged ones.
async fn write_continuously(client: Client, topic: &str, acknowledged: &AtomicI64) -> Result<()> {
    let producer = client.producer().build().await?;
    loop {
        let number = acknowledged.load(Ordering::Relaxed);
        producer.send(Record::to(topic).key(number.to_string()).value(value(number))).await?.await?;
        acknowledged.store(number + 1, Ordering::Relaxed);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiping_every_disk_under_load_loses_exactly_the_reported_ranges() -> Result<()> {
    let mut tiered = Tiered::start(3, FLAGS).await?;
    let client = tiered.client.clone();
    let admin = tiered.client.admin();
    for topic in [tiered_topic("events"), compacted_topic("table"), NewTopic::named("local").partitions(1)] {
        admin.create_topic(topic.replication_factor(3)).await?;
    }
    produce(&client, "local", 0, 0..3).await?;
    admin.set_group_offsets("readers", [("local".to_owned(), 0, 3), ("events".to_owned(), 0, 7)]).await?;
    admin.reset_queue("workers", [("local".to_owned(), 0, 3), ("events".to_owned(), 0, 7)]).await?;
    tiered.wait_stored(OFFSETS_TOPIC, 5).await?;
    let source = tiered.wait_backed_up().await?;
    let topics = ["events", "table"];
    let acknowledged = [AtomicI64::new(0), AtomicI64::new(0)];
    let counts = || acknowledged.each_ref().map(|count| count.load(Ordering::Relaxed));
    let disaster = async {
        tiered.wait_remote_only("events", 0, 20).await?;
        tiered.wait_stored("table", 20).await?;
        // Uploads stop first, so that some acknowledged records are certain to be lost.
        tiered.set_store_up(false)?;
        let status = admin.tier_status().await?;
        let before = counts();
        let has_more = || counts().iter().zip(before).all(|(now, before)| *now > before + 2);
        eventually("further writes", async || Ok(has_more().then_some(()))).await?;
        tiered.cluster.kill_all().map(|()| status)
    };
    let load = |index: usize| write_continuously(client.clone(), topics[index], &acknowledged[index]);
    let status = tokio::select! {
        status = disaster => status?,
        failed = load(0) => return failed,
        failed = load(1) => return failed,
    };
    tiered.cluster.ids().into_iter().try_for_each(|id| tiered.cluster.wipe(id))?;
    tiered.set_store_up(true)?;
    tiered.start_again().await?;

    let listed = tiered.run_json("cluster restore", 0)?;
    ensure!(listed["cluster_id"] == *source && listed["topics"] == 3, "{listed}");
    let plan = tiered.run_json(&format!("cluster restore --from {source} --dry-run"), 0)?;
    ensure!(plan["applied"] == false && tiered.client.admin().list_topics().await?.is_empty(), "{plan}");
    let report = tiered.run_json(&format!("cluster restore --from {source}"), 0)?;
    ensure!(report["applied"] == true && report["partitions"] == plan["partitions"], "{report}");
    for (topic, acknowledged) in topics.into_iter().zip(counts()) {
        let (start, end) = restored_range(&report, topic)?;
        let promised =
            status.topics.iter().find(|found| found.name == topic).context(topic)?.partitions[0].remote_end;
        ensure!(
            start == 0 && Some(end) >= promised && end < acknowledged,
            "{promised:?}, {acknowledged}, {report}"
        );
        expect_records(&tiered.client, topic, 0..end).await?;
        write_keyed(&tiered.client, topic, end).await?;
        expect_records(&tiered.client, topic, 0..end + 1).await?;
        tiered.wait_stored(topic, end + 1).await?;
    }
    ensure!(
        restored_range(&report, "local")? == (0, 0) && read_all(&tiered.client, "local").await?.is_empty()
    );
    produce(&tiered.client, "local", 0, 0..5).await?;
    ensure!(committed_offset(&tiered.client, "local").await? == 0, "the group would skip new records");
    ensure!(committed_offset(&tiered.client, "events").await? == 7);
    let queue = tiered.client.admin().describe_queue("workers").await?.partitions;
    ensure!(queue.iter().map(|partition| partition.start_offset).eq([7, 0]), "{queue:?}");
    ensure!(tiered.run_json("tier verify", 0)?["damaged"] == json!([]));

    // The restored cluster can be restored in turn, onto fewer brokers.
    let second = tiered.wait_backed_up().await?;
    let smaller = tiered.sibling().await?;
    tiered.cluster.kill_all()?;
    let output = smaller.run_line(&format!("cluster restore --from {second}"), 0)?;
    ensure!(output.text()?.contains("too few brokers"), "{}", output.text()?);
    for topic in topics {
        expect_records(&smaller.client, topic, 0..restored_range(&report, topic)?.1 + 1).await?;
    }
    ensure!(committed_offset(&smaller.client, "local").await? == 0, "the first restore's cap was lost");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_restore_resumes_and_completes_transactions_without_markers() -> Result<()> {
    let mut lost = Tiered::start(1, FLAGS).await?;
    let admin = lost.client.admin();
    let topics = ["events", "table"];
    admin.create_topic(tiered_topic("events")).await?;
    admin.create_topic(compacted_topic("table")).await?;
    let mut producers = Vec::new();
    for id in ["open", "aborted", "committed"] {
        producers.push((id, lost.client.producer().transactional(id).build().await?));
    }
    let mut transactions = Vec::new();
    for (id, producer) in producers.iter_mut().rev() {
        let mut transaction = producer.begin();
        for topic in topics {
            transaction.send(Record::to(topic).key(*id).value(*id)).await?;
        }
        transaction.flush().await?;
        transactions.push(transaction);
    }
    // The open transaction at offset 2 keeps both markers out of the store.
    transactions.remove(0).commit().await?;
    transactions.remove(0).abort().await?;
    admin.set_group_offsets("readers", [("events".to_owned(), 0, 3)]).await?;
    for (topic, end) in [("events", 2), ("table", 2), (OFFSETS_TOPIC, 1)] {
        lost.wait_stored(topic, end).await?;
    }
    let source = lost.wait_backed_up().await?;
    lost.cluster.kill_all()?;

    let mut new = lost.sibling().await?;
    let admin = new.client.admin();
    ensure!(admin.describe_group("readers").await.is_err(), "the group exists before the restore");
    tokio::select! {
        restored = admin.restore_cluster(&source, RestoreOptions::default(), |_| {}) => drop(restored?),
        () = async { while admin.describe_topic("events").await.is_err() {} } => {}
    }
    new.cluster.kill_all()?;
    new.start_again().await?;
    let report = new.run_json(&format!("cluster restore --from {source}"), 0)?;
    for topic in topics {
        ensure!(restored_range(&report, topic)? == (0, 2), "{report}");
        write_keyed(&new.client, topic, 9).await?;
        let consumer = new.client.consumer().assign_all(topic).from(StartAt::Beginning);
        let mut consumer = consumer.isolation(Isolation::ReadCommitted).build().await?;
        for key in ["committed", "9"] {
            let record =
                timeout(Duration::from_secs(60), consumer.next_record()).await?.context("closed")??;
            ensure!(
                record.key.as_deref() == Some(key.as_bytes()),
                "{topic} has {:?} instead of {key}",
                record.key
            );
        }
    }
    ensure!(committed_offset(&new.client, "events").await? == 2);
    ensure!(new.client.admin().tier_status().await?.unknown_prefixes.is_empty());
    // Once the new cluster has uploaded its own offsets, a note no longer has the time of the backup's newest one.
    let mut repeated = new.run_json(&format!("cluster restore --from {source}"), 0)?;
    let notes: Vec<String> = serde_json::from_value(report["notes"].clone())?;
    let repeated_notes: Vec<String> = serde_json::from_value(repeated["notes"].clone())?;
    ensure!(notes.len() == repeated_notes.len(), "{report} became {repeated}");
    ensure!(
        notes.iter().zip(&repeated_notes).all(|(note, later)| note.starts_with(later)),
        "{report} became {repeated}"
    );
    repeated["notes"] = report["notes"].clone();
    ensure!(repeated == report, "{report} became {repeated}");
    Ok(())
}
