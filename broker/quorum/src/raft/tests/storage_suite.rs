//! Runs openraft's storage test suite on Cairn's log store and state machine.

use super::super::proposals::Limits;
use crate::{
    MetadataOptions, MetadataSetup,
    raft::{
        codec::types::Types,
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
    StorageError,
    testing::log::{StoreBuilder, Suite},
};
use std::sync::Arc;
use tempfile::TempDir;
use tokio::sync::watch;

struct Builder;

impl StoreBuilder<Types, LogStore, StateMachine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<Types>> {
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

#[tokio::test]
async fn openraft_storage_suite_passes() {
    Suite::test_all(Builder).await.expect("every test of it");
}
