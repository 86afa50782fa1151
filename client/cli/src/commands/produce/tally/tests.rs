//! Tests of the report for each way in which sending can end.

use super::*;
use serde_json::Value;
use std::time::Duration;

fn delivered() -> Result<Delivered, ProduceError> {
    Ok(Delivered { topic: "t".into(), partition: 0, offset: 0, timestamp_ms: 0 })
}

fn timed_out() -> Result<Delivered, ProduceError> {
    Err(ProduceError::TimedOut { timeout: Duration::from_secs(1), reason: "no broker".into() })
}

fn unknown() -> Result<Delivered, ProduceError> {
    Err(ProduceError::OutcomeUnknown { reason: "no answer".into() })
}

fn tally(outcomes: Vec<Result<Delivered, ProduceError>>) -> Tally {
    let mut tally = Tally::default();
    for (line, outcome) in (1..).zip(outcomes) {
        tally.lines_sent = line;
        tally.record(line, outcome);
    }
    tally
}

#[test]
fn succeeds_only_if_all_input_is_acknowledged() {
    let good = tally(vec![delivered(), delivered()]);
    assert!(good.failure("t", &StopReason::End).is_none());
    assert!(Tally::default().failure("t", &StopReason::End).is_none());
    assert_eq!(good.failure("t", &StopReason::Interrupted).unwrap().exit, Exit::Interrupted);
    for bad in [timed_out(), unknown()] {
        assert!(tally(vec![delivered(), bad]).failure("t", &StopReason::End).is_some());
    }
}

#[test]
fn counts_and_first_lines_appear_in_text_and_json() {
    let tally = tally(vec![delivered(), timed_out(), unknown(), timed_out(), delivered()]);
    let failure = tally.failure("t", &StopReason::Undelivered).unwrap();
    assert_eq!(failure.exit, Exit::OutcomeUnknown);
    let text = failure.text();
    assert!(text.starts_with("error: line 2: not delivered within 1s"), "{text}");
    assert!(text.contains("; records acknowledged 2, failed 2, unknown 1\n"), "{text}");
    assert!(text.contains("starting at line 3, 1 record may or may not be in the log"), "{text}");
    assert!(text.contains("starting at line 2, 2 records failed and will not appear in the log"), "{text}");
    assert!(text.contains("line 6 and all later lines were not sent"), "{text}");
    let value: Value = serde_json::from_str(&failure.json()).unwrap();
    let error = &value["error"];
    assert_eq!((&error["acknowledged"], &error["failed"]), (&2.into(), &2.into()));
    assert_eq!((&error["unknown"], &error["first_unsent_line"]), (&1.into(), &6.into()));
    assert_eq!((&error["first_failed_line"], &error["first_unknown_line"]), (&2.into(), &3.into()));
}

#[test]
fn overlong_line_error_names_line_limit_and_remedy() {
    let error = InputError::LineTooLong { line_bytes_max: 1_048_588 };
    let failure =
        tally(vec![delivered()]).failure("orders", &StopReason::Input { number: 2, error }).unwrap();
    assert_eq!(failure.exit, Exit::Failed);
    let text = failure.text();
    assert!(
        text.starts_with("error: line 2: the line is longer than 1048588 bytes; records acknowledged 1, "),
        "{text}"
    );
    assert!(text.contains("cairn topic config orders --set max.message.bytes=BYTES"), "{text}");
}

#[test]
fn a_record_too_large_for_the_client_gets_the_same_remedy() {
    let error =
        ProduceError::RecordTooLarge { batch_bytes: 9, limit: ProduceError::TOPIC_LIMIT, limit_bytes: 8 };
    let failure = Tally::default().failure("orders", &StopReason::NotSent { number: 1, error }).unwrap();
    let text = failure.text();
    assert!(text.starts_with("error: line 1: record is too large: a batch of 9 bytes"), "{text}");
    assert!(text.contains("cairn topic config orders --set max.message.bytes=BYTES"), "{text}");
}

#[test]
fn cause_sets_the_exit_code_unless_an_outcome_is_unknown() {
    let missing = || ProduceError::UnknownTopic { topic: "t".into() };
    let stop = StopReason::NotSent { number: 1, error: missing() };
    assert_eq!(Tally::default().failure("t", &stop).unwrap().exit, Exit::NotFound);
    let stop = StopReason::NotSent { number: 2, error: missing() };
    assert_eq!(tally(vec![unknown()]).failure("t", &stop).unwrap().exit, Exit::OutcomeUnknown);
}

#[test]
fn only_the_advice_says_whether_lines_are_in_the_log() {
    for outcome in [timed_out(), unknown()] {
        let failure = tally(vec![outcome]).failure("t", &StopReason::End).unwrap();
        assert!(!failure.message.contains("appended"), "{}", failure.message);
    }
}
