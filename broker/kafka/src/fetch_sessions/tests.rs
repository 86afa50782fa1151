//! Tests fetch sessions with the request sequences that clients send.

use super::{partitions::SWEEP_PARTITIONS, *};
use bytes::Bytes;
use cairn_base::ids::MetadataIndex;
use cairn_proto::kafka::fetch::{FetchPartition, FetchTopic, ForgottenTopic, PartitionData};

const NOW: Monotonic = Monotonic(Duration::ZERO);
const CALLER: Caller<'_> = Caller { principal: "a", connection: 1, by_id: false };

fn request(session_id: i32, session_epoch: i32, partitions: &[(i32, i64)]) -> FetchRequest {
    let build = |(partition, fetch_offset): &(i32, i64)| FetchPartition {
        partition: *partition,
        fetch_offset: *fetch_offset,
        ..Default::default()
    };
    let topic = FetchTopic {
        topic: "t".into(),
        partitions: partitions.iter().map(build).collect(),
        ..Default::default()
    };
    let topics = if partitions.is_empty() { Vec::new() } else { vec![topic] };
    FetchRequest { session_id, session_epoch, topics, ..Default::default() }
}

fn empty(partition_index: i32, high_watermark: i64) -> PartitionData {
    PartitionData { partition_index, high_watermark, records: Some(Bytes::new()), ..Default::default() }
}

fn begin(sessions: &FetchSessions, request: &FetchRequest) -> Result<Box<Session>, ErrorCode> {
    sessions.begin(request, CALLER, Client::default, NOW).map(Option::unwrap)
}

/// Completes a fetch with high watermark `end` and records for one partition. Returns the partitions in the response.
fn respond(session: &mut Session, end: i64, records: Option<i32>) -> Vec<i32> {
    let mut due = session.partitions.take_due(std::iter::empty());
    due.retain(|entry| {
        let mut data = empty(entry.params.partition, end);
        if records == Some(entry.params.partition) {
            data.records = Some(Bytes::from_static(b"records"));
        }
        session.partitions.complete(entry.token, &data, || true)
    });
    due.iter().map(|entry| entry.params.partition).collect()
}

/// Opens a session of empty partitions, and returns its id.
fn open(sessions: &FetchSessions, partitions: i32, connection: u64, now: Monotonic) -> i32 {
    let all: Vec<_> = (0..partitions).map(|index| (index, 0)).collect();
    let caller = Caller { connection, ..CALLER };
    let mut session =
        sessions.begin(&request(0, INITIAL_EPOCH, &all), caller, Client::default, now).unwrap().unwrap();
    assert_eq!(respond(&mut session, 0, None).len(), all.len());
    sessions.finish(session, now)
}

fn one_session(partitions: i32) -> (FetchSessions, i32) {
    let sessions = FetchSessions::new(Budget::default());
    let id = open(&sessions, partitions, CALLER.connection, NOW);
    (sessions, id)
}

#[test]
fn session_keeps_its_partitions_and_returns_only_changes() {
    let (sessions, id) = one_session(3);
    let fetch = |request: FetchRequest, end, records| {
        let mut session = begin(&sessions, &request).unwrap();
        let sent = respond(&mut session, end, records);
        assert_eq!(sessions.finish(session, NOW), id);
        sent
    };
    assert_eq!(fetch(request(id, 1, &[]), 0, Some(0)), [0]);
    // Partition 0 returned records, so it is now read last.
    assert_eq!(fetch(request(id, 2, &[(0, 7)]), 6, None), [1, 2, 0]);
    let mut changed = request(id, 3, &[(9, 0)]);
    let forgotten = ForgottenTopic { topic: "t".into(), partitions: vec![1, 2], ..Default::default() };
    changed.forgotten_topics_data = vec![forgotten];
    assert_eq!(fetch(changed, 7, None), [0, 9]);
}

