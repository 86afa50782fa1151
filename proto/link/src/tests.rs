//! Tests of the stored format and of the status.

use crate::{
    Activity, Change, Cutover, Entry, Heartbeat, LINK_SCOPE, LinkHealth, Loss, LossCause, Phase, Problem,
    State, TopicStatus, Unreadable, Verified,
};

/// Records of format 1. Later versions must read them.
const RECORDS: [(&str, &str); 7] = [
    ("/link", r#"{"link": {"source_kind": "kafka", "source_cluster": "c", "groups": null, "settings": {}}}"#),
    (
        "/heartbeat",
        r#"{"heartbeat": {"time_ms": 0, "interval_ms": 5000, "has_exited": false, "problems": [], "omitted_problems": 0}}"#,
    ),
    (
        "/topic/t",
        r#"{"topic": {"topic": "t", "source_id": "s", "copy_id": "id", "settings": {}, "linked_ms": 1, "first_offsets": []}}"#,
    ),
    ("id/progress", r#"{"progress": {"partitions": [{"position": 4, "source_end": 9}], "caught_up_ms": 0}}"#),
    ("id/verified/0", r#"{"verified": {"partition": 0, "offset": 3, "tombstones_ms": 0, "mismatch": null}}"#),
    ("id/heartbeat", r#"{"command_heartbeat": 5}"#),
    ("id/epoch/0/10", r#"{"epoch": {"partition": 0, "epoch": 10, "start": 2, "later_field": 1}}"#),
];

fn state() -> State {
    let mut state = State::default();
    for (key, entry) in RECORDS {
        let value = format!(r#"{{"format": 1, "entry": {entry}}}"#);
        state.apply_record(key.as_bytes(), Some(value.as_bytes())).unwrap();
    }
    state
}

fn with_problem(mut state: State, activity: Activity, name: &str) -> State {
    let problems = vec![Problem { activity, name: name.into(), reason: "down".into(), since_ms: 0 }];
    let heartbeat = Heartbeat {
        time_ms: 0,
        interval_ms: 5000,
        has_exited: false,
        problems,
        omitted_problems: 0,
        acl_differences: Vec::new(),
        options: std::collections::BTreeSet::new(),
    };
    state.apply(Change::set(LINK_SCOPE, Entry::Heartbeat(heartbeat)));
    state
}

fn summary(state: &State, now_ms: u64) -> (LinkHealth, TopicStatus, Option<u64>) {
    let view = state.view("old", now_ms).unwrap();
    (view.state, view.topics[0].state, view.topics[0].lag)
}

#[test]
fn entries_are_written_under_their_documented_keys() {
    for (key, text) in RECORDS {
        let entry: Entry = serde_json::from_str(text).unwrap();
        let change = Change::set(key.split('/').next().unwrap(), entry);
        assert_eq!(change.key, key);
        let mut state = State::default();
        state.apply_record(key.as_bytes(), change.value().as_deref().map(str::as_bytes)).unwrap();
        assert!(state.has(&change));
        state.apply_record(key.as_bytes(), None).unwrap();
        assert_eq!(state, State::default());
    }
}

#[test]
fn foreign_and_newer_records_are_unreadable() {
    let apply = |value: &str| State::default().apply_record(b"k", Some(value.as_bytes()));
    assert_eq!(apply(r#"{"format": 2, "entry": {"other": {}}}"#), Err(Unreadable::Format(2)));
    assert_eq!(apply("text"), Err(Unreadable::Invalid));
}

#[test]
fn lag_is_unknown_once_the_link_or_its_source_stops() {
    assert_eq!(summary(&state(), 30_000), (LinkHealth::Running, TopicStatus::Copying, Some(5)));
    assert_eq!(summary(&state(), 30_001), (LinkHealth::Stale, TopicStatus::Stale, None));
    let source_down = with_problem(state(), Activity::Refresh, "");
    assert_eq!(summary(&source_down, 0), (LinkHealth::Failing, TopicStatus::Failing, None));
    let target_full = with_problem(state(), Activity::CopyTopic, "t");
    assert_eq!(summary(&target_full, 0), (LinkHealth::Failing, TopicStatus::Failing, Some(5)));
}

#[test]
fn promoted_link_finishes_and_shows_writes_to_its_source() {
    let mut state = state();
    let cutover = Cutover { phase: Phase::Promoted, ends: vec![9], ..Cutover::default() };
    state.apply(Change::set("id", Entry::Cutover(cutover)));
    assert_eq!(summary(&state, 99_000), (LinkHealth::Finished, TopicStatus::Promoted, None));
    let written = with_problem(state, Activity::SourceWritten, "t");
    assert_eq!(summary(&written, 0), (LinkHealth::Failing, TopicStatus::SourceWritten, None));
}

#[test]
fn expired_tombstones_void_the_verification_of_their_partition() {
    let mut state = state();
    let loss = |partition| {
        let cause = LossCause::TombstonesExpired;
        Entry::Loss(Loss {
            topic: "t".into(),
            partition,
            cause,
            from: 4,
            to: 9,
            time_ms: 7,
            acknowledged: false,
        })
    };
    state.apply(Change::set("id", loss(10)));
    assert_eq!(state.verified("id", 0).offset, 3);
    state.apply(Change::set("id", loss(0)));
    assert_eq!(
        state.verified("id", 0),
        Verified { partition: 0, offset: 0, tombstones_ms: 7, mismatch: None }
    );
}
