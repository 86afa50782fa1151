//! Tests fetch sessions with the request sequences that clients send.

use super::*;
use bytes::Bytes;
use cairn_proto::kafka::fetch::ForgottenTopic;

const NOW: Monotonic = Monotonic(Duration::ZERO);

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

/// Completes a fetch with high watermark `end` and records for one partition. Returns the session id and the partitions
/// in the response.
fn respond(
    sessions: &FetchSessions,
    context: FetchContext,
    end: i64,
    records: Option<i32>,
) -> (i32, Vec<i32>) {
    let build = |entry: &Entry| {
        let partition = entry.params.partition;
        let mut data = empty(partition, end);
        if records == Some(partition) {
            data.records = Some(Bytes::from_static(b"records"));
        }
        data
    };
    let results = context.entries.iter().map(build).collect();
    let (id, sent) = sessions.finish(context, results, false, NOW);
    (id, sent.into_iter().map(|(_, data)| data.partition_index).collect())
}

#[test]
fn session_keeps_its_partitions_and_returns_only_changes() {
    let sessions = FetchSessions::default();
    let context =
        sessions.begin(&request(0, INITIAL_EPOCH, &[(0, 0), (1, 0), (2, 0)]), "a", false).expect("new");
    let (id, sent) = respond(&sessions, context, 5, None);
    assert!(id > 0);
    assert_eq!(sent, [0, 1, 2]);

    let context = sessions.begin(&request(id, 1, &[]), "a", false).expect("known");
    assert_eq!(respond(&sessions, context, 5, Some(0)), (id, vec![0]));
    // Partition 0 returned records, so it is now read last.
    let context = sessions.begin(&request(id, 2, &[(0, 7)]), "a", false).expect("known");
    let order: Vec<_> =
        context.entries.iter().map(|entry| (entry.params.partition, entry.params.fetch_offset)).collect();
    assert_eq!(order, [(1, 0), (2, 0), (0, 7)]);
    assert_eq!(respond(&sessions, context, 6, None), (id, vec![1, 2, 0]));

    let mut changed = request(id, 3, &[(9, 0)]);
    let forgotten = ForgottenTopic { topic: "t".into(), partitions: vec![1, 2], ..Default::default() };
    changed.forgotten_topics_data = vec![forgotten];
    let context = sessions.begin(&changed, "a", false).expect("known");
    assert_eq!(respond(&sessions, context, 6, None), (id, vec![9]));
}

#[test]
fn unknown_or_mismatched_session_is_rejected() {
    let sessions = FetchSessions::default();
    let rejection = |request: &FetchRequest, by_id| sessions.begin(request, "a", by_id).expect_err("refused");
    assert_eq!(rejection(&request(7, 1, &[]), false), ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
    let context = sessions.begin(&request(0, INITIAL_EPOCH, &[(0, 0)]), "a", false).expect("new");
    let (id, _) = respond(&sessions, context, 0, None);
    assert_eq!(rejection(&request(id, 2, &[]), false), ErrorCode::INVALID_FETCH_SESSION_EPOCH);
    assert_eq!(rejection(&request(id, 1, &[]), true), ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
    // A session that one request has taken is unavailable to others, and is lost unless it is put back.
    let _taken = sessions.begin(&request(id, 1, &[]), "a", false).expect("known");
    assert_eq!(rejection(&request(id, 1, &[]), false), ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
}

#[test]
fn sessionless_request_closes_the_named_session() {
    let sessions = FetchSessions::default();
    let context = sessions.begin(&request(0, INITIAL_EPOCH, &[(0, 0)]), "a", false).expect("new");
    let (id, _) = respond(&sessions, context, 0, None);
    let context = sessions.begin(&request(id, FINAL_EPOCH, &[(0, 0)]), "a", false).expect("outside");
    assert_eq!(respond(&sessions, context, 0, None), (NO_SESSION, vec![0]));
    assert!(sessions.sessions.lock().is_empty());
}

#[test]
fn no_session_is_created_beyond_the_limits() {
    let sessions = FetchSessions::default();
    for _ in 0..SESSIONS_MAX {
        let context = sessions.begin(&request(0, INITIAL_EPOCH, &[(0, 0)]), "a", false).expect("new");
        assert!(respond(&sessions, context, 0, None).0 > 0);
    }
    let context = sessions.begin(&request(0, INITIAL_EPOCH, &[(0, 0)]), "a", false).expect("new");
    assert_eq!(respond(&sessions, context, 0, None), (NO_SESSION, vec![0]));
    // A long-unused session is evicted.
    let context = sessions.begin(&request(0, INITIAL_EPOCH, &[(0, 0)]), "a", false).expect("new");
    let (id, _) = sessions.finish(context, vec![empty(0, 0)], false, Monotonic(EVICTION_AGE));
    assert!(id > 0);
    assert_eq!(sessions.sessions.lock().len(), SESSIONS_MAX);

    let sessions = FetchSessions::default();
    let many: Vec<_> = (0..).map(|index| (index, 0)).take(PARTITIONS_MAX + 1).collect();
    let context = sessions.begin(&request(0, INITIAL_EPOCH, &many), "a", false).expect("new");
    assert_eq!(respond(&sessions, context, 0, None).0, NO_SESSION);
}

#[test]
fn partition_error_is_repeated_in_every_response() {
    let sessions = FetchSessions::default();
    let context = sessions.begin(&request(0, INITIAL_EPOCH, &[(0, 0)]), "a", false).expect("new");
    let (id, _) = respond(&sessions, context, 0, None);
    for epoch in 1..4 {
        let context = sessions.begin(&request(id, epoch, &[]), "a", false).expect("known");
        let data = PartitionData { error_code: ErrorCode::OFFSET_OUT_OF_RANGE, ..empty(0, -1) };
        assert_eq!(sessions.finish(context, vec![data], false, NOW).1.len(), 1);
    }
}

#[test]
fn redirect_is_repeated_in_every_response() {
    let sessions = FetchSessions::default();
    let context = sessions.begin(&request(0, INITIAL_EPOCH, &[(0, 0)]), "a", false).expect("new");
    let redirect = || PartitionData { preferred_read_replica: 3, ..empty(0, -1) };
    let (id, _) = sessions.finish(context, vec![redirect()], false, NOW);
    for epoch in 1..4 {
        let context = sessions.begin(&request(id, epoch, &[]), "a", false).expect("known");
        assert_eq!(sessions.finish(context, vec![redirect()], false, NOW).1.len(), 1);
    }
}

#[test]
fn another_principal_can_neither_use_nor_close_a_session() {
    let sessions = FetchSessions::default();
    let context = sessions.begin(&request(0, INITIAL_EPOCH, &[(0, 0)]), "a", false).expect("new");
    let (id, _) = sessions.finish(context, vec![empty(0, 0)], false, NOW);
    assert_eq!(
        sessions.begin(&request(id, 1, &[]), "b", false).unwrap_err(),
        ErrorCode::FETCH_SESSION_ID_NOT_FOUND
    );
    sessions.begin(&request(id, FINAL_EPOCH, &[]), "b", false).expect("sessionless");
    assert_eq!(sessions.begin(&request(id, 1, &[]), "a", false).expect("known").entries.len(), 1);
}
