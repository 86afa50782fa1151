//! Tests of the stored format of tables, their validation and their view.

use crate::*;

fn spec() -> TableSpec {
    TableSpec::new("orders".into(), "file:///lake/orders".into(), TableFormat::Json)
}

fn pool() -> Pool {
    let mut pool = Pool::default();
    pool.apply_definition(Some(b"table:t"), Some(&TableDefinition::first(spec(), 7).encode()));
    pool
}

fn heartbeat(pool: &mut Pool, worker: &str, runs_tables: bool) {
    let heartbeat = Heartbeat { runs_tables, ..Heartbeat::default() };
    pool.apply_status(Some(heartbeat_key(worker).as_bytes()), Some(&heartbeat.encode()), 0);
}

fn report(pool: &mut Pool, worker: &str, state: WorkerState, table: TableStatus) {
    heartbeat(pool, worker, true);
    let error = Some(Fault { message: worker.to_owned(), ..Fault::default() });
    let status =
        Status { incarnation: 7, revision: 1, state, error, table: Some(table), ..Status::default() };
    pool.apply_status(Some(status_key(&table_key("t"), worker).as_bytes()), Some(&status.encode()), 0);
}

/// Every later release must read this record.
#[test]
fn table_of_format_1_stays_readable() {
    let stored = br#"{"format":1,"incarnation":7,"revision":1,"paused":false,"start":null,"spec":{"input":"orders",
        "destination":"file:///lake/orders","catalog":null,"format":"json","columns":{},"commit_interval_ms":60000}}"#;
    assert_eq!(TableDefinition::decode(stored), Ok(TableDefinition::first(spec(), 7)));
}

#[test]
fn repeated_pause_keeps_its_time_until_the_resume() {
    let mut definition = TableDefinition::first(spec(), 7);
    let times = [(true, 10), (true, 20), (false, 30), (true, 40)].map(|(paused, now_ms)| {
        definition.set_paused(paused, now_ms);
        definition.paused_ms
    });
    assert_eq!(times, [Some(10), Some(10), None, Some(40)]);
}

#[test]
fn table_shares_no_name_with_a_function() {
    // Earlier releases skip a definition whose key is no function's name.
    assert!(check_function_name(&table_key("t")).is_err());
    assert!(pool().definitions.is_empty() && pool().tables.contains_key("t"));
    assert_eq!(table_group("p", "t"), "cairn-function-p:t+table");
    assert!(is_function_group(&table_group(DEFAULT_POOL, "t")));
}

#[test]
fn table_validation_names_the_broken_rule() {
    type Change = fn(&mut TableSpec);
    let cases: [(Change, &str); 7] = [
        (|spec| spec.destination = "/lake/orders".into(), "one of file://, s3://"),
        (|spec| spec.destination = "s3://key:hunter2@lake/orders".into(), "credentials"),
        (|spec| spec.destination = "s3://lake/orders?endpoint=x".into(), "no options"),
        (|spec| spec.catalog = Some("https://user:hunter2@catalog".into()), "credentials"),
        (|spec| spec.catalog = Some("https://catalog".into()), "NAMESPACE.NAME"),
        (|spec| spec.commit_interval_ms = 0, "commit interval"),
        (|spec| spec.input = String::new(), "not a topic name"),
    ];
    for (change, expected) in cases {
        let mut spec = spec();
        change(&mut spec);
        let message = spec.validate().unwrap_err().to_string();
        assert!(message.contains(expected) && !message.contains("hunter2"), "{message}");
    }
}

