//! Tests of valid and invalid command lines.

use super::*;
use clap::{CommandFactory, error::ErrorKind};

fn parse(line: &str) -> Result<CommandLine, clap::Error> {
    CommandLine::try_parse_from(std::iter::once("cairn").chain(line.split_whitespace()))
}

#[test]
fn the_definition_is_consistent() {
    CommandLine::command().debug_assert();
}

#[test]
fn documented_command_lines_parse() {
    for line in [
        "topic create orders",
        "--broker h:1 topic create orders --partitions 4 --replication-factor 1 --config retention.ms=5 --config a=b=c",
        "topic list --output json",
        "topic describe orders",
        "topic alter orders --partitions 8 --config retention.ms=5",
        "topic config orders",
        "topic config orders --set retention.ms=7d --set a=b --reset segment.ms --dry-run",
        "queue config workers --set a=b --reset c",
        "queue ls",
        "queue dead-jobs workers --topic jobs -n 5",
        "queue redrive workers --from-letters --max-age 3d --dry-run",
        "queue discard workers --topic jobs --partition 0 --offset 3,4 --yes",
        "queue describe workers",
        "cluster config --set a=b --reset c --allow-data-loss",
        "cluster config --output json set a=b c=d --dry-run",
        "cluster up --demo --restart-delay 10m",
        "topic delete orders",
        "topic delete-records orders --partition 0 --before 17",
        "produce orders",
        "produce orders file.txt --key-delimiter : --header k=v --header k=w --null-value NULL --partition 3 --acks leader \
         --compression zstd --linger-ms 0 --batch-bytes 65536",
        "consume orders",
        "consume orders --partition 1 --from -5 --count 3 --exit-at-end --format %v",
        "consume orders --from @2026-01-31T09:30:00Z",
        "consume orders --group billing --count 3 --from end --instance-id one --session-timeout 10",
        "group list --output json",
        "group describe billing",
        "group delete billing",
        "group reset-offsets billing --topic orders --to -5 --dry-run",
        "group reset-offsets billing --topic orders --partition 3 --to +1",
        "group reset-offsets billing --topic orders --to 2h",
        "group reset-offsets billing --topic orders --to @2026-01-31T09:30:00Z",
        "cluster status --broker a:1 --broker b:2",
        "bench produce orders --records 10 --record-size 100 --rate 1000 --acks all --compression lz4 --connections 2",
        "bench consume orders --records 10 --connections 2",
        "bench end-to-end orders --records 10 --rate 100",
        "verify --data-dir cairn-data --output json",
        "verify cluster",
        "verify cluster --duration 5m --topic-prefix x --partitions 3 --producers 2 --output json",
        "--output json verify cluster --rate 5 --members 0 --replication-factor 3 --keep",
        "cluster up",
        "--broker h:1 cluster up --brokers 3",
        "cluster up --broker h:1",
        "topic ls --brokers h:1,h:2",
        "cluster up --brokers 5 --data-dir here --base-port 20000",
        "table create t --from a --to file:///lake/t --format JSON --column price:decimal(9,2) --commit-interval 10s",
        "table resume t --start positions --pool p",
        "function worker --warehouse file:///lake --catalog https://c --table-memory 1GiB --listen 127.0.0.1:0",
        "completions bash",
    ] {
        assert!(parse(line).is_ok(), "{line}: {}", parse(line).unwrap_err());
    }
}

