//! Examples of the rules, and records that other registries write.

use super::*;
use crate::schemas::plan::REGISTRY_BYTES_MAX;
use cairn_replication::FetchError;

#[test]
fn equal_schemas_share_an_id_and_a_repeat_writes_nothing() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.register("s", "a1", None), Ok((1, 1)));
    assert_eq!(fixture.register("s", "b1", None), Err(40901));
    assert_eq!(fixture.register("s", "a2", Some(-1)), Ok((2, 2)));
    assert_eq!(fixture.register("t", "a2", None), Ok((1, 2)));
    fixture.write(|state| state.set_mode(None, Some(Mode::ReadOnly), false)).unwrap();
    assert_eq!(fixture.register("s", "A1", None), Ok((1, 1)));
    assert_eq!(fixture.register("s", "a3", None), Err(42205));
    assert_eq!(fixture.end, 4);
}

#[test]
fn permanently_deleted_id_accepts_only_its_own_schema() {
    let mut fixture = Fixture::new();
    fixture.register("s", "a1", None).unwrap();
    assert_eq!(fixture.write(|state| state.set_mode(None, Some(Mode::Import), false)), Err(42205));
    let errors = [true, false, false, true, true]
        .map(|permanent| fixture.write(|state| state.delete_subject("s", permanent)).err());
    assert_eq!(errors, [Some(40405), None, Some(40404), None, Some(40401)]);
    fixture.compact(fixture.end);
    assert_eq!(fixture.register("s", "a1", Some(1)), Err(42205));
    fixture.write(|state| state.set_mode(None, Some(Mode::Import), false)).unwrap();
    for id in [None, Some(1), Some(i32::MAX)] {
        assert_eq!(fixture.register("s", "a2", id), Err(42205));
    }
    assert_eq!(fixture.register("s", "b1", Some(90)), Ok((1, 90)));
    assert_eq!(fixture.register("s", "a1", Some(1)), Ok((2, 1)));
}

#[test]
fn ids_of_lost_records_are_not_allocated_again() {
    let mut fixture = Fixture::new();
    fixture.write(|state| state.set_mode(None, Some(Mode::Import), false)).unwrap();
    fixture.register("s", "a1", Some(40)).unwrap();
    for id in [41, 42] {
        fixture = Fixture { cluster: fixture.cluster, ..Fixture::new() };
        assert_eq!(fixture.register("s", "a2", None), Ok((1, id)));
    }
}

#[test]
fn adopted_version_keeps_unknown_fields_and_stays_deleted_after_compaction() {
    let mut fixture = Fixture::new();
    fixture.append_foreign("s", 5);
    assert_eq!(fixture.register("s", "a5", None), Ok((1, 5)));
    fixture.write(|state| state.delete_version("s", None, false)).unwrap();
    let Record { key, value } = fixture.log[&1].0.clone();
    assert_eq!(key, r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}"#);
    assert_eq!(
        serde_json::from_slice::<serde_json::Value>(&value.unwrap()).unwrap(),
        serde_json::json!({"subject": "s", "version": 1, "id": 5, "schema": "A5", "deleted": true, "owner": [7]})
    );
    fixture.write(|state| state.delete_version("s", Some(1), true)).unwrap();
    fixture.compact(fixture.end);
    assert_eq!(fixture.reload().counts().versions, 0);
    assert_eq!(fixture.register("s", "a5", None), Ok((1, 6)));
}

#[test]
fn external_topic_is_read_only_and_yields_only_committed_valid_records() {
    let mut fixture = Fixture::new();
    for (id, subject) in (1..).zip(["aborted", "kept", "cleared", ":.unterminated"]) {
        fixture.append_foreign(subject, id);
    }
    fixture.aborted =
        vec![AbortedTransaction { producer_id: 1, first_offset: Offset(0), marker_offset: Offset(1) }];
    fixture.append_json("not JSON", "");
    fixture.append_json(r#"{"keytype":"MODE"}"#, &r#"{"a":"#.repeat(100_000));
    fixture.append_json(r#"{"keytype":"DELETE_SUBJECT","subject":"cleared"}"#, r#"{"version":1}"#);
    fixture.append_json(r#"{"keytype":"CLEAR_SUBJECT","subject":null}"#, "{}");
    fixture.append_json(r#"{"keytype":"CONFIG"}"#, r#"{"compatibilityLevel":"FULL"}"#);
    fixture.reader.leadership.is_external = true;
    let state = fixture.reload();
    assert_eq!(
        (Vec::from_iter(state.subjects(true)), state.level(Some("kept"))),
        (vec!["kept"], Level::Full)
    );
    let losses = state.losses();
    for loss in ["malformed context", "`not JSON`", "ignores: \"owner\""] {
        assert!(losses.iter().any(|listed| listed.contains(loss)), "{loss}: {losses:?}");
    }
    assert_eq!(fixture.register("new", "a1", None), Err(42205));
    assert_eq!(fixture.write(|state| state.set_mode(None, Some(Mode::ReadWrite), true)), Err(42205));
}

#[test]
fn only_a_permanent_deletion_removes_settings_and_frees_a_version() {
    let mut fixture = Fixture::new();
    fixture.register("s", "a1", None).unwrap();
    let config = Config { level: Some(Level::Full), ..Config::default() };
    fixture.write(|state| state.set_config(Some("s"), Some(config))).unwrap();
    fixture.write(|state| state.set_mode(Some("s"), Some(Mode::Import), true)).unwrap();
    fixture.write(|state| state.delete_subject("s", false)).unwrap();
    let state = fixture.read();
    assert_eq!((state.level(Some("s")), state.mode(Some("s"))), (Level::Full, Mode::Import));
    let import = NewVersion { id: Some(77), version: Some(1), ..new_version("s", "a1", None) };
    assert!(register(&state, &import).unwrap_err().to_string().contains("delete it permanently"));
    fixture.write(|state| state.delete_version("s", Some(1), true)).unwrap();
    assert_eq!(fixture.write(|state| register(state, &import)), Ok(vec![(1, 77)]));
    for permanent in [false, true] {
        fixture.write(|state| state.delete_subject("s", permanent)).unwrap();
    }
    assert!(fixture.read().configured_scopes().is_empty());
}

#[test]
fn corrupt_range_fails_the_load() {
    let corrupt =
        |_: &ReadRequest| Err(FetchError::Repairing { from: Offset(0), to: Offset(1), is_from_store: false });
    assert_eq!(Fixture::new().reader.catch_up(&corrupt).err().map(|error| error.code()), Some(50001));
}

#[test]
fn invalid_subjects_and_a_full_registry_reject_additions_but_not_deletions() {
    let mut fixture = Fixture::new();
    for subject in ["", "a\n", ":.context:", ":.__GLOBAL:s", &"s".repeat(256)] {
        assert_eq!(fixture.register(subject, "a1", None), Err(42208));
    }
    fixture.register("s", "a1", None).unwrap();
    let full = Snapshot { bytes: REGISTRY_BYTES_MAX, ..fixture.read() };
    assert!(register(&full, &new_version("s", "a2", None)).is_err());
    assert!(full.set_mode(Some("t"), Some(Mode::Import), false).is_err());
    assert!(full.delete_subject("s", false).is_ok());
}
