//! The leader's part of transactions. The test plays the coordinator.

use super::{fixture::Responses, *};
use crate::{
    CallKind, Isolation, Mark, PeerCall, PeerResult, TransactionRejection, TransactionalWriter, UnreadQuery,
};
use cairn_base::{ids::ProducerId, levels::FeatureLevel};

/// A leader of one partition, and the grant calls that it has made.
struct Leader {
    node: Node,
    partition: TopicPartition,
    calls: Arc<Mutex<Vec<(PeerCall, u64)>>>,
}

fn producer(number: i64) -> ProducerId {
    ProducerId(number).for_transactions(PartitionIndex(0))
}

fn mark(number: i64, commits: bool) -> Mark {
    Mark { number, data_epoch: 0, marker_epoch: 0, commits, coordinator_epoch: 1 }
}

fn transactional_batch(producer: ProducerId, base_sequence: i32) -> Bytes {
    let options = BatchOptions { producer_id: producer.get(), producer_epoch: 0, ..BatchOptions::default() };
    let mut builder = BatchBuilder::new(BatchOptions { base_sequence, transactional: true, ..options });
    builder.append(1000, None, Some(b"value"), &[]).expect("it fits");
    builder.finish().expect("a batch")
}

impl Leader {
    fn start(path: &Path) -> Self {
        let mut node = Node::start(path, ClusterState::new());
        let partition = node.create(5, &[]);
        Self::with(node, partition)
    }

    fn with(node: Node, partition: TopicPartition) -> Self {
        let calls = Arc::new(Mutex::new(Vec::new()));
        let sink = Arc::clone(&calls);
        node.replicas.request_grants_with(Box::new(move |call, ticket| sink.lock().push((call, ticket))));
        Self { node, partition, calls }
    }

    /// Starts again from the files, after a clean shutdown or as after a crash.
    fn restart(self, path: &Path, is_clean: bool) -> Self {
        let Self { node, partition, .. } = self;
        if is_clean {
            node.replicas.close().expect("closed");
        }
        let state = node.state.clone();
        drop(node);
        let node = Node::start(path, state);
        node.sync();
        Self::with(node, partition)
    }

    fn send(&self, producer: ProducerId, sequence: i32) -> Responses {
        let responses = Responses::default();
        let batch = transactional_batch(producer, sequence);
        let sink = Arc::clone(&responses);
        self.node.replicas.produce_observed(
            ProduceRequest { partition: self.partition, leader_epoch: None, acks: Acks::All, batch },
            Some(TransactionalWriter { transactional_id: "id".into(), registers: false, is_internal: false }),
            None,
            Box::new(move |response| sink.lock().push(response)),
        );
        responses
    }

    fn respond(&self, result: PeerResult) {
        let (call, ticket) = self.calls.lock().remove(0);
        assert!(matches!(call.kind, CallKind::Grant { epoch: 0, .. }), "{call:?}");
        self.node.replicas.on_grant(&call, ticket, result);
        self.node.sync();
    }

    /// Writes the first batch of transaction `number`, and returns its offset.
    fn open(&self, producer: ProducerId, number: i64, sequence: i32) -> i64 {
        let response = self.send(producer, sequence);
        self.respond(PeerResult::Granted { number, marks: Vec::new() });
        base_offset(&response)
    }

    fn mark(&self, producer: ProducerId, mark: Mark) -> Responses {
        let responses = Responses::default();
        let sink = Arc::clone(&responses);
        let done = Box::new(move |response| sink.lock().push(response));
        self.node.replicas.mark(self.partition, producer, vec![mark], done);
        responses
    }

