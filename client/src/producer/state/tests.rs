//! Tests for stale responses after a slot is reused, and for sending after a long idle time.

use super::*;
use crate::{
    Acks, Compression, Partitioner, batcher::BatchLimits, producer::slot::Step, routing::RoutingTable,
};
use cairn_proto::v1::{ErrorCode, PartitionRouting, ProduceResponse, TopicRouting, WatchResponse};
use std::time::Duration;

/// Returns a table with `topic`, whose one partition broker 1 leads, and with `missing` marked as nonexistent.
fn table(topic: &str, missing: &str) -> RoutingTable {
    let partition = PartitionRouting { leader: 1, leader_epoch: 1, ..PartitionRouting::default() };
    let routing = TopicRouting {
        name: topic.to_owned(),
        topic_id: topic.to_owned().into(),
        partitions: vec![partition],
        ..TopicRouting::default()
    };
    let mut table = RoutingTable::default();
    let missing = vec![missing.to_owned()];
    table.apply(WatchResponse { topics: vec![routing], missing, ..WatchResponse::default() }, Some(1));
    table
}

/// Delivers a `NotLeader` response with a leader hint from broker 1. Returns the number of hints recorded.
fn count_leader_hints(state: &mut State, request_id: u64) -> usize {
    let leader = CurrentLeader { leader: 2, leader_epoch: 9, grpc_address: "b:1".to_owned() };
    let mut rejection =
        ProduceResponse { request_id, current_leader: Some(leader), ..ProduceResponse::default() };
    rejection.set_error(ErrorCode::NotLeader);
    let mut effects = Effects::default();
    state.on_response(1, rejection, clock::now(), &mut effects);
    effects.leaders.len()
}