#[test]
fn fetch_reads_only_changed_partitions_and_sweeps_the_others() {
    let (sessions, id) = one_session(100);
    let mut session = begin(&sessions, &request(id, 1, &[(7, 1)])).unwrap();
    let mut reported = BTreeSet::new();
    for _ in 0..100 / SWEEP_PARTITIONS {
        let sent = respond(&mut session, 1, Some(7));
        assert!(sent.contains(&7) && sent.len() <= SWEEP_PARTITIONS + 1, "{sent:?}");
        reported.extend(sent);
    }
    assert_eq!(reported.len(), 100);
}

#[test]
fn new_isolation_level_or_lost_topic_makes_all_partitions_due() {
    let (sessions, id) = one_session(100);
    let mut session = begin(&sessions, &FetchRequest { isolation_level: 1, ..request(id, 1, &[]) }).unwrap();
    assert_eq!(respond(&mut session, 1, None).len(), 100);
    session.partitions.check_topics(MetadataIndex(1), |_, _| None);
    assert_eq!(respond(&mut session, 2, None).len(), 100);
}

#[test]
fn unknown_or_mismatched_session_is_rejected() {
    let (sessions, id) = one_session(1);
    let rejection = |id, epoch, by_id| {
        sessions
            .begin(&request(id, epoch, &[]), Caller { by_id, ..CALLER }, Client::default, NOW)
            .unwrap_err()
    };
    assert_eq!(rejection(id ^ 1, 1, false), ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
    assert_eq!(rejection(id, 2, false), ErrorCode::INVALID_FETCH_SESSION_EPOCH);
    assert_eq!(rejection(id, 1, true), ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
    // A session that one request has taken is unavailable to others, and is lost unless it is put back.
    let _taken = begin(&sessions, &request(id, 1, &[])).unwrap();
    assert_eq!(rejection(id, 1, false), ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
}

#[test]
fn only_its_owner_can_use_or_close_a_session() {
    let (sessions, id) = one_session(1);
    let send = |principal, epoch| {
        sessions.begin(&request(id, epoch, &[]), Caller { principal, ..CALLER }, Client::default, NOW)
    };
    assert_eq!(send("b", 1).unwrap_err(), ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
    for (principal, remaining) in [("b", 1), ("a", 0)] {
        assert!(send(principal, FINAL_EPOCH).unwrap().is_none());
        assert_eq!(sessions.table.lock().sessions.len(), remaining);
    }
}

#[test]
fn dead_sessions_make_room_in_a_full_budget() {
    let sessions = FetchSessions::new(Budget::new("sessions", 1 << 20));
    let rejected = (0..100).find(|connection| open(&sessions, 100, *connection, NOW) == NO_SESSION).unwrap();
    sessions.end_connection(0);
    assert!(open(&sessions, 100, rejected, NOW) > 0);
    assert_eq!(open(&sessions, 100, rejected, NOW), NO_SESSION);
    assert!(open(&sessions, 100, rejected, Monotonic(EVICTION_AGE)) > 0);
    sessions.end_connection(rejected);
    assert_eq!(sessions.budget.usage().bytes, 0);
}

#[test]
fn connection_keeps_only_its_latest_sessions() {
    let (sessions, first) = one_session(1);
    for _ in 0..CONNECTION_SESSIONS_MAX {
        assert!(open(&sessions, 1, CALLER.connection, Monotonic(Duration::from_secs(1))) > 0);
    }
    assert_eq!(sessions.table.lock().sessions.len(), CONNECTION_SESSIONS_MAX);
    assert!(begin(&sessions, &request(first, 1, &[])).is_err());
}

#[test]
fn errors_and_redirects_are_repeated_in_every_response() {
    let error = PartitionData { error_code: ErrorCode::OFFSET_OUT_OF_RANGE, ..empty(0, -1) };
    for data in [error, PartitionData { preferred_read_replica: 3, ..empty(0, -1) }] {
        let (sessions, id) = one_session(100);
        let mut session = begin(&sessions, &request(id, 1, &[(0, 5)])).unwrap();
        for _ in 0..3 {
            let first = session.partitions.take_due(std::iter::empty()).remove(0);
            assert_eq!((first.params.partition, first.params.fetch_offset), (0, 5));
            assert!(session.partitions.complete(first.token, &data, || true));
        }
    }
}