    /// Returns the last stable offset, the high watermark, and the first offsets of the aborted transactions.
    fn view(&self) -> (i64, i64, Vec<i64>) {
        let mut request = ReadRequest {
            partition: self.partition,
            offset: Offset(0),
            leader_epoch: None,
            last_epoch: None,
            bytes_max: 1 << 20,
            from_follower: false,
            isolation: Isolation::ReadCommitted,
        };
        let mut aborted = Vec::new();
        // A read ends with its leader epoch.
        loop {
            let read = self.node.replicas.read(&request, Residency::MayBlock).expect("readable");
            aborted.extend(read.aborted.iter().map(|aborted| aborted.first_offset.get()));
            if read.next_offset == read.last_stable_offset {
                return (read.last_stable_offset.get(), read.high_watermark.get(), aborted);
            }
            assert!((request.offset.next()..read.last_stable_offset).contains(&read.next_offset));
            request.offset = read.next_offset;
        }
    }
}

#[test]
fn batches_that_wait_for_a_grant_fail_once_without_the_append_lock() {
    let deferred = |node: &mut Node| {
        node.replicas.simulate_blocked_partitions(true);
        let epoch = node.state.broker(BROKER).expect("registered").epoch;
        node.propose(Command::FenceBroker { broker: BROKER, epoch });
        node.apply_images();
    };
    let stalled = |node: &mut Node| node.replicas.set_stalled(true);
    for depose in [deferred, stalled] {
        let directory = tempfile::tempdir().expect("a directory");
        let mut leader = Leader::start(directory.path());
        let waiting = [0, 1].map(|sequence| leader.send(producer(1), sequence));
        let has_failed =
            |responses: &Responses| matches!(responses.lock()[..], [Err(ProduceError::OutcomeUnknown(_))]);
        depose(&mut leader.node);
        assert!(waiting.iter().all(has_failed));
        leader.respond(PeerResult::Granted { number: 1, marks: Vec::new() });
        assert!(waiting.iter().all(has_failed));
        assert_eq!(leader.node.replicas.log_end(leader.partition), Some(Offset::ZERO));
    }
}

#[test]
fn batches_wait_for_one_grant_in_order_and_block_no_other_producer() {
    let directory = tempfile::tempdir().expect("a directory");
    let leader = Leader::start(directory.path());
    let first = leader.send(producer(1), 0);
    let second = leader.send(producer(1), 1);
    let plain = leader.node.produce(leader.partition, Acks::All, batch(&["plain"]));
    leader.node.sync();
    assert_eq!((base_offset(&plain), first.lock().len(), leader.calls.lock().len()), (0, 0, 1));
    leader.respond(PeerResult::Granted { number: 1, marks: Vec::new() });
    let third = leader.send(producer(1), 2);
    leader.node.sync();
    assert_eq!([&first, &second, &third].map(base_offset), [1, 2, 3]);
    assert_eq!((leader.view(), leader.calls.lock().len()), ((1, 4, vec![]), 0));
}

#[test]
fn stable_offset_moves_only_when_the_marker_is_committed() {
    let directory = tempfile::tempdir().expect("a directory");
    let leader = Leader::start(directory.path());
    leader.open(producer(1), 1, 0);
    let marked = leader.mark(producer(1), mark(1, true));
    let repeated = leader.mark(producer(1), mark(1, true));
    assert_eq!((leader.view(), marked.lock().len(), repeated.lock().len()), ((0, 1, vec![]), 0, 0));
    leader.node.sync();
    assert_eq!((leader.view(), marked.lock().len(), repeated.lock().len()), ((2, 2, vec![]), 1, 1));
}

#[test]
fn late_grant_and_repeated_marker_do_not_affect_the_next_transaction() {
    let directory = tempfile::tempdir().expect("a directory");
    let leader = Leader::start(directory.path());
    let late = leader.send(producer(1), 0);
    leader.mark(producer(1), mark(1, false));
    leader.respond(PeerResult::Granted { number: 1, marks: Vec::new() });
    assert!(matches!(error(&late), ProduceError::Transaction(TransactionRejection::NotRegistered)));
    assert_eq!(leader.open(producer(1), 2, 0), 1);
    leader.mark(producer(1), mark(1, false));
    leader.node.sync();
    assert_eq!(leader.view(), (1, 2, vec![]), "transaction 2 is still open");
}