#[test]
fn stale_leader_hint_is_ignored_after_slot_reuse() {
    let mut state = State::new(
        ProducerOptions {
            acks: Acks::All,
            idempotent: false,
            transactional_id: None,
            linger: None,
            batch_bytes: 1,
            compression: Compression::None,
            buffer_bytes: 1_000,
            partitioner: Partitioner::default(),
            delivery_timeout: Duration::from_secs(60),
        },
        None,
    );
    let mut effects = Effects::default();
    assert!(state.load_route("a", &table("a", "b"), &mut effects));
    let delivery = state.append(&Record::to("a").value("v"), None, 0, 1, &mut effects).unwrap();
    assert!(delivery.is_some());
    let session = state.begin_session(1);
    let request = loop {
        match state.next_job(1, session, Waker::noop(), &mut effects) {
            Ok(Some(Job::Work(index, number, work))) => {
                state.on_encoded(index, number, work.run(), &mut effects);
            }
            Ok(Some(Job::Send(request))) => break request.request_id,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(count_leader_hints(&mut state, request), 1, "the request is in flight");
    let now = table("b", "a");
    state.reroute(&now, &mut effects);
    assert!(state.load_route("b", &now, &mut effects));
    assert_eq!(state.slots.len(), 1, "the slot is reused");
    assert_eq!(count_leader_hints(&mut state, request), 0);
}

/// A broker that has expired a producer would accept its second batch after rejecting the first.
#[test]
fn first_batch_after_long_idle_is_sent_alone() {
    let limits = BatchLimits {
        transactional: false,
        batch_bytes: 1,
        message_bytes_max: 1_000,
        compression: Compression::None,
    };
    let table = table("a", "b");
    let identity = Identity { producer_id: 1, epoch: 0, generation: 0 };
    let mut slot = Slot::new(table.topic("a").expect("known"), 0, limits, Some(identity));
    let started = clock::now();
    let mut batches = 0;
    let mut requests = 0;
    for (seconds, in_flight) in [(0, [1, 2]), (20, [3, 0]), (40, [3, 0]), (100, [1, 2])] {
        for _ in 0..3 {
            batches += 1;
            let opened = || (batches, started + Duration::from_secs(seconds));
            slot.batcher.append(&Record::to("a").value("v"), 0, 1, &slot.limits, opened).expect("it fits");
        }
        for expected in in_flight {
            let first = requests;
            loop {
                match slot.step(1) {
                    Step::Work(number, work) => assert!(slot.on_encoded(number, work.run()).is_none()),
                    Step::Send(_) => {
                        slot.sent(1, requests);
                        requests += 1;
                    }
                    Step::Idle => break,
                }
            }
            assert_eq!(requests - first, expected, "at {seconds} s");
            for request_id in first..requests {
                assert!(slot.on_response(ProduceResponse { request_id, ..Default::default() }).0.is_some());
            }
        }
    }
}

fn identity(epoch: i16) -> Identity {
    Identity { producer_id: 7, epoch, generation: 1 }
}

/// Returns a transactional producer's state with the topic "a" and an open session to broker 1.
fn transactional_state() -> (State, u64) {
    let options = ProducerOptions {
        acks: Acks::All,
        idempotent: true,
        transactional_id: Some("id".into()),
        linger: None,
        batch_bytes: 1,
        compression: Compression::None,
        buffer_bytes: 1_000,
        partitioner: Partitioner::default(),
        delivery_timeout: Duration::from_secs(60),
    };
    let mut state = State::new(options, Some(identity(0)));
    assert!(state.load_route("a", &table("a", "b"), &mut Effects::default()));
    let session = state.begin_session(1);
    (state, session)
}

/// Sends one record and delivers a response with `code`. Returns the epoch and the sequence of its batch.
fn exchange(state: &mut State, session: u64, code: ErrorCode) -> (i16, i32) {
    let effects = &mut Effects::default();
    assert!(state.append(&Record::to("a").value("v"), None, 0, 1, effects).unwrap().is_some());
    let request = loop {
        match state.next_job(1, session, Waker::noop(), effects) {
            Ok(Some(Job::Work(index, number, work))) => state.on_encoded(index, number, work.run(), effects),
            Ok(Some(Job::Send(request))) => break request,
            other => panic!("{other:?}"),
        }
    };
    let response =
        ProduceResponse { request_id: request.request_id, error: code.into(), ..Default::default() };
    state.on_response(1, response, clock::now(), effects);
    let header = cairn_proto::record::BatchHeader::parse(&request.batch).unwrap();
    assert!(header.is_transactional());
    (header.producer_epoch, header.base_sequence)
}

#[test]
fn transaction_fails_instead_of_renewing_its_identity() {
    for code in [ErrorCode::ProducerFenced, ErrorCode::OutOfOrderSequence, ErrorCode::InvalidRecord] {
        let (mut state, session) = transactional_state();
        let effects = &mut Effects::default();
        assert_eq!(exchange(&mut state, session, ErrorCode::None), (0, 0));
        assert_eq!(exchange(&mut state, session, code), (0, 1));
        assert_eq!((state.exhausted_identity, state.pending_batches), (None, 0), "{code:?}");
        let failure = state.append(&Record::to("a"), None, 0, 1, effects).unwrap_err();
        assert_eq!(failure.retryable(), code != ErrorCode::InvalidRecord, "{failure}");
        state.restart_sequences(identity(1), effects);
        assert_eq!(exchange(&mut state, session, ErrorCode::None), (1, 0));
        assert_eq!(state.transaction_failure, None);
    }
}

#[test]
fn statistics_follow_a_record_through_a_retry() {
    let (mut state, session) = transactional_state();
    let effects = &mut Effects::default();
    exchange(&mut state, session, ErrorCode::None);
    exchange(&mut state, session, ErrorCode::NotLeader);
    state.run_timers(clock::now() + Duration::from_secs(5), effects);
    assert!(matches!(state.next_job(1, session, Waker::noop(), effects), Ok(Some(Job::Send(_)))));
    assert_eq!(effects.retry.as_ref().map(|retry| retry.attempt), Some(2));
    let done = ProducerStatistics { delivered_records: 1, retries: 1, ..ProducerStatistics::default() };
    assert_eq!(state.statistics, ProducerStatistics { buffered_records: 1, buffered_bytes: 1, ..done });
    state.discard_transaction(effects);
    assert_eq!(state.statistics, ProducerStatistics { failed_records: 1, ..done });
}

#[test]
fn deleted_topic_fails_only_a_transaction_that_wrote_to_it() {
    for has_written in [false, true] {
        let (mut state, session) = transactional_state();
        if has_written {
            exchange(&mut state, session, ErrorCode::None);
        }
        let effects = &mut Effects::default();
        let table = table("b", "a");
        state.reroute(&table, effects);
        assert!(state.load_route("b", &table, effects));
        assert_eq!(state.transaction_failure.is_some(), has_written);
    }
}
