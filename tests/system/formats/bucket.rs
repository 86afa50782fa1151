//! A cluster with a store, as each release from level 3 on wrote it. This build opens its directories and goes on uploading, and
//! it restores the bucket alone.
//!
//! `fixtures/level-N` has the broker's directories in `tiered.zst`, and those of the cluster that it mirrors and links in
//! `mirror-source.zst`. `bucket.zst` has the bucket, a sealer's evidence, the key that was generated for it, and any table.

mod level_five;
mod level_four;

use super::{
    archive,
    brokers::{Brokers, Version, eventually, release_program},
};
use anyhow::{Context as _, Result, ensure};
use cairn_tests::command_line::CommandLine;
use serde_json::Value;
use std::{
    fs,
    ops::Range,
    path::{Path, PathBuf},
    process::Stdio,
};

/// The records of the tiered topic. Most are only in the store.
const EVENTS: usize = 2000;
/// The records that the function has processed, the mirror has copied, and the queue has been offered.
const JOBS: usize = 6;
const SCHEMA: &str = r#"{"type":"record","name":"Payment","fields":[{"name":"cents","type":"long"}]}"#;

/// The cluster, the source of its mirror, and the files outside their data directories.
struct Site {
    brokers: Brokers,
    source: Brokers,
    files: PathBuf,
    program: PathBuf,
}

impl Site {
    fn new(level: u32, program: PathBuf) -> Result<Self> {
        let mut brokers = Brokers::new(level, 1)?;
        let files = brokers.fixture.path().join("files");
        fs::create_dir_all(files.join("bucket"))?;
        brokers.add_flag("--remote-store", &format!("file://{}/bucket", files.display()));
        brokers.add_flag("--remote-upload-interval-ms", "200");
        Ok(Self { brokers, source: Brokers::new(level, 1)?, files, program })
    }

    /// This build, with the release's bucket and empty data directories.
    fn with_bucket(level: u32) -> Result<Self> {
        let site = Self::new(level, crate::programs::cairn().into())?;
        archive::restore_directory(level, "bucket", &site.files)?;
        Ok(site)
    }

    fn cairn(&self, cluster: &Brokers) -> CommandLine {
        CommandLine::new(&self.program, cluster.addresses().join(","))
    }

    /// Runs a command, in which `@` stands for the directory of the files, and returns its output.
    fn run_at(&self, cluster: &Brokers, line: &str, input: &str) -> Result<String> {
        let words = line.split(' ').map(|word| word.replace('@', &self.files.to_string_lossy()));
        let output = self.cairn(cluster).run_with_input(words, input.as_bytes())?;
        Ok(output.expect_code(0).context(line.to_owned())?.text()?.to_owned())
    }

    fn run(&self, line: &str) -> Result<String> {
        self.run_at(&self.brokers, line, "")
    }

