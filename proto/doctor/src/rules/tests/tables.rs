//! The rules for tables, on the records that `cairn table create` and a worker write.

use super::*;
use crate::PoolReport;
use cairn_pool::{
    Fault, Heartbeat, LossCause, Pool, Status, TableDefinition, TableFormat, TableLoss, TableProgress,
    TableSpec, TableStatus, WorkerState,
};

/// A table in the pool `p` with one worker.
struct Fixture {
    definition: TableDefinition,
    status: Status,
    progress: TableProgress,
    runs_tables: bool,
    now_ms: i64,
}

fn add_table(cluster: &mut Snapshot, change: impl FnOnce(&mut Fixture)) {
    let spec = TableSpec::new("orders".into(), "file:///lake/t".into(), TableFormat::Json);
    let mut fixture = Fixture {
        definition: TableDefinition::first(spec, 7),
        status: Status { incarnation: 7, revision: 1, state: WorkerState::Running, ..Status::default() },
        progress: TableProgress { commit_interval_ms: 60_000, ..TableProgress::default() },
        runs_tables: true,
        now_ms: cluster.broker_time_ms(),
    };
    change(&mut fixture);
    let Fixture { definition, mut status, progress, runs_tables, now_ms } = fixture;
    status.table = Some(TableStatus { is_ineligible: false, progress: Some(progress) });
    let mut pool = Pool::default();
    pool.apply_definition(Some(b"table:t"), Some(&definition.encode()));
    pool.apply_status(Some(b"/w"), Some(&Heartbeat { runs_tables, ..Heartbeat::default() }.encode()), now_ms);
    if runs_tables {
        pool.apply_status(Some(b"table:t/w"), Some(&status.encode()), now_ms);
    }
    cluster.add_pool("p".into(), Ok(PoolReport::of(&pool, now_ms)));
}

#[track_caller]
fn check_table(expected: &[&str], change: impl FnOnce(&mut Fixture)) -> Vec<Finding> {
    check(expected, |cluster| add_table(cluster, change))
}

#[test]
fn blocked_table_has_one_finding_unless_it_is_paused() {
    check_table(&[], |_| {});
    check_table(&["table-no-worker"], |table| table.runs_tables = false);
    check_table(&["table-failing"], |table| table.status.state = WorkerState::Failing);
    check_table(&["table-stopped"], |table| table.status.state = WorkerState::Stopped);
    check_table(&["table-stopped"], |table| table.definition.spec.destination.clear());
    check_table(&[], |table| {
        table.runs_tables = false;
        table.definition.paused = true;
    });
}

#[test]
fn damaged_table_is_not_said_to_lack_records() {
    let findings = check(&["table-failing"], |cluster| {
        add_table(cluster, |table| {
            table.status.state = WorkerState::Failing;
            table.status.error = Some(Fault {
                message: "snapshot expiry is suspended: forked".into(),
                is_failed_audit: true,
                ..Fault::default()
            });
        });
        cluster.redact();
    });
    let text = format!("{findings:?}");
    assert!(text.contains("still appends") && !text.contains("lack"), "{text}");
}

#[test]
fn table_keeps_its_advice_while_another_pool_is_unreadable() {
    let findings = check(&["table-failing"], |cluster| {
        add_table(cluster, |table| table.status.state = WorkerState::Failing);
        cluster.add_pool("other".into(), Err("denied".into()));
    });
    assert!(findings[0].advice.starts_with("Remove the cause"), "{findings:?}");
}

#[test]
fn loss_is_reported_until_the_next_revision() {
    let loss = TableLoss {
        partition: 2,
        cause: LossCause::Deleted,
        from: 5,
        to: Some(9),
        incarnation: 7,
        revision: 1,
        timestamp_ms: 0,
    };
    let findings = check_table(&["table-input-lost"], |table| table.progress.losses.push(loss.clone()));
    assert_eq!(findings[0].evidence, ["partition 2: offsets 5 to 8 were deleted before the table had them"]);
    check_table(&[], |table| {
        table.progress.losses.push(loss);
        table.definition.revision = 2;
    });
}

#[test]
fn wait_for_a_small_file_is_no_lag() {
    check_table(&[], |table| table.progress.behind_since_ms = Some(table.now_ms - 16 * 60_000));
    check_table(&["table-lagging"], |table| {
        table.progress.behind_since_ms = Some(table.now_ms - 26 * 60_000)
    });
}

#[test]
fn paused_table_is_reported_before_retention_deletes_its_input() {
    // The topic keeps records for an hour, and each partition gets 12 MB a minute.
    let pause = |table: &mut Fixture, minutes: i64| {
        table.runs_tables = false;
        table.definition.set_paused(true, table.now_ms - minutes * 60_000);
    };
    check_table(&[], |table| pause(table, 47));
    let findings = check_table(&["table-retention-risk"], |table| pause(table, 49));
    assert!(findings[0].advice.contains("cairn table resume t --pool p"), "{findings:?}");
    check_table(&["table-retention-risk"], |table| {
        table.definition.set_paused(true, table.now_ms);
        table.progress.behind_since_ms = Some(table.now_ms - 49 * 60_000);
    });
    let check_size = |expected: &[&str], minutes: i64| {
        check(expected, |cluster| {
            cluster.each_report(|report| report.topics[0].retention_bytes = Some(120_000_000));
            add_table(cluster, |table| pause(table, minutes));
        });
    };
    check_size(&[], 7);
    check_size(&["table-retention-risk"], 9);
}

#[test]
fn misfits_are_reported_and_their_text_is_redacted() {
    let fail = |table: &mut Fixture| {
        table.status.recent_failures = 10;
        table.status.error = Some(Fault { message: "hunter2".into(), ..Fault::default() });
    };
    assert_eq!(check_table(&["table-records-failing"], fail)[0].evidence, ["the last was hunter2"]);
    let mut cluster = healthy();
    add_table(&mut cluster, fail);
    cluster.redact();
    assert!(!format!("{cluster:?}").contains("hunter2"));
}
