//! Tests one shard. The test controls the time, and when writes become durable and markers are confirmed.

use super::*;
use crate::transaction::{PARTITIONS_MAX, Request};
use cairn_base::ids::{PartitionIndex, TopicId};
use cairn_replication::Mark;
use uuid::Uuid;

const ID: &str = "orders";
const TIMEOUT: Duration = Duration::from_secs(60);

fn partition(index: usize) -> TopicPartition {
    let partition = PartitionIndex(index.try_into().expect("a small index"));
    TopicPartition { topic: TopicId(Uuid::from_u128(7)), partition }
}

#[derive(Default)]
struct Shard {
    ids: Ids,
    now: Monotonic,
    allocated: i64,
    /// The records of all writes, and the newest version.
    written: (Vec<Record>, u64),
    responses: Vec<Response>,
    marks: Vec<PeerCall>,
    /// Responses that wait for a leadership proof, which the next sync completes.
    unproved: Vec<Response>,
}

impl Shard {
    fn now_ms(&self) -> i64 {
        self.now.0.as_millis().try_into().expect("a small time")
    }

    fn collect(&mut self) {
        for effect in self.ids.take_effects(self.now_ms()) {
            match effect {
                Effect::Write(version, records) => {
                    self.written.0.extend(records);
                    self.written.1 = version;
                }
                Effect::Respond(_, response) => self.responses.push(response),
                Effect::RespondAfterProof(_, response) => self.unproved.push(response),
                Effect::Mark(_, call) => self.marks.push(call),
                Effect::Decided(..) => {}
            }
        }
    }

    fn sync(&mut self) {
        self.ids.on_durable(self.written.1, self.now);
        self.collect();
        self.responses.append(&mut self.unproved);
    }

    fn advance(&mut self, by: Duration) {
        self.now = Monotonic(self.now.0 + by);
        self.ids.tick(self.now);
        self.collect();
    }

    fn confirm_markers(&mut self, is_marked: bool) {
        for call in std::mem::take(&mut self.marks) {
            self.ids.on_mark_result(ID, &call, is_marked, self.now);
        }
        self.collect();
    }

    fn send(&mut self, request: Request) {
        self.allocated += 1;
        let fresh = ProducerId(self.allocated).for_transactions(PartitionIndex(0));
        let allocation = crate::transaction::Allocation { producer_id: fresh, client: Default::default() };
        self.ids.request(Waiter(0), ID.into(), request, Some(&allocation), self.now, self.now_ms());
        self.collect();
    }

    fn send_call(&mut self, producer: Identity, index: usize, kind: CallKind) {
        let call = PeerCall { partition: partition(index), producer_id: producer.producer_id, kind };
        self.ids.call(Waiter(0), &call, self.now, self.now_ms());
        self.collect();
    }

    fn request(&mut self, request: Request) -> Result<Identity, TransactionError> {
        self.send(request);
        self.sync();
        match self.responses.pop() {
            Some(Response::Client(result)) => result,
            other => panic!("{other:?}"),
        }
    }

    fn call(&mut self, producer: Identity, index: usize, kind: CallKind) -> PeerResult {
        self.send_call(producer, index, kind);
        self.sync();
        match self.responses.pop() {
            Some(Response::Peer(result)) => result,
            other => panic!("{other:?}"),
        }
    }

    fn grant(&mut self, producer: Identity, index: usize, registers: bool) -> PeerResult {
        self.call(
            producer,
            index,
            CallKind::Grant { transactional_id: ID.into(), epoch: producer.epoch, registers },
        )
    }

    /// Starts an instance with an open transaction in partition 0.
    fn begin(&mut self) -> Identity {
        let producer = self.request(init(None)).expect("initialized");
        assert!(matches!(self.grant(producer, 0, true), PeerResult::Granted { .. }));
        producer
    }

    /// Returns the coordinator that loads what this one has written.
    fn successor(&self) -> Self {
        let mut next = Self { now: self.now, ..Self::default() };
        for Record { key, value } in &self.written.0 {
            let (id, state) = record::decode(key, value.as_ref()).expect("a valid record");
            next.ids.replay(&id, state, 0, 0);
        }
        next.ids.finish_replay(self.now, self.now_ms());
        next
    }

    /// Like [`Self::successor`], on a broker that has restarted and allocates producer ids above `floor`.
    fn restarted(&self, floor: i64) -> Self {
        let mut next = Self { allocated: floor, ..self.successor() };
        next.ids.startup_floor = ProducerId(floor);
        next
    }

