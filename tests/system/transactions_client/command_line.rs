//! The commands that show, abort, read and verify transactions.

use super::{Scenario, expect_committed, wait_for_markers, written};
use anyhow::Result;
use cairn_client::TransactionError;
use cairn_tests::{command_line::CommandOutput, doctor::Doctor};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::task::block_in_place;

impl Scenario {
    /// Runs `cairn` with arguments that are separated by spaces, and checks its exit code.
    fn cairn(&self, arguments: &str, code: i32) -> Result<CommandOutput> {
        block_in_place(|| self.fixture.cairn(&self.broker).run(arguments.split(' ')))?.expect_code(code)
    }

    /// Runs `cairn` with JSON output, and returns these fields of each line.
    fn fields(&self, arguments: &str, names: &[&str]) -> Result<Value> {
        let lines = self.cairn(&format!("--output json {arguments}"), 0)?.json_lines()?;
        Ok(lines.iter().map(|line| names.iter().map(|name| line[name].clone()).collect::<Value>()).collect())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_are_listed_described_and_aborted() -> Result<()> {
    let scenario = Scenario::start().await?;
    assert_eq!(scenario.cairn("transaction list", 0)?.text()?, "no transactional ids\n");
    let _idle = scenario.producer("idle").await?;
    let mut older = scenario.producer("older").await?;
    let mut newer = scenario.producer("newer").await?;
    let blocking = written(&mut older, &["older"]).await?;
    let blocked = written(&mut newer, &["a", "b"]).await?;

    let listed = scenario.fields("transaction list", &["transactional_id", "state", "holds_back"])?;
    assert_eq!(
        listed,
        json!([["idle", "Empty", []], ["newer", "Ongoing", ["out/1"]], ["older", "Ongoing", ["out/0"]]])
    );
    assert_eq!(
        scenario.fields("transaction list --open", &["transactional_id"])?,
        json!([["newer"], ["older"]])
    );
    let names = [
        "partition",
        "transactional_id",
        "first_offset",
        "last_stable_offset",
        "high_watermark",
        "holds_back",
    ];
    let expected =
        json!([[0, "older", 0, 0, 2, true], [0, "newer", 1, 0, 2, false], [1, "newer", 0, 0, 1, true]]);
    assert_eq!(scenario.fields("transaction list --partitions", &names)?, expected);
    let described = scenario.fields("transaction describe newer", &["partitions", "timeout_ms"])?;
    assert_eq!(described, json!([[["out/0", "out/1"], 60_000]]));
    let text = scenario.cairn("transaction describe older", 0)?.text()?.to_owned();
    assert!(text.contains("cairn transaction abort older") && text.contains("LAST STABLE"), "{text}");

    assert_eq!(scenario.fields("transaction abort older", &["aborted"])?, json!([[true]]));
    assert_eq!(scenario.fields("transaction abort idle", &["aborted"])?, json!([[false]]));
    scenario.cairn("transaction abort missing", 4)?;
    scenario.cairn("transaction describe missing", 4)?;
    let error = blocking.commit().await.unwrap_err();
    assert!(matches!(error, TransactionError::Fenced { .. }), "{error:?}");
    blocked.commit().await?;
    expect_committed(&scenario.client, &["a", "b"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn consume_exits_at_markers_aborted_records_and_open_transactions() -> Result<()> {
    let scenario = Scenario::start().await?;
    let mut producer = scenario.producer("p").await?;
    written(&mut producer, &["committed"]).await?.commit().await?;
    written(&mut producer, &["aborted"]).await?.abort().await?;
    wait_for_markers(&scenario.client).await?;
    assert_eq!(scenario.cairn("consume out -e", 0)?.text()?, "committed\n");
    assert_eq!(
        scenario.cairn("consume --regex .* -e", 0)?.text()?,
        "committed\n",
        "internal topics do not match"
    );
    assert_eq!(scenario.cairn("consume out --group g -n 1", 0)?.text()?, "committed\n");
    assert_eq!(scenario.client.admin().describe_group("g").await?.offsets[0].offset, 4);

    let _open = written(&mut producer, &["open"]).await?;
    for command in ["consume out -e", "consume out -e --group other"] {
        let output = scenario.cairn(command, 0)?;
        assert_eq!(output.text()?, "committed\n");
        assert!(output.errors.contains("holds back out/0 from offset 4"), "{}", output.errors);
    }
    let output = scenario.cairn("consume out -e --isolation read-uncommitted", 0)?;
    assert_eq!(output.text()?, "committed\naborted\nopen\n");
    scenario.cairn("group reset-offsets g --topic out --to end", 0)?;
    assert_eq!(scenario.client.admin().describe_group("g").await?.offsets[0].offset, 4);

    let topics = scenario.client.admin().list_topics().await?;
    assert!(topics.iter().any(|topic| topic.name == "__transaction_state" && topic.internal), "{topics:?}");
    scenario.cairn("topic delete __transaction_state", 1)?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_a_long_transaction_and_the_command_that_ends_it() -> Result<()> {
    let scenario = Scenario::start().await?;
    let builder = scenario.client.producer().transactional("stuck");
    let mut producer = builder.transaction_timeout(Duration::from_secs(600)).build().await?;
    let _open = written(&mut producer, &["a", "b"]).await?;
    let cairn = scenario.fixture.cairn(&scenario.broker);
    let is_reported = |doctor: &Doctor| {
        anyhow::Ok(doctor.findings()?.iter().any(|finding| finding["id"] == "long-transaction"))
    };
    assert!(!is_reported(&Doctor::new(cairn.clone()))?, "the default threshold is 30 s");
    let doctor = Doctor::new(cairn.with_variable("TEST_LONG_TRANSACTION_MS", "1000"));
    let finding = doctor.finds("long-transaction", "\"stuck\"").await?;
    let evidence = finding["evidence"].to_string();
    assert!(evidence.contains("out/0 at offset 0") && evidence.contains("out/1 at offset 0"), "{finding}");
    doctor.follow_advice("long-transaction").await?;
    expect_committed(&scenario.client, &[]).await?;
    assert!(!is_reported(&doctor)?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_cluster_checks_transactions_and_cleans_up() -> Result<()> {
    let scenario = Scenario::start().await?;
    let arguments =
        "--output json verify cluster --transactions --duration 4s --producers 1 --rate 200 --partitions 3";
    let report = scenario.cairn(arguments, 0)?.json()?;
    assert_eq!((&report["verdict"], &report["anomalies"]), (&json!("clean"), &json!([])), "{report}");
    let inputs = report["inputs"].as_u64().unwrap();
    assert!(inputs > 0 && report["read"] == 4 * inputs, "two readers received two copies each: {report}");
    let topics = scenario.client.admin().list_topics().await?;
    assert!(topics.iter().all(|topic| !topic.name.starts_with("cairn-verify")), "{topics:?}");
    Ok(())
}
