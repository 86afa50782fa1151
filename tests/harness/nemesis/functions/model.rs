//! The inputs and functions of a run, and the outcomes that each input must have. Does no I/O.

use super::checker::{InPartition, Outcome};
use anyhow::{Context as _, Result};
use cairn_client::{ConsumedRecord, Record};

pub(super) const INPUT: &str = "numbers";
/// The number of partitions of the input.
pub(super) const PARTITIONS: u32 = 4;
/// The function that fails, loops and exhausts its memory.
pub(super) const FAULTY: &str = "faulty";
/// The function that routes its results, and skips the inputs that fail.
pub(super) const ROUTED: &str = "routed";
/// The function that never fails.
pub(super) const HEALTHY: &str = "healthy";
pub(super) const FUNCTIONS: [&str; 3] = [FAULTY, ROUTED, HEALTHY];
pub(super) const DEAD_LETTERS: &str = "faulty-dead-letters";
/// Each output topic, with its function and its number of partitions.
pub(super) const OUTPUTS: [(&str, &str, u32); 4] =
    [("copies", FAULTY, 3), ("even", ROUTED, 1), ("odd", ROUTED, 2), ("echoes", HEALTHY, 2)];

/// Yields an input's results. An input that fails yields one first, which the worker must discard.
const RESULTS: &str = r#"{n, copy: range(.copies)}, (select(.fault == "error") | error("planted"))"#;
const EXCESSES: &str = r#"(select(.fault == "time") | until(false; .)), (select(.fault == "memory") | "x" * 1000000000 | length)"#;
const ROUTE: &str = r#"if (.n + .copy) % 2 == 0 then "even" else "odd" end"#;
/// A word of each cause's message in a dead letter.
const CAUSES: [(&str, &str); 3] = [("planted", "error"), ("memory", "memory"), ("time", "time")];
const NULL: &str = "null";

/// Returns the arguments of `cairn function deploy` for each function.
pub(super) fn deployments() -> [Vec<String>; 3] {
    let faulty = format!("{RESULTS}, {EXCESSES}");
    [
        &[FAULTY, "--to", "copies", "--jq", &faulty, "--record-timeout", "200ms"][..],
        &[ROUTED, "--to", "even,odd", "--jq", RESULTS, "--route", ROUTE, "--on-error", "skip"],
        &[HEALTHY, "--to", "echoes", "--jq", "{n, copy: 0}"],
    ]
    .map(|words| words.iter().chain(&["--from", INPUT]).map(ToString::to_string).collect())
}

/// Returns the number of an input's results and its fault, or `None` for a tombstone. The periods are prime, so each case
/// reaches every partition.
fn behavior(number: u64) -> Option<(u64, Option<&'static str>)> {
    match (number % 29, number % 7) {
        (10, _) => Some((1, Some("time"))),
        (20, _) => Some((1, Some("memory"))),
        (_, 0) => None,
        (_, 1) => Some((0, None)),
        (_, 2) => Some((3, None)),
        (_, 3) => Some((1, Some("error"))),
        _ => Some((1, None)),
    }
}

/// Whether the input loops or exhausts the memory. The two cases alternate.
pub(super) fn exceeds_a_limit(number: u64) -> bool {
    matches!(behavior(number), Some((_, Some("time" | "memory"))))
}

fn value(number: u64) -> Option<String> {
    let (copies, fault) = behavior(number)?;
    Some(format!(r#"{{"n":{number},"copies":{copies},"fault":"{}"}}"#, fault.unwrap_or_default()))
}

/// Returns the input partition of a number.
pub(super) fn partition(number: u64) -> u32 {
    u32::try_from(number % u64::from(PARTITIONS)).unwrap_or_default()
}

/// Returns the input with this number.
pub(super) fn input(number: u64) -> Record {
    let record = Record::to(INPUT).partition(partition(number)).key(number.to_string());
    match value(number) {
        Some(value) => record.value(value),
        None => record.null_value(),
    }
}

/// Returns the number of an input, or of the input that an outcome belongs to.
pub(super) fn number(record: &ConsumedRecord) -> Result<u64> {
    record.key_str()?.and_then(|key| key.parse().ok()).with_context(|| format!("no number in {record:?}"))
}

/// Returns the outcomes of one input in all functions, in order.
pub(super) fn expected(input: &ConsumedRecord) -> Result<Vec<InPartition>> {
    let number = number(input)?;
    let outcome = |topic: &str, content| {
        (input.partition, Outcome { topic: topic.into(), key: number.to_string(), content })
    };
    let Some((copies, fault)) = behavior(number) else {
        return Ok(OUTPUTS.map(|(topic, ..)| outcome(topic, NULL.into())).into());
    };
    let output = |topic, copy: u64| outcome(topic, format!(r#"{{"n":{number},"copy":{copy}}}"#));
    let mut outcomes = vec![output("echoes", 0)];
    match fault {
        Some(cause) => {
            let partition = input.partition;
            let offset = input.offset;
            let value = text(input.value.as_deref());
            outcomes.push(outcome(DEAD_LETTERS, format!("{INPUT}/{partition}/{offset} {cause} {value}")));
        }
        None => outcomes.extend((0..copies).map(|copy| output("copies", copy))),
    }
    if fault != Some("error") {
        let route = |copy| if (number + copy) % 2 == 0 { "even" } else { "odd" };
        outcomes.extend((0..copies).map(|copy| output(route(copy), copy)));
    }
    Ok(outcomes)
}

/// Returns the outcome that a record of an output topic or a dead letter represents.
pub(super) fn found(record: &ConsumedRecord) -> InPartition {
    let mut content = text(record.value.as_deref());
    if &*record.topic == DEAD_LETTERS {
        let [topic, partition, offset, message] = ["topic", "partition", "offset", "message"].map(|name| {
            text(
                record
                    .headers
                    .last(&format!("__dlq.errors.{name}"))
                    .and_then(|header| header.value)
                    .as_deref(),
            )
        });
        let cause = CAUSES.iter().find(|(word, _)| message.contains(word));
        let cause = cause.map_or(message.as_str(), |(_, cause)| cause);
        content = format!("{topic}/{partition}/{offset} {cause} {content}");
    }
    (record.partition, Outcome { topic: record.topic.to_string(), key: text(record.key.as_deref()), content })
}

fn text(bytes: Option<&[u8]>) -> String {
    bytes.map_or(NULL.into(), |bytes| String::from_utf8_lossy(bytes).into_owned())
}
