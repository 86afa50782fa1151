//! Runs openraft's storage test suite on Cairn's log store and state machine.

use super::super::proposals::Limits;
use crate::{
    MetadataOptions, MetadataSetup,
    raft::{
        codec::types::{Entry, StorageError, Types, log_id},
        store::{
            applier::{AppliedState, StatePublisher},
            flushes::Flushes,
            log_store::LogStore,
            open,
            state_machine::StateMachine,
        },
    },
};
use cairn_base::{clock::SystemClock, ids::BrokerId};
use cairn_disk::OsDisk;
use cairn_storage::CommitDriver;
use openraft::{
    EntryPayload,
    storage::{RaftLogStorage as _, RaftLogStorageExt as _},
    testing::{StoreBuilder, Suite},
};
use std::{sync::Arc, time::Duration};
use tempfile::TempDir;
use tokio::{sync::watch, time::timeout};

struct Builder;

impl StoreBuilder<Types, LogStore, StateMachine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError> {
        let directory = tempfile::tempdir().expect("a directory");
        let setup = MetadataSetup {
            disk: OsDisk::shared(),
            path: directory.path().join("metadata"),
            options: MetadataOptions::default(),
            clock: SystemClock::shared(),
            driver: CommitDriver::Thread,
            broker: BrokerId(1),
            address: String::new(),
            voters: Vec::new(),
            transport: None,
        };
        let flushes = Arc::new(Flushes::new(watch::Sender::new(None)));
        let publisher = Arc::new(StatePublisher::new(1, Limits { proposals_max: 10, bytes_max: 1000 }));
        let stored = open::load(&setup, &flushes).expect("an empty directory opens");
        let machine = StateMachine::new(
            AppliedState::default(),
            None,
            publisher,
            stored.log.clone(),
            setup.disk,
            setup.path,
        );
        Ok((directory, stored.log, machine))
    }
}

#[test]
fn openraft_storage_suite_passes() {
    Suite::test_all(Builder).expect("every test of it");
}

#[tokio::test]
async fn append_after_a_snapshot_waits_until_the_snapshot_is_on_disk() {
    let (_directory, mut log, _machine) = Builder.build().await.expect("an empty directory opens");
    let last = log_id(1, 9);
    log.purge(last).await.expect("asked for");
    assert_eq!(log.record().purged, None, "the snapshot is not on disk");
    let mut writer = log.clone();
    let next = Entry { log_id: log_id(1, 10), payload: EntryPayload::Blank };
    let mut appended = Box::pin(writer.blocking_append([next]));
    assert!(
        timeout(Duration::from_millis(300), &mut appended).await.is_err(),
        "the append would leave a gap"
    );
    log.record_snapshot(Some(last)).expect("cut off");
    appended.await.expect("written");
    assert_eq!((log.record().purged, log.last()), (Some(last), Some(log_id(1, 10))));
}
