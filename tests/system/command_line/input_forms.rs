//! Files and values as people write them: line endings, encodings, units, times and addresses.

use super::{expect_message, json, run, run_with_input, start_broker, text};
use anyhow::{Context as _, Result, ensure};
use cairn_tests::fixture::stop_cleanly;
use serde_json::Value;
use std::time::{SystemTime, UNIX_EPOCH};

#[test]
fn files_from_text_editors_give_the_same_records() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    let clean = "k1=v1 2\nk2= -1\n";
    for (topic, input, expected) in [
        ("blank", "k1:v1\n\nk2:NULL\n\n", clean),
        ("crlf", "k1:v1\r\nk2:NULL\r\n\r\n", clean),
        ("spaces", "k1:v1\n \t\nk2:NULL\n", clean),
        ("bom", "\u{feff}k1:v1\nk2:NULL", clean),
        ("only-bom", "\u{feff}", ""),
        ("raw", "\u{feff}k1:v1\r\nk2:NULL\r\n", "\u{feff}k1=v1\r 3\nk2=NULL\r 5\n"),
    ] {
        let raw = if topic == "raw" { " --raw" } else { "" };
        let args = format!("produce {topic} --create -K : --null-value NULL{raw}");
        let sent = run_with_input(&cairn, &args, input)?.expect_code(0)?;
        ensure!(sent.errors.matches("CRLF").count() == usize::from(topic == "crlf"), "{}", sent.errors);
        ensure!(sent.text()?.starts_with(&format!("{} records", expected.lines().count())), "{sent:?}");
        let read = cairn.run(["consume", topic, "-e", "-f", "%k=%v %S\\n"])?.expect_code(0)?;
        ensure!(read.text()? == expected, "{topic}: {:?}", read.text());
    }
    let utf16 = run_with_input(&cairn, "produce only-bom -K :", b"\xff\xfek\0:\0v\0\n\0")?.expect_code(1)?;
    ensure!(utf16.errors.contains("UTF-16") && text(&cairn, "consume only-bom -e")?.is_empty(), "{utf16:?}");
    let cr = run_with_input(&cairn, "produce only-bom -K :", "k1:v1\rk2:NULL\r\r")?.expect_code(1)?;
    ensure!(cr.errors.contains("end in CR") && text(&cairn, "consume only-bom -e")?.is_empty(), "{cr:?}");
    // Skipped lines count in line numbers.
    let bad = run_with_input(&cairn, "produce blank -K :", "a:1\n\n\nno key\n")?.expect_code(1)?;
    ensure!(bad.errors.contains("line 4:") && bad.errors.contains("acknowledged 1,"), "{}", bad.errors);
    let many = run_with_input(&cairn, "--output json produce blank -K :", "k:v\n\n".repeat(200_000))?;
    ensure!(many.expect_code(0)?.json()?["acknowledged"] == 200_000);
    expect_message(&cairn, "consume crlf -e -f %s", 0, "%v for the value")?;
    ensure!(run(&cairn, "consume crlf -e -f %s%v")?.errors.is_empty());
    stop_cleanly(broker)
}

