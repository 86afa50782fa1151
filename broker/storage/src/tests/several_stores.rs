//! A set of stores: placement, the failure of one, and missing and outdated directories.

use super::*;
use cairn_base::ids::BrokerEpoch;
use cairn_disk::{DiskError, DiskErrorKind};

/// Opens the stores `0`, `1` and so on below `root`, each with its last broker epoch. `None` leaves a store out.
fn open_set(root: &Path, epochs: &[Option<u64>]) -> Result<(StoreSet, RecoveryReport), OpenError> {
    let extra = |(number, epoch): (usize, &Option<u64>)| ExtraStore {
        path: root.join(number.to_string()),
        last_epoch: epoch.map(|epoch| Some(BrokerEpoch(epoch))).ok_or("absent".to_owned()),
        is_remembered: false,
        is_outdated: *epoch < epochs[0],
    };
    let extra: Vec<_> = epochs.iter().enumerate().skip(1).map(extra).collect();
    let setup = setup_on(OsDisk::shared(), &root.join("0"), small_options());
    StoreSet::open(&setup, epochs[0].map(BrokerEpoch), &extra)
}

fn create(stores: &StoreSet, id: u64) -> Log {
    stores.create_log(LogId(id), Offset::ZERO, &small_log()).expect("created")
}

/// Writes a log with this many records into one store.
fn write_log(path: &Path, records: i64) {
    let (store, _) = open(path);
    fill(&store.create_log(LOG, Offset::ZERO, small_log()).expect("created"), records);
    store.close().expect("closed");
}

#[test]
fn each_worker_serves_one_store() {
    let root = tempfile::tempdir().expect("a directory");
    let (stores, _) = open_set(root.path(), &[Some(1), Some(1)]).expect("opens");
    let mut directories = std::collections::BTreeMap::new();
    for log in (1..=40).map(|id| create(&stores, 3 * id / 2)) {
        let directory = stores.directory_of(log.id());
        assert_eq!(*directories.entry(stores.worker_key(&log) % 4).or_insert(directory), directory);
    }
    assert_eq!(directories.len(), 4);
}

#[test]
fn logs_are_spread_over_the_working_stores() {
    let root = tempfile::tempdir().expect("a directory");
    let (stores, _) = open_set(root.path(), &[Some(1), None, Some(1), Some(1)]).expect("opens");
    let logs: Vec<_> = (1..=30).map(|id| create(&stores, id)).collect();
    let counts = || stores.all().map(|store| store.log_ids().len()).collect::<Vec<_>>();
    assert!(counts().iter().all(|count| (9..=11).contains(count)), "{:?}", counts());

    let failing = stores.all().nth(1).expect("a store");
    let before = counts();
    let detail = "injected".into();
    failing.engine().fail(DiskError {
        kind: DiskErrorKind::Failed,
        operation: "sync",
        path: "x".into(),
        detail,
    });
    for log in &logs {
        assert_eq!(log.append(&batch(0, 10), EPOCH).is_err(), stores.directory_of(log.id()) == Some(2));
    }
    (31..=40).for_each(|id| fill(&create(&stores, id), 1));
    assert_eq!(counts()[1], before[1]);
    assert!(
        stores.sync_working().is_ok() && stores.on_each(Store::sync).is_err() && stores.failure().is_none()
    );
    let has_failed: Vec<_> =
        stores.directories().1.iter().map(|directory| directory.failure.is_some()).collect();
    assert_eq!(has_failed, [false, true, true, false]);
}

#[test]
fn log_is_not_created_elsewhere_before_its_deletion_is_complete() {
    let root = tempfile::tempdir().expect("a directory");
    let (stores, _) = open_set(root.path(), &[Some(1), Some(1)]).expect("opens");
    fill(&create(&stores, 1), 1);
    stores.delete_log(LogId(1), DeletionCause::Moved).expect("queued");
    let holder = stores.all().find(|store| store.engine().is_being_deleted(LogId(1))).expect("a store");
    (2..9).for_each(|id| drop(holder.create_log(LogId(id), Offset::ZERO, small_log())));
    assert!(matches!(stores.create_log(LogId(1), Offset::ZERO, &small_log()), Err(AppendError::Closed(_))));
}

