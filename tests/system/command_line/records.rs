//! The input formats of `produce`, and the ranges and JSON encodings of `consume`.

use super::{expect_message, json, run_with_input, start_broker, text};
use anyhow::{Result, ensure};
use cairn_tests::fixture::stop_cleanly;

#[test]
fn json_lines_round_trip_in_every_lossless_encoding() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    text(&cairn, "topic create source default auto earlier -p 3")?;
    let input = r#"{"key":"k","value":"a\nb é","timestamp":1000,"headers":[{"key":"h","value":"1"},{"key":"h"}]}

{"key":"","value":null}
{"encoding":"base64","value":"/wAK"}"#;
    run_with_input(&cairn, "produce source -p 2 --input json --encoding text", input)?.expect_code(0)?;
    let source = text(&cairn, "--output json consume source -e")?;
    let first = r#"{"topic":"source","partition":2,"offset":0,"timestamp":1000,"encoding":"base64","key":"aw==","value":"YQpiIMOp","headers":[{"key":"aA==","value":"MQ=="},{"key":"aA==","value":null}]}"#;
    ensure!(source.starts_with(first) && source.contains(r#""key":"","value":null"#), "{source}");
    for (topic, option) in [("default", ""), ("auto", " --encoding auto"), ("earlier", " --encoding base64")]
    {
        let mut dump = text(&cairn, &format!("--output json consume source -e{option}"))?;
        let mut produce = format!("produce {topic} --input json --keep-partitions");
        if topic == "earlier" {
            // Release 0.3.0 omitted the field by default.
            dump = dump.replace(r#""encoding":"base64","#, "");
            produce.push_str(option);
        }
        run_with_input(&cairn, &produce, dump)?.expect_code(0)?;
        let copy = text(&cairn, &format!("--output json consume {topic} -e"))?;
        ensure!(copy.replace(topic, "source") == source, "{copy}");
    }
    let auto = json(&cairn, "consume source -e --encoding auto")?;
    ensure!(auto[0]["value"] == "a\nb é" && auto[0]["headers"][0]["key"] == "h", "{auto:?}");
    ensure!(auto[2]["value"] == "/wAK" && auto[2]["encoding"] == "base64", "{auto:?}");
    ensure!(json(&cairn, "consume source -e --encoding text")?[2]["value"] == "\u{fffd}\0\n");
    for (line, message) in [
        (r#"{"value":"test"}"#, "add --encoding"),
        (
            r#"{"topic":"t","partition":0,"offset":0,"timestamp":1,"key":"1001","value":"PAID","headers":[]}"#,
            "add --encoding",
        ),
        (r#"{"id":1}"#, "unknown field"),
        (r#"{"key":"k","encoding":"text"}"#, "missing field `value`"),
        (r#"{"value":"!","encoding":"base64"}"#, "not base64"),
    ] {
        let rejected = run_with_input(&cairn, "produce source --input json", line)?.expect_code(1)?;
        ensure!(rejected.errors.contains(message), "{line}: {}", rejected.errors);
    }
    expect_message(&cairn, "produce source --input json -k k", 2, "remove --key")?;
    stop_cleanly(broker)
}

#[test]
fn whole_input_fixed_key_and_printed_offsets() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    text(&cairn, "topic create t -c max.message.bytes=500000")?;
    let file = "\u{feff}line\r\n".repeat(40_000);
    for input in [&*file, ""] {
        run_with_input(&cairn, "produce t --input whole -k name", input)?.expect_code(0)?;
    }
    ensure!(text(&cairn, "consume t -e -f %k=%v;")? == format!("name={file};name=;"));
    let large = run_with_input(&cairn, "produce t --input whole", file.repeat(2))?.expect_code(1)?;
    ensure!(large.errors.contains("larger than 500000 bytes"), "{}", large.errors);
    let sent = run_with_input(&cairn, "produce t --print-offsets", "a\nb\n")?.expect_code(0)?;
    ensure!(sent.text()? == "partition 0 offset 2\npartition 0 offset 3\n", "{sent:?}");
    let sent = run_with_input(&cairn, "--output json produce t -K : --print-offsets", "\nk:v\n")?;
    let sent = sent.expect_code(0)?.json()?;
    ensure!(sent["line"] == 2 && sent["offset"] == 4, "{sent}");
    expect_message(&cairn, "produce t --print-offsets --acks 0", 2, "needs acknowledgements")?;
    stop_cleanly(broker)
}

#[test]
fn consume_reads_ranges_of_offsets_and_times() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    // One record at midnight of 1, 2 and 3 January 1970, and one now.
    let old = (0..3).map(|day| format!("{{\"value\":\"{day}\",\"timestamp\":{}}}\n", day * 86_400_000));
    let input = old.collect::<String>() + r#"{"value":"3"}"#;
    run_with_input(&cairn, "produce t --create --input json --encoding text", input)?.expect_code(0)?;
    for (range, expected) in [
        ("-e --from earliest", "0123"),
        ("-e --from LATEST", ""),
        ("-e -o 2h", "3"),
        ("-e --from 1970-01-02", "123"),
        ("-e --from @1970-01-03", "23"),
        ("-e --from 1970-01-02T00:00:01Z", "23"),
        ("--from 1 --until 3", "12"),
        ("--from 3 --until 1", ""),
        ("--until 100", "0123"),
        ("--until -1", "012"),
        ("--until -100", ""),
        ("--until 1970-01-03", "01"),
        ("--until 2h", "012"),
        ("--until 2999-01-01", "0123"),
    ] {
        let read = text(&cairn, &format!("consume t -f %v {range}"))?;
        ensure!(read == expected, "{range}: {read}");
    }
    stop_cleanly(broker)
}
