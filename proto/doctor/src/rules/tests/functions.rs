//! The rules for functions, on the records that a deployment and a worker write.

use super::*;
use crate::PoolReport;
use cairn_pool::{Code, Definition, Fault, Jq, Loss, OnError, Pool, Spec, Status, WorkerState};

const SECRET: &str = "hunter2";

/// A function in the pool `p` with one worker. The brokers' clocks show 90 s, and the doctor's shows 0.
struct Fixture {
    definition: Definition,
    status: Status,
    heartbeat_ms: i64,
    members: u32,
    lag: v1::GroupPartitionReport,
}

fn add_function(cluster: &mut Snapshot, change: impl FnOnce(&mut Fixture)) {
    let code = Code::Jq(Jq { expression: format!("{SECRET:?}"), ..Jq::default() });
    let mut spec = Spec::new("f", "orders".into(), vec!["out".into()], code);
    spec.env.insert("TOKEN".into(), SECRET.into());
    let definition = Definition {
        incarnation: 1,
        version: 1,
        revision: 2,
        deployed_ms: 0,
        paused: false,
        hold: None,
        input_topic_id: String::new(),
        input_partitions: 3,
        unchecked: false,
        module_offset: None,
        spec,
    };
    let mut status = Status { incarnation: 1, revision: 2, state: WorkerState::Running, ..Status::default() };
    status.log(0, SECRET);
    let lag = v1::GroupPartitionReport {
        topic: "orders".into(),
        high_watermark: 100_000,
        consumed: Some(60_000),
        ..Default::default()
    };
    let mut fixture = Fixture { definition, status, heartbeat_ms: 60_000, members: 1, lag };
    change(&mut fixture);
    let mut pool = Pool::default();
    pool.apply_definition(Some(b"f"), Some(&fixture.definition.encode()));
    pool.apply_status(Some(b"f/w"), Some(&fixture.status.encode()), 0);
    pool.apply_status(Some(b"/w"), Some(b"{}"), fixture.heartbeat_ms);
    let functions = PoolReport::of(&pool, cluster.broker_time_ms());
    cluster.add_pool("p".into(), Ok(functions));
    let name = cairn_pool::group("p", "f");
    let presence =
        v1::GroupPresence { name: name.clone(), last_member_age_ms: Some(60_000), ..Default::default() };
    cluster.health(2).groups.push(presence);
    let members = fixture.members;
    let lagging = vec![fixture.lag];
    cluster.report(2).groups.push(v1::GroupReport { name, members, lagging, ..Default::default() });
}

#[track_caller]
fn check_function(expected: &[&str], change: impl FnOnce(&mut Fixture)) -> Vec<Finding> {
    check(expected, |cluster| add_function(cluster, change))
}

impl Fixture {
    /// Makes the group look as the generic rules report it: without members, and with a growing lag.
    fn leave(&mut self) {
        self.members = 0;
        self.lag.consumed = Some(0);
    }

    fn fail(&mut self, state: WorkerState, offset: Option<i64>) {
        self.leave();
        self.status.state = state;
        self.status.error =
            Some(Fault { message: SECRET.into(), partition: Some(2), offset, ..Fault::default() });
    }
}

#[test]
fn blocked_function_has_one_finding_with_its_offset_and_error() {
    check_function(&[], |_| {});
    let findings =
        check_function(&["function-failing"], |function| function.fail(WorkerState::Failing, Some(17)));
    assert_eq!(findings[0].evidence, ["partition 2, offset 17: hunter2"]);
    assert_eq!(findings[0].impact, "it keeps its position; 100000 records waiting");
    let findings =
        check_function(&["function-stopped"], |function| function.fail(WorkerState::Stopped, Some(17)));
    assert!(findings[0].advice.contains("cairn-function-p:f --topic=orders --partition 2 --to 18`"));
    check_function(&["function-stopped"], |function| function.fail(WorkerState::Stopped, None));
    check_function(&["function-stopped"], |function| function.definition.spec.outputs.clear());
    // The error of an earlier revision says nothing about the current one.
    check_function(&[], |function| {
        function.status.state = WorkerState::Failing;
        function.status.revision = 1;
    });
}

#[test]
fn error_becomes_one_short_printable_line() {
    let findings = check_function(&["function-failing"], |function| {
        function.status.state = WorkerState::Failing;
        function.status.error = Some(Fault { message: "é\n\u{202e}x".repeat(1000), ..Fault::default() });
    });
    assert_eq!(findings[0].evidence, ["é\u{fffd}\u{fffd}x".repeat(125) + "…"]);
}

#[test]
fn outage_of_a_needed_topic_hides_a_failure_that_no_record_caused() {
    let cases = [
        ("out", None, false),
        ("__transaction_state", None, false),
        ("out", Some(1), true),
        ("other", None, true),
    ];
    for (topic, offset, is_reported) in cases {
        let mut cluster = healthy();
        add_function(&mut cluster, |function| function.fail(WorkerState::Failing, offset));
        let outages =
            vec![v1::TopicOutage { topic: topic.into(), unwritable: vec![0], unreadable: Vec::new() }];
        cluster.health(1).availability = Some(v1::Availability { outages, ..Default::default() });
        assert_eq!(
            diagnose(&cluster).iter().any(|found| found.id == FindingId::FunctionFailing),
            is_reported
        );
    }
}

