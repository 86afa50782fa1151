//! End-to-end tests of the command line against a real broker. They cover what scripts rely on: bytes, exit codes and
//! JSON.

mod apply;
mod consent;
mod daily_use;
mod demo;
mod dumps;
mod help;
mod input_forms;
mod keys;
mod link_check;
mod offset_beyond_end;
mod records;
mod several;

use anyhow::{Context as _, Result, ensure};
use cairn_tests::{
    command_line::{CommandLine, CommandOutput, finish},
    fixture::{Fixture, stop_cleanly},
    process::BrokerProcess,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::{
    io::{Read as _, Write as _},
    time::Duration,
};

fn start_broker() -> Result<(Fixture, BrokerProcess, CommandLine)> {
    let fixture = crate::fixture()?;
    let broker = fixture.broker().start()?;
    let cairn = fixture.cairn(&broker);
    Ok((fixture, broker, cairn))
}

/// Runs a command that must succeed, and returns its JSON output.
fn json(cairn: &CommandLine, args: &str) -> Result<Vec<Value>> {
    let args = ["--output", "json"].into_iter().chain(args.split(' '));
    cairn.run(args)?.expect_code(0)?.json_lines()
}

fn run(cairn: &CommandLine, args: &str) -> Result<CommandOutput> {
    cairn.run(args.split(' '))
}

/// Runs a command that must succeed, and returns its standard output.
fn text(cairn: &CommandLine, args: &str) -> Result<String> {
    Ok(run(cairn, args)?.expect_code(0).context(args.to_owned())?.text()?.to_owned())
}

fn run_with_input(cairn: &CommandLine, args: &str, input: impl AsRef<[u8]>) -> Result<CommandOutput> {
    cairn.run_with_input(args.split(' '), input.as_ref())
}

/// Runs a command that must exit with `code` and print `message` on standard error.
fn expect_message(cairn: &CommandLine, args: &str, code: i32, message: &str) -> Result<()> {
    let errors = run(cairn, args)?.expect_code(code).context(args.to_owned())?.errors;
    ensure!(errors.contains(message), "{args}: {errors}");
    Ok(())
}

#[test]
fn topic_lifecycle_from_create_to_delete() -> Result<()> {
    let (fixture, broker, cairn) = start_broker()?;
    let created = json(&cairn, "topic create orders --partitions 3 --config retention.ms=3600000")?;
    ensure!(created[0]["partitions"] == 3 && created[0]["topic"] == "orders", "{created:?}");
    run(&cairn, "topic create orders")?.expect_code(1)?;
    json(&cairn, "topic create another")?;
    let names: Vec<_> = json(&cairn, "topic list")?.iter().map(|topic| topic["topic"].clone()).collect();
    ensure!(names == ["another", "orders"], "{names:?}");

    json(&cairn, "topic alter orders --partitions 5 --config max.message.bytes=100000")?;
    let described = json(&cairn, "topic describe orders")?.remove(0);
    ensure!(described["partition_details"].as_array().map(Vec::len) == Some(5), "{described}");
    let config = |name: &str| {
        let configs = described["configs"].as_array().into_iter().flatten();
        configs.clone().find(|config| config["name"] == name).map(|config| config["value"].clone())
    };
    ensure!(config("retention.ms") == Some("3600000".into()), "{described}");
    ensure!(config("max.message.bytes") == Some("100000".into()), "{described}");
    for invalid in ["999999999999", "2147483648", "-1"] {
        let rejected = run(&cairn, &format!("topic alter orders --config max.message.bytes={invalid}"))?;
        let stderr = rejected.expect_code(1)?.errors;
        ensure!(stderr.contains("from 0 to 2147483647"), "{stderr}");
    }
    let changed =
        json(&cairn, "topic config orders --set segment.ms=2h --reset max.message.bytes")?.remove(0);
    ensure!(changed["set"]["segment.ms"] == "7200000", "{changed}");
    ensure!(json(&cairn, "topic config orders --set retention.ms=9h --dry-run")?[0]["dry_run"] == true);
    expect_message(
        &cairn,
        "topic config orders --set segment.ms=1h --reset segment.ms",
        2,
        "both set and reset",
    )?;
    let settings = json(&cairn, "topic config orders")?;
    let own = |name: &str| {
        let row = settings.iter().find(|row| row["name"] == name && row["source"] == "topic");
        row.and_then(|row| row["value"].as_str())
    };
    let values = ["retention.ms", "segment.ms", "max.message.bytes"].map(own);
    ensure!(values == [Some("3600000"), Some("7200000"), None], "{settings:?}");
    expect_message(&cairn, "topic consume orders", 2, "cairn consume TOPIC")?;
    let fewer = run(&cairn, "topic alter orders --partitions 2")?.expect_code(1)?;
    ensure!(fewer.errors.contains('5'), "{}", fewer.errors);

    cairn.run_with_input(["produce", "orders", "--partition", "4"], b"a\nb\nc\n")?.expect_code(0)?;
    let start = json(&cairn, "topic delete-records orders --partition 4 --before 2")?.remove(0);
    ensure!(start["log_start_offset"] == 2, "{start}");
    let missing = run(&cairn, "topic delete-records orders --partition 9 --before 1")?.expect_code(4)?;
    ensure!(missing.errors.contains("has no partition 9: it has 5"), "{}", missing.errors);
    let left = run(&cairn, "consume orders --partition 4 --exit-at-end")?.expect_code(0)?;
    ensure!(left.output == b"c\n", "{:?}", left.text());
    let gone = run(&cairn, "consume orders --partition 4 --from 0 --exit-at-end")?.expect_code(1)?;
    ensure!(gone.errors.contains("out of range"), "{}", gone.errors);

    json(&cairn, "topic delete orders")?;
    run(&cairn, "topic describe orders")?.expect_code(4)?;
    stop_cleanly(broker)?;
    fixture.verify_clean()
}

#[test]
fn arbitrary_bytes_round_trip() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    run(&cairn, "topic create bytes")?.expect_code(0)?;
    let lines: &[u8] = b"\n\n\xff\xfe\0\x80 not UTF-8\ncarriage return\r\n \n\n";
    cairn.run_with_input(["produce", "bytes"], lines)?.expect_code(0)?;
    let consumed = run(&cairn, "consume bytes --from beginning --exit-at-end")?.expect_code(0)?;
    ensure!(consumed.output == lines, "{:?}", consumed.output);
    // The last line is sent even without a final newline.
    let sent = cairn.run_with_input(["--output", "json", "produce", "bytes"], b"last")?.expect_code(0)?;
    ensure!(sent.json()?["acknowledged"] == 1, "{:?}", sent.text());
    let last = run(&cairn, "consume bytes --from -1 --exit-at-end")?.expect_code(0)?;
    ensure!(last.output == b"last\n", "{:?}", last.output);
    let nothing = cairn.run_with_input(["--output", "json", "produce", "bytes"], b"")?.expect_code(0)?;
    ensure!(nothing.json()?["records"] == 0, "{:?}", nothing.text());
    let records = json(&cairn, "consume bytes --from 2 --count 1")?.remove(0);
    ensure!(records["offset"] == 2 && records["key"].is_null(), "{records}");
    ensure!(records["value"] == "//4AgCBub3QgVVRGLTg=", "{records}");
    stop_cleanly(broker)
}