    fn json(&self, line: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.run(&format!("{line} --output json"))?)?)
    }

    fn produce(&self, arguments: &str, input: &str) -> Result<()> {
        self.run_at(&self.brokers, &format!("produce {arguments}"), input).map(drop)
    }

    async fn expect(&self, topic: &str, expected: &str) -> Result<()> {
        eventually(topic, async || {
            let read = self.run(&format!("consume {topic} --from beginning --exit-at-end"))?;
            ensure!(
                read == expected,
                "{} lines instead of {}",
                read.lines().count(),
                expected.lines().count()
            );
            Ok(())
        })
        .await
    }

    /// Writes more records, and has every feature process them.
    async fn advance(&self, events: Range<usize>, jobs: Range<usize>) -> Result<()> {
        self.produce("events --batch-bytes 8192 --compression none", &lines(events))?;
        self.run("seal run events --key @/seal.key --dir @/evidence --until-end")?;

        self.run_at(&self.source, "produce remote", &numbers(jobs.clone()))?;
        let [source, target] = [&self.source, &self.brokers].map(|cluster| cluster.addresses().join(","));
        self.run(&format!("mirror remote --source {source} --target {target} --exit-at-end"))?;
        self.expect("remote", &numbers(0..jobs.end)).await?;

        self.produce("jobs", &numbers(jobs.clone()))?;
        let mut worker = self.cairn(&self.brokers).command(["function", "worker"]);
        let has_table = self.brokers.level >= 4;
        if has_table {
            level_four::advance_link(self, jobs.clone()).await?;
            worker.args(["--warehouse", level_four::WAREHOUSE]).current_dir(&self.files);
        }
        let mut worker = worker.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let mut copied = self.expect("copies", &numbers(0..jobs.end)).await;
        if has_table && copied.is_ok() {
            copied = level_four::expect_rows(self, jobs.end).await;
        }
        if self.brokers.level >= 5 && copied.is_ok() {
            copied = level_five::expect_function_output(self).await;
        }
        worker.kill()?;
        worker.wait()?;
        copied
    }

    /// Waits until the store has everything, and the broker has deleted its copy of the events below `local_start`.
    async fn wait_until_uploaded(&self, events: usize, local_start: usize) -> Result<()> {
        eventually("the uploads", async || {
            let status = self.json("tier status")?;
            let topics = status["topics"].as_array().context("no topics")?;
            let stored = topics.iter().filter(|topic| topic["mode"] != "local");
            let mut partitions = stored.flat_map(|topic| topic["partitions"].as_array()).flatten();
            let is_empty = |loss: &Value| loss["start"].is_u64() && loss["start"] == loss["end"];
            ensure!(partitions.all(|partition| is_empty(&partition["loss"])), "{status}");
            let tiered = &self.json("tier status events")?["topics"][0]["partitions"][0];
            ensure!(status["backup_is_current"] == true && tiered["remote_end"] == events, "{status}");
            ensure!(tiered["local_start"].as_u64() >= Some(local_start as u64), "{tiered}");
            Ok(())
        })
        .await
    }

    /// Checks the state that the release kept in its bucket. The group and the queue continue where they stopped.
    async fn check_stored_state(&self) -> Result<()> {
        self.expect("events", &lines(0..EVENTS)).await?;
        self.expect("prices --format %k=%v\\n", "a=1\nb=2\na=3\n").await?;
        self.expect("payments --decode schema", "{\"cents\":1250}\n").await?;
        ensure!(
            self.run("consume events --group billing --count 1")? == lines(100..101),
            "the group has moved"
        );
        let waiting = self.run(&format!("consume jobs --queue workers --count {}", JOBS - 2))?;
        ensure!(waiting == numbers(2..JOBS), "the queue delivered {waiting:?}");
        if self.brokers.level >= 4 {
            level_four::check_stored_state(self).await?;
        }
        if self.brokers.level >= 5 {
            level_five::check_stored_state(self).await?;
        }
        Ok(())
    }
}

fn lines(numbers: Range<usize>) -> String {
    numbers.map(|number| format!("{number:0100}\n")).collect()
}

fn numbers(numbers: Range<usize>) -> String {
    numbers.map(|number| format!("{number}\n")).collect()
}

/// Fills new clusters with the release's programs, and stops them.
async fn write(site: &mut Site) -> Result<()> {
    site.brokers.start_as(Version::Release)?;
    site.source.start_as(Version::Release)?;
    // Stored fixtures age, so nothing in them may expire.
    site.run_at(&site.source, "topic create remote --config retention.ms=-1", "")?;
    fs::write(site.files.join("payment.avsc"), SCHEMA)?;
    fs::write(site.files.join("seal.pub"), site.run("seal keygen example.com --key @/seal.key")?)?;
    for line in [
        "cluster config set retention.ms=-1",
        "topic create events -c remote.storage.enable=true -c segment.bytes=64KiB -c local.retention.bytes=1",
        "topic create prices -c remote.storage.enable=true -c cleanup.policy=compact",
        "topic create payments jobs copies -c remote.storage.enable=true",
        "schema register payments-value @/payment.avsc",
        "function deploy copy --from jobs --to copies --jq . --start beginning",
    ] {
        site.run(line)?;
    }
    if site.brokers.level >= 4 {
        level_four::create(site)?;
    }
    if site.brokers.level >= 5 {
        level_five::create(site).await?;
    }
    site.produce("prices --key-delimiter =", "a=1\nb=2\na=3\n")?;
    site.produce("payments --schema latest", "{\"cents\":1250}\n")?;
    site.advance(0..EVENTS, 0..JOBS).await?;
    site.run("consume events --group billing --count 100")?;
    site.run("consume jobs --queue workers --count 2")?;
    site.wait_until_uploaded(EVENTS, EVENTS / 2).await?;
    site.source.stop_all()?;
    site.brokers.stop_all()
}