#[test]
fn table_keeps_its_input_and_owns_its_destination() {
    let pool = pool();
    assert_eq!(pool.check_table("t", &TableSpec { format: TableFormat::Raw, ..spec() }), Ok(()));
    let moved = TableSpec { input: "other".into(), ..spec() };
    assert!(matches!(pool.check_table("t", &moved), Err(Conflict::TableMoved { .. })));
    let same = TableSpec { destination: "file:///lake/orders/".into(), ..moved };
    assert_eq!(pool.check_table("u", &same), Err(Conflict::DestinationInUse("t".into())));
    let check = |to: &str| pool.check_table("u", &TableSpec { destination: to.into(), ..spec() });
    assert_eq!(check("file:///lake/%6Frders"), Err(Conflict::DestinationInUse("t".into())));
    for nested in ["file:///lake", "file:///lake/orders/data"] {
        assert_eq!(check(nested), Err(Conflict::DestinationNested("t".into())));
    }
    assert_eq!(check("file:///lake/orders2"), Ok(()));
}

#[test]
fn destination_has_one_spelling() {
    let validate = |to: &str| TableSpec { destination: to.into(), ..spec() }.validate();
    for to in ["file:///a/./b", "file:///a/%2e%2e/b", "file://localhost/a", "file:///a\\b", "s3://a//b"] {
        assert!(validate(to).unwrap_err().to_string().contains("absolute path"), "{to}");
    }
    for to in ["file:///my%20lake/.a/", "s3://a/b..c"] {
        assert!(validate(to).is_ok(), "{to}");
    }
}

#[test]
fn table_needs_a_worker_that_accepts_it() {
    let mut pool = pool();
    let summary = |pool: &Pool| {
        let view = pool.table("t", 0).unwrap();
        format!("{} {}", view.state.name(), view.error.unwrap_or_default().message)
    };
    heartbeat(&mut pool, "released", false);
    assert_eq!(summary(&pool), "no-worker ");
    report(&mut pool, "other", WorkerState::Stopped, TableStatus { is_ineligible: true, progress: None });
    assert_eq!(summary(&pool), "no-worker other");
    heartbeat(&mut pool, "a", true);
    assert_eq!(summary(&pool), "starting ");
    report(&mut pool, "a", WorkerState::Idle, TableStatus::default());
    assert_eq!(summary(&pool), "starting ", "a standby alone writes nothing");
    report(&mut pool, "b", WorkerState::Failing, TableStatus::default());
    assert_eq!(summary(&pool), "failing b");
}

#[test]
fn view_has_the_progress_of_the_latest_commit() {
    let mut pool = pool();
    let loss = |revision| TableLoss {
        partition: 0,
        cause: LossCause::Deleted,
        from: 0,
        to: Some(5),
        incarnation: 7,
        revision,
        timestamp_ms: 0,
    };
    let status = |files, loaded_ms| {
        let counters = TableCounters { files, ..TableCounters::default() };
        let losses = vec![loss(0), loss(1)];
        let progress =
            TableProgress { loaded_ms, offsets: vec![10], counters, losses, ..TableProgress::default() };
        TableStatus { is_ineligible: false, progress: Some(progress) }
    };
    report(&mut pool, "fast-clock", WorkerState::Idle, status(1, 9000));
    report(&mut pool, "writer", WorkerState::Failing, status(2, 5));
    let view = pool.table("t", 0).unwrap();
    assert_eq!(view.new_losses(), [loss(1)]);
    assert_eq!([7, 8].map(|incarnation| pool.table_progress("t", incarnation).len()), [2, 0]);
    let progress = view.progress.unwrap();
    assert_eq!(progress.counters.files, 2);
    assert_eq!([progress.lag_in(0, 25), progress.lag_in(0, 3), progress.lag_in(1, 4)], [15, 0, 4]);
}

#[test]
fn unknown_option_of_a_catalog_is_rejected_unless_it_is_stored() {
    let with = |options: &str| TableSpec {
        catalog: Some(format!("https://catalog/{options}")),
        destination: "shop.sales".into(),
        ..spec()
    };
    with("?warehouse=s3://lake&prefix=a&signing-name=glue&").validate().unwrap();
    for options in ["?warehouse=a&token=hunter2", "?hunter2", "#hunter2"] {
        let message = with(options).validate().unwrap_err().to_string();
        assert!(message.contains("--catalog-credentials") && !message.contains("hunter2"), "{message}");
        TableDefinition::decode(&TableDefinition::first(with(options), 1).encode()).unwrap();
    }
}