#[test]
fn keys_headers_nulls_and_templates() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    run(&cairn, "topic create keyed --partitions 4")?.expect_code(0)?;
    let args = ["produce", "keyed", "--key-delimiter", ":", "--header", "from=test", "--null-value", "NULL"];
    cairn.run_with_input(args, b"k1:one\nk2:NULL\nk1:tw:o\n")?.expect_code(0)?;
    let args = ["consume", "keyed", "--exit-at-end", "--format", "%t %k=%v (%s) [%h] %%\\n"];
    let mut lines: Vec<_> = cairn.run(args)?.expect_code(0)?.text()?.lines().map(str::to_owned).collect();
    lines.sort();
    let expected =
        ["keyed k1=one (3) [from=test] %", "keyed k1=tw:o (4) [from=test] %", "keyed k2= (-1) [from=test] %"];
    ensure!(lines == expected, "{lines:?}");
    let missing = cairn.run_with_input(["produce", "keyed", "--key-delimiter", ":"], b"a:1\nno key\n")?;
    let missing = missing.expect_code(1)?;
    ensure!(missing.errors.contains("line 2"), "{}", missing.errors);
    let bad = cairn.run(["consume", "keyed", "--format", "%q"])?.expect_code(2)?;
    ensure!(bad.errors.contains("%q"), "{}", bad.errors);
    stop_cleanly(broker)
}

#[test]
fn consume_honors_start_and_stop_options() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    run(&cairn, "topic create places")?.expect_code(0)?;
    cairn.run_with_input(["produce", "places"], b"0\n1\n2\n3\n4\n")?.expect_code(0)?;
    for (from, expected) in [
        ("beginning", "0\n1\n2\n3\n4\n"),
        ("3", "3\n4\n"),
        ("-2", "3\n4\n"),
        ("-100", "0\n1\n2\n3\n4\n"),
        ("end", ""),
        ("5", ""),
        ("@1970-01-01T00:00:00Z", "0\n1\n2\n3\n4\n"),
        ("@2999-01-01T00:00:00Z", ""),
    ] {
        let read = cairn.run(["consume", "places", "--from", from, "--exit-at-end"])?.expect_code(0)?;
        ensure!(read.text()? == expected, "from {from}: {:?}", read.text());
    }
    let two = run(&cairn, "consume places --count 2")?.expect_code(0)?;
    ensure!(two.text()? == "0\n1\n", "{:?}", two.text());
    run(&cairn, "consume places --from yesterday")?.expect_code(2)?;
    run(&cairn, "consume places --from 6 --exit-at-end")?.expect_code(1)?;
    run(&cairn, "consume places --partition 7")?.expect_code(4)?;
    stop_cleanly(broker)
}