#[test]
fn rejected_grant_and_missing_transactional_id_append_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let leader = Leader::start(directory.path());
    let fenced = leader.send(producer(1), 0);
    leader.respond(PeerResult::Fenced);
    assert!(matches!(error(&fenced), ProduceError::Transaction(TransactionRejection::Fenced)));
    let anonymous = leader.node.produce(leader.partition, Acks::All, transactional_batch(producer(1), 0));
    assert!(matches!(error(&anonymous), ProduceError::Transaction(TransactionRejection::NoTransactionalId)));
    assert_eq!(leader.view(), (0, 0, vec![]));
}

#[test]
fn open_and_aborted_transactions_survive_a_crash_and_a_clean_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut leader = Leader::start(directory.path());
    leader.open(producer(1), 1, 0);
    leader.mark(producer(1), mark(1, false));
    leader.open(producer(2), 1, 0);
    for is_clean in [false, true, false] {
        leader = leader.restart(directory.path(), is_clean);
        assert_eq!(leader.view(), (2, 3, vec![0]));
        leader.mark(producer(1), mark(1, false));
        leader.node.sync();
        assert_eq!(leader.view().1, 3, "the log knows that it has this marker");
    }
}

#[test]
fn hanging_transaction_is_aborted_unless_it_has_changed() {
    let directory = tempfile::tempdir().expect("a directory");
    let leader = Leader::start(directory.path());
    leader.open(producer(1), 1, 0);
    let open = || leader.node.replicas.open_transactions()[0].open[0];
    let earlier = open();
    leader.send(producer(1), 1);
    leader.node.replicas.abort_hanging(leader.partition, earlier);
    leader.node.sync();
    assert_eq!(leader.view(), (0, 2, vec![]));
    leader.node.replicas.abort_hanging(leader.partition, open());
    leader.node.sync();
    assert_eq!(leader.view(), (3, 3, vec![0]));
}

#[test]
fn markers_alone_are_not_lag() {
    let directory = tempfile::tempdir().expect("a directory");
    let leader = Leader::start(directory.path());
    let unread = || {
        leader.node.sync();
        let query = UnreadQuery { partition: leader.partition, offset: Offset(2), known: None };
        let unread = leader.node.replicas.unread(&[query])[0].expect("this broker leads");
        (unread.high_watermark.get(), unread.timestamp_ms)
    };
    for number in [1, 2] {
        leader.open(producer(number), 1, 0);
    }
    for number in [1, 2] {
        leader.mark(producer(number), mark(1, true));
    }
    assert_eq!(unread(), (2, None));
    leader.node.produce(leader.partition, Acks::All, batch(&["plain"]));
    assert_eq!(unread(), (5, Some(1000)));
}

#[test]
fn linked_partition_skips_needless_markers_and_their_late_copies_end_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut leader = Leader::start(directory.path());
    leader.node.state.feature_level = FeatureLevel::LATEST;
    let topic = leader.partition.topic;
    leader.open(producer(1), 1, 0);
    leader.node.propose(Command::LinkTopic { topic, link: "back".into() });
    leader.node.apply_images();
    assert!(matches!(error(&leader.send(producer(2), 0)), ProduceError::Link(_)));
    let skipped = leader.mark(producer(2), mark(1, false));
    leader.mark(producer(1), mark(1, true));
    leader.node.sync();
    assert_eq!((leader.view(), base_offset(&skipped)), ((2, 2, vec![]), 1));

    leader.node.propose(Command::PromoteTopic { topic, link: "back".into() });
    leader.node.apply_images();
    assert_eq!(leader.open(producer(2), 2, 0), 3, "a marker with the skipped number comes first");
    leader.mark(producer(2), mark(1, false));
    leader.node.sync();
    assert_eq!(leader.view(), (3, 4, vec![]), "transaction 2 is still open");
}