    fn sent_decisions(&self) -> Vec<(i64, bool)> {
        let marks = self.marks.iter().flat_map(|call| match &call.kind {
            CallKind::Mark(marks) => marks,
            other => panic!("{other:?}"),
        });
        marks.map(|mark| (mark.number, mark.commits)).collect()
    }
}

fn init(current: Option<Identity>) -> Request {
    Request::Init { timeout: TIMEOUT, current }
}

fn end(producer: Identity, commits: bool) -> Request {
    Request::End { producer, commits, connection: None }
}

fn register(producer: Identity, partitions: usize, connection: u64) -> Request {
    Request::Register { producer, partitions: (0..partitions).map(partition).collect(), connection }
}

#[test]
fn response_and_markers_follow_the_durable_decision() {
    let mut shard = Shard::default();
    let producer = shard.begin();
    shard.send(end(producer, true));
    assert_eq!((shard.responses.len(), shard.marks.len()), (0, 0));
    shard.sync();
    assert_eq!(shard.responses, [Response::Client(Ok(Identity { epoch: 1, ..producer }))]);
    assert_eq!(shard.sent_decisions(), [(1, true)]);
}

#[test]
fn repeated_end_gets_the_same_result_and_the_opposite_one_fails() {
    let mut shard = Shard::default();
    let producer = shard.begin();
    let next = shard.request(end(producer, true));
    assert_eq!(shard.successor().request(end(producer, true)), next);
    assert_eq!(shard.request(end(producer, false)), Err(TransactionError::NothingOpen));
}

#[test]
fn repeated_end_waits_for_a_proof_and_the_first_one_does_not() {
    let mut shard = Shard::default();
    let producer = shard.begin();
    let commit = Request::End { producer, commits: true, connection: Some(0) };
    shard.send(commit.clone());
    shard.ids.on_durable(shard.written.1, shard.now);
    shard.collect();
    assert_eq!(shard.responses.pop(), Some(Response::Client(Ok(producer))));
    shard.send(commit);
    assert_eq!(shard.responses, []);
    shard.sync();
    assert_eq!(shard.responses, [Response::Client(Ok(producer))]);
}

#[test]
fn loss_fences_the_producer_and_the_next_instance_gets_a_new_id() {
    for is_open in [true, false] {
        let mut shard = Shard::default();
        let old = shard.begin();
        let commit = Request::End { producer: old, commits: true, connection: Some(0) };
        if !is_open {
            shard.request(commit.clone()).expect("committed");
        }
        let mut shard = shard.successor();
        assert_eq!([0, 1].map(|loss_epoch| shard.ids.retire_before(loss_epoch)), [0, 1]);
        shard.collect();
        let mut shard = Shard { allocated: 100, ..shard.successor() };
        assert_eq!(shard.request(commit), Err(TransactionError::Fenced));
        shard.advance(RESEND_BACKOFF.delay(0));
        assert_eq!(shard.sent_decisions(), [(1, !is_open)]);
        shard.confirm_markers(true);
        assert_ne!(shard.begin().producer_id, old.producer_id);
    }
}

#[test]
fn next_grant_carries_the_unconfirmed_marker() {
    let mut shard = Shard::default();
    let producer = shard.begin();
    let producer = shard.request(end(producer, false)).expect("aborted");
    let PeerResult::Granted { number: 2, marks } = shard.grant(producer, 0, true) else { panic!("no grant") };
    assert!(matches!(marks[..], [Mark { number: 1, data_epoch: 0, marker_epoch: 1, commits: false, .. }]));
    assert_eq!(shard.grant(producer, 1, true), PeerResult::Granted { number: 2, marks: Vec::new() });
    assert_eq!(shard.grant(producer, 2, false), PeerResult::NotRegistered);
}

#[test]
fn markers_are_sent_until_confirmed_also_by_a_successor() {
    let mut shard = Shard::default();
    let producer = shard.begin();
    shard.request(end(producer, true)).expect("committed");
    shard.confirm_markers(false);
    let mut successor = shard.successor();
    for shard in [&mut shard, &mut successor] {
        shard.advance(RESEND_BACKOFF.delay(0));
        assert_eq!(shard.sent_decisions(), [(1, true)]);
        shard.confirm_markers(true);
        shard.advance(RECORD_MARKERS_AFTER);
        assert_eq!((shard.ids.next_deadline(), shard.successor().ids.next_deadline()), (None, None));
    }
}