#[test]
fn newer_directory_keeps_a_log_that_two_hold() {
    let root = tempfile::tempdir().expect("a directory");
    write_log(&root.path().join("1"), 9);
    write_log(&root.path().join("2"), 3);
    let error = open_set(root.path(), &[Some(5), Some(5), Some(5)]).expect_err("neither is newer");
    assert!(error.to_string().contains("one directory is a copy"), "{error}");
    for epochs in [[Some(5), Some(4), Some(5)], [Some(6); 3]] {
        let (stores, report) = open_set(root.path(), &epochs).expect("opens");
        assert_eq!((stores.directory_of(LOG), report.suspect_logs), (Some(2), vec![]));
        assert_eq!(check_all(&stores.log(LOG).expect("the log")), 3);
        stores.maintain();
    }
    let disk = OsDisk::shared();
    let quarantine = root.path().join("1/quarantine");
    let kept = quarantine.join(&disk.read_dir(&quarantine).expect("a quarantine")[0].name);
    assert!(disk.read_dir(&kept).expect("a log").iter().any(|file| file.name.ends_with(".log")));
}

#[test]
fn empty_log_does_not_replace_an_older_one_with_records() {
    let root = tempfile::tempdir().expect("a directory");
    write_log(&root.path().join("0"), 0);
    write_log(&root.path().join("1"), 9);
    for epochs in [[Some(5), Some(4)], [Some(6); 2]] {
        let (stores, report) = open_set(root.path(), &epochs).expect("opens");
        assert_eq!((stores.directory_of(LOG), report.suspect_logs), (Some(1), vec![LOG]));
        assert_eq!(check_all(&stores.log(LOG).expect("the log")), 9);
    }
}

#[test]
fn missing_directory_keeps_new_logs_in_the_first_and_outdated_ones_offline() {
    let root = tempfile::tempdir().expect("a directory");
    write_log(&root.path().join("outdated"), 9);
    let extra = [("missing", Err("absent".to_owned())), ("outdated", Ok(None)), ("current", Ok(None))].map(
        |(name, last_epoch)| ExtraStore {
            path: root.path().join(name),
            last_epoch,
            is_remembered: true,
            is_outdated: name == "outdated",
        },
    );
    let setup = setup_on(OsDisk::shared(), &root.path().join("first"), small_options());
    let (stores, _) = StoreSet::open(&setup, None, &extra).expect("opens");
    assert!(stores.awaits_directory() && stores.log(LOG).is_none());
    assert_eq!(stores.blocking_directories(), [false, true, true, false]);
    assert!((100..110).all(|id| stores.directory_of(create(&stores, id).id()) == Some(0)));
}

#[test]
fn directory_that_was_declared_lost_blocks_no_replica_but_a_failed_one_does() {
    let root = tempfile::tempdir().expect("a directory");
    let (stores, _) = open_set(root.path(), &[Some(1), None, Some(1)]).expect("opens");
    assert_eq!(stores.blocking_directories(), [false; 3]);
    let path = root.path().join("2");
    let cause =
        DiskError { kind: DiskErrorKind::NotFound, operation: "find", path, detail: "unmounted".into() };
    stores.fail_directory(2, cause);
    assert_eq!(stores.blocking_directories(), [false, false, true]);
}

#[test]
fn logs_of_an_outdated_directory_stay_suspect() {
    let root = tempfile::tempdir().expect("a directory");
    write_log(&root.path().join("1"), 9);
    let suspects =
        |first, extra| open_set(root.path(), &[Some(first), Some(extra)]).expect("opens").1.suspect_logs;
    assert_eq!(suspects(4, 5), [], "a crash came between the two epoch files");
    assert_eq!(suspects(6, 5), [LOG]);
    assert_eq!(suspects(7, 7), [LOG], "after a kill");
}
