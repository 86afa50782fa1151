//! A link whose user has only the ACLs that the manual lists, between two clusters that another team also uses.

use anyhow::{Context as _, Result, ensure};
use cairn_client::{Acl, Operation, Pattern};
use cairn_tests::{
    command_line::{CommandLine, CommandOutput, finish},
    fixture::Fixture,
    mirror::MirrorProcess,
    process::BrokerProcess,
    waiting::eventually,
};
use serde_json::{Value, json};
use std::{fs, process::Command, time::Duration};

const MANUAL: &str = include_str!("../../docs/reference/links.md");
const FUNCTIONS_MANUAL: &str = include_str!("../../docs/build/functions.md");
const SCHEMA: &str = r#"{"type": "record", "name": "Order", "fields": []}"#;

/// The profiles `source` and `target` belong to administrators, and `source-link` and `target-link` to the user `link`.
struct Clusters {
    brokers: Vec<BrokerProcess>,
    fixture: Fixture,
}

impl Clusters {
    fn start() -> Result<Self> {
        let mut clusters = Self { brokers: Vec::new(), fixture: crate::fixture()? };
        for side in ["source", "target"] {
            let broker = clusters.start_side(side)?;
            clusters.brokers.push(broker);
        }
        clusters.run("--profile source produce orders --create", "a\nb\n")?.expect_code(0)?;
        clusters.admin("source", "group reset-offsets billing --topic orders --partition 0 --to 1")?;
        for line in MANUAL.lines().filter_map(|line| line.strip_prefix("cairn acl allow link --operation ")) {
            clusters.allow("target", line)?;
        }
        clusters.grant("copying")?;
        Ok(clusters)
    }

    fn start_side(&self, side: &str) -> Result<BrokerProcess> {
        let ok = |line: String| self.run(&line, "")?.expect_code(0);
        let files = self.fixture.path().join(side).display().to_string();
        ok(format!("security init {files} --hosts localhost"))?;
        let command = self
            .fixture
            .broker_on(format!("{files}-data"))
            .argument(format!("--security-dir={files}/broker-1"));
        let broker = command.argument("--offsets-topic-partitions=1").expecting_warning("WARN").start()?;
        for (profile, user) in [(side.to_owned(), "admin"), (format!("{side}-link"), "link")] {
            let password = format!("{files}/clients/{user}.password");
            if user == "link" {
                fs::write(&password, "the link's password")?;
                self.admin(side, &format!("user create link --from-file {password}"))?;
            }
            let connection = format!("--broker {} --ca-file {files}/clients/ca.pem", broker.grpc_address());
            ok(format!("profile set {profile} {connection} --username {user} --password-file {password}"))?;
        }
        self.admin(side, "topic create b.clicks")?;
        self.admin(side, "group reset-offsets b.reports --topic b.clicks --partition 0 --to 0")?;
        Ok(broker)
    }

    fn command(&self, line: &str) -> Command {
        let words = line.split_whitespace().map(|word| word.trim_matches('\''));
        let mut command = CommandLine::new(crate::programs::cairn(), "").command(words);
        command
            .env_remove("CAIRN_BROKER")
            .env("CAIRN_PROFILES_FILE", self.fixture.path().join("profiles.toml"));
        command
    }

    fn run(&self, line: &str, input: &str) -> Result<CommandOutput> {
        finish(self.command(line).spawn()?, input.as_bytes(), Duration::from_secs(90))
            .with_context(|| line.to_owned())
    }

    fn admin(&self, side: &str, line: &str) -> Result<String> {
        let output = self
            .run(&format!("--profile {side} {line}"), "")?
            .expect_code(0)
            .with_context(|| line.to_owned())?;
        Ok(output.text()?.to_owned())
    }

    /// Extends a grant for the manual's topic and group to a function's output and a queue.
    fn allow(&self, side: &str, grant: &str) -> Result<()> {
        let grant = grant.replace("--topic orders", "--topic orders --topic big-orders");
        let grant = grant.replace("--group billing", "--group billing --group packers");
        self.admin(side, &format!("acl allow link --operation {grant}")).map(drop)
    }

    /// Grants what the manual's table lists for this purpose.
    fn grant(&self, purpose: &str) -> Result<()> {
        let (_, section) = MANUAL.split_once("## Permissions").context("no section")?;
        let start = format!("| {purpose} |");
        let row = section.lines().find_map(|line| line.strip_prefix(&start)).context(start.clone())?;
        for (side, cell) in ["target", "source"].into_iter().zip(row.split('|')) {
            for grant in cell.split('`').skip(1).step_by(2) {
                self.allow(side, grant)?;
            }
        }
        Ok(())
    }

    fn link(&self, line: &str) -> Result<()> {
        self.admin("target-link", &format!("link {line} --source-profile source-link")).map(drop)
    }

