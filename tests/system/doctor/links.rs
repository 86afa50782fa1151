//! The findings about links, with a real link between two brokers. The console must show the same.

use super::run;
use crate::fixture;
use anyhow::{Result, ensure};
use cairn_client::{Client, NewTopic, Record};
use cairn_tests::{
    command_line::CommandLine,
    doctor::Doctor,
    http::Http,
    mirror::{MirrorProcess, write},
    waiting::eventually,
};
use serde_json::json;
use tokio::task::block_in_place;

const TOPIC: &str = "orders";
const RECORDS_PAGE: &str = "/console/topics/orders/records";
const PRODUCE_FORM: &str = "Produce a record";

struct Scenario {
    source: Client,
    target: Client,
    /// The option that names the source.
    from: String,
    cairn: CommandLine,
    doctor: Doctor,
    http: Http,
}

async fn create(client: &Client, topic: &str) -> Result<()> {
    client.admin().create_topic(NewTopic::named(topic).partitions(1)).await?;
    Ok(())
}

async fn delete(client: &Client, topic: &str) -> Result<()> {
    client.admin().delete_topic(topic).await?;
    Ok(())
}

impl Scenario {
    /// Kills the link, if it runs, and starts it with these options.
    fn restart(&self, link: &mut Option<MirrorProcess>, options: &str) -> Result<()> {
        drop(link.take());
        let line = format!("link run old --regex ord.* --refresh-interval 100ms {options} {}", self.from);
        *link = Some(MirrorProcess::spawn(self.cairn.command(line.split_whitespace()))?);
        Ok(())
    }

    async fn shows(&self, path: &str, text: &str) -> Result<String> {
        eventually(text, async || {
            let (status, page) = self.http.get(path).await?;
            ensure!(status == 200 && page.contains(text), "{page}");
            Ok(Some(page))
        })
        .await
    }

    async fn resolve_lag(&self, link: &mut Option<MirrorProcess>) -> Result<()> {
        create(&self.source, TOPIC).await?;
        write(&self.source, TOPIC, 0..200, 10_000).await?;
        self.restart(link, "--rate-limit 1000 --buffer-bytes 65536")?;
        self.doctor.resolve("link-lagging", async { self.restart(link, "") }).await?;
        self.shows("/console/links", "copying").await?;
        self.shows("/console/topics", ">linked<").await?;
        ensure!(!self.shows(RECORDS_PAGE, "read-only copy").await?.contains(PRODUCE_FORM));
        Ok(())
    }

    async fn resolve_taken_name_and_orphan(&self) -> Result<()> {
        create(&self.target, "ordinals").await?;
        create(&self.source, "ordinals").await?;
        self.target.link("gone").create_topic(NewTopic::named("stray").partitions(1)).await?;
        self.shows("/api/v1/cluster/health", "link-missing").await?;
        self.shows("/console/links", "Nothing copies to 1 linked topic").await?;
        self.doctor.resolve("link-missing", delete(&self.target, "stray")).await?;
        self.doctor.resolve("link-failing", delete(&self.target, "ordinals")).await
    }

    async fn resolve_outage(&self, link: &mut Option<MirrorProcess>) -> Result<()> {
        if let Some(running) = link {
            assert_eq!(running.exit_code(true).await?, Some(0));
        }
        write(&self.source, TOPIC, 200..210, 10).await?;
        self.source.admin().delete_records(TOPIC, 0, Some(205)).await?;
        self.doctor.resolve("link-not-running", async { self.restart(link, "") }).await?;
        self.shows("/console/links", "offsets 200 to 204").await?;
        self.doctor
            .resolve("link-records-lost", async { run(&self.cairn, "cairn link acknowledge old") })
            .await?;
        delete(&self.source, TOPIC).await?;
        create(&self.source, TOPIC).await?;
        self.doctor.resolve("link-topic-diverged", async { self.restart(link, "--replace orders") }).await
    }

    async fn resolve_cutover(&self) -> Result<()> {
        let status = "cairn link status old | grep -q '^orders .*copying'";
        eventually("the new copy", async || run(&self.cairn, status).map(Some)).await?;
        // A promotion that crashes leaves this entry.
        let id = self.target.admin().describe_topic(TOPIC).await?.summary.topic_id;
        let cutover =
            json!({"phase": "promoting", "fence": [], "is_forced": false, "ends": [], "promoted_ms": 0});
        let value = json!({"format": 1, "entry": {"cutover": cutover}}).to_string();
        let producer = self.target.producer().build().await?;
        producer.send(Record::to("cairn-link-old").key(format!("{id}/cutover")).value(value)).await?.await?;
        let promote = format!("cairn link promote old orders --no-fence {}", self.from);
        self.doctor.resolve("link-cutover-unfinished", async { run(&self.cairn, &promote) }).await?;
        ensure!(!self.shows(RECORDS_PAGE, PRODUCE_FORM).await?.contains("read-only copy"));
        write(&self.source, TOPIC, 0..1, 10).await?;
        self.shows("/console/links", "source written").await?;
        self.doctor.resolve("link-source-written", delete(&self.source, TOPIC)).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn faults_of_links_are_named_and_resolved() -> Result<()> {
    let fixture = fixture()?;
    let start = |name: &str| {
        let command = fixture.broker_on(fixture.path().join(name));
        block_in_place(|| command.argument("--offsets-topic-partitions=1").expecting_warning("WARN").start())
    };
    let source = start("source")?;
    let target = start("target")?;
    let cairn = fixture.cairn(&target);
    let scenario = Scenario {
        source: Client::connect(source.grpc_address()).await?,
        target: Client::connect(target.grpc_address()).await?,
        from: format!("--source {}", source.grpc_address()),
        doctor: Doctor::new(cairn.clone()),
        cairn,
        http: Http::new(target.http_address(), None),
    };
    let mut link = None;
    Box::pin(scenario.resolve_lag(&mut link)).await?;
    Box::pin(scenario.resolve_taken_name_and_orphan()).await?;
    Box::pin(scenario.resolve_outage(&mut link)).await?;
    Box::pin(scenario.resolve_cutover()).await?;
    scenario.doctor.finds_nothing().await
}