#[test]
fn new_instance_aborts_and_fences_the_old_one() {
    let mut shard = Shard::default();
    let old = shard.begin();
    shard.send(init(None));
    shard.sync();
    assert_eq!((shard.sent_decisions(), shard.responses.len()), (vec![(1, false)], 0));
    shard.confirm_markers(true);
    assert_eq!(shard.responses.pop(), Some(Response::Client(Ok(Identity { epoch: 1, ..old }))));
    assert_eq!(shard.grant(old, 0, true), PeerResult::Fenced);
    for request in [end(old, true), end(old, false), init(Some(old))] {
        assert_eq!(shard.request(request), Err(TransactionError::Fenced));
    }
}

#[test]
fn restored_state_issues_no_identity_again() {
    for continues in [false, true] {
        let mut shard = Shard::default();
        let first = shard.request(init(None)).expect("initialized");
        let mut restored = shard.restarted(100);
        let lost = shard.request(init(None)).expect("initialized");
        let new = restored.request(init(continues.then_some(first))).expect("initialized");
        assert!(new.producer_id > lost.producer_id && new.epoch == 1, "{new:?}");
        for old in [first, lost] {
            assert_eq!(restored.grant(old, 0, true), PeerResult::Fenced);
            assert_eq!(restored.request(end(old, true)), Err(TransactionError::Fenced));
        }
        assert_eq!(restored.request(init(Some(lost))), Err(TransactionError::Fenced));
        assert_eq!(restored.request(init(None)), Ok(Identity { epoch: 2, ..new }), "one new id per startup");
    }
}

#[test]
fn new_instance_after_a_restart_aborts_under_the_old_producer_id() {
    let mut shard = Shard::default();
    let old = shard.begin();
    let mut shard = shard.restarted(100);
    assert!(matches!(shard.grant(old, 0, true), PeerResult::Granted { .. }), "a restart fences nobody");
    shard.send(init(None));
    shard.sync();
    let mark = Mark { number: 1, data_epoch: 0, marker_epoch: 1, commits: false, coordinator_epoch: 0 };
    let kind = CallKind::Mark(vec![mark]);
    assert_eq!(shard.marks, [PeerCall { partition: partition(0), producer_id: old.producer_id, kind }]);
    shard.confirm_markers(true);
    let Some(Response::Client(Ok(new))) = shard.responses.pop() else { panic!("not initialized") };
    assert_eq!(shard.grant(old, 0, true), PeerResult::Fenced);
    shard.request(end(new, false)).expect("aborted");
    assert_eq!(shard.ids.by_producer.keys().collect::<Vec<_>>(), [&new.producer_id]);
    assert_eq!(shard.request(end(old, true)), Err(TransactionError::Fenced));
}

#[test]
fn timeout_runs_on_under_a_successor_and_lets_the_producer_continue() {
    let mut shard = Shard::default();
    let producer = shard.begin();
    shard.advance(TIMEOUT / 2);
    let mut shard = shard.successor();
    shard.advance(TIMEOUT / 2);
    assert_eq!(shard.request(end(producer, true)), Err(TransactionError::TimedOut));
    assert_eq!(shard.sent_decisions(), [(1, false)]);
    assert_eq!(shard.request(end(producer, false)), Ok(Identity { epoch: 1, ..producer }));
}

/// Returns whether the coordinator responds with `Abort` before it has proved its leadership.
fn aborts_without_proof(planted: Planted) -> bool {
    let mut shard =
        Shard { ids: Ids::new(0, ProducerId(0), planted, Default::default()), ..Shard::default() };
    let producer = shard.begin();
    assert_eq!(shard.call(producer, 0, CallKind::Resolve { epoch: 0 }), PeerResult::Wait);
    shard.send_call(producer, 1, CallKind::Resolve { epoch: 0 });
    let is_early = !shard.responses.is_empty();
    shard.sync();
    assert_eq!(shard.responses, [Response::Peer(PeerResult::Abort)]);
    is_early
}

#[test]
fn unknown_transaction_is_aborted_only_after_a_proof() {
    assert!(!aborts_without_proof(Planted::default()));
    #[cfg(feature = "planted-bugs")]
    assert!(aborts_without_proof(Planted::new(Some(CoordinatorBug::AbortWithoutProof))));
}

#[test]
fn version_1_registration_waits_for_the_previous_marker() {
    let mut shard = Shard::default();
    let producer = shard.begin();
    assert_eq!(shard.request(Request::End { producer, commits: true, connection: Some(0) }), Ok(producer));
    shard.send(register(producer, 1, 0));
    shard.sync();
    shard.advance(Duration::from_secs(1));
    assert_eq!(shard.responses.pop(), Some(Response::Client(Err(TransactionError::Concurrent))));
    shard.confirm_markers(true);
    assert_eq!(shard.request(register(producer, 1, 0)), Ok(producer));
}

