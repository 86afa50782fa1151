//! A redrive, by the command or through the HTTP API, gives each dead letter one further outcome, and leaves the input and other functions alone.

use super::{Site, outcomes::header};
use anyhow::{Result, ensure};
use cairn_client::Record;
use cairn_tests::{cluster::ClusterOptions, command_line::finish, http::Http, waiting::eventually};
use serde_json::{Value, json};
use std::time::Duration;

const DEPLOY: &str = "cairn function deploy --from in --dead-letter-topic dead";

impl Site {
    /// Redrives the function `f`, and returns how many letters succeeded, failed again and are missing.
    fn redrive(&self, options: &str, code: i32) -> Result<Value> {
        let line = format!("cairn --output json function redrive f {options}");
        let report = self.cairn.run_in_shell(&line)?.expect_code(code)?.json()?;
        Ok(json!([report["redriven"], report["failed"], report["missing"]]))
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn each_letter_is_processed_once_or_kept_for_the_next_redrive() -> Result<()> {
    let site = Site::start().await?;
    site.create(&["in", "other"]).await?;
    site.run("cairn topic create out dead --partitions 1 --config max.message.bytes=2000")?;
    site.run(&format!("{DEPLOY} f --to out --jq error && {DEPLOY} g --to other --jq error"))?;
    // The letters of the two large records have no copy, and the first of those records is deleted.
    let pad = "x".repeat(3000);
    let values = [
        json!({ "n": 0, "pad": pad }),
        json!({ "n": 1 }),
        json!({ "n": 2, "pad": pad }),
        json!({ "n": 3, "fails": true }),
        json!({ "n": 4, "inflates": true }),
        json!({ "n": 5 }),
    ];
    site.write("in", &values).await?;
    let inputs = site.read("in", 6).await?;
    let worker = site.worker("")?;
    site.read("dead", 12).await?;
    worker.terminate()?;
    site.client.admin().delete_records("in", 0, Some(1)).await?;

    let code = r#"if .fails then error("still") elif .inflates then [range(1000)] else .n end"#;
    site.run(&format!("{DEPLOY} f --to out --jq '{code}'"))?;
    assert_eq!(site.redrive("--dry-run", 0)?, json!([4, 1, 1]));
    assert_eq!(site.redrive("", 1)?, json!([3, 2, 1]));
    site.expect("out", [1, 2, 5]).await?;
    assert_eq!(site.read("out", 3).await?[0].timestamp_ms, inputs[1].timestamp_ms);
    let letters = site.read("dead", 15).await?;
    let kept: Vec<_> = letters[12..]
        .iter()
        .map(|letter| ["offset", "delivery.count"].map(|name| header(letter, name)))
        .collect();
    assert_eq!(kept, [["0", "1"], ["3", "2"], ["4", "2"]]);
    assert!(
        header(&letters[13], "message").contains("still")
            && header(&letters[14], "message").contains("rejected")
    );

    // A later redrive fences an earlier one, so either may fail. The third one finishes their work.
    site.run(&format!("{DEPLOY} f --to out --jq .n"))?;
    let first = site.cairn.command(["function", "redrive", "f"]).spawn()?;
    site.cairn.run(["function", "redrive", "f"])?;
    finish(first, b"", Duration::from_secs(60))?;
    site.cairn.run(["function", "redrive", "f"])?.expect_code(1)?;
    site.expect("out", [1, 2, 5, 3, 4]).await?;
    assert_eq!(site.redrive("", 1)?, json!([0, 0, 1]));

    // A redrive in the source may have retried the letters that a mirror has copied.
    let mirrored = |n: i64, timestamp_ms: i64| {
        let letter = Record::to("dead").value(json!({ "n": n }).to_string()).timestamp_ms(timestamp_ms);
        let add = |letter: Record, name: &str| {
            letter.header(format!("__dlq.errors.{name}"), header(&letters[13], name))
        };
        ["topic", "partition", "offset", "group"].into_iter().fold(letter, add).header("cairn-via", "source")
    };
    let written_ms = letters[13].timestamp_ms;
    site.send([mirrored(6, written_ms - 1), mirrored(7, written_ms)]).await?;
    let output = site.cairn.run(["function", "redrive", "f"])?.expect_code(1)?;
    assert!(output.errors.contains("--mirrored-since"), "{}", output.errors);
    assert_eq!(site.redrive(&format!("--mirrored-since @{written_ms}"), 1)?, json!([1, 0, 1]));
    assert_eq!(site.redrive("", 1)?, json!([0, 0, 1]));
    site.expect("out", [1, 2, 5, 3, 4, 7]).await?;
    let ends = site.client.admin().last_stable_offsets("in", &[0]).await?;
    assert_eq!(ends[0].offset, Some(6));
    assert!(site.read("other", 0).await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn any_broker_deploys_pauses_resumes_and_redrives_like_the_commands() -> Result<()> {
    const FUNCTION: &str = "functions/default/f";
    let site = Site::start_with(ClusterOptions::of(3)).await?;
    let [first, second, third] =
        [1, 2, 3].map(|id| Http::new(site.cluster.broker(id).unwrap().http_address(), None));
    let put = format!("PUT {FUNCTION}");
    let redrive = format!("POST {FUNCTION}/redrive");
    let version = |jq: &str| json!({"from": "in", "to": ["out"], "jq": jq, "start": "beginning"}).to_string();
    site.create(&["in", "out"]).await?;
    site.write("in", [1, 2]).await?;
    let failing = version(r#"if . == 2 then error("even") else . end"#);
    let deployed =
        eventually("the broker knows the topics", async || first.ok(&put, &failing).await.map(Some)).await?;
    assert_eq!(deployed["version"], 1);
    assert_eq!(first.error(&redrive, "").await?, "409 CONFLICT", "no worker runs");
    let _worker = site.worker("")?;
    site.expect("out", [1]).await?;
    site.read("f-dead-letters", 1).await?;

    second.ok(&format!("PUT {FUNCTION}/pause"), "").await?;
    site.wait_until_empty("f").await?;
    site.write("in", [3]).await?;
    assert_eq!(third.ok(&put, &version(". * 10")).await?["result"], "updated");
    let again =
        site.cairn.run_in_shell("cairn --output json function deploy f --from in --to out --jq '. * 10'")?;
    assert_eq!(again.expect_code(0)?.json()?["result"], "unchanged");
    site.wait_for("f", "/state", "paused").await?;
    first.ok(&format!("DELETE {FUNCTION}/pause"), "").await?;
    site.expect("out", [1, 30]).await?;

    eventually("the worker has reported", async || second.ok(&redrive, "").await.map(Some)).await?;
    let outcome = eventually("the redrive has finished", async || {
        let outcome = third.ok(&format!("GET {FUNCTION}"), "").await?["redrive"].take();
        ensure!(outcome["state"] == "finished", "{outcome}");
        Ok(Some(outcome))
    })
    .await?;
    assert_eq!(json!([outcome["redriven"], outcome["failed"]]), json!([1, 0]));
    assert_eq!(site.redrive("", 0)?, json!([0, 0, 0]));
    site.expect("out", [1, 30, 20]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn letters_do_not_expire_and_a_missing_position_repeats_none_without_consent() -> Result<()> {
    let site = Site::start().await?;
    let admin = site.client.admin();
    site.create(&["in", "out"]).await?;
    site.run("cairn cluster config set retention.ms=1h retention.bytes=1GiB")?;
    site.run(&format!("{DEPLOY} f --to out --jq error"))?;
    let configs = admin.describe_topic("dead").await?.configs;
    let limits = configs.iter().filter(|entry| entry.name.starts_with("retention."));
    assert_eq!(Vec::from_iter(limits.map(|entry| &*entry.value)), ["-1", "-1"]);
    site.write("in", [1, 2]).await?;
    let _worker = site.worker("")?;
    site.read("dead", 2).await?;
    site.run(&format!("{DEPLOY} f --to out --jq ."))?;
    assert_eq!(site.redrive("", 0)?, json!([2, 0, 0]));
    site.expect("dead", [1, 2]).await?;

    let delete_position = async || {
        let delete = async || Ok(Some(admin.delete_group("cairn-function-f+in.redrive").await?));
        eventually("the group's deletion", delete).await
    };
    delete_position().await?;
    for option in ["--dry-run", ""] {
        let output =
            site.cairn.run_in_shell(&format!("cairn function redrive f {option}"))?.expect_code(1)?;
        assert!(output.errors.contains("is missing") && output.errors.contains("--all"), "{}", output.errors);
    }
    site.expect("out", [1, 2]).await?;
    assert_eq!(site.redrive("--all", 0)?, json!([2, 0, 0]));
    site.expect("out", [1, 2, 1, 2]).await?;

    // The marker is no letter that a deletion could lose.
    let group = admin.describe_group("cairn-function-f+in.redrive").await?;
    let ends = admin.list_offsets("dead", &[0], cairn_client::OffsetAt::Latest).await?;
    assert_eq!(Some(group.offsets[0].offset), ends[0].offset);

    // Without the retried letters, nothing can repeat.
    delete_position().await?;
    let last = site.read("dead", 2).await?[1].offset;
    admin.delete_records("dead", 0, Some(last + 1)).await?;
    assert_eq!(site.redrive("", 0)?, json!([0, 0, 0]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tombstone_deletes_only_a_key_that_was_not_written_again() -> Result<()> {
    let site = Site::start().await?;
    site.create(&["in", "out"]).await?;
    site.run(&format!("{DEPLOY} f --to out --jq . --key .id"))?;
    let tombstone = |key: &'static str| Record::to("in").key(key);
    let value = |key: &'static str| tombstone(key).value(json!({ "id": key }).to_string());
    site.send([tombstone("expired"), value("live"), tombstone("live"), tombstone("gone"), value("live")])
        .await?;
    let worker = site.worker("")?;
    site.read("dead", 3).await?;
    site.read("out", 2).await?;
    worker.terminate()?;
    site.client.admin().delete_records("in", 0, Some(1)).await?;

    site.run(&format!("{DEPLOY} f --to out --jq . --key '.id // $key'"))?;
    assert_eq!(site.redrive("", 1)?, json!([2, 0, 1]));
    assert_eq!(site.redrive("--trust-copies", 0)?, json!([1, 0, 0]));
    let outputs = site.read("out", 4).await?;
    let deleted = outputs.iter().filter(|output| output.value.is_none());
    let deleted: Vec<_> = deleted.filter_map(|output| output.key.clone()).collect();
    assert_eq!(deleted, ["gone", "expired"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn null_result_deletes_only_a_key_that_was_not_written_again() -> Result<()> {
    let site = Site::start().await?;
    site.create(&["in", "out"]).await?;
    site.run(&format!("{DEPLOY} f --to out --jq '.after // error'"))?;
    let record = |key: &'static str, value: &'static str| Record::to("in").key(key).value(value);
    site.send([record("live", "{}"), record("gone", "{}"), record("live", r#"{"after": 1}"#)]).await?;
    let worker = site.worker("")?;
    site.read("dead", 2).await?;
    site.read("out", 1).await?;
    worker.terminate()?;

    site.run(&format!("{DEPLOY} f --to out --jq .after"))?;
    assert_eq!(site.redrive("", 0)?, json!([2, 0, 0]));
    let outputs = site.read("out", 2).await?;
    let deleted = outputs.iter().filter(|output| output.value.is_none());
    assert_eq!(deleted.filter_map(|output| output.key.clone()).collect::<Vec<_>>(), ["gone"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn old_value_does_not_overwrite_a_newer_one_in_a_compacted_output() -> Result<()> {
    let site = Site::start().await?;
    site.create(&["in"]).await?;
    site.run("cairn topic create out --partitions 1 --config cleanup.policy=compact")?;
    site.run(&format!("{DEPLOY} f --to out --jq 'if .old then error else .n end' --key '$value.id'"))?;
    let now_ms = i64::try_from(std::time::UNIX_EPOCH.elapsed()?.as_millis())?;
    let record = |key: &'static str, id: &str, n: u8, age_ms: i64| {
        let value = json!({ "id": id, "n": n, "old": n < 10 }).to_string();
        Record::to("in").key(key).value(value).timestamp_ms(now_ms - age_ms)
    };
    site.send([
        // The input's order decides if the key stays, and otherwise the timestamps do.
        record("same", "same", 1, 0),
        record("same", "same", 11, 0),
        record("x", "newer", 2, 5),
        record("y", "newer", 12, 0),
        record("x", "older", 13, 5),
        record("y", "older", 3, 0),
        record("x", "tie", 4, 0),
        record("y", "tie", 14, 0),
    ])
    .await?;
    let worker = site.worker("")?;
    site.read("dead", 4).await?;
    site.read("out", 4).await?;
    worker.terminate()?;

    site.run(&format!("{DEPLOY} f --to out --jq .n --key '$value.id'"))?;
    let report = site.cairn.run_in_shell("cairn --output json function redrive f --dry-run")?.json()?;
    let dropped = [0, 2].map(|offset| json!({ "partition": 0, "offset": offset }));
    assert_eq!(json!([report["superseded"], report["superseded_records"]]), json!([2, dropped]));
    assert_eq!(site.redrive("", 1)?, json!([3, 0, 1]));
    site.expect("out", [11, 12, 13, 14, 3]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn letter_stays_if_the_current_output_may_come_from_an_earlier_record() -> Result<()> {
    let site = Site::start().await?;
    site.create(&["in"]).await?;
    site.run("cairn topic create out --partitions 1 --config cleanup.policy=compact")?;
    site.run(&format!("{DEPLOY} f --to out --jq 'if . == 2 then error else select(. < 3) end'"))?;
    let now_ms = i64::try_from(std::time::UNIX_EPOCH.elapsed()?.as_millis())?;
    site.send(["1", "2", "3"].map(|value| Record::to("in").key("a").value(value).timestamp_ms(now_ms)))
        .await?;
    let worker = site.worker("")?;
    site.read("dead", 1).await?;
    site.read("out", 1).await?;
    worker.terminate()?;

    site.run(&format!("{DEPLOY} f --to out --jq 'select(. < 3)'"))?;
    assert_eq!(site.redrive("", 1)?, json!([0, 0, 1]));
    Ok(())
}
