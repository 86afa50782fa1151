//! Tests of the metadata on a real directory: proposals, reopening, snapshots and lost snapshot copies.

use super::*;
use crate::{METADATA_DIRECTORY, MetadataDamage, MetadataOptions, raft::VoterRecord};
use cairn_base::ids::MetadataIndex;
use cairn_base::{
    clock::SystemClock,
    ids::{BrokerEpoch, BrokerId, ClusterId, DirectoryId, IncarnationId, TopicId},
};
use cairn_disk::OsDisk;
use cairn_metadata::Outcome;
use cairn_metadata::{Endpoints, Registration, Rejection};
use cairn_storage::CommitDriver;
use std::{collections::BTreeMap, path::Path, thread};
use uuid::Uuid;

fn setup(path: &Path, options: MetadataOptions) -> MetadataSetup {
    MetadataSetup {
        disk: OsDisk::shared(),
        path: path.join("metadata"),
        options,
        clock: SystemClock::shared(),
        driver: CommitDriver::Thread,
        broker: BrokerId(1),
        address: String::new(),
        voters: Vec::new(),
        transport: None,
    }
}

fn open(path: &Path) -> Handle {
    Handle::open(setup(path, MetadataOptions::default())).expect("it opens")
}

fn verify(path: &Path) -> MetadataDamage {
    crate::verify(&*OsDisk::shared(), &path.join(METADATA_DIRECTORY))
}

fn form() -> Command {
    Command::FormCluster { cluster: ClusterId(Uuid::from_u128(1)) }
}

fn register(incarnation: u128) -> Command {
    Command::RegisterBroker(Registration {
        broker: BrokerId(1),
        follows: None,
        incarnation: IncarnationId(Uuid::from_u128(incarnation)),
        endpoints: Endpoints::default(),
        rack: None,
        directories: vec![DirectoryId(Uuid::from_u128(9))],
        clean_epoch: None,
        disk_epoch: None,
        boot_id: None,
        suspect_logs: Vec::new(),
        level_max: None,
    })
}

fn create(number: u128, partitions: u32) -> Command {
    Command::CreateTopic {
        topic: TopicId(Uuid::from_u128(number)),
        name: format!("topic-{number}"),
        partitions,
        replication_factor: 1,
        assignment: Vec::new(),
        configs: BTreeMap::new(),
        internal: false,
    }
}

fn bootstrap(handle: &Handle) {
    handle.propose_blocking(form()).expect("formed");
    let committed = handle.propose_blocking(register(2)).expect("registered");
    let epoch = BrokerEpoch(committed.index.get());
    handle.propose_blocking(Command::UnfenceBroker { broker: BrokerId(1), epoch }).expect("unfenced");
}

fn read(file: &Path) -> Vec<u8> {
    cairn_disk::read_file(&*OsDisk::shared(), file, 1 << 20).expect("a snapshot")
}

fn write(file: &Path, content: &[u8]) {
    let directory = file.parent().expect("a directory");
    let name = file.file_name().expect("a name");
    let name = name.to_str().expect("UTF-8");
    cairn_disk::replace_file(&*OsDisk::shared(), directory, name, content).expect("written");
}

#[test]
fn committed_commands_survive_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let handle = open(directory.path());
    assert_eq!(*handle.image(), ClusterState::new());
    bootstrap(&handle);
    let committed = handle.propose_blocking(create(5, 3)).expect("created");
    assert_eq!(committed.index, MetadataIndex(4));
    assert_eq!(handle.image().index, MetadataIndex(4), "the image is updated before the response");
    let rejected = handle.propose_blocking(create(5, 3)).expect_err("twice");
    assert!(matches!(rejected, ProposeError::Rejected(Rejection::TopicExists { .. })), "{rejected}");
    let before = handle.image();
    handle.close().expect("closed");
    assert!(matches!(handle.propose_blocking(create(6, 1)), Err(ProposeError::Closed)));
    handle.close().expect("closed again");
    let handle = open(directory.path());
    assert_eq!(*handle.image(), *before);
    // A new incarnation gets a new broker epoch.
    let again = handle.propose_blocking(register(3)).expect("registered");
    assert_eq!(again.outcome, Outcome::Registered { epoch: BrokerEpoch(5) });
    handle.close().expect("closed");
}

#[test]
fn single_voter_uses_one_term_per_startup_and_no_voter_file() {
    let directory = tempfile::tempdir().expect("a directory");
    for term in 1..=3 {
        let handle = open(directory.path());
        let view = handle.quorum().borrow().clone();
        assert_eq!((view.term, view.is_leader), (term, true));
        handle.close().expect("closed");
        let record = VoterRecord::read(&*OsDisk::shared(), &directory.path().join(METADATA_DIRECTORY));
        assert_eq!(record.expect("readable"), None);
    }
}

#[test]
fn drop_without_close_loses_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let handle = open(directory.path());
    bootstrap(&handle);
    let before = handle.image();
    let thread = handle.inner.thread.lock().take().expect("running");
    drop(handle);
    thread.join().expect("it ends by itself");
    assert_eq!(*open(directory.path()).image(), *before);
}