#[test]
fn version_1_end_from_an_older_connection_is_rejected() {
    let mut shard = Shard::default();
    let producer = shard.request(init(None)).expect("initialized");
    shard.request(register(producer, 1, 5)).expect("registered");
    let mut end_on = |connection| shard.request(Request::End { producer, commits: true, connection });
    assert_eq!((end_on(Some(4)), end_on(Some(6))), (Err(TransactionError::StaleConnection), Ok(producer)));
}

#[test]
fn producer_gets_a_new_id_before_its_epochs_run_out() {
    let mut shard = Shard::default();
    let first = shard.begin();
    let old = Identity { epoch: i16::MAX - 65, ..first };
    shard.ids.update(ID, |entry| entry.state.identity = old);
    let new = shard.request(end(old, true)).expect("committed");
    assert!(new.producer_id != old.producer_id && new.epoch == 0);
    assert_eq!(shard.marks[0].producer_id, old.producer_id);
    assert_eq!(shard.call(old, 0, CallKind::Resolve { epoch: old.epoch }), PeerResult::Wait);
    assert_eq!(shard.successor().request(end(old, true)), Ok(new));
}

#[test]
fn too_many_partitions_register_none() {
    let mut shard = Shard::default();
    let producer = shard.request(init(None)).expect("initialized");
    let rejected = shard.request(register(producer, PARTITIONS_MAX + 1, 0));
    assert_eq!((rejected, shard.ids.open_count()), (Err(TransactionError::TooManyPartitions), 0));
    assert_eq!(shard.request(register(producer, PARTITIONS_MAX, 0)), Ok(producer));
}

#[test]
fn only_idle_ids_expire() {
    let mut shard = Shard::default();
    let producer = shard.begin();
    let expires = |shard: &mut Shard, age_ms: i64| {
        shard.ids.expire(|_| age_ms);
        shard.collect();
        shard.successor().ids.describe(ID, shard.now).is_none()
    };
    assert!(!expires(&mut shard, EXPIRY_MS), "its transaction is open");
    shard.request(end(producer, true)).expect("committed");
    assert!(!expires(&mut shard, EXPIRY_MS), "its marker is missing");
    shard.confirm_markers(true);
    shard.advance(RECORD_MARKERS_AFTER);
    assert!(!expires(&mut shard, EXPIRY_MS - 1));
    assert!(expires(&mut shard, EXPIRY_MS));
    assert_eq!(shard.request(end(producer, true)), Err(TransactionError::UnknownProducer));
}

#[test]
fn idle_id_outlives_its_own_timeout() {
    let mut shard = Shard::default();
    shard
        .request(Request::Init { timeout: Duration::from_hours(14 * 24), current: None })
        .expect("initialized");
    for (age_ms, expires) in [(2 * EXPIRY_MS - 1, false), (2 * EXPIRY_MS, true)] {
        shard.ids.expire(|_| age_ms);
        assert_eq!(shard.ids.describe(ID, shard.now).is_none(), expires, "{age_ms} ms");
    }
}

#[test]
fn single_use_id_expires_early_only_while_its_client_fills_the_budget() {
    for (budget_ids, transactions, expires) in [(2, 1, true), (2, 2, false), (100, 1, false)] {
        let budget = Budget::new("ids", budget_ids * ENTRY_BYTES);
        let mut shard =
            Shard { ids: Ids::new(0, ProducerId(0), Planted::default(), budget), ..Shard::default() };
        for _ in 0..transactions {
            let producer = shard.begin();
            shard.request(end(producer, true)).expect("committed");
            shard.confirm_markers(true);
            shard.advance(RECORD_MARKERS_AFTER);
            shard.sync();
        }
        shard.ids.expire(|_| SINGLE_USE_EXPIRY_MS);
        assert_eq!(shard.ids.describe(ID, shard.now).is_none(), expires, "{budget_ids} {transactions}");
    }
}

#[test]
fn truncated_records_are_errors() {
    let mut shard = Shard::default();
    let producer = shard.begin();
    let producer = shard.request(end(producer, true)).expect("committed");
    shard.grant(producer, 1, true);
    let Some(Record { key, value: Some(value) }) = shard.written.0.last() else { panic!("no record") };
    let stored = Some(shard.ids.entries[ID].state.clone());
    assert_eq!(record::decode(key, Some(value)), Ok((ID.to_string(), stored)));
    for length in 0..value.len() {
        assert!(record::decode(key, Some(&value.slice(..length))).is_err(), "{length} bytes");
    }
}
