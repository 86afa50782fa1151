//! Tests of the stored format, validation, cycles and the view.

use crate::{cycle::find_cycle, *};
use std::collections::BTreeMap;

fn spec(name: &str, input: &str, output: &str) -> Spec {
    let code = Code::Jq(Jq {
        expression: ".".to_owned(),
        numbers_as_strings: true,
        wraps_unions: true,
        ..Jq::default()
    });
    Spec::new(name, input.to_owned(), vec![output.to_owned()], code)
}

fn definition() -> Definition {
    Definition {
        incarnation: 7,
        version: 1,
        revision: 2,
        deployed_ms: 7,
        paused: false,
        hold: None,
        input_topic_id: "id".to_owned(),
        input_partitions: 3,
        unchecked: false,
        module_offset: None,
        spec: spec("f", "a", "b"),
    }
}

fn pool() -> Pool {
    let mut pool = Pool::default();
    assert_eq!(pool.apply_definition(Some(b"f"), Some(&definition().encode())), Some("f"));
    pool
}

fn report(pool: &mut Pool, worker: &str, status: &Status) {
    pool.apply_status(Some(heartbeat_key(worker).as_bytes()), Some(&Heartbeat::default().encode()), 1000);
    pool.apply_status(Some(status_key("f", worker).as_bytes()), Some(&status.encode()), 1000);
}

fn status(state: WorkerState, error: &str, timestamp_ms: i64) -> Status {
    Status {
        incarnation: 7,
        revision: 2,
        state,
        counters: Counters { input: 5, ..Counters::default() },
        error: Some(Fault { message: error.to_owned(), timestamp_ms, ..Fault::default() }),
        ..Status::default()
    }
}

/// Every later release must read these records.
#[test]
fn format_1_stays_readable() {
    let stored = br#"{"format":1,"incarnation":7,"version":1,"revision":2,"deployed_ms":7,"paused":false,"input_topic_id":"id",
        "input_partitions":3,"module_offset":null,"spec":{"input":"a","outputs":["b"],
        "code":{"jq":{"expression":".","key":null,"route":null,"schema":null,"message":null}},"env":{},"on_error":"dead-letter",
        "dead_letter_topic":"f-dead-letters","max_consecutive_failures":100,
        "limits":{"timeout_ms":5000,"fuel":1000000000,"output_bytes":16777216,"memory_bytes":67108864}}}"#;
    assert_eq!(Definition::decode(stored), Ok(definition()));
    let stored = br#"{"format":1,"incarnation":7,"revision":2,"state":"idle","partitions":[],
        "counters":{"input":5,"output":0,"dead_letters":0,"skipped":0,"lost":0},
        "error":{"message":"e","partition":null,"offset":null,"timestamp_ms":1},"last_loss":null,"logs":[]}"#;
    assert_eq!(format::decode(stored), Ok(status(WorkerState::Idle, "e", 1)));
}

