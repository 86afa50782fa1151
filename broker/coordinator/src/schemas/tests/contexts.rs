//! Contexts and aliases.

use super::*;

fn configure(fixture: &mut Fixture, scope: Option<&str>, config: Config) -> Result<(), u32> {
    fixture.write(|state| state.set_config(scope, Some(config))).map(drop)
}

fn alias(target: &str) -> Config {
    Config { extended: Extended { alias: Some(target.into()), ..Extended::default() }, ..Config::default() }
}

#[test]
fn hint_selects_the_context_of_an_id() {
    let mut fixture = Fixture::new();
    for (subject, id) in [("orders", 1), (":.a:refunds", 1), (":.b:other", 1), (":.b:more", 2)] {
        fixture.append_foreign(subject, id);
    }
    fixture.append_json(r#"{"keytype":"CONTEXT","tenant":"default","context":".a","magic":0}"#, "{}");
    configure(&mut fixture, Some("pinned"), alias(":.b:more")).unwrap();
    let state = fixture.read();
    let holder =
        |id: i32, hint: &str| state.version_with_id(id, hint).ok().map(|found| found.subject.to_string());
    for (id, hint, expected) in [
        (1, "", Some("orders")),
        (1, "unknown", Some("orders")),
        (1, "refunds", Some(":.a:refunds")),
        (1, ":.b:", Some(":.b:other")),
        (1, ":.b:refunds", Some(":.b:other")),
        (1, "pinned", Some(":.b:other")),
        (1, ":.c:refunds", None),
        (2, "", None),
        (2, ":*:", Some(":.b:more")),
    ] {
        assert_eq!(holder(id, hint).as_deref(), expected, "{id} with {hint:?}");
    }
    assert!(state.is_ambiguous(1) && state.unread.is_empty());
    let usable = |subject: &str| Vec::from_iter(state.usable_versions(subject).iter().map(|found| found.id));
    assert_eq!(["refunds", "pinned", ":.a:other"].map(usable), [vec![1], vec![2], Vec::new()]);
}

#[test]
fn equal_schema_gets_a_new_id_in_another_context_and_keeps_its_guid() {
    let mut fixture = Fixture::new();
    let ids = ["s", ":.a:s", ":.a:t"].map(|subject| fixture.register(subject, "a1", None).unwrap().1);
    assert_eq!(ids, [1, 2, 2]);
    let state = fixture.read();
    assert_eq!(state.versions_with_guid(state.version("s", None, false).unwrap().guid()).len(), 3);
    assert!(!state.is_ambiguous(1));
}

#[test]
fn context_inherits_only_from_the_global_context() {
    let mut fixture = Fixture::new();
    let level = |level| Config { level: Some(level), ..Config::default() };
    configure(&mut fixture, None, level(Level::Full)).unwrap();
    configure(&mut fixture, Some(":.a:"), level(Level::None)).unwrap();
    let levels = |state: Snapshot| ["s", ":.a:s", ":.b:s"].map(|subject| state.level(Some(subject)));
    assert_eq!(levels(fixture.read()), [Level::Full, Level::None, Level::Backward]);
    configure(&mut fixture, Some(":.__GLOBAL:"), level(Level::Forward)).unwrap();
    assert_eq!(levels(fixture.read()), [Level::Full, Level::None, Level::Forward]);

    fixture.register("s", "a1", None).unwrap();
    fixture.write(|state| state.set_mode(Some(":.a:"), Some(Mode::Import), false)).unwrap();
    assert_eq!(fixture.register(":.a:s", "b1", Some(1)), Ok((1, 1)));
    assert_eq!(fixture.register("t", "b1", Some(9)), Err(42205));
}

#[test]
fn alias_is_relative_to_its_context_and_can_be_removed() {
    let mut fixture = Fixture::new();
    assert_eq!(configure(&mut fixture, Some(":.a:"), alias("t")), Err(42205));
    configure(&mut fixture, Some(":.a:s"), alias("t")).unwrap();
    assert_eq!(fixture.reload().resolve_alias(":.a:s"), ":.a:t");
    configure(&mut fixture, Some(":.a:s"), alias("")).unwrap();
    assert_eq!(fixture.reload().resolve_alias(":.a:s"), ":.a:s");
}

#[test]
fn validation_ignores_other_contexts_if_the_subject_has_a_version() {
    let mut fixture = Fixture::new();
    fixture.register("s", "a1", None).unwrap();
    fixture.register(":.a:s", "b1", None).unwrap();
    let state = fixture.read();
    assert_eq!(Vec::from_iter(state.usable_versions("s").iter().map(|found| found.id)), [1]);
}