    async fn run_link(&self, options: &str) -> Result<MirrorProcess> {
        let line =
            "--profile target-link link run old orders --groups billing|packers --source-profile source-link";
        let link = MirrorProcess::spawn(self.command(&format!("{line} --refresh-interval 200ms {options}")))?;
        let is_running = async || {
            let status: Value =
                serde_json::from_str(&self.admin("target-link", "link status old --output json")?)?;
            Ok((status["state"] == "running" && status["topics"][0]["state"] == "copying").then_some(()))
        };
        eventually("a running link", is_running).await.with_context(|| link.output())?;
        Ok(link)
    }

    fn write_entry(&self, key: &str, entry: &Value) -> Result<()> {
        let record = format!("{key}@{}\n", json!({"format": 1, "entry": entry}));
        self.run("--profile target produce cairn-link-old -K @", &record)?.expect_code(0).map(drop)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn listed_acls_suffice_to_promote_and_revert_beside_another_team() -> Result<()> {
    let clusters = Clusters::start()?;
    let _link = clusters.run_link("").await?;
    clusters.run("--profile target-link topic create cairn-link-other", "")?.expect_code(1)?;
    clusters.link("verify old")?;
    let promote = "--profile target-link link promote old orders --source-profile source-link";
    let errors = clusters.run(promote, "")?.expect_code(1)?.errors;
    ensure!(errors.contains("--no-fence"), "{errors}");
    clusters.grant("the fence")?;
    clusters.link("promote old orders")?;
    clusters.run("--profile target produce orders --partition 0", "c\n")?.expect_code(0)?;
    clusters.grant("`revert`")?;
    let revert = "--profile target-link link revert old orders --source-profile source-link";
    for (denial, error) in [
        ("write --topic orders", "may not write these topics on the source: orders"),
        ("write --topic cairn-link-old-revert", "may not read and write cairn-link-old-revert on the source"),
        ("create --topic cairn-link-old-revert", "source: "),
    ] {
        clusters.admin("source", &format!("acl deny link --operation {denial}"))?;
        for option in ["--dry-run", ""] {
            let errors = clusters.run(&format!("{revert} {option}"), "")?.expect_code(1)?.errors;
            ensure!(errors.contains(error), "{denial} {option}: {errors}");
        }
        clusters.admin("source", &format!("acl delete link --permission deny --operation {denial}"))?;
    }
    let status: Value = serde_json::from_str(&clusters.admin("target", "link status old --output json")?)?;
    assert_eq!(status["topics"][0]["state"], "promoted");
    let superuser = clusters.admin("target", "link revert old orders --source-profile source --dry-run")?;
    ensure!(!superuser.contains("cannot confirm"), "{superuser}");
    clusters.link("revert old orders")?;
    assert_eq!(clusters.admin("source", "consume orders --group billing --count 2")?, "b\nc\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn redrive_on_a_standby_compares_the_copied_letters_with_their_originals() -> Result<()> {
    let clusters = Clusters::start()?;
    clusters.admin("source", "topic create out")?;
    clusters.admin("source", "function deploy f --from orders --to out --jq . --start end")?;
    let letter = "--profile source produce f-dead-letters -H __dlq.errors.group=cairn-function-f \
        -H __dlq.errors.topic=orders -H __dlq.errors.partition=0 -H __dlq.errors.offset=99";
    clusters.run(letter, "1\n")?.expect_code(0)?;
    let topics = "old orders out f-dead-letters --source-profile source";
    let link = MirrorProcess::spawn(clusters.command(&format!("--profile target link run {topics}")))?;
    link.wait_for("copying", 3).await?;
    clusters.admin("target", &format!("link promote {topics} --no-fence --skip billing"))?;

    let errors = clusters.run("--profile target function redrive f", "")?.expect_code(1)?.errors;
    ensure!(errors.contains("1 dead letter could not be processed"), "{errors}");
    clusters.admin("target", "function redrive f --trust-copies=all")?;
    assert_eq!(clusters.admin("target", "consume out --from beginning --count 1")?, "1\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn listed_acls_suffice_to_move_all() -> Result<()> {
    let clusters = Clusters::start()?;
    let _link = clusters.run_link("").await?;
    clusters.grant("`--all`")?;
    clusters.link("promote old --all --no-fence --skip topic:b.clicks|b.reports")?;
    clusters.grant("`revert`")?;
    clusters.link("revert old --all --skip topic:b.clicks|b.reports")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn listed_acls_suffice_to_move_a_queue_and_a_function() -> Result<()> {
    let clusters = Clusters::start()?;
    let (deploying, _) =
        FUNCTIONS_MANUAL.split_once("also let it redrive").context("no ACLs for redrives")?;
    for side in ["source", "target"] {
        for grant in
            deploying.lines().filter_map(|line| line.strip_prefix("cairn acl allow deployer --operation "))
        {
            clusters.allow(side, grant)?;
        }
        clusters.admin(side, "topic create b.out")?;
        clusters.admin(side, "function deploy copy --pool b --from b.clicks --to b.out --jq .")?;
        clusters.admin(side, "group reset-offsets --queue b.jobs --topic b.clicks --to 0")?;
    }
    clusters.admin("source", "topic create big-orders")?;
    clusters.admin(
        "source",
        "function deploy big --pool shop --from orders --to big-orders --jq . --start end",
    )?;
    clusters.admin("source", "group reset-offsets --queue packers --topic orders --to 1")?;
    clusters.admin("source", "queue config packers --set share.record.lock.duration.ms=41234")?;
    let link = clusters.run_link("big-orders").await?;
    link.wait_for("copying", 2).await?;
    clusters.run("--profile source produce big-dead-letters", "a\n")?.expect_code(0)?;
    clusters.allow("source", "describe --topic cairn-functions-b")?;
    clusters.admin("source", "queue config b.jobs --set share.delivery.count.limit=3")?;
    for (topics, name) in [
        ("orders big-orders", "topic:big-dead-letters"),
        ("orders big-orders", "pool:b"),
        ("--all", "group-settings"),
    ] {
        let line = format!(
            "--profile target-link link promote old {topics} --no-fence --source-profile source-link"
        );
        let output = format!("{:?}", clusters.run(&line, "")?.expect_code(1)?);
        ensure!(output.contains(name), "{output}");
    }
    clusters.link("promote old orders big-orders --no-fence --skip topic:big-dead-letters|pool:b")?;
    clusters.admin("target", "function describe big --pool shop")?;
    clusters.admin("target", "queue describe packers")?;
    ensure!(clusters.admin("target", "queue config packers --output json")?.contains("41234"));
    clusters.grant("`revert`")?;
    clusters.link("revert old orders big-orders")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn listed_acls_suffice_to_import_a_registry() -> Result<()> {
    let clusters = Clusters::start()?;
    let registry = clusters.fixture.broker_on(clusters.fixture.path().join("registry")).start()?;
    let schemas = cairn_client::Client::connect(registry.grpc_address()).await?.schemas();
    for subject in ["orders-value", "shop.Money"] {
        schemas.register(subject, &cairn_client::Schema::new("AVRO", SCHEMA)).await?;
    }
    clusters.grant("`--registry`")?;
    let _link = clusters.run_link(&format!("--registry http://{}", registry.http_address())).await?;
    clusters.link("promote old orders --no-fence")?;
    let subjects = clusters.admin("target", "schema list")?;
    ensure!(subjects.contains("orders-value") && subjects.contains("shop.Money"), "{subjects}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn made_up_entries_delete_no_acl_and_the_doctor_names_the_wide_grant() -> Result<()> {
    let clusters = Clusters::start()?;
    let denial = Acl::deny("User:intern", Operation::Read, Pattern::topic("b.clicks"));
    let deny = "acl deny intern --operation read --topic b.clicks";
    clusters.admin("target", deny)?;
    clusters.admin("target", "acl allow team-b --operation write --topic cairn-link- --prefixed")?;
    let findings = clusters.run("--profile target doctor --output json", "")?;
    ensure!(findings.text()?.contains("acl-too-wide"), "{}", findings.text()?);

    clusters.grant("`--acls`")?;
    let link = clusters.run_link("--acls").await?;
    link.wait_for("acls_changed", 1).await?;
    clusters.write_entry(&format!("/acl/{denial}"), &json!({"acl": denial}))?;
    link.wait_for("acl_differs", 1).await?;
    link.wait_for("problem", 1).await?;
    let is_listed =
        async || Ok(clusters.admin("target", "link status old")?.contains("ACL difference").then_some(()));
    eventually("the difference in the status", is_listed).await?;
    link.kill()?;

    clusters.admin("source", deny)?;
    let copy: Value =
        serde_json::from_str(&clusters.admin("target", "topic describe orders --output json")?)?;
    let id = copy["topic_id"].as_str().with_context(|| copy.to_string())?;
    let cutover =
        json!({"phase": "promoting", "fence": [denial], "is_forced": false, "ends": [], "promoted_ms": 0});
    clusters.write_entry(&format!("{id}/cutover"), &json!({"cutover": cutover}))?;
    clusters.admin("target", "link revert old orders --source-profile source")?;
    for side in ["source", "target"] {
        ensure!(clusters.admin(side, "acl list")?.contains("intern"), "the {side} has lost the denial");
    }
    Ok(())
}
