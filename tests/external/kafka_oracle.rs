//! Uses Apache Kafka as an oracle. The same valid and invalid requests go to a real Apache Kafka and a real Cairn
//! broker. The responses must match field by field, except for a list of intended differences, each with its reason. An
//! unlisted difference fails the test, and so does a listed one that no longer occurs.
//!
//! ```text
//! cases/*.rs ─► Side (Apache Kafka) ─► replies, normalised ─┐
//!          └──► Side (Cairn)        ─► replies, normalised ─┴► differences ── wanted.txt ─► none may be left
//! ```
//!
//! `docs/reference/kafka.md` describes the differences that a user can meet: update it together with `wanted.txt`.
//!
//! Error messages, addresses, times and broker-generated ids are not compared, except that the same id must recur in
//! the same places.
//!
//! `tests/interop/kafka/launcher.py` downloads and runs Apache Kafka.

mod allowlist;
mod apache_kafka;
mod cases;
mod comparison;
mod normalize;
mod side;

use anyhow::{Context as _, Result, ensure};
use apache_kafka::ApacheKafka;
use cairn_tests::fixture::stop_cleanly;
use cases::STOPPED;
use comparison::{differences, summary, untested_versions};
use side::Side;

/// Matches the Apache Kafka configuration: no initial rebalance delay, and a small offsets topic.
const CAIRN_ARGUMENTS: [&str; 4] =
    ["--group-initial-rebalance-delay-ms", "0", "--offsets-topic-partitions", "8"];

/// The cases send unsupported and malformed requests, let transactions time out, leave some open, and reject records.
const EXPECTED_WARNINGS: [&str; 5] = [
    "; the client id is",
    "invalid frame length",
    "transaction_timed_out",
    "transaction_long_running",
    "queue_records_dead",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_reply_is_that_of_apache_kafka_or_a_wanted_difference() -> Result<()> {
    let fixture = crate::fixture()?;
    let apache = tokio::task::block_in_place(ApacheKafka::start)?;
    let command =
        CAIRN_ARGUMENTS.iter().fold(fixture.small_broker(), |command, argument| command.argument(*argument));
    let command = EXPECTED_WARNINGS.iter().fold(command, |command, text| command.expecting_warning(text));
    let broker = tokio::task::block_in_place(|| command.start())?;

    let mut reference = Side::open("Apache Kafka", apache.address()).await?;
    let mut cairn = Side::open("Cairn", broker.kafka_address()).await?;
    let (reference_result, cairn_result) =
        tokio::join!(cases::run_all(&mut reference), cases::run_all(&mut cairn));
    reference_result.context("asking Apache Kafka")?;
    cairn_result.context("asking Cairn")?;

    let reference = reference.into_transcript();
    let cairn = cairn.into_transcript();
    if let Ok(path) = std::env::var("KAFKA_ORACLE_TRANSCRIPTS") {
        std::fs::write(format!("{path}.apache"), side::format_transcript(&reference))?;
        std::fs::write(format!("{path}.cairn"), side::format_transcript(&cairn))?;
    }
    let stopped: Vec<_> =
        reference.iter().chain(&cairn).filter(|entry| entry.label.ends_with(STOPPED)).collect();
    println!("{} replies of each side", reference.len());
    let found = differences(&reference, &cairn);
    let result = allowlist::check(&found, &allowlist::load()?);
    ensure!(
        result.unexpected.is_empty() && result.stale.is_empty() && stopped.is_empty(),
        "scenes that could not go on: {stopped:#?}\n{} differences are not wanted:\n{}\nwanted differences that do not occur: {:#?}",
        result.unexpected.len(),
        summary(&result.unexpected),
        result.stale,
    );
    let untested = untested_versions(&reference);
    ensure!(cases::scenario_filter().is_some() || untested.is_empty(), "no scene asks for {untested:?}");
    tokio::task::block_in_place(|| stop_cleanly(broker))
}
