//! Runs every method of four admin clients, each against a broker of its own. `interop/admin_calls.txt` has the expectations.

use super::{adapter::Adapter, clients::clients_among};
use anyhow::{Result, bail, ensure};
use cairn_tests::fixture::stop_cleanly;
use serde::Deserialize;
use std::path::Path;

const CLIENTS: [&str; 4] = ["confluent-kafka", "franz-go", "kafka-go", "sarama"];

/// One line of the `admin` command's output.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Call {
    method: String,
    outcome: String,
    text: String,
}

#[test]
fn every_admin_call_works() -> Result<()> {
    let table =
        std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("interop/admin_calls.txt"))?;
    let mut failures = Vec::new();
    for adapter in &clients_among(&CLIENTS)? {
        let calls = run_calls(adapter)?;
        let expected = expectations(&table, adapter.id)?;
        for call in &calls {
            let row = expected.iter().find(|row| row.method == call.method);
            let (outcome, text) = row.map_or(("returns", ""), |row| (&row.outcome, &row.text));
            if call.outcome != outcome || !call.text.contains(text) {
                failures.push(format!("{}: expected `{outcome} {text}`, got {call:?}", adapter.id));
            }
        }
        let unused = expected.iter().filter(|row| calls.iter().all(|call| call.method != row.method));
        failures.extend(unused.map(|row| format!("{} has no method {}", adapter.id, row.method)));
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

fn expectations(table: &str, client: &str) -> Result<Vec<Call>> {
    let mut expected = Vec::new();
    for line in table.lines().filter(|line| line.starts_with(client)) {
        let [_, methods, result] = line.split(" | ").collect::<Vec<_>>()[..] else {
            bail!("invalid row: {line}")
        };
        let (outcome, text) = result.split_once(' ').unwrap_or((result, ""));
        expected.extend(methods.split(' ').map(|method| Call {
            method: method.into(),
            outcome: outcome.into(),
            text: text.into(),
        }));
    }
    Ok(expected)
}

fn run_calls(adapter: &Adapter) -> Result<Vec<Call>> {
    let fixture = crate::fixture()?;
    let broker = fixture.small_broker().expecting_warning("access_would_be_denied").start()?;
    let cairn = fixture.cairn(&broker);
    cairn.run(["acl", "mode", "audit"])?.expect_code(0)?;
    cairn.run(["topic", "create", "filled", "--partitions", "1"])?.expect_code(0)?;
    cairn.run_with_input(["produce", "filled"], &b"record\n".repeat(77))?.expect_code(0)?;
    let options = format!(
        "--bootstrap {} --topic filled --input filled --partitions 1 --transactional-id writer",
        broker.kafka_address()
    );
    let command =
        |name, group| [name, "--group", group].into_iter().chain(options.split(' ')).collect::<Vec<_>>();
    if !adapter.info.cannot.contains_key("commit a transaction") {
        assert_eq!(adapter.start(&command("transact", "writers"))?.step("init")?, None);
    }
    let lines = adapter.run(&command("admin", "readers"), Vec::new())?;
    stop_cleanly(broker)?;
    lines.iter().map(|line| Ok(serde_json::from_str(line)?)).collect()
}
