//! Columns from registered schemas.

use super::{Table, assert_misfit, beside_misfit, record, rows};
use crate::rows::{Appended, Format};
use bytes::Bytes;
use cairn_client::Header;
use cairn_record::schema_id::{Part, SchemaId};
use cairn_schema::Format as Language;
use serde_json::{Value, json};

pub(super) fn avro_record(name: &str, fields: &[(&str, Value)]) -> Value {
    let fields: Vec<_> = fields.iter().map(|(name, ty)| json!({"name": name, "type": ty})).collect();
    json!({"type": "record", "name": name, "fields": fields})
}

pub(super) fn avro(table: &mut Table, fields: &[(&str, Value)]) -> i32 {
    table.register(Language::Avro, &avro_record("Root", fields).to_string())
}

pub(super) fn array(items: Value) -> Value {
    json!({"type": "array", "items": items})
}

#[test]
fn avro_types_become_typed_columns() {
    let mut table = Table::new(Format::Registry, &[]);
    let logical =
        |ty: &str, name: &str| json!({"type": ty, "logicalType": name, "precision": 25, "scale": 2});
    let id = avro(
        &mut table,
        &[
            ("b", json!("bytes")),
            ("m", logical("bytes", "decimal")),
            ("d", logical("int", "date")),
            ("t", logical("int", "time-millis")),
            ("l", logical("long", "local-timestamp-nanos")),
            ("x", json!("double")),
            ("u", json!(["null", "int", "string"])),
            ("next", json!(["null", "Root"])),
            ("e", avro_record("Empty", &[])),
        ],
    );
    let value = json!({"b": "\u{ff}a", "m": "-1.25", "d": 3, "t": 4, "l": 5999, "x": "NaN", "u": {"int": 6}, "next": null, "e": {}});
    let expected = json!({"b": "ff61", "m": "-125", "d": 3, "t": "00:00:00.004000", "l": 5, "x": "NaN", "u": r#"{"int":6}"#, "e": "{}"});
    let encoded = table.encode(id, &value);
    assert_eq!(table.commit(&[encoded]), [expected]);
    let expected = "b: binary; m: decimal(25, 2); d: date; t: string; l: timestamp; x: double; u: string; next: string; e: string";
    assert_eq!(table.columns().join("; "), expected);
}

#[test]
fn protobuf_messages_of_one_schema_share_the_table() {
    let mut table = Table::new(Format::Registry, &[]);
    let id = table.register(
        Language::Protobuf,
        r#"syntax = "proto3"; import "google/protobuf/timestamp.proto";
        message A { uint64 u = 1; google.protobuf.Timestamp at = 2; map<int32, B> m = 3; bytes raw = 4; }
        message B { oneof o { sint64 x = 1; string y = 2; } repeated bool z = 3; }"#,
    );
    let value = json!({"u": "18446744073709551615", "at": "1970-01-01T00:00:01.000002999Z", "m": {"7": {"y": "s"}}, "raw": "/w=="});
    let first = table.encode(id, &value);
    let second = table.registry[0].encode(id, r#"{"x":"-3"}"#, Some("B")).unwrap();
    let expected = json!({"u": "18446744073709551615", "at": 1_000_002, "m": {"7": {"x": null, "y": "s", "z": []}}, "raw": "ff"});
    assert_eq!(
        table.commit(&[&first, &second, &first]),
        [expected.clone(), json!({"x": -3, "z": []}), expected]
    );
    assert_eq!(table.columns()[2], "m: map<struct<x: long, y: string, z: list<boolean>>>");
}

#[test]
fn new_versions_add_and_promote_columns_and_keep_every_id() {
    let mut table = Table::new(Format::Registry, &[]);
    let items = |fields: &[(&str, Value)]| array(avro_record("Item", fields));
    let old = avro(
        &mut table,
        &[("items", items(&[("n", json!("int")), ("gone", json!("string"))])), ("f", json!("float"))],
    );
    let new = avro(
        &mut table,
        &[("f", json!("double")), ("items", items(&[("new", json!("boolean")), ("n", json!("long"))]))],
    );
    let old = table.encode(old, &json!({"items": [{"n": 1, "gone": "a"}, {"n": 2, "gone": "b"}], "f": 0.5}));
    let new = table.encode(new, &json!({"f": 0.1, "items": [{"new": true, "n": 5_000_000_000_i64}]}));
    let rows = table.commit(&[&old, &new, &old]);
    assert_eq!(rows[0], json!({"items": [{"n": 1, "gone": "a"}, {"n": 2, "gone": "b"}], "f": 0.5}));
    assert_eq!(rows[1], json!({"items": [{"n": 5_000_000_000_i64, "gone": null, "new": true}], "f": 0.1}));
    assert_eq!(
        rows[2],
        json!({"items": [{"n": 1, "gone": "a", "new": null}, {"n": 2, "gone": "b", "new": null}], "f": 0.5})
    );
    assert_eq!(table.columns(), ["items: list<struct<n: long, gone: string, new: boolean>>", "f: double"]);
    let members = table.schema.field("items").unwrap().ty.children()[0].ty.children();
    assert_eq!(members.iter().map(|field| field.id).collect::<Vec<_>>(), [13, 14, 16]);
    assert_eq!(table.schema.field("f").unwrap().id, 15);
}

#[test]
fn odd_nested_value_and_field_without_a_column_cost_only_themselves() {
    let mut table = Table::new(Format::Registry, &[]);
    let long_name = "n".repeat(256);
    let item =
        avro_record("Item", &[("day", json!({"type": "int", "logicalType": "date"})), ("n", json!("int"))]);
    let id = avro(&mut table, &[("items", array(item)), (&long_name, json!("int"))]);
    let value =
        table.encode(id, &json!({"items": [{"day": i32::MAX, "n": 1}, {"day": 2, "n": 3}], long_name: 4}));
    let rows = table.commit(&[value]);
    let expected = json!({"items": [{"day": null, "n": 1}, {"day": 2, "n": 3}]});
    assert_eq!(beside_misfit(&rows[0], "field `items.day`"), expected);
    assert_misfit(&rows[0], "the first of 2 values");
}

#[test]
fn undecodable_values_keep_their_bytes() {
    let mut table = Table::new(Format::Registry, &[]);
    let id = avro(&mut table, &[("m", json!({"type": "map", "values": "int"}))]);
    let repeated_key = b"\0\0\0\0\0\x04\x02k\x02\x02k\x04\0".to_vec();
    let valid = table.encode(id, &json!({"m": {"k": 1}}));
    let values = [b"{}".to_vec(), b"\0\0\0\0\x09".to_vec(), b"\0\0\0\0\0\x02".to_vec(), repeated_key, valid];
    let rows = table.commit(&values);
    for (row, reason) in
        rows.iter().zip(["no schema id", "schema 9: not found", "cannot decode", "a key twice"])
    {
        assert_misfit(row, reason);
    }
    assert_eq!(rows[4], json!({"m": {"k": 1}}));
}

#[test]
fn unknown_schema_is_requested_before_the_record_becomes_a_row() {
    let mut table = Table::new(Format::Registry, &[]);
    table.register(Language::Avro, r#""long""#);
    let mut record = record(0, &[14]);
    let header =
        Header { key: Bytes::from_static(b"__value_schema_id"), value: Some(Bytes::from_static(&[0; 5])) };
    record.headers = [header].into_iter().collect();
    let mut writer = table.writer();
    assert_eq!(writer.append(&record), Ok(Appended::NeedsSchema(Part::Value, SchemaId::Number(0))));
    assert_eq!(writer.rows(), 0);
    assert_eq!(rows(&table.commit_records(&[record]))[0]["value"], json!(7));
}

#[test]
fn small_record_with_large_json_needs_memory_but_an_invalid_one_does_not() {
    let mut table = Table::new(Format::Registry, &[]);
    let id = avro(&mut table, &[("b", json!("bytes"))]);
    // Each of these bytes is six characters.
    let expanding = record(0, &table.encode(id, &json!({"b": "\0".repeat(50_000)})));
    let mut writer = table.writer();
    writer.insert_schema(Part::Value, SchemaId::Number(id), Ok(table.registry[0].clone()));
    assert!(matches!(writer.append(&expanding), Ok(Appended::NeedsMemory(bytes)) if bytes >> 20 == 96));
    assert_eq!(writer.append_large(&expanding), Ok(Appended::Row));
    assert!(matches!(writer.append(&record(1, b"\0\0\0\0\0\x02")), Ok(Appended::Misfit(_))));
    assert_eq!(writer.rows(), 2);
}

#[test]
fn json_schema_states_the_types_of_its_properties() {
    let mut table = Table::new(Format::Registry, &[]);
    let properties = json!({
        "a": {"type": "number"},
        "b": {"oneOf": [{"type": "null"}, {"$ref": "#/definitions/id"}]},
        "c": {"type": ["integer", "string"]},
        "d": {"enum": [1, 2]},
    });
    let schema = json!({"allOf": [{"properties": properties}], "definitions": {"id": {"type": "integer"}}});
    let id = table.register(Language::Json, &schema.to_string());
    let encoded = table.encode(id, &json!({"a": 1, "b": 1, "c": 1, "d": 1, "e": [1]}));
    assert_eq!(table.commit(&[encoded]), [json!({"a": 1.0, "b": 1, "c": "1", "d": 1, "e": "[1]"})]);
    let id = table.register(Language::Json, r#"{"properties":{"b":{"type":"number"}}}"#);
    let encoded = table.encode(id, &json!({"b": 1.5}));
    assert_eq!(table.commit(&[encoded]), [json!({"b__double": 1.5})]);
}

#[test]
fn deep_levels_are_json_text() {
    let mut table = Table::new(Format::Registry, &[]);
    let id = avro(&mut table, &[("a", (0..18).fold(json!("int"), |items, _| array(items)))]);
    let nest = |levels: usize, inner: Value| (0..levels).fold(inner, |item, _| json!([item]));
    let encoded = table.encode(id, &json!({"a": nest(18, json!(1))}));
    assert_eq!(table.commit(&[encoded]), [json!({"a": nest(16, json!("[[1]]"))})]);
}

#[test]
fn schema_that_expands_exponentially_gets_fewer_levels() {
    let mut table = Table::new(Format::Registry, &[]);
    let messages = (0..30).map(|level| format!("message M{level} {{ M{0} a = 1; M{0} b = 2; }}", level + 1));
    let text = format!("syntax = 'proto3'; {} message M30 {{ int32 n = 1; }}", messages.collect::<String>());
    let id = table.register(Language::Protobuf, &text);
    let encoded = table.encode(id, &json!({"b": {}}));
    assert_eq!(table.commit(&[encoded]), [json!({"b": {"a": null, "b": null}})]);
    assert_eq!(table.schema.field("b").unwrap().ty.leaves(), 256);
}

#[test]
fn small_record_that_expands_to_too_many_values_does_not_fit() {
    let mut table = Table::new(Format::Registry, &[]);
    let names: Vec<_> = (0..200).map(|index| format!("f{index}")).collect();
    let fields: Vec<_> = names.iter().map(|name| (name.as_str(), json!("int"))).collect();
    let id = avro(&mut table, &[("a", array(json!(["null", avro_record("Wide", &fields)])))]);
    let nulls = |count: usize| json!({"a": Value::Array(vec![Value::Null; count])});
    let values = [table.encode(id, &nulls(3000)), table.encode(id, &nulls(2))];
    let rows = table.commit(&values);
    assert_misfit(&rows[0], "more than 500000 values");
    assert_eq!(rows[1], nulls(2));
}

#[test]
fn plain_long_near_1970_fits_only_a_timestamp_with_a_declared_unit() {
    let mut table = Table::new(Format::Registry, &["a:timestamp(ms)", "b:timestamp"]);
    let id = avro(&mut table, &[("a", json!("long")), ("b", json!("long")), ("c", json!("int"))]);
    let value = table.encode(id, &json!({"a": 5000, "b": 5000, "c": 1}));
    for row in table.commit(&[&value, &value]) {
        assert_eq!(
            beside_misfit(&row, "field `b`: the number looks like seconds"),
            json!({"a": 5_000_000, "c": 1})
        );
    }
}