#[test]
fn rejected_file_names_its_cause() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    let rules = "schema config s --default-rules -";
    for (command, file, cause) in [
        (rules, r#"{"ruleSet":{"domainRules":[]}}"#, r#""ruleSet", but needs one of domainRules"#),
        (rules, r#"{"domain_rules":[]}"#, "needs one of domainRules"),
        (rules, r#"{"properties":{}}"#, "needs one of domainRules"),
        ("schema config s --default-metadata -", r#"{"owner":"billing"}"#, "needs one of properties"),
        (rules, "{\n“domainRules”:[]}", "U+201C"),
        (rules, "```json\n{}\n```", "code fence"),
        ("schema register s -", "{“type”:“object”}", "U+201C"),
        ("schema import -", "// Saved today\n[]", "JSON has no comments"),
        ("apply -f -", "{\n\u{a0}\"topics\":[]}", "U+00A0"),
    ] {
        let errors = run_with_input(&cairn, command, file)?.expect_code(2).context(file)?.errors;
        ensure!(errors.contains(cause), "{file}: {errors}");
    }
    for file in [r#"{"domainRules":[{"name":"a","type":"CEL"}],"later":1}"#, "{}"] {
        run_with_input(&cairn, rules, file)?.expect_code(0).context(file)?;
    }
    expect_message(&cairn, "function test --jq .a\u{200b}", 2, "U+200B")?;
    stop_cleanly(broker)
}

#[test]
fn reset_offsets_does_not_take_a_time_for_an_offset() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    let before_ms = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() - 60_000;
    run_with_input(&cairn, "produce t --create", "a\nb\nc\n")?.expect_code(0)?;
    let date = text(&cairn, "consume t -n 1 -f %d")?[..10].to_owned();
    let reset = |to: &str| format!("group reset-offsets g --topic t --to {to}");
    json(&cairn, &reset("1"))?;
    expect_message(&cairn, &reset(&before_ms.to_string()), 1, &format!("--to @{before_ms}"))?;
    expect_message(&cairn, &reset(&(before_ms / 1000).to_string()), 1, "looks like a time")?;
    expect_message(&cairn, &reset(&date.replace('-', "")), 1, &format!("--to {date}"))?;
    expect_message(&cairn, &format!("consume t --until {before_ms}"), 1, "looks like a time")?;
    expect_message(&cairn, &reset("1000 --dry-run"), 0, "beyond the end of 1 partition")?;
    for (to, offset, clamped) in [
        (&*format!("@{before_ms}"), 0, false),
        (&date, 0, false),
        ("1h30m", 0, false),
        ("EARLIEST", 0, false),
        ("latest", 3, false),
        ("1000", 3, true),
    ] {
        let change = json(&cairn, &format!("{} --dry-run", reset(to)))?.remove(0);
        ensure!(
            change["from"] == 1 && change["to"] == offset && change["clamped"] == clamped,
            "{to}: {change}"
        );
    }
    stop_cleanly(broker)
}

#[test]
fn units_letter_case_and_kafka_values_are_accepted() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    text(&cairn, "topic create t -p 1 -r 1 -c retention.ms=7d -c retention.bytes=1GB")?;
    text(&cairn, "topic alter t -c segment.bytes=512MiB -c delete.retention.ms=1h30m")?;
    let described = text(&cairn, "--output JSON topic describe t")?.parse::<Value>()?;
    for (name, value) in [
        ("retention.ms", "604800000"),
        ("retention.bytes", "1000000000"),
        ("segment.bytes", "536870912"),
        ("delete.retention.ms", "5400000"),
    ] {
        let configs = described["configs"].as_array().context("configs")?;
        ensure!(configs.iter().any(|config| config["name"] == name && config["value"] == value), "{name}");
    }
    let described = text(&cairn, "topic describe t")?;
    ensure!(described.contains("536870912 (512.0 MiB)"), "{described}");
    ensure!(described.find("PARTITION") < described.find("CONFIG"), "{described}");
    expect_message(&cairn, "topic alter t -c retention.bytes=1G", 1, "ambiguous")?;
    for (options, acknowledged) in [
        ("--acks -1 -z ZSTD", 1),
        ("--acks ALL --batch-bytes 64KiB --linger-ms 5ms", 1),
        ("--acks 1 --delivery-timeout 1m30s", 1),
        ("--acks 0", 0),
    ] {
        let sent = run_with_input(&cairn, &format!("--output json produce t {options}"), "a\n")?;
        ensure!(sent.expect_code(0)?.json()?["acknowledged"] == acknowledged, "{options}");
    }
    stop_cleanly(broker)
}

#[test]
fn addresses_take_a_scheme_and_other_ports_are_recognized() -> Result<()> {
    let (_fixture, mut broker, cairn) = start_broker()?;
    broker.expect_warning("invalid frame length");
    let address = broker.grpc_address();
    let (_, port) = address.rsplit_once(':').context("a port")?;
    for option in [
        format!("--brokers http://{address}/"),
        format!("--bootstrap-server {address}"),
        format!("-b {port}"),
    ] {
        ensure!(text(&cairn, &format!("{option} topic ls"))?.contains("no topics yet"), "{option}");
    }
    expect_message(&cairn, &format!("-b https://{address} topic ls"), 2, "TLS")?;
    expect_message(&cairn, &format!("-b {} topic ls", broker.kafka_address()), 3, "is the Kafka port")?;
    expect_message(&cairn, &format!("-b {} topic ls", broker.http_address()), 3, "is the HTTP port")?;
    stop_cleanly(broker)
}
