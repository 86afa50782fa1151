//! What must not wait for a disk that hangs: the requests of a deposed leader, and topics on other disks.

use super::*;
use cairn_disk::testing::{DiskOp, Stall};

fn setup(path: &Path, stall: &Arc<Stall>) -> ReplicasSetup {
    ReplicasSetup {
        disk: stall.disk(OsDisk::shared()),
        path: path.join("data"),
        broker: BROKER,
        options: ReplicasOptions::default(),
        clock: SystemClock::shared(),
        driver: CommitDriver::Stepped,
        workers: AppendWorkers::Threads(1),
    }
}

/// Blocks the only worker in one partition and queues batches for it and another. Checks that `depose` responds to all of them.
fn assert_backlog_fails(depose: impl FnOnce(&mut Node)) {
    let directory = tempfile::tempdir().expect("a directory");
    let stall = Arc::new(Stall::default());
    let (replicas, _) = Replicas::open(setup(directory.path(), &stall)).expect("it opens");
    let mut node = Node::with(replicas, ClusterState::new());
    let hung = node.create(5, &[]);
    let healthy = node.create(6, &[]);
    stall.begin(DiskOp::Allocate, &directory.path().join("data/logs"));
    let running = node.produce(hung, Acks::All, batch(&["a".repeat(100_000).as_str()]));
    stall.wait_until_stalled();
    let queued = [hung, healthy].map(|partition| node.produce(partition, Acks::All, batch(&["b"])));
    node.apply_images();
    assert!(queued.iter().chain([&running]).all(|responses| responses.lock().is_empty()));

    depose(&mut node);
    let late = node.produce(healthy, Acks::All, batch(&["c"]));
    assert!(matches!(running.lock()[..], [Err(ProduceError::OutcomeUnknown(_))]));
    for responses in queued.iter().chain([&late]) {
        assert!(matches!(responses.lock()[..], [Err(ProduceError::NotLeader)]));
    }
    assert!(stall.end(), "a response waited for the disk");
    node.replicas.finish_appends().expect("synced");
    assert_eq!(running.lock().len(), 1);
    assert_eq!(node.replicas.log_end(healthy), Some(Offset::ZERO));
}

#[test]
fn deposed_broker_fails_the_backlog_of_a_hung_worker() {
    assert_backlog_fails(|node| {
        let epoch = node.state.broker(BROKER).expect("registered").epoch;
        node.propose(Command::FenceBroker { broker: BROKER, epoch });
        node.apply_images();
    });
}

#[test]
fn stalled_broker_fails_the_backlog_of_a_hung_worker() {
    assert_backlog_fails(|node| node.replicas.set_stalled(true));
}

#[test]
fn stall_does_not_abandon_a_running_batch_that_names_its_epoch() {
    let directory = tempfile::tempdir().expect("a directory");
    let stall = Arc::new(Stall::default());
    let (replicas, _) = Replicas::open(setup(directory.path(), &stall)).expect("it opens");
    let mut node = Node::with(replicas, ClusterState::new());
    let partition = node.create(5, &[]);
    stall.begin(DiskOp::Allocate, &directory.path().join("data/logs"));
    let leader_epoch = Some(node.epoch(partition));
    let batch = batch(&["a".repeat(100_000).as_str()]);
    let running = node.send(ProduceRequest { partition, leader_epoch, acks: Acks::All, batch });
    stall.wait_until_stalled();
    node.replicas.set_stalled(true);
    assert!(running.lock().is_empty());
    assert!(stall.end(), "the stall waited for the disk");
}