#[test]
fn invalid_command_lines_are_usage_errors() {
    for line in [
        "topic create",
        "topic create t --partitions 0",
        "topic create t --config novalue",
        "topic alter t",
        "topic delete-records t --partition 0",
        "produce t --acks some",
        "produce t --compression zip",
        "consume t --from yesterday",
        "consume t --group g --partition 0",
        "consume t --group g --until 5",
        "consume t --instance-id one",
        "consume t --group g --session-timeout 0",
        "group",
        "group reset-offsets g --topic t",
        "group reset-offsets g --to end",
        "group reset-offsets g --topic t --all-topics --to end",
        "group reset-offsets g --topic t --to soon",
        "consume t --format %q",
        "cluster status --broker https://h:1",
        "cluster status --broker h:0",
        "cluster status --broker h:99999",
        "bench produce t",
        "bench produce t --records 0",
        "bench produce t --records 1 --rate 0",
        "bench produce t --records 1 --connections 0",
        "verify",
        "verify cluster --duration 5",
        "verify --data-dir here cluster",
        "cluster up --brokers 0",
        "table create t --from a --to file:///lake/t",
        "table create t --from a --to file:///lake/t --format json --column amount:real",
        "function worker --catalog https://c",
        "function worker --warehouse file:///lake --table-memory 1MiB",
        "completions cmd",
    ] {
        let error = parse(line).expect_err(line);
        assert_eq!(error.exit_code(), i32::from(exit::Exit::Usage.number()), "{line}");
    }
}

/// Returns the usage error of an invalid command line, with its hint.
fn error_text(line: &str) -> String {
    let arguments = line.split_whitespace().map(std::ffi::OsString::from);
    hints::add(parse(line).expect_err(line), &CommandLine::command(), arguments).to_string()
}

#[test]
fn each_foreign_command_gets_a_hint_that_parses() {
    for (typed, equivalent) in hints::EQUIVALENTS {
        let text = error_text(&format!("{typed} orders"));
        assert!(text.contains(&format!("cairn {equivalent}\n")) && !text.contains("similar"), "{text}");
        assert!(parse(equivalent).is_ok(), "{equivalent}: {}", parse(equivalent).unwrap_err());
    }
}

#[test]
fn hints_follow_aliases_and_options_and_keep_spelling_suggestions() {
    assert!(error_text("-b h:1 topics consume orders").contains("cairn consume TOPIC"));
    assert!(error_text("topic alter orders --set=a=b").contains("topic config TOPIC --set"));
    assert!(error_text("topic list -X brokers=h:1").contains("--broker, "));
    assert!(error_text("topic creat orders").contains("similar subcommand"));
}

#[test]
fn setting_without_its_flag_gets_a_hint() {
    for line in ["topic config orders a=b", "queue config workers a=b", "cluster config a=b"] {
        assert!(error_text(line).contains("put --set before each setting"), "{line}");
    }
}

#[test]
fn maintenance_hint_names_the_signal() {
    assert!(error_text("cluster maintenance enable 1").contains("SIGTERM"));
}

#[test]
fn error_with_a_hint_names_no_unrelated_flag() {
    let text = error_text("topic alter orders --set a=b");
    assert!(!text.contains("--silence-timeout"), "{text}");
}

#[test]
fn help_and_version_succeed_and_help_lists_exit_codes() {
    let help = parse("--help").unwrap_err();
    assert_eq!(help.kind(), ErrorKind::DisplayHelp);
    assert!(help.to_string().contains("141  standard output was closed"));
    assert_eq!(parse("--version").unwrap_err().kind(), ErrorKind::DisplayVersion);
    assert_eq!(parse("--version").unwrap_err().exit_code(), 0);
}

#[test]
fn brokers_may_be_repeated_or_separated_by_commas() {
    let parsed = parse("cluster status --broker a:1 --broker b:2,c:3").unwrap();
    assert_eq!(parsed.options.global.broker, ["a:1", "b:2", "c:3"]);
    assert_eq!(parse("cluster status --broker [::1]:9095").unwrap().options.global.broker, ["[::1]:9095"]);
}

#[test]
fn json_output_flag_is_detected_in_an_invalid_command_line() {
    let is_json =
        |line: &str| requested_format(line.split_whitespace().map(str::to_owned)) == OutputFormat::Json;
    assert!(is_json("topic creat --output json"));
    assert!(is_json("topic creat --output=json"));
    assert!(!is_json("topic creat --output table json"));
    assert!(!is_json("produce t -- --output json"));
}