#[test]
fn unreadable_records_affect_only_their_own_function() {
    let mut pool = pool();
    let mut no_outputs = definition();
    no_outputs.spec.outputs.clear();
    pool.apply_definition(Some(b"garbage"), Some(b"\xff"));
    pool.apply_definition(Some(b"invalid"), Some(&no_outputs.encode()));
    pool.apply_definition(Some(b"newer"), Some(br#"{"format":99}"#));
    assert_eq!(pool.apply_definition(None, Some(b"x")), None);
    assert_eq!(pool.apply_definition(Some(b"not a name"), Some(b"x")), None);
    pool.apply_status(Some(b"\xff"), Some(b"x"), 0);
    pool.apply_status(Some(b"f/w"), Some(br#"{"format":2}"#), 0);

    let views = pool.functions(0);
    let states: Vec<_> = views.iter().map(|view| view.state.name()).collect();
    assert_eq!(states, ["no-worker", "unreadable", "unreadable", "unreadable"]);
    assert!(views[3].error.as_ref().unwrap().message.contains("format 99, which needs a newer version"));

    pool.apply_status(Some(b"/w"), Some(b"any format"), 0);
    assert_eq!(pool.function("f", 0).unwrap().state, FunctionState::Unreadable);
    pool.apply_definition(Some(b"garbage"), None);
    assert_eq!(pool.function("garbage", 0), None);
}

#[test]
fn view_shows_the_worst_live_worker_and_sums_all() {
    let mut pool = pool();
    report(&mut pool, "a", &status(WorkerState::Failing, "blocked", 1));
    report(&mut pool, "b", &status(WorkerState::Running, "later", 2));
    report(&mut pool, "deleted", &Status { incarnation: 6, ..status(WorkerState::Stopped, "old", 3) });
    let summary = |pool: &Pool, now_ms| {
        let view = pool.function("f", now_ms).unwrap();
        (view.state.name(), view.error.unwrap().message, view.counters.input)
    };
    assert_eq!(summary(&pool, 0), ("failing", "blocked".to_owned(), 10));
    pool.apply_status(Some(heartbeat_key("a").as_bytes()), None, 1000);
    assert_eq!(summary(&pool, 31_000), ("running", "later".to_owned(), 10));
    assert_eq!(summary(&pool, 31_001).0, "no-worker");
    pool.apply_definition(Some(b"f"), Some(&Definition { revision: 3, ..definition() }.encode()));
    assert_eq!(summary(&pool, 1000).0, "starting");
    pool.apply_definition(Some(b"f"), Some(&Definition { paused: true, ..definition() }.encode()));
    assert_eq!(summary(&pool, 99_000).0, "paused");
}

#[test]
fn logs_are_bounded_and_numbered() {
    let mut status = Status::default();
    for time_ms in 0..150 {
        status.log(time_ms, &"€".repeat(400));
    }
    assert_eq!((status.logs.len(), status.logs[0].sequence), (LOG_LINES_MAX, 50));
    assert_eq!(status.logs[0].text.len(), 1023);
}

#[test]
fn cycles_include_dead_letter_topics() {
    let first = spec("f", "a", "b");
    let second = spec("g", "b", "c");
    let side = spec("side", "b", "d");
    let mut retry = spec("retry", "g-dead-letters", "a");
    let cycle = |second: &Spec, retry: &Spec, name| {
        let functions = BTreeMap::from([("f", &first), ("g", second), ("side", &side), ("retry", retry)]);
        find_cycle(&functions, name).map(|cycle| cycle.to_string())
    };
    assert_eq!(
        cycle(&second, &retry, "retry").unwrap(),
        "g-dead-letters -> function retry -> a -> function f -> b -> function g -> g-dead-letters"
    );
    assert_eq!(cycle(&second, &retry, "side"), None);
    assert_eq!(cycle(&Spec { on_error: OnError::Skip, ..second.clone() }, &retry, "retry"), None);
    retry.outputs = vec!["c".to_owned()];
    assert_eq!(cycle(&second, &retry, "retry"), None);
}

#[test]
fn deployment_keeps_the_input_and_overwrites_no_newer_format() {
    let mut pool = pool();
    pool.apply_definition(Some(b"garbage"), Some(b"{"));
    pool.apply_definition(Some(b"newer"), Some(br#"{"format":99}"#));
    let check = |name, input, output| pool.check_deployment(name, &spec(name, input, output));
    assert_eq!([check("f", "a", "c"), check("garbage", "a", "c")], [Ok(()), Ok(())]);
    assert_eq!(check("f", "x", "b"), Err(Conflict::InputChanged("a".to_owned())));
    assert_eq!(check("newer", "a", "b"), Err(Conflict::Newer(99)));
    assert!(matches!(check("g", "b", "a"), Err(Conflict::Cycle(_))));
}

#[test]
fn validation_names_the_broken_rule() {
    type Change = fn(&mut Spec);
    let cases: [(Change, &str); 9] = [
        (|spec| spec.outputs = vec!["a".to_owned()], "its input topic"),
        (|spec| spec.dead_letter_topic = "a".to_owned(), "its input topic"),
        (|spec| spec.dead_letter_topic = "b".to_owned(), "appears twice"),
        (|spec| spec.outputs = vec![definitions_topic("other")], "belongs to a pool"),
        (|spec| spec.code = Code::Jq(Jq::default()), "is empty"),
        (|spec| spec.input = "a b".to_owned(), "not a topic name"),
        (|spec| drop(spec.env.insert("REDPANDA_X".to_owned(), String::new())), "reserved"),
        (|spec| spec.limits.timeout_ms = 0, "timeout"),
        (|spec| spec.code = Code::Wasm(Module { sha256: "0".repeat(64), bytes: u64::MAX }), "32 MiB"),
    ];
    for (change, expected) in cases {
        let mut spec = spec("f", "a", "b");
        change(&mut spec);
        let message = spec.validate().unwrap_err().to_string();
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn pools_share_no_names() {
    assert_eq!([group(DEFAULT_POOL, "p.f"), group("p", "f")], ["cairn-function-p.f", "cairn-function-p:f"]);
    assert_eq!(pool_of_topic(&definitions_topic("p")), Some("p"));
    assert_eq!(pool_of_topic(&status_topic("p")), None);
    assert!(is_pool_topic(&status_topic("p")) && !is_pool_topic("cairn-functions-"));
    for name in ["", "-a", "a:b", "a/b", &"a".repeat(65)] {
        assert!(check_function_name(name).is_err(), "{name}");
    }
}

#[test]
fn redrive_group_has_the_prefix_that_the_acls_of_workers_cover() {
    let name = crate::redrive_group("p", "f", "orders");
    assert_eq!(name, "cairn-function-p:f+orders.redrive");
    assert!(crate::is_redrive_group(&name));
    assert!(!crate::is_redrive_group(&crate::group("p", "f.redrive")));
}

#[test]
fn requested_redrive_follows_the_report_of_its_worker() {
    let mut pool = pool();
    let old = status(WorkerState::Idle, "", 0);
    report(&mut pool, "old", &old);
    assert_eq!(pool.function("f", 1000).unwrap().worker_for_redrive(), None);
    let new = Status { accepts_redrives: true, ..old };
    report(&mut pool, "new", &new);
    assert_eq!(pool.function("f", 1000).unwrap().worker_for_redrive(), Some("new"));

    let key = redrive_request_key("f");
    let mut request =
        RedriveRequest { worker: "new".into(), incarnation: 7, requested_ms: 5, principal: "User:a".into() };
    assert_eq!(pool.apply_definition(Some(key.as_bytes()), Some(&request.encode())), None);
    let running = RedriveProgress { requested_ms: 5, ..RedriveProgress::default() };
    let finished = RedriveProgress { has_ended: true, ..running.clone() };
    for (progress, now_ms, expected) in [
        (RedriveProgress { requested_ms: 4, ..finished.clone() }, 1000, RedriveState::Waiting),
        (running.clone(), 1000, RedriveState::Running),
        (running, 60_000, RedriveState::Interrupted),
        (finished.clone(), 60_000, RedriveState::Finished),
        (RedriveProgress { error: Some("denied".into()), ..finished }, 1000, RedriveState::Failed),
    ] {
        report(&mut pool, "new", &Status { redrive: Some(progress), ..new.clone() });
        assert_eq!(pool.requested_redrive(&pool.function("f", now_ms).unwrap()).unwrap().state, expected);
    }
    request.incarnation = 6;
    pool.apply_definition(Some(key.as_bytes()), Some(&request.encode()));
    assert_eq!(pool.redrive_request("f"), None, "the request was for a deleted function");
}
