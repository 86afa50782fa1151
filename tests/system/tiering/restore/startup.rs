//! The setting `restore-from`, and what a new cluster reports about a backup that it finds.

use super::{FLAGS, Tiered, expect_records, files, options, produce, tiered_topic};
use anyhow::{Result, ensure};
use cairn_client::TierMode;
use cairn_tests::{cluster::Cluster, doctor::Doctor, process::BrokerProcess, waiting::eventually};
use std::fs;
use tokio::task::block_in_place;

impl Tiered {
    /// Runs a shell script in `directory`, which stops at the first failure. Returns its standard output.
    pub(super) fn script(&self, directory: &std::path::Path, script: &str) -> Result<String> {
        let script = format!("set -e; cd {}\n{script}", directory.display());
        let output = block_in_place(|| self.cairn().run_in_shell(&script))?.expect_code(0);
        Ok(output.map_err(|error| error.context(script))?.text()?.to_owned())
    }

    /// Waits until the store has everything that is being uploaded, and kills the brokers. Returns the cluster's id.
    pub(super) async fn lose(&mut self) -> Result<String> {
        let id = self.wait_all_stored().await?;
        self.cluster.kill_all().map(|()| id)
    }

    pub(super) async fn wait_all_stored(&self) -> Result<String> {
        eventually("everything is in the store", async || {
            let status = self.client.admin().tier_status().await?;
            let mut uploaded = status
                .topics
                .iter()
                .filter(|topic| matches!(topic.mode, TierMode::Tiered | TierMode::Backup));
            let is_stored = uploaded.all(|topic| topic.is_complete() && topic.lost_offsets() == 0);
            Ok((is_stored && status.backup_is_current).then_some(status.cluster_id))
        })
        .await
    }

    /// Starts a new cluster of one broker, which restores `source` from the same store.
    pub(super) async fn successor(&self, source: &str) -> Result<Self> {
        let fixture = crate::fixture()?;
        let options =
            options(1, &self.bucket).argument(FLAGS[0].0, FLAGS[0].1).argument("--restore-from", source);
        let cluster = block_in_place(|| Cluster::start(&fixture, &options))?;
        Ok(Self { client: cluster.client().await?, cluster, bucket: self.bucket.clone(), fixture })
    }

    /// Starts a stopped broker with further flags, and waits until its output contains `text`.
    pub(super) async fn launch(&self, id: u8, flags: &str, text: &str) -> Result<BrokerProcess> {
        let command = flags
            .split_whitespace()
            .fold(self.cluster.command_of(id)?, |command, flag| command.argument(flag));
        let broker = command.launch_at(&self.cluster.addresses()[usize::from(id) - 1])?;
        let has_text = async || {
            let output = broker.output();
            ensure!(output.contains(text), "no {text:?} in {output}");
            Ok(Some(()))
        };
        eventually(text, has_text).await?;
        Ok(broker)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_cluster_reports_a_backup_and_serves_nothing_until_the_right_one_is_restored() -> Result<()> {
    let mut lost = Tiered::start(1, FLAGS).await?;
    lost.client.admin().create_topic(tiered_topic("events")).await?;
    produce(&lost.client, "events", 0, 0..8).await?;
    let folder = lost.folder_of("events").await?;
    let source = lost.lose().await?;
    let from_source = format!("--restore-from {source}");

    let mut new = lost.sibling().await?;
    let doctor = Doctor::new(new.cairn());
    let mut restored = None;
    let restore = async {
        ensure!(new.run_json("tier status", 0)?["other_backups"][0] == *source);
        ensure!(new.cluster.broker(1)?.output().contains(&from_source));
        new.run_line("topic create cairn-canary", 0)?;
        let errors = new.run_line(&format!("cluster restore --from {source}"), 1)?.errors;
        ensure!(errors.contains("has topics (cairn-canary)"), "{errors}");
        new.cluster.kill_all()?;
        new.launch(1, &from_source, "has topics (cairn-canary)").await?.kill()?;
        new.cluster.wipe(1)?;

        let wrong = new.launch(1, "--restore-from 3f2b8c1e-0000-4000-8000-000000000001", &source).await?;
        let finding = doctor.finds("restore-pending", "wait for the restore").await?;
        ensure!(finding["evidence"].to_string().contains("no intact backup"), "{finding}");
        let probe = format!("{}:9644", new.cluster.addresses()[0].trim_end_matches(":9095"));
        let ready =
            cairn_tests::http::Http::new(&probe, None).raw("GET /readyz", "\r\n").await?.bytes().await?;
        ensure!(String::from_utf8(ready)?.contains("is blocked"));
        new.run_line("cluster health", 1)?;
        new.run_line("topic create early --request-timeout 1s", 3)?;
        let correct = async {
            wrong.kill()?;
            let audit_log = new.fixture.path().join("audit.jsonl");
            let flags = format!("{from_source} --audit-log {}", audit_log.display());
            restored = Some(new.launch(1, &flags, "restored cluster").await?);
            let is_audited = async || {
                Ok(fs::read_to_string(&audit_log)?.contains(&format!("from={source}")).then_some(()))
            };
            eventually("the restore is audited", is_audited).await
        };
        doctor.resolve("restore-pending", correct).await
    };
    doctor.resolve("backup-found", restore).await?;

    // The setting does nothing at later startups.
    new.client = new.cluster.client().await?;
    produce(&new.client, "events", 0, 8..12).await?;
    drop(restored);
    let restarted = new.launch(1, &from_source, "").await?;
    new.client = new.cluster.client().await?;
    expect_records(&new.client, "events", 0..12).await?;
    ensure!(new.run_json("tier status", 0)?["restored_from"] == *source);

    // Nor does it bring the old state back when the restored cluster is lost in turn.
    let second = new.wait_all_stored().await?;
    restarted.kill()?;
    new.cluster.wipe(1)?;
    new.launch(1, &from_source, &format!("later backups: {second}")).await?.kill()?;

    let flags = format!("{from_source} --restore-ignore-clusters {second}");
    fs::remove_file(&files(&folder, "log")?[0])?;
    new.launch(1, &flags, "objects are missing or corrupt").await?.kill()?;
    new.launch(1, &format!("{flags} --restore-accept-data-loss"), "restored cluster").await?.kill()
}
