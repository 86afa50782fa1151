//! `cairn link check`. The source is a Cairn broker, which the check reads once through each protocol.

use super::{run_with_input, start_broker, text};
use anyhow::{Context as _, Result, ensure};
use cairn_tests::fixture::stop_cleanly;
use serde_json::{Value, json};
use std::fs;

fn blockers(report: &Value) -> Vec<Value> {
    let findings = report["findings"].as_array().into_iter().flatten();
    let blockers = findings.filter(|finding| finding["severity"] == "blocker");
    blockers.map(|finding| json!([finding["rule"], finding["subjects"]])).collect()
}

#[test]
fn check_reports_blockers_and_disk_and_writes_users_and_quotas() -> Result<()> {
    let (fixture, source_broker, source) = start_broker()?;
    let (_target_fixture, target_broker, target) = start_broker()?;
    for command in [
        "topic create orders taken",
        "topic create videos -c max.message.bytes=100000000",
        "user create shop",
        "quota set --user shop consumer_byte_rate=5",
    ] {
        text(&source, command)?;
    }
    run_with_input(&source, "produce orders", "a\nb\n")?.expect_code(0)?;
    text(&target, "topic create taken")?;
    let before = text(&target, "export")?;
    let path = |name: &str| fixture.path().join(name).to_str().map(str::to_owned).context("UTF-8");
    let properties = path("client.properties")?;
    let access = path("access.toml")?;
    fs::write(&properties, format!("bootstrap.servers={}\n", source_broker.kafka_address()))?;

    for from in [["--source-kafka", properties.as_str()], ["--source", source_broker.grpc_address()]] {
        let check = |options: &[&str], code: i32| -> Result<Value> {
            let command = ["--output", "json", "link", "check"];
            target.run(command.iter().chain(&from).chain(options))?.expect_code(code)?.json()
        };
        let report = check(&[], 1)?;
        assert_eq!(blockers(&report), [json!(["name_taken", ["taken"]]), json!(["batch_size", ["videos"]])]);
        ensure!(report["disk"]["needed_bytes"].as_u64() > Some(0), "{report}");
        let report = check(&["orders", "-c", "retention.sm=1"], 1)?;
        assert_eq!(blockers(&report), [json!(["topic_rejected", ["orders"]])]);
        // Both protocols yield the same file, so the second run does not fail.
        check(&["--exclude", "taken", "-c", "max.message.bytes=1MiB", "--access-file", access.as_str()], 0)?;
    }
    assert_eq!(text(&target, "export")?, before);

    fs::create_dir(fixture.path().join("passwords"))?;
    fs::write(fixture.path().join("passwords/shop"), "secret\n")?;
    target.run(["apply", "-f", access.as_str()])?.expect_code(0)?;
    assert_eq!(text(&target, "export --only users,quotas")?, text(&source, "export --only users,quotas")?);
    stop_cleanly(source_broker)?;
    stop_cleanly(target_broker)
}

#[test]
fn check_takes_kafkas_address_from_the_flag_and_compares_topic_creation() -> Result<()> {
    let (fixture, target_broker, target) = start_broker()?;
    let source =
        fixture.broker_on(fixture.path().join("source")).argument("--auto-create-topics=false").start()?;
    text(&fixture.cairn(&source), "topic create orders")?;
    let properties = fixture.path().join("client.properties");
    let command = format!("link check --source-kafka {} --source", properties.display());
    fs::write(&properties, "security.protocol=PLAINTEXT\n")?;
    let report = text(&target, &format!("{command} {} --output json", source.kafka_address()))?;
    ensure!(report.contains("auto.create.topics.enable=false, and the target true"), "{report}");

    // Beside a file with addresses, the flag selects a Cairn source.
    fs::write(&properties, format!("bootstrap.servers={}\n", target_broker.kafka_address()))?;
    text(&target, &format!("{command} {}", source.grpc_address()))?;
    stop_cleanly(source)?;
    stop_cleanly(target_broker)
}
