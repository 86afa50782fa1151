//! Faults that keep a function at its position. None of them makes a good record a dead letter, and each has a way out.

use super::{Site, error_of};
use anyhow::Result;
use cairn_client::Schema;
use cairn_tests::cluster::ClusterOptions;
use serde_json::json;
use std::time::Duration;

const NOTHING: [u32; 0] = [];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn failed_records_halt_a_function_until_its_advice_is_followed() -> Result<()> {
    let site = Site::start().await?;
    site.create(&["in", "limited", "stopped", "skipped"]).await?;
    site.write("in", ["1"].into_iter().chain(["bad"; 150]).chain(["2"])).await?;
    let deploy = |name: &str, options: &str| {
        site.run(&format!("cairn function deploy {name} --from in --to {name} --jq . {options}"))
    };
    deploy("limited", "--start beginning")?;
    deploy("stopped", "--start 150 --on-error stop")?;
    deploy("skipped", "--start 100 --on-error skip")?;
    let worker = site.worker("")?;

    let limited = site.wait_for("limited", "/state", "failing").await?;
    let letters = site.read("limited-dead-letters", 0).await?.len();
    assert!(letters < 100 && limited["error"]["offset"] == 1 + letters, "{letters} dead letters: {limited}");
    site.expect("limited", [1]).await?;
    let advice = "--max-consecutive-failures 0";
    assert!(error_of(&limited).contains(advice), "{limited}");
    deploy("limited", advice)?;
    site.expect("limited", [1, 2]).await?;
    site.expect("limited-dead-letters", ["bad"; 150]).await?;

    let stopped = site.wait_for("stopped", "/state", "stopped").await?;
    assert_eq!(stopped["error"]["offset"], 150);
    site.wait_until_empty("stopped").await?;
    site.follow_advice(&stopped)?;
    site.expect("stopped", [2]).await?;
    site.wait_for("stopped", "/state", "running").await?;

    let counters = json!({ "input": 52, "output": 1, "dead_letters": 0, "skipped": 51, "lost": 0 });
    site.wait_for("skipped", "/counters", counters).await?;
    worker.terminate()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn function_backs_off_while_a_topic_or_its_schema_is_missing() -> Result<()> {
    let site = Site::start().await?;
    let admin = site.client.admin();
    let registry = site.client.schemas();
    site.create(&["in", "output", "letters", "typed"]).await?;
    let schema = Schema::new("JSON", r#"{"type":"integer"}"#);
    registry.register("typed-value", &schema).await?;
    let functions = [("output", "--jq ."), ("letters", "--jq 'error'"), ("typed", "--jq . --schema latest")];
    for (name, code) in functions {
        site.run(&format!("cairn function deploy {name} --from in --to {name} {code}"))?;
    }
    admin.delete_topic("output").await?;
    admin.delete_topic("letters-dead-letters").await?;
    registry.delete("typed-value", None, false).await?;
    site.write("in", 0..5).await?;

    let worker = site.worker("")?;
    for (name, cause) in
        [("output", "\"output\""), ("letters", "letters-dead-letters"), ("typed", "typed-value")]
    {
        let failing = site.wait_for(name, "/state", "failing").await?;
        assert!(error_of(&failing).contains(cause) && failing["counters"]["input"] == 0, "{failing}");
    }
    site.create(&["output", "letters-dead-letters"]).await?;
    registry.register("typed-value", &schema).await?;
    site.expect("output", 0..5).await?;
    site.expect("letters-dead-letters", 0..5).await?;
    assert_eq!(site.read("typed", 5).await?.len(), 5);
    for name in ["output", "typed"] {
        site.wait_for(name, "/state", "running").await?;
        site.expect(&format!("{name}-dead-letters"), NOTHING).await?;
    }
    worker.terminate()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn function_with_an_unwritable_output_is_failing_until_it_commits() -> Result<()> {
    let mut site = Site::start_with(ClusterOptions::of(3)).await?;
    site.create(&["in"]).await?;
    site.run("cairn topic create out --partitions 1 --config min.insync.replicas=3")?;
    site.run("cairn function deploy f --from in --to out --jq .")?;
    site.write("in", [1]).await?;
    site.cluster.kill(3)?;
    let worker = site.worker("--transaction-timeout 3s")?;
    worker.wait_for("failing").await?;
    // Another transaction times out meanwhile, and its rewind empties the window.
    tokio::time::sleep(Duration::from_secs(5)).await;
    let events = worker.events()?;
    assert!(!events.iter().any(|event| event == "recovered"), "{events:?}");
    site.wait_for("f", "/state", "failing").await?;

    site.cluster.start_one(3)?;
    site.expect("out", [1]).await?;
    site.wait_for("f", "/state", "running").await?;
    worker.terminate()
}
