//! Metadata, rules and GUIDs.

use super::*;

const OWNER: &str = r#"{"properties":{"owner":"risk"}}"#;
const RULES: &str = r#"{"domainRules":[{"name":"hide","type":"ENCRYPT"}]}"#;

fn with(text: &str, metadata: Option<&str>, rules: Option<&str>) -> NewVersion {
    let mut new = new_version("s", text, None);
    new.schema.contract = Contract::parse(metadata, rules).unwrap();
    new
}

impl Fixture {
    /// Returns the number and the contract of the version that a registration yields.
    fn add(&mut self, new: &NewVersion) -> (i32, Contract) {
        let number = self.write(|state| register(state, new)).unwrap()[0].0;
        (number, self.reload().version("s", Some(number), false).unwrap().schema.contract.clone())
    }

    fn extend_config(&mut self, json: &str) {
        let config = Config { extended: Extended::parse(json).unwrap(), ..Config::default() };
        self.write(|state| state.set_config(Some("s"), Some(config))).unwrap();
    }

    /// Appends a version of `s` without a GUID. `fields` ends with a comma.
    fn append_old(&mut self, version: i32, fields: &str) {
        self.append_json(
            &format!(r#"{{"keytype":"SCHEMA","subject":"s","version":{version},"magic":1}}"#),
            &format!(r#"{{{fields}"id":{version},"schema":"a{version}"}}"#),
        );
    }
}

#[test]
fn guid_hashes_the_text_the_references_and_the_contract() {
    assert_eq!(with("a1", None, None).schema.guid().to_string(), "8a8bb7cd-343a-a2ad-99b7-d762030857a2");
    // Confluent's registry derives this one.
    let text =
        r#"{"type":"record","name":"myrecord","fields":[{"type":"string","default":null,"name":"f"}]}"#;
    let contract =
        Contract::stored(Some(serde_json::json!({})), Some(serde_json::json!({"domainRules": [{}]})));
    let known = Schema { contract, ..with(text, None, None).schema };
    assert_eq!(known.guid().to_string(), "16f1eca5-ebf9-22b3-da80-212f8fa7342e");
    let metadata = r#"{"sensitive":["owner"],"properties":{"owner":"risk"},"tags":{"p":["PII"]}}"#;
    let rules = r#"{"domainRules":[{"name":"hide","type":"ENCRYPT","tags":["PII"],"params":{"k":"v"},"onFailure":"ERROR",
        "doc":null,"disabled":true}]}"#;
    let contract = Contract::parse(Some(metadata), Some(rules)).unwrap();
    let schema = Schema { contract, ..new_version("t", "a1", Some(("s", 2))).schema };
    assert_eq!(schema.guid().to_string(), "4cb94590-e1cf-b23d-b52a-c557a218d21a");
}