#[test]
fn unknown_names_and_invalid_arguments_get_helpful_errors() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    let first = run(&cairn, "produce orders")?.expect_code(4)?;
    ensure!(first.errors.contains("cairn topic create orders"), "{}", first.errors);
    run(&cairn, "topic create orders")?.expect_code(0)?;
    for args in ["produce order", "consume order", "topic describe order", "topic delete order"] {
        let unknown = run(&cairn, args)?.expect_code(4)?;
        ensure!(unknown.errors.contains("'orders'"), "{args}: {}", unknown.errors);
    }
    let json_error = run(&cairn, "--output json consume order")?.expect_code(4)?;
    let error: Value = serde_json::from_str(&json_error.errors)?;
    ensure!(error["error"]["code"] == "not-found" && error["error"]["exit_code"] == 4, "{error}");
    for (args, text) in [
        ("topic create ..", "cannot be called"),
        ("topic create a/b", "a/b"),
        ("topic create good --config retention.mss=1", "retention.ms"),
        ("topic create good --config segment.bytes=1", "segment.bytes"),
        ("topic create good --partitions 100000000", "partitions"),
        ("topic create good --replication-factor 3", "replication"),
    ] {
        let rejected = run(&cairn, args)?.expect_code(1)?;
        ensure!(rejected.errors.contains(text), "{args}: {}", rejected.errors);
    }
    for args in
        ["topic", "topic crate x", "produce", "consume orders --count many", "--output xml topic list"]
    {
        run(&cairn, args)?.expect_code(2)?;
    }
    stop_cleanly(broker)
}

#[test]
fn unreachable_broker_exits_with_code_3() -> Result<()> {
    let cairn = CommandLine::new(crate::programs::cairn(), "127.0.0.1:1");
    let rejected = cairn.run(["topic", "list"])?.expect_code(3)?;
    ensure!(rejected.errors.contains("127.0.0.1:1"), "{}", rejected.errors);
    Ok(())
}

#[test]
fn overlong_line_is_reported_by_number() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    run(&cairn, "topic create short --config max.message.bytes=10000")?.expect_code(0)?;
    let mut lines = b"fits\n".repeat(6);
    lines.extend([b'x'; 20_000]);
    lines.extend(b"\nnever sent\n");
    let rejected = cairn.run_with_input(["--output", "json", "produce", "short"], &lines)?.expect_code(1)?;
    let error: Value = serde_json::from_str(&rejected.errors)?;
    ensure!(error["error"]["acknowledged"] == 6, "{error}");
    ensure!(error["error"]["message"].as_str().is_some_and(|text| text.contains("line 7")), "{error}");
    let kept = run(&cairn, "consume short --exit-at-end")?.expect_code(0)?;
    ensure!(kept.output == b"fits\n".repeat(6), "{:?}", kept.text());
    stop_cleanly(broker)
}

#[test]
fn closed_output_pipe_exits_silently() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    run(&cairn, "topic create pipe")?.expect_code(0)?;
    cairn.run_with_input(["produce", "pipe"], &b"a line of some length\n".repeat(50_000))?.expect_code(0)?;
    for args in ["consume pipe", "consume pipe --exit-at-end", "--output json consume pipe"] {
        let mut child = cairn.command(args.split(' ')).spawn()?;
        let mut output = child.stdout.take().context("piped")?;
        output.read_exact(&mut [0; 10])?;
        drop(output);
        let finished = finish(child, b"", Duration::from_secs(20))?.expect_code(141)?;
        ensure!(finished.errors.is_empty(), "{args}: {}", finished.errors);
    }
    // A closed pipe is detected even while there is nothing to print.
    let mut child = cairn.command(["consume", "pipe", "--from", "end"]).spawn()?;
    drop(child.stdout.take());
    finish(child, b"", Duration::from_secs(20))?.expect_code(141)?;
    stop_cleanly(broker)
}

