//! Tests the parent against real children that crash, loop, stall and are killed.

use crate::{Code, Error, Jq, Launcher, Outcome, Sandbox, Spec, testing};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use std::time::Duration;

fn spec(expression: &str) -> Spec {
    testing::spec(Code::Jq(Jq { expression: expression.into(), ..Jq::default() }), &["out"])
}

async fn start(spec: Spec) -> Sandbox {
    Sandbox::start(spec, testing::launcher(), None).await.unwrap()
}

fn child(sandbox: &Sandbox) -> Option<Pid> {
    Pid::from_raw(sandbox.child_id()?.try_into().unwrap())
}

fn signal(sandbox: &Sandbox, signal: Signal) {
    if let Some(child) = child(sandbox) {
        kill_process(child, signal).unwrap();
    }
}

fn text(outcome: Outcome) -> String {
    match outcome {
        Ok(outputs) => {
            outputs.iter().map(|output| str::from_utf8(output.value.as_ref().unwrap()).unwrap()).collect()
        }
        Err(reason) => reason,
    }
}

#[test]
fn only_the_records_that_end_the_child_fail() {
    let mut spec = spec(
        r#"., if . == 300 then def deep: [deep]; deep
        elif . == 301 or . == 700 then "x" * 1000000000
        elif . == 500 then last(repeat(1))
        elif . == 999 then repeat("x" * 10000)
        else empty end"#,
    );
    spec.limits.time = Duration::from_millis(700);
    spec.limits.output_bytes = 50_000;
    let (outcomes, _) =
        testing::run(spec, (0..1000).map(|n| testing::input(&n.to_string())).collect()).unwrap();
    let expected = (0..1000).map(|n| match n {
        300 => "the function overflowed its stack".into(),
        301 | 700 => "the function exceeded the memory limit of 67108864 bytes".into(),
        500 => "the record exceeded the limit of 700ms of CPU time".into(),
        999 => "the outputs of the record exceed the limit of 50000 bytes".into(),
        _ => n.to_string(),
    });
    assert_eq!(outcomes.into_iter().map(text).collect::<Vec<_>>(), expected.collect::<Vec<_>>());
}

#[tokio::test]
async fn signals_and_cancelled_calls_fail_no_record_while_both_pipes_are_full() {
    let mut sandbox = start(spec("., .")).await;
    let value =
        |n: usize| format!("[{n},\"{}\"]", "x".repeat(if n.is_multiple_of(100) { 300_000 } else { 2000 }));
    sandbox.submit((0..1000).map(|n| testing::input(&value(n))));
    for n in 0..1000 {
        match n {
            0 | 400 => signal(&sandbox, Signal::KILL),
            200 => signal(&sandbox, Signal::ABORT),
            600 => signal(&sandbox, Signal::TERM),
            _ => {}
        }
        let outcome = loop {
            if let Ok(outcome) = tokio::time::timeout(Duration::ZERO, sandbox.next()).await {
                break outcome.unwrap().unwrap();
            }
        };
        assert!(text(outcome) == value(n).repeat(2), "record {n}");
    }
    assert_eq!((sandbox.next().await, sandbox.restarts()), (Ok(None), 4));
}

#[tokio::test]
async fn stopped_child_is_replaced_and_its_record_succeeds() {
    let mut sandbox = start(spec(".")).await;
    signal(&sandbox, Signal::STOP);
    // `kill` returns before all threads have stopped, and one that still runs could process the record.
    let (_, status) = waitpid(Some(child(&sandbox).unwrap()), WaitOptions::UNTRACED).unwrap().unwrap();
    assert!(status.stopped(), "{status:?}");
    sandbox.submit([testing::input("1")]);
    tokio::time::pause();
    let mut outcome = None;
    while sandbox.restarts() == 0 {
        assert!(outcome.is_none(), "the stopped child answered: {outcome:?}");
        outcome = tokio::time::timeout(Duration::from_millis(700), sandbox.next()).await.ok();
    }
    // The next child starts in real time.
    tokio::time::resume();
    let outcome = match outcome {
        Some(outcome) => outcome,
        None => sandbox.next().await,
    };
    assert_eq!(text(outcome.unwrap().unwrap()), "1");
}

#[tokio::test]
async fn missing_or_failing_program_is_not_the_fault_of_the_code() {
    for (program, message) in
        [("/nonexistent", "cannot start a sandbox"), ("/usr/bin/false", "5 times in a row")]
    {
        let error = Sandbox::start(spec("."), Launcher::program(program), None).await.unwrap_err();
        assert!(matches!(&error, Error::Unavailable(text) if text.contains(message)), "{error}");
    }
}
