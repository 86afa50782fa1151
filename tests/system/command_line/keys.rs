//! The search by key, the choice of partitioner, and the decoding of keys.

use super::{expect_message, json, run, run_with_input, start_broker, text};
use anyhow::{Result, ensure};
use cairn_tests::fixture::stop_cleanly;

#[test]
fn key_is_found_whichever_partitioner_wrote_it() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    text(&cairn, "topic create t -p 7")?;
    // These records move the key out of the first window of a search for the latest one.
    let others = "bob=x\n".repeat(20_000);
    for (options, input) in [
        ("--partitioner crc32", "alice=one\nalice2=x\n"),
        ("-p 5", &others),
        ("--partitioner fnv1a", "customer-42=x\n"),
        ("--null-value -", "alice=two\nalice=-\n"),
    ] {
        run_with_input(&cairn, &format!("produce t -K = {options}"), input)?.expect_code(0)?;
    }
    let found = text(&cairn, "consume t --key alice -f %p:%v,")?;
    ensure!(found.len() == 15 && found.contains("5:one,") && found.contains("1:two,"), "{found}");
    ensure!(text(&cairn, "consume t -k customer-42 -f %p")? == "4");
    ensure!(text(&cairn, "consume t -k 616c696365 --key-encoding hex -p 5 --latest")? == "one\n");
    ensure!(text(&cairn, "consume t -k alice -p 1 --until -1")? == "two\n");
    ensure!(json(&cairn, "consume t -k bob --from 3 -n 15000")?.len() == 15_000);
    let latest = json(&cairn, "consume t -k alice --latest")?;
    ensure!(latest.len() == 1 && latest[0]["partition"] == 1 && latest[0]["value"].is_null(), "{latest:?}");
    expect_message(&cairn, "consume t -k alice --latest", 0, "is a tombstone")?;
    expect_message(&cairn, "consume t -k alice --latest", 0, "also has records in t/5")?;
    expect_message(&cairn, "consume t -k alic", 0, "no record of 't' has this key")?;

    text(&cairn, "topic create c -p 1 -c cleanup.policy=compact")?;
    run_with_input(&cairn, "produce c -K =", "alice=one\n")?.expect_code(0)?;
    expect_message(&cairn, "topic erase c -k alic --yes", 1, "no record of topic 'c' has this key")?;
    ensure!(json(&cairn, "topic erase c -k alic --dry-run --allow-absent")?[0]["values"] == 0);
    stop_cleanly(broker)
}

#[test]
fn json_key_matches_every_encoding_and_undecodable_keys_fail_the_search() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    text(&cairn, "topic create t -p 3")?;
    for kind in ["int", "long"] {
        let fields = format!(r#"[{{"name":"shop","type":"string"}},{{"name":"id","type":"{kind}"}}]"#);
        let schema = format!(r#"{{"type":"record","name":"Key","fields":{fields}}}"#);
        run_with_input(&cairn, "schema register t-key -", schema)?.expect_code(0)?;
        let lines: String = (0..50).map(|id| format!("{{\"shop\":\"a\",\"id\":{id}}}={kind}\n")).collect();
        run_with_input(&cairn, "produce t -K = --key-schema latest", lines)?.expect_code(0)?;
    }
    let plain = r#"{"shop": "a", "id": 7}=plain
{"schema":{"type":"struct"},"payload":{"shop":"a","id":7}}=envelope
{"shop":"a","id":"7"}=other"#;
    run_with_input(&cairn, "produce t -K =", plain)?.expect_code(0)?;
    let search = r#"consume t -k {"id":7,"shop":"a"}"#;
    let found = text(&cairn, search)?;
    let mut values = Vec::from_iter(found.lines());
    values.sort_unstable();
    ensure!(values == ["envelope", "int", "long", "plain"], "{values:?}");

    let warnings = run(&cairn, "consume t -e --decode schema")?.expect_code(0)?.errors;
    ensure!(warnings.lines().count() == 6 && warnings.contains("--decode key-schema"), "{warnings}");
    let decoded = run(&cairn, "consume t -e --decode key-schema -f %k")?.expect_code(0)?;
    ensure!(decoded.errors.is_empty() && decoded.text()?.contains(r#"{"shop":"a","id":49}"#));

    run_with_input(&cairn, "produce t -K =", b"\0\0\0\0\x63?=unknown")?.expect_code(0)?;
    let incomplete = run(&cairn, search)?.expect_code(1)?;
    ensure!(incomplete.text()?.lines().count() == 4 && incomplete.errors.contains("names schema 99"));
    ensure!(text(&cairn, "consume t -k AAAAAGM/ --key-encoding base64")? == "unknown\n");
    stop_cleanly(broker)
}