#[test]
fn ctrl_c_exits_with_code_130() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    run(&cairn, "topic create waiting")?.expect_code(0)?;
    cairn.run_with_input(["produce", "waiting"], b"seen\n")?.expect_code(0)?;
    let mut consuming = cairn.command(["consume", "waiting"]).spawn()?;
    let mut seen = [0; 5];
    consuming.stdout.as_mut().context("piped")?.read_exact(&mut seen)?;
    ensure!(&seen == b"seen\n", "existing records must be flushed before waiting for more");
    interrupt(consuming.id())?;
    finish(consuming, b"", Duration::from_secs(20))?.expect_code(130)?;

    // The outcome of lines sent before Ctrl-C is reported.
    let mut producing = cairn.command(["produce", "waiting"]).spawn()?;
    producing.stdin.as_mut().context("piped")?.write_all(b"sent\n")?;
    wait_for_records(&cairn, "waiting", 2)?;
    interrupt(producing.id())?;
    let keep_open = producing.stdin.take();
    let finished = finish(producing, b"", Duration::from_secs(20))?.expect_code(130)?;
    drop(keep_open);
    ensure!(finished.errors.contains("acknowledged 1"), "{}", finished.errors);
    stop_cleanly(broker)
}

#[test]
fn sigterm_ends_a_consumer_after_it_has_left_its_group() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    run(&cairn, "topic create waiting")?.expect_code(0)?;
    cairn.run_with_input(["produce", "waiting"], b"seen\n")?.expect_code(0)?;
    for (option, group) in [("--group", "readers"), ("--queue", "workers")] {
        let mut consuming = cairn.command(["consume", "waiting", option, group]).spawn()?;
        consuming.stdout.as_mut().context("piped")?.read_exact(&mut [0; 5])?;
        kill_process(Pid::from_child(&consuming), Signal::TERM)?;
        let finished = finish(consuming, b"", Duration::from_secs(20))?;
        ensure!(finished.code.is_none(), "{option}: the process must end by the signal: {}", finished.errors);
        // Only a group without members can be deleted.
        cairn.run(["group", "delete", group])?.expect_code(0)?;
    }
    stop_cleanly(broker)
}

fn interrupt(process_id: u32) -> Result<()> {
    let id = Pid::from_raw(i32::try_from(process_id)?).context("a process id")?;
    Ok(kill_process(id, Signal::INT)?)
}

fn wait_for_records(cairn: &CommandLine, topic: &str, count: usize) -> Result<()> {
    for _ in 0..200 {
        let read = cairn.run(["consume", topic, "--exit-at-end"])?.expect_code(0)?;
        if read.text()?.lines().count() == count {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    anyhow::bail!("{count} records did not arrive")
}

#[test]
fn cluster_status_and_bench() -> Result<()> {
    let (_fixture, broker, cairn) = start_broker()?;
    let status = json(&cairn, "cluster status")?.remove(0);
    ensure!(status["brokers"][0]["state"] == "up" && status["problems"] == serde_json::json!([]), "{status}");
    ensure!(status["brokers"][0]["grpc_address"] == broker.grpc_address(), "{status}");
    run(&cairn, "topic create measured --partitions 4")?.expect_code(0)?;
    for args in [
        "bench produce measured --records 5000 --record-size 200",
        "bench produce measured --records 1000 --record-size 200 --acks leader --compression lz4 --connections 2",
        "bench consume measured --records 5000",
        "bench end-to-end measured --records 300 --rate 1000",
    ] {
        let report = json(&cairn, args)?.remove(0);
        ensure!(report["records"].as_u64().is_some_and(|records| records >= 300), "{args}: {report}");
        for field in ["bytes", "seconds", "records_per_second", "mib_per_second"] {
            ensure!(report[field].as_f64().is_some_and(|value| value > 0.0), "{args}: {field}: {report}");
        }
        for field in ["p50", "p90", "p99", "p999", "max"] {
            ensure!(report["latency_us"][field].is_u64(), "{args}: {field}: {report}");
        }
    }
    let described = json(&cairn, "topic describe measured")?.remove(0);
    let ends = described["partition_details"].as_array().into_iter().flatten();
    let records: u64 = ends.filter_map(|partition| partition["high_watermark"].as_u64()).sum();
    ensure!(records == 6300, "bench sent {records} records");
    stop_cleanly(broker)
}

#[test]
fn help_version_and_completions_need_no_broker() -> Result<()> {
    let cairn = CommandLine::new(crate::programs::cairn(), "127.0.0.1:1");
    let help = cairn.run(["--help"])?.expect_code(0)?;
    ensure!(help.text()?.contains("Exit codes") && help.text()?.contains("130"), "{:?}", help.text());
    ensure!(cairn.run(["--version"])?.expect_code(0)?.text()?.starts_with("cairn "), "no version");
    for shell in ["bash", "zsh", "fish"] {
        ensure!(cairn.run(["completions", shell])?.expect_code(0)?.output.len() > 1000, "{shell}");
    }
    Ok(())
}
