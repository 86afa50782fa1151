//! The findings about functions, with a real worker. The console must report the same as the command.

use super::{PRIVATE_VALUE, run};
use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_client::NewTopic;
use cairn_tests::{
    command_line::{CommandLine, finish},
    doctor::Doctor,
    http::Http,
    tree,
    waiting::eventually,
};
use serde_json::{Value, json};
use std::{fs, path::Path, time::Duration};
use tokio::task::block_in_place;

/// In the code and the environment of every function.
const SECRET: &str = "hunter2";

struct Scenario {
    cairn: CommandLine,
    doctor: Doctor,
    http: Http,
}

impl Scenario {
    /// Deploys a function that reads the topic of its name. It fails on a record that is a string, and quotes it.
    fn deploy(&self, name: &str, options: &str) -> Result<()> {
        let code = format!(r#"if type == "string" then error("{SECRET} " + .) end"#);
        let topics = format!("--from {name} --to out --pool team");
        run(
            &self.cairn,
            &format!("cairn function deploy {name} {topics} --env TOKEN={SECRET} --jq '{code}' {options}"),
        )
    }

    async fn produce(&self, topic: &str, values: &[Value]) -> Result<()> {
        let records: Vec<_> = values.iter().map(|value| json!({"value": {"json": value}})).collect();
        let body = json!({"records": records}).to_string();
        self.http.ok(&format!("POST topics/{topic}/records"), &body).await.map(drop)
    }

    /// Waits until the doctor has only this finding and the console agrees, and returns it.
    async fn only_finding(&self, id: &str) -> Result<Value> {
        eventually(id, async || {
            let findings = self.doctor.findings()?;
            let health = self.http.ok("GET cluster/health", "").await?;
            let [finding] = findings.as_slice() else { anyhow::bail!("{findings:?}") };
            let shown = &health["findings"];
            let is_same = ["id", "evidence", "advice"].iter().all(|key| shown[0][key] == finding[key]);
            ensure!(finding["id"] == id && is_same && shown[1].is_null(), "{finding} and {health}");
            Ok(Some(finding.clone()))
        })
        .await
    }

    /// Runs the command that the advice has in backticks.
    fn run_advice(&self, finding: &Value) -> Result<()> {
        let advice = finding["advice"].as_str().and_then(|advice| advice.split('`').nth(1));
        run(&self.cairn, advice.context("the advice has no command")?)
    }

    /// Waits until the API shows these values, by JSON pointer.
    async fn shows(&self, name: &str, expected: &[(&str, Value)]) -> Result<()> {
        eventually(name, async || {
            let found = self.http.ok(&format!("GET functions/team/{name}"), "").await?;
            ensure!(expected.iter().all(|(pointer, value)| found.pointer(pointer) == Some(value)), "{found}");
            Ok(Some(()))
        })
        .await
    }

    fn check_bundle(&self, directory: &Path) -> Result<()> {
        let path = directory.join("support.tar.gz");
        self.cairn.run(["doctor".as_ref(), "--bundle".as_ref(), path.as_os_str()])?.expect_code(1)?;
        tree::unpack(&path, directory)?;
        let unpacked = directory.join("cairn-bundle");
        ensure!(fs::read_to_string(unpacked.join("findings.txt"))?.contains("function-failing"));
        for file in tree::files(&unpacked)? {
            let text = fs::read_to_string(unpacked.join(&file))?;
            ensure!(!text.contains(SECRET) && !text.contains(PRIVATE_VALUE), "{}", file.display());
        }
        Ok(())
    }

    async fn resolve_stop(&self) -> Result<()> {
        self.produce("strict", &[json!(1), json!("bad"), json!(2)]).await?;
        let finding = self.only_finding("function-stopped").await?;
        assert_eq!(finding["command"], "cairn consume --partition 0 --from 1 --count 1 -- strict");
        // The worker leaves the group shortly after it has reported the stop.
        let skip = eventually("the reset works", async || self.run_advice(&finding).map(Some));
        self.doctor.resolve("function-stopped", skip).await?;
        self.shows("strict", &[("/lag", json!(0)), ("/counters/output", json!(2))]).await
    }

    async fn resolve_failures(&self, directory: &Path) -> Result<()> {
        self.produce("lenient", &vec![json!(PRIVATE_VALUE); 5]).await?;
        let evidence = self.only_finding("function-failing").await?["evidence"].to_string();
        ensure!(evidence.contains("partition 0, offset ") && evidence.contains(PRIVATE_VALUE), "{evidence}");
        block_in_place(|| self.check_bundle(directory))?;
        let fix = "cairn function deploy lenient --from lenient --to out --pool team --jq .";
        self.doctor.resolve("function-failing", async { run(&self.cairn, fix) }).await?;
        self.shows("lenient", &[("/lag", json!(0)), ("/counters/input", json!(5))]).await
    }

    async fn resolve_dead_letters(&self) -> Result<()> {
        self.deploy("lenient", "")?;
        self.shows("lenient", &[("/version", json!(3)), ("/workers/0/state", json!("idle"))]).await?;
        self.produce("lenient", &vec![json!("bad"); 10]).await?;
        let finding = self.only_finding("function-records-failing").await?;
        let fix = async {
            run(&self.cairn, "cairn function deploy lenient --from lenient --to out --pool team --jq .")?;
            self.run_advice(&finding)
        };
        self.doctor.resolve("function-records-failing", fix).await?;
        let check = "test $(cairn consume out --exit-at-end | grep -c bad) = 10";
        eventually("the outputs of the dead letters", async || run(&self.cairn, check).map(Some)).await
    }

    async fn resolve_loss(&self) -> Result<()> {
        run(&self.cairn, "cairn function pause strict --pool team")?;
        self.shows("strict", &[("/workers/0/state", json!("paused"))]).await?;
        self.produce("strict", &[json!(3), json!(4), json!(5)]).await?;
        self.shows("strict", &[("/state", json!("paused")), ("/lag", json!(3))]).await?;
        self.doctor.finds_nothing().await?;
        self.http.ok("DELETE topics/strict/partitions/0/records?before=5", "").await?;
        run(&self.cairn, "cairn function resume strict --pool team")?;
        let finding = self.only_finding("function-input-lost").await?;
        ensure!(finding["evidence"][0].to_string().contains("offsets 3 to 4"), "{finding}");
        self.doctor.resolve("function-input-lost", async { self.run_advice(&finding) }).await
    }

    async fn resolve_garbage(&self) -> Result<()> {
        let keys = [json!(null), json!("junk"), json!("strict/\u{1b}[2J"), json!("<b>")];
        let records: Vec<_> =
            keys.iter().map(|key| json!({"partition": 0, "key": key, "value": "{"})).collect();
        // A compacted topic rejects a record without a key.
        self.http.ok("POST topics", r#"{"name": "cairn-functions-other"}"#).await?;
        self.http
            .ok("POST topics/cairn-functions-other/records", &json!({"records": records}).to_string())
            .await?;
        let keyed = json!({"records": records[1..]}).to_string();
        self.http.ok("POST topics/cairn-function-status-team/records", &keyed).await?;
        let finding = self.only_finding("function-stopped").await?;
        assert_eq!(finding["summary"], r#"function "junk" in pool "other" cannot be read"#);
        let listed = self.http.ok("GET functions", "").await?;
        assert_eq!((&listed["total"], &listed["items"][0]["state"]), (&json!(3), &json!("unreadable")));
        self.http.ok("DELETE topics/cairn-functions-other", "").await?;
        self.doctor.finds_nothing().await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn faults_of_functions_are_named_and_resolved() -> Result<()> {
    let fixture = fixture()?;
    let command = fixture.broker().argument("--offsets-topic-partitions=1");
    let broker = block_in_place(|| command.start())?;
    let cairn = fixture.cairn(&broker);
    let doctor = Doctor::new(cairn.clone());
    let http = Http::new(broker.http_address(), None);
    let scenario = Scenario { cairn, doctor, http };
    let admin = cairn_client::Client::connect(broker.grpc_address()).await?.admin();
    for topic in ["strict", "lenient", "out"] {
        admin.create_topic(NewTopic::named(topic).partitions(1)).await?;
    }
    scenario.deploy("strict", "--on-error stop")?;
    scenario.deploy("lenient", "--max-consecutive-failures 2")?;
    scenario.only_finding("function-no-worker").await?;
    // The worker exits when its standard input closes, also if the test fails.
    let mut command = scenario.cairn.command(["function", "worker", "--pool", "team", "--stop-with-stdin"]);
    let mut worker = None;
    let start_worker = async {
        worker = Some(command.spawn()?);
        Ok(())
    };
    scenario.doctor.resolve("function-no-worker", start_worker).await?;

    scenario.resolve_stop().await?;
    scenario.resolve_failures(fixture.path()).await?;
    scenario.resolve_dead_letters().await?;
    scenario.resolve_loss().await?;
    scenario.resolve_garbage().await?;

    block_in_place(|| finish(worker.context("no worker")?, b"", Duration::from_secs(60)))?.expect_code(0)?;
    scenario.only_finding("function-no-worker").await.map(drop)
}