#[test]
fn small_batch_passes_a_hung_worker_but_not_its_own_partition() {
    let directory = tempfile::tempdir().expect("a directory");
    let stall = Arc::new(Stall::default());
    let (replicas, _) = Replicas::open(setup(directory.path(), &stall)).expect("it opens");
    let mut node = Node::with(replicas, ClusterState::new());
    let [hung, queued, idle] = [5, 6, 7].map(|number| node.create(number, &[]));
    let try_produce = |partition, batch| {
        let responses = fixture::Responses::default();
        let sink = Arc::clone(&responses);
        let request = ProduceRequest { partition, leader_epoch: None, acks: Acks::All, batch };
        let done = Box::new(move |response| sink.lock().push(response));
        node.replicas.try_produce(&request, done).ok().map(|()| responses)
    };
    assert!(try_produce(idle, batch(&["a"])).is_none(), "the first batch needs a segment");
    for partition in [queued, idle] {
        let log = node.replicas.log(partition).expect("a log");
        log.append(&Batch::parse(batch(&["a"])).expect("a batch"), node.epoch(partition)).expect("appended");
    }
    stall.begin(DiskOp::Allocate, &directory.path().join("data/logs"));
    node.produce(hung, Acks::All, batch(&["a"]));
    stall.wait_until_stalled();
    node.produce(queued, Acks::All, batch(&["b"]));

    assert!(try_produce(queued, batch(&["c"])).is_none(), "it would overtake the queued batch");
    assert!(try_produce(idle, batch_of(&["b"], Some((1, 0, 5)), 1000)).is_none(), "the worker rejects");
    let passed = try_produce(idle, batch(&["b"])).expect("appended");
    assert!(passed.lock().is_empty(), "it is not synced");
    assert!(stall.end(), "an append waited for the disk");
    node.replicas.finish_appends().expect("synced");
    assert_eq!(base_offset(&passed), 1);
    let jobs = |partition: &Partition| Some(partition.queued_jobs.load(Ordering::Acquire));
    assert_eq!(node.replicas.inner.table.filter_map(jobs), [0; 3]);
}

#[test]
fn creating_and_deleting_a_topic_syncs_only_its_directory() {
    let directory = tempfile::tempdir().expect("a directory");
    let setup = ReplicasSetup { workers: AppendWorkers::Inline, ..setup(directory.path(), &Arc::default()) };
    let extra = ExtraStore {
        path: directory.path().join("extra"),
        last_epoch: Ok(None),
        is_remembered: false,
        is_outdated: false,
    };
    let (replicas, _) = Replicas::open_with(setup, None, &[extra]).expect("it opens");
    let mut node = Node::with(replicas, ClusterState::new());
    let first = node.create(5, &[]);
    let unsynced = node.produce(first, Acks::All, batch(&["a"]));

    let second = node.create(6, &[]);
    assert!(node.replicas.inner.stores.all().all(|store| store.log_ids().len() == 1));
    node.propose(Command::DeleteTopic { topic: second.topic });
    node.apply_images();
    assert!(node.state.deleted.values().all(|topic| !topic.remaining.contains(BROKER)), "confirmed");
    assert!(unsynced.lock().is_empty(), "the other directory was synced");
    node.sync();
    assert_eq!(base_offset(&unsynced), 0);
}

#[test]
fn hang_while_recording_the_level_counts_as_a_reconciler_step() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path();
    let stall = Arc::new(Stall::default());
    let identity = DirectoryId(Uuid::from_u128(1));
    let data =
        cairn_disk::DataDirectory::open_or_create(stall.disk(OsDisk::shared()), path, BROKER, identity);
    let file = data.expect("it opens").level_file();
    let (replicas, _) = Replicas::open(setup(path, &stall)).expect("it opens");
    let mut image = ClusterState::new();
    image.feature_level = cairn_base::levels::FeatureLevel(2);
    stall.begin(DiskOp::Sync, path);
    std::thread::scope(|scope| {
        scope.spawn(|| crate::record_level(&file, &replicas, &image).expect("recorded"));
        stall.wait_until_stalled();
        assert!(replicas.reconciler_step().is_some());
        assert!(stall.end());
    });
    assert_eq!(replicas.reconciler_step(), None);
}