#[test]
fn concurrent_proposals_are_serialized() {
    let directory = tempfile::tempdir().expect("a directory");
    let handle = open(directory.path());
    bootstrap(&handle);
    let threads: Vec<_> = (0..8)
        .map(|_| {
            let handle = handle.clone();
            thread::spawn(move || {
                let propose = |_| handle.propose_blocking(Command::AllocateProducerIds { count: 10 });
                let firsts = (0..20).map(propose).map(|done| match done.expect("accepted").outcome {
                    Outcome::ProducerIds { first, .. } => first.get(),
                    other => panic!("{other:?}"),
                });
                firsts.collect::<Vec<i64>>()
            })
        })
        .collect();
    let mut firsts: Vec<i64> =
        threads.into_iter().flat_map(|thread| thread.join().expect("no panic")).collect();
    firsts.sort_unstable();
    assert_eq!(firsts, (0..160).map(|number| number * 10).collect::<Vec<i64>>());
    handle.close().expect("closed");
}

#[test]
fn snapshots_replace_the_log_and_either_copy_is_enough() {
    let directory = tempfile::tempdir().expect("a directory");
    let options = MetadataOptions { snapshot_after_commands: 5, ..MetadataOptions::default() };
    let handle = Handle::open(setup(directory.path(), options.clone())).expect("it opens");
    bootstrap(&handle);
    // Snapshots and purges run in the background. Until the first purge, the log alone is enough.
    let is_purged = (10..2_000).any(|number| {
        handle.propose_blocking(create(number, 2)).expect("created");
        let voter = VoterRecord::read(&*OsDisk::shared(), &directory.path().join(METADATA_DIRECTORY));
        voter.expect("a voter file").and_then(|voter| voter.purged).is_some_and(|purged| purged.index > 0)
    });
    assert!(is_purged);
    let before = handle.image();
    handle.close().expect("closed");
    for name in crate::snapshot::SNAPSHOT_FILES {
        let file = directory.path().join("metadata").join(name);
        let intact = read(&file);
        let mut damaged = intact.clone();
        damaged[40] ^= 1;
        write(&file, &damaged);
        let found = verify(directory.path());
        assert!(found.problems[0].file == file && found.problems.len() == 1, "{found:?}");
        assert!(!found.prevents_start);
        let handle = Handle::open(setup(directory.path(), options.clone())).expect("it opens with one copy");
        assert_eq!(*handle.image(), *before);
        handle.close().expect("closed");
        assert_ne!(read(&file), damaged, "two copies again");
        assert_eq!(verify(directory.path()), MetadataDamage::default());
    }
    for name in crate::snapshot::SNAPSHOT_FILES {
        let file = directory.path().join("metadata").join(name);
        write(&file, b"nonsense");
    }
    let found = verify(directory.path());
    assert!(found.prevents_start && found.problems.len() == 2, "{found:?}");
    let rejected = Handle::open(setup(directory.path(), options)).expect_err("both copies are gone");
    assert!(rejected.to_string().contains("snapshot"), "{rejected}");
}

/// One command, whatever the number of partitions.
#[test]
fn thousand_partitions_take_one_command() {
    let directory = tempfile::tempdir().expect("a directory");
    let handle = open(directory.path());
    bootstrap(&handle);
    let committed = handle.propose_blocking(create(5, 1000)).expect("created");
    assert_eq!(committed.index, MetadataIndex(4));
    handle.close().expect("closed");
}

#[test]
fn commands_larger_than_first_journal_file_do_not_deadlock() {
    let directory = tempfile::tempdir().expect("a directory");
    let handle = open(directory.path());
    bootstrap(&handle);
    // Each command exceeds 512 KiB, like the registration of a broker with many partitions after journal damage.
    let suspects: Vec<_> = (0..90_000).map(cairn_base::ids::LogId).collect();
    let (done, results) = std::sync::mpsc::channel();
    for incarnation in 0..8 {
        let handle = handle.clone();
        let done = done.clone();
        let suspects = suspects.clone();
        thread::spawn(move || {
            let Command::RegisterBroker(registration) = register(100 + incarnation) else {
                panic!("a registration")
            };
            let command = Command::RegisterBroker(Registration { suspect_logs: suspects, ..registration });
            assert!(command.encode(cairn_base::levels::FeatureLevel::FIRST).len() > 512 << 10);
            let _ = done.send(handle.propose_blocking(command));
        });
    }
    for _ in 0..8 {
        let result = results.recv_timeout(std::time::Duration::from_secs(30)).expect("an answer in time");
        result.expect("registered");
    }
    handle.close().expect("closed");
    assert_eq!(open(directory.path()).image().index, MetadataIndex(11));
}

#[test]
fn checking_the_quorum_contact_does_not_block_the_leader() {
    let directory = tempfile::tempdir().expect("a directory");
    let handle = open(directory.path());
    bootstrap(&handle);
    let proposer = handle.clone();
    let (committed, commits) = std::sync::mpsc::channel();
    let proposing = thread::spawn(move || {
        for _ in 0..300 {
            let result = proposer.propose_blocking(Command::AllocateProducerIds { count: 1 });
            committed.send(result).expect("the test waits");
        }
    });
    let checking = thread::spawn(move || {
        while !proposing.is_finished() {
            assert!(handle.has_quorum_contact());
        }
        handle.close().expect("closed");
    });
    for _ in 0..300 {
        commits.recv_timeout(std::time::Duration::from_secs(20)).expect("no deadlock").expect("committed");
    }
    checking.join().expect("the contact lasted");
}