#[test]
fn paused_function_is_a_finding_only_near_retention() {
    let pause = |function: &mut Fixture| {
        function.fail(WorkerState::Failing, None);
        function.definition.paused = true;
        function.heartbeat_ms = 0;
    };
    check_function(&[], pause);
    let findings = check_function(&["retention-risk"], |function| {
        pause(function);
        function.lag.oldest_unread_age_ms = Some(3_000_000);
    });
    assert!(findings[0].advice.ends_with("resume the function."));
}

#[test]
fn group_findings_of_a_running_function_advise_on_the_function() {
    let slow = check_function(&["consumer-slow"], |function| function.lag.consumed = Some(10));
    let gone = check_function(&["consumer-gone"], Fixture::leave);
    assert!(slow.iter().chain(&gone).all(|found| found.command == "cairn function describe f --pool p"));
    let unexamined = check(&["consumer-gone"], |cluster| {
        add_function(cluster, Fixture::leave);
        cluster.pools.clear();
        cluster.add_pool("p".into(), Err("denied".into()));
    });
    assert!(unexamined[0].advice.contains("may be paused"));
}

#[test]
fn pool_lacks_workers_only_if_nothing_else_explains_the_missing_heartbeat() {
    let die = |function: &mut Fixture| {
        function.leave();
        function.heartbeat_ms = 59_000;
    };
    check_function(&["function-no-worker"], die);
    check_function(&[], |function| function.heartbeat_ms = 0);
    check(&["clock-skew 3"], |cluster| {
        cluster.brokers.get_mut(&3).unwrap().clock = Some(ClockOffset { offset_ms: 0, error_ms: 1 });
        add_function(cluster, |function| {
            function.heartbeat_ms = 0;
            function.members = 0;
        });
    });
    let mut cluster = healthy();
    add_function(&mut cluster, die);
    set_outage(&mut cluster, false, Vec::new());
    assert!(diagnose(&cluster).iter().all(|found| found.id != FindingId::FunctionNoWorker));
}

fn set_outage(cluster: &mut Snapshot, is_stale: bool, unreadable: Vec<u32>) {
    let outage = v1::TopicOutage { topic: cairn_pool::status_topic("p"), unwritable: vec![0], unreadable };
    cluster.health(1).availability =
        Some(v1::Availability { is_stale, outages: vec![outage], ..Default::default() });
}

#[test]
fn offline_pool_is_not_read_unless_only_an_isolated_broker_reports_it() {
    for (is_stale, expected) in [(false, &[][..]), (true, &["p"])] {
        let mut cluster = healthy();
        let topic = v1::TopicReport { name: cairn_pool::definitions_topic("p"), ..Default::default() };
        cluster.each_report(|report| report.topics.push(topic.clone()));
        cluster.health(2).availability = Some(v1::Availability::default());
        set_outage(&mut cluster, is_stale, vec![0]);
        assert_eq!(cluster.pools_to_read(), expected);
        assert_eq!(cluster.unexamined_pools.len(), 1 - expected.len());
    }
}

#[test]
fn loss_is_reported_until_the_next_revision_whatever_the_workers_clock_shows() {
    for (revision, expected) in [(2, &["function-input-lost"][..]), (1, &[])] {
        let loss = Loss { revision, from: 5, to: 9, timestamp_ms: i64::MIN, ..Loss::default() };
        check_function(expected, |function| function.status.last_loss = Some(loss));
    }
}

#[test]
fn many_recent_failures_of_the_current_revision_are_reported_once() {
    let id = ["function-records-failing"];
    check_function(&[], |function| function.status.recent_failures = 9);
    let findings = check_function(&id, |function| function.status.recent_failures = 10);
    assert!(findings[0].advice.ends_with("`cairn function redrive f --pool p`."));
    let findings = check_function(&id, |function| {
        function.status.recent_failures = 10;
        function.definition.spec.on_error = OnError::Skip;
    });
    assert!(findings[0].impact.contains("skips") && !findings[0].advice.contains("redrive"));
    check_function(&[], |function| {
        function.status.recent_failures = 10;
        function.status.revision = 1;
    });
    check_function(&["function-failing"], |function| {
        function.status.recent_failures = 10;
        function.fail(WorkerState::Failing, Some(17));
    });
}

#[test]
fn redacted_snapshot_has_no_text_of_a_function() {
    let mut cluster = healthy();
    add_function(&mut cluster, |function| function.fail(WorkerState::Failing, Some(17)));
    cluster.redact();
    let text = format!("{cluster:?} {:?}", diagnose(&cluster));
    assert!(text.contains("offset 17") && !text.contains(SECRET));
}

#[test]
fn many_unreadable_functions_are_counted() {
    let mut pool = Pool::default();
    for number in 0..25 {
        pool.apply_definition(Some(number.to_string().as_bytes()), Some(b"garbage"));
    }
    let add = |cluster: &mut Snapshot| cluster.add_pool("p".into(), Ok(PoolReport::of(&pool, 0)));
    let findings = check(&["function-stopped"; 20], add);
    assert_eq!(findings[19].evidence[1], "this finding also applies to 5 more functions");
}