/// Upgrades the stopped clusters, and checks that every feature continues.
async fn upgrade(site: &mut Site) -> Result<()> {
    site.brokers.start_as(Version::Current)?;
    site.source.start_as(Version::Current)?;
    site.brokers.wait_until_raised().await?;
    site.check_stored_state().await?;
    site.advance(EVENTS..2 * EVENTS, JOBS..2 * JOBS).await?;
    site.wait_until_uploaded(2 * EVENTS, EVENTS + 1).await?;
    site.expect("events", &lines(0..2 * EVENTS)).await?;
    site.run("tier verify")?;
    let key = fs::read_to_string(site.files.join("seal.pub"))?;
    let audit = site.json(&format!("seal verify events --dir @/evidence --public-key {}", key.trim()))?;
    ensure!(audit["records"] == 2 * EVENTS, "{audit}");
    if site.brokers.level >= 4 {
        level_four::verify_link(site)?;
    }
    if site.brokers.level >= 5 {
        level_five::redrive(site).await?;
    }
    site.source.kill_all()?;
    site.brokers.kill_all()
}

async fn open_directories(level: u32) -> Result<()> {
    let mut site = Site::with_bucket(level)?;
    archive::restore("tiered", &site.brokers)?;
    archive::restore("mirror-source", &site.source)?;
    upgrade(&mut site).await
}

async fn restore_bucket(level: u32) -> Result<()> {
    let mut site = Site::with_bucket(level)?;
    let cluster =
        fs::read_dir(site.files.join("bucket"))?.next().context("the bucket is empty")??.file_name();
    site.brokers.start_as(Version::Current)?;
    site.run(&format!("cluster restore --from {}", cluster.display()))?;
    site.check_stored_state().await?;
    site.produce("events --batch-bytes 8192 --compression none", &lines(EVENTS..2 * EVENTS))?;
    site.wait_until_uploaded(2 * EVENTS, EVENTS + 1).await?;
    site.expect("events", &lines(0..2 * EVENTS)).await?;
    if site.brokers.level >= 5 {
        level_five::redrive(&site).await?;
    }
    site.brokers.kill_all()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn level_3_directories_open_with_their_bucket_and_every_feature_continues() -> Result<()> {
    open_directories(3).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn level_3_bucket_alone_restores() -> Result<()> {
    restore_bucket(3).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn level_4_directories_open_with_their_bucket_and_every_feature_continues() -> Result<()> {
    open_directories(4).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn level_4_bucket_alone_restores() -> Result<()> {
    restore_bucket(4).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn level_5_directories_open_with_their_bucket_and_every_feature_continues() -> Result<()> {
    open_directories(5).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn level_5_bucket_alone_restores() -> Result<()> {
    restore_bucket(5).await
}

/// With `WRITE_FIXTURE=DIRECTORY` in the environment, this test also stores the files there.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the release's programs: .ci/extended upgrade"]
async fn this_build_continues_what_the_release_uploads() -> Result<()> {
    let level = super::release::level()?;
    let mut site = Site::new(level, release_program(level, "cairn")?)?;
    write(&mut site).await?;
    if let Some(directory) = std::env::var_os("WRITE_FIXTURE") {
        let archive = |name| Path::new(&directory).join(format!("level-{level}/{name}.zst"));
        archive::write(&site.brokers, &archive("tiered"))?;
        archive::write(&site.source, &archive("mirror-source"))?;
        archive::write_directory(&site.files, &archive("bucket"))?;
    }
    site.program = crate::programs::cairn().into();
    upgrade(&mut site).await
}