#[test]
fn invalid_rules_and_metadata_are_rejected() {
    for (metadata, rules, code) in [
        (Some("7"), None, 42201),
        (None, Some(r#"{"domainRules":[{"name":"a"}]}"#), 42210),
        (None, Some(r#"{"migrationRules":[{"name":"a","type":"T"}]}"#), 42210),
        (None, Some(r#"{"domainRules":[{"name":"a","type":"T"},{"name":"a","type":"T"}]}"#), 42210),
    ] {
        assert_eq!(Contract::parse(metadata, rules).unwrap_err().code(), code, "{metadata:?} {rules:?}");
    }
}

#[test]
fn new_version_inherits_each_absent_part_and_a_repeat_adds_nothing() {
    let mut fixture = Fixture::new();
    let (_, first) = fixture.add(&with("a1", Some(OWNER), Some(RULES)));
    assert!(first.encrypts() && first.metadata() == Some(OWNER));
    assert_eq!(fixture.add(&with("a1", None, None)), (1, first.clone()));
    assert_eq!(fixture.add(&with("a2", None, None)), (2, first));
    let (number, cleared) = fixture.add(&with("a2", None, Some("{}")));
    assert_eq!((number, cleared.metadata(), cleared.rule_set()), (3, Some(OWNER), None));
    assert_eq!(fixture.register("t", "a2", None), Ok((1, 4)), "the contract is part of the identity");
    let state = fixture.read();
    let properties = [("owner".to_owned(), "risk".to_owned())];
    assert_eq!(state.version_with_properties("s", &properties, false).unwrap().version, 3);
    assert_eq!(state.version_with_properties("t", &properties, false).unwrap_err().code(), 40403);
}

#[test]
fn settings_add_defaults_and_overrides() {
    let mut fixture = Fixture::new();
    fixture.add(&with("a1", None, None));
    fixture.extend_config(&format!(
        r#"{{"defaultMetadata":{{"properties":{{"owner":"nobody","tier":1}}}},"overrideRuleSet":{RULES}}}"#
    ));
    let new = with("a1", Some(OWNER), Some(r#"{"domainRules":[{"name":"hide","type":"CEL"}]}"#));
    let (number, contract) = fixture.add(&new);
    assert_eq!((number, contract.metadata()), (2, Some(r#"{"properties":{"owner":"risk","tier":"1"}}"#)));
    assert!(!contract.rule_set().unwrap().contains("CEL") && contract.encrypts());
    assert_eq!([fixture.add(&new).0, fixture.add(&with("a1", None, None)).0], [2, 2]);
}

#[test]
fn version_property_follows_the_version() {
    let numbered = |number: i32| {
        with("a1", Some(&format!(r#"{{"properties":{{"confluent:version":"{number}"}}}}"#)), None)
    };
    let mut fixture = Fixture::new();
    let numbers = [numbered(1), numbered(2), numbered(1), numbered(9), with("a1", None, None)];
    assert_eq!(numbers.map(|new| fixture.add(&new).0), [1, 2, 1, 2, 2]);
    assert_eq!(fixture.add(&with("a2", None, None)).1.property("confluent:version").unwrap(), "3");
}

#[test]
fn compatibility_group_limits_the_check() {
    let mut fixture = Fixture::new();
    fixture.add(&with("a1", None, None));
    fixture.extend_config(r#"{"compatibilityGroup":"owner"}"#);
    assert_eq!(fixture.register("s", "b1", None), Err(40901));
    assert_eq!(fixture.add(&with("b1", Some(OWNER), None)).0, 2);
    assert_eq!(fixture.register("s", "a2", None), Err(40901));
}

#[test]
fn adopted_rules_are_served_and_later_versions_without_them_are_reported() {
    let mut fixture = Fixture::new();
    fixture.append_old(1, &format!(r#""ruleSet":{RULES},"md5":"AAAAAAAAAAAAAAAAAAAAAQ==","#));
    fixture.append_old(2, "");
    fixture.append_old(3, r#""ruleSet":{},"#);
    fixture.append_old(4, "");
    fixture.write(|state| state.delete_version("s", Some(1), false)).unwrap();
    let state = fixture.reload();
    let adopted =
        state.version_with_guid("00000000-0000-0000-0000-000000000001".parse().unwrap(), "").unwrap();
    assert!(adopted.deleted && adopted.schema.contract.encrypts());
    let losses = state.losses();
    assert_eq!(losses.len(), 2, "{losses:?}");
    assert!(
        losses[0].starts_with("version 2 of subject \"s\" has no rules")
            && losses[1].contains("no key registry")
    );
}

#[test]
fn dropped_metadata_is_ignored_in_a_lookup_and_an_import_restores_it() {
    let mut fixture = Fixture::new();
    fixture.append_old(1, "");
    let state = fixture.read();
    let old_guid = state.version("s", None, false).unwrap().guid();
    let new = with("a1", Some(OWNER), None);
    let is_found = |is_registration| {
        state.find("s", &new.schema, Search { is_registration, ..Search::default() }, |_| false).is_ok()
    };
    assert_eq!([false, true].map(is_found), [true, false]);

    let guid = cairn_record::schema_id::Guid([7; 16]);
    let import = NewVersion { id: Some(1), version: Some(1), guid: Some(guid), is_verbatim: true, ..new };
    assert_eq!(fixture.add(&import).1.metadata(), Some(OWNER));
    let state = fixture.read();
    for known in [old_guid, guid, import.schema.guid()] {
        assert_eq!(state.version_with_guid(known, "").unwrap().guid(), guid);
    }
    assert!(!register(&state, &import).unwrap().is_change());
    let other = NewVersion { schema: with("a1", None, Some(RULES)).schema, ..import };
    assert_eq!(register(&state, &other).unwrap_err().code(), 42205);
}

#[test]
fn new_version_inherits_the_rules_that_the_latest_one_lost() {
    let mut fixture = Fixture::new();
    fixture.append_old(1, &format!(r#""ruleSet":{RULES},"#));
    fixture.append_old(2, "");
    let (number, contract) = fixture.add(&with("a3", None, None));
    assert_eq!((number, contract.encrypts()), (3, true));
    assert_eq!(fixture.add(&with("a2", None, None)).0, 2);
}

#[test]
fn adopted_version_is_found_without_its_metadata() {
    let mut fixture = Fixture::new();
    fixture.append_old(1, &format!(r#""metadata":{OWNER},"#));
    fixture.append_old(2, r#""metadata":{"properties":{"owner":"sales"}},"#);
    assert_eq!(fixture.add(&with("a1", None, None)).0, 1);
}
