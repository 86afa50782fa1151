//! A file is removed while its log is locked. Otherwise a new segment could be created under the same name at that
//! moment and lose its file. Deleting many logs blocks no checkpoint.

use super::*;
use crate::engine::{Engine, LogCore};
use cairn_disk::testing::{DiskOp, HookedDisk};
use std::sync::{OnceLock, Weak};

/// Records, for each removed log file, whether the log was locked. Also records, for each sync of the logs directory,
/// whether a checkpoint could have been written at that time.
#[derive(Default)]
struct Removals {
    log: OnceLock<Arc<LogCore>>,
    were_locked: Mutex<Vec<bool>>,
    engine: OnceLock<Weak<Engine>>,
    were_free: Mutex<Vec<bool>>,
}

impl Removals {
    fn record(&self, step: DiskOp, path: &Path) {
        if step == DiskOp::Remove
            && let Some(log) = self.log.get().filter(|_| path.parent().is_some_and(|log| log.ends_with("7")))
        {
            self.were_locked.lock().push(log.state.try_lock().is_none());
        }
        if step == DiskOp::SyncDir
            && path.ends_with("logs")
            && let Some(engine) = self.engine.get().and_then(Weak::upgrade)
        {
            self.were_free.lock().push(engine.checkpoint.try_lock().is_some());
        }
    }
}

fn observed_store(directory: &Path) -> (Store, Arc<Removals>) {
    let removals = Arc::new(Removals::default());
    let watching = Arc::clone(&removals);
    let disk = HookedDisk::shared(OsDisk::shared(), move |step, path| {
        watching.record(step, path);
        Ok(())
    });
    let setup = setup_on(disk, &directory.join("data"), small_options());
    (Store::open(setup).expect("the store opens").0, removals)
}

#[test]
fn many_deleted_logs_share_one_sync_that_blocks_no_checkpoint() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, removals) = observed_store(directory.path());
    let logs: Vec<LogId> = (1..=5).map(LogId).collect();
    for log in &logs {
        fill(&store.create_log(*log, Offset::ZERO, small_log()).expect("created"), 5);
    }
    for log in &logs {
        store.delete_log(*log, DeletionCause::TopicDelete).expect("deleted");
    }
    store.sync().expect("synced");
    assert!(removals.engine.set(Arc::downgrade(store.engine())).is_ok());
    store.maintain();
    assert_eq!(*removals.were_free.lock(), [true]);
    for log in logs {
        store.create_log(log, Offset::ZERO, small_log()).expect("nothing of the former one is left");
    }
}

#[test]
fn log_is_locked_while_its_files_are_removed() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, removals) = observed_store(directory.path());
    let log = store.create_log(LOG, Offset::ZERO, small_log()).expect("created");
    fill(&log, 100);
    log.advance_start(Offset(90), DeletionCause::DeleteRecords).expect("advanced");
    store.sync().expect("synced");
    let core = Arc::clone(&store.engine().logs.read()[&LOG]);
    assert!(removals.log.set(core).is_ok());
    store.maintain();
    let were_locked = removals.were_locked.lock();
    assert!(were_locked.len() > 1 && were_locked.iter().all(|locked| *locked), "{were_locked:?}");
}
