//! Fields that change their type or name, and columns that another engine drops or renames.

use super::{
    Table, record,
    registry::{array, avro, avro_record},
    rows,
};
use crate::{
    rows::Format,
    schema::{Field, Primitive, Type},
};
use cairn_schema::Format as Language;
use serde_json::{Value, json};

impl Table {
    fn commit_one(&mut self, id: i32, value: &Value) -> Value {
        self.commit(&[self.encode(id, value)]).remove(0)
    }

    /// Changes the columns as another engine does.
    fn alter(&mut self, change: impl FnOnce(&mut Vec<Field>)) {
        let earlier = self.schema.clone();
        change(&mut self.schema.fields);
        self.schema.trace([earlier]);
    }
}

#[test]
fn every_compatible_change_of_an_avro_type_keeps_the_value_in_a_column() {
    let inner = |ty: &str| avro_record("Inner", &[("n", json!(ty))]);
    let other = avro_record("Other", &[("o", json!("int"))]);
    // The old type and a value, the new type and a value, and the new row.
    let changes = json!([
        ["int", 1, "float", 0.5, {"v__float": 0.5}],
        ["long", 1, "double", 0.5, {"v__double": 0.5}],
        ["long", 1, "double", 2.0, {"v": 2, "v__double": 2.0}],
        ["double", 0.5, "long", i64::MAX, {"v__long": i64::MAX}],
        ["string", "a", "bytes", "\u{ff}", {"v__binary": "ff"}],
        ["bytes", "a", "string", "b", {"v": "62"}],
        ["int", 1, ["null", "long"], 2, {"v": 2}],
        ["int", 1, ["string", "int"], {"int": 2}, {"v": 2, "v__json": r#"{"int":2}"#}],
        ["int", 1, ["string", "int"], {"string": "a"}, {"v__json": r#"{"string":"a"}"#}],
        ["string", "a", ["int", "string"], {"string": "b"}, {"v": "b", "v__json": r#"{"string":"b"}"#}],
        [["int", "string"], {"int": 1}, ["int", "string", "float"], {"string": "b"}, {"v": r#"{"string":"b"}"#}],
        [array(json!("int")), [1], array(json!("double")), [0.5], {"v": [null], "v__list_double": [0.5]}],
        [inner("int"), {"n": 1}, inner("double"), {"n": 0.5}, {"v": {"n": null, "n__double": 0.5}}],
        [inner("int"), {"n": 1}, [other, inner("int")], {"Inner": {"n": 2}}, {"v": {"n": 2}, "v__json": r#"{"Inner":{"n":2}}"#}],
    ]);
    for change in changes.as_array().unwrap() {
        let mut table = Table::new(Format::Registry, &[]);
        let old = avro(&mut table, &[("v", change[0].clone())]);
        let new = avro(&mut table, &[("v", change[2].clone())]);
        for _ in 0..2 {
            assert_eq!(table.commit_one(old, &json!({"v": change[1]})).get("_error"), None, "{change}");
            assert_eq!(table.commit_one(new, &json!({"v": change[3]})), change[4], "{change}");
        }
    }
}

#[test]
fn alias_joins_two_names_in_either_order_until_a_schema_has_both() {
    for first in ["old", "new"] {
        let mut table = Table::new(Format::Registry, &[]);
        let mut renamed = avro_record("Root", &[("new", json!("int"))]);
        renamed["fields"][0]["aliases"] = json!(["old"]);
        let mut versions = [
            (table.register(Language::Avro, &renamed.to_string()), "new"),
            (avro(&mut table, &[("old", json!("int"))]), "old"),
            (avro(&mut table, &[("new", json!("int"))]), "new"),
        ];
        versions.swap(0, usize::from(first == "old"));
        for (id, name) in versions {
            assert_eq!(table.commit_one(id, &json!({name: 1})), json!({first: 1}));
        }
        let both = avro(&mut table, &[("new", json!("int")), ("old", json!("int"))]);
        let value = json!({"new": 1, "old": 2});
        assert_eq!(table.commit_one(both, &value), value);
    }
}

#[test]
fn declared_type_that_is_no_promotion_gets_a_companion_that_can_replace_the_column() {
    let mut table = Table::new(Format::Json, &["a:long"]);
    table.commit(&["{}"]);
    table.options.columns = vec!["a:double".parse().unwrap()];
    let rows = table.commit(&[r#"{"a":1}"#, r#"{"a":1.5}"#]);
    assert_eq!(rows, [json!({"a": 1, "a__double": 1.0}), json!({"a__double": 1.5})]);
    table.alter(|fields| fields.retain(|field| field.name != "a"));
    assert_eq!(table.commit(&[r#"{"a":1}"#]), [json!({"a__double": 1.0})]);
    table.alter(|fields| fields[7].name = "a".into());
    assert_eq!(table.commit(&[r#"{"a":1}"#]), [json!({"a": 1.0})]);
}

#[test]
fn dropped_column_returns_only_if_an_engine_adds_it_and_a_renamed_one_continues() {
    let mut table = Table::new(Format::Json, &["declared:string"]);
    let value = r#"{"declared":"1","e.mail":"2","id":"3","ID":"4","name":"5"}"#;
    table.commit(&[value]);
    table.alter(|fields| {
        fields.drain(7..10);
        fields[8].name = "title".into();
    });
    assert_eq!(table.commit(&[value]), [json!({"ID_": "4", "title": "5"})]);
    table.alter(|fields| {
        fields.drain(3..5);
        fields.push(Field::optional(50, "id", Primitive::String));
    });
    let mut keyed = record(0, value.as_bytes());
    keyed.key = Some("key".into());
    let expected = json!([{"_topic_partition": 0, "_offset": 0, "id": "3", "ID_": "4", "title": "5"}]);
    assert_eq!(json!(rows(&table.commit_records(&[keyed]))), expected);
}

#[test]
fn dropped_member_of_a_struct_does_not_return_and_a_time_column_continues() {
    let mut table = Table::new(Format::Registry, &[]);
    let inner = avro_record("Inner", &[("t", json!("int")), ("kept", json!("int"))]);
    let id = avro(&mut table, &[("s", inner), ("t", json!({"type": "int", "logicalType": "time-millis"}))]);
    let value = json!({"s": {"t": 1, "kept": 2}, "t": 3});
    table.commit_one(id, &value);
    table.alter(|fields| {
        fields[7].ty = Type::Struct(fields[7].ty.children()[1..].to_vec());
        fields[8].ty = Primitive::Time.into();
    });
    assert_eq!(table.commit_one(id, &value), json!({"s": {"kept": 2}, "t": 3000}));
}

#[test]
fn dropped_column_does_not_return_under_the_new_name_of_its_field() {
    let mut table = Table::new(Format::Registry, &["old:int"]);
    table.commit_records(&[]);
    table.alter(|fields| fields.truncate(7));
    let mut renamed = avro_record("Root", &[("new", json!("int"))]);
    for aliases in [json!(["old"]), json!([])] {
        renamed["fields"][0]["aliases"] = aliases;
        let id = table.register(Language::Avro, &renamed.to_string());
        assert_eq!(table.commit_one(id, &json!({"new": 1})), json!({}));
    }
}
