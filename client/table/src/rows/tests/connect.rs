//! Tests of keys, and of the envelope and the types of Connect and Debezium.

use super::*;
use crate::{
    rows::{Source, current_view},
    schema::{Field, Primitive},
};
use bytes::Bytes;

fn envelope(fields: &Value, payload: &str) -> String {
    format!(r#"{{"schema":{{"type":"struct","fields":{fields}}},"payload":{payload}}}"#)
}

fn named(field: &str, ty: &str, name: &str) -> Value {
    json!({"field": field, "type": ty, "name": name})
}

fn money(field: &str, scale: &str) -> Value {
    json!({"field": field, "type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": scale}})
}

fn keyed(key: &[u8], value: Option<&[u8]>) -> ConsumedRecord {
    let mut record = record(0, b"");
    record.key = Some(Bytes::copy_from_slice(key));
    record.value = value.map(Bytes::copy_from_slice);
    record
}

/// Returns one column of the records' rows.
fn column(table: &mut Table, records: &[ConsumedRecord], name: &str) -> Value {
    rows(&table.commit_records(records))
        .iter()
        .map(|row| row.get(name).cloned().unwrap_or_default())
        .collect()
}

/// A table whose earlier rows have left these columns.
fn table_with(format: Format, columns: Vec<Field>) -> Table {
    let mut table = Table::new(format, &[]);
    table.commit_records(&[]);
    table.schema.fields.extend(columns);
    table
}

#[test]
fn envelope_fills_nested_columns_with_logical_types() {
    let row = json!([
        money("price", "2"),
        money("round", "-2"),
        {"field": "rate", "type": "struct", "name": "io.debezium.data.VariableScaleDecimal", "fields": []},
        named("born", "int32", "io.debezium.time.Date"),
        named("opens", "int64", "io.debezium.time.MicroTime"),
        named("seen", "int64", "io.debezium.time.NanoTimestamp"),
        named("sent", "int64", "org.apache.kafka.connect.data.Timestamp"),
        named("paid", "string", "io.debezium.time.ZonedTimestamp"),
        named("doc", "string", "io.debezium.data.Json"),
    ]);
    let fields = json!([{"field": "after", "type": "struct", "fields": row}]);
    let payload = r#"{"after":{"price":"/gw=","round":"BQ==","rate":{"scale":3,"value":"AfQ="},"born":-1,"opens":1500000,
        "seen":7000,"sent":7,"paid":"1970-01-01T01:00:01+01:00","doc":"{\"a\": 1}"}}"#;
    let mut table = Table::new(Format::Json, &[]);
    let after = json!({"price": "-500", "round": "500", "rate": "0.500", "born": -1, "opens": "00:00:01.500000", "seen": 7,
        "sent": 7000, "paid": 1_000_000, "doc": "{\"a\": 1}"});
    assert_eq!(table.commit(&[envelope(&fields, payload)]), [json!({"after": after})]);
    let types = table.columns().concat();
    for part in ["rate: string", "born: date", "seen: timestamp,", "sent: timestamptz", "paid: timestamptz"] {
        assert!(types.contains(part), "{types}");
    }
}

#[test]
fn payload_that_differs_from_its_schema_fills_what_fits() {
    let fields = json!([
        money("m", "2"),
        {"field": "l", "type": "array", "items": {"type": "int32"}},
        {"field": "s", "type": "struct", "fields": [{"field": "a", "type": "int32"}]},
    ]);
    let payloads = [
        r#"{"s": { }, "l": [ ], "m": 1.5}"#,
        r#"{"m":"***","l":[1]}"#,
        r#"{"s":7,"l":[2]}"#,
        r#"{"x":1,"l":[3]}"#,
    ];
    let rows = Table::new(Format::Json, &[]).commit(&payloads.map(|payload| envelope(&fields, payload)));
    assert_eq!(rows[0], json!({"m": "150", "l": [], "s": {"a": null}}));
    assert_eq!(beside_misfit(&rows[1], "not a valid decimal"), json!({"l": [1]}));
    assert_eq!(beside_misfit(&rows[2], "not a JSON object"), json!({"l": [2]}));
    assert_eq!(beside_misfit(&rows[3], "`x`: the schema has no such field"), json!({"l": [3]}));
}

#[test]
fn payload_column_keeps_the_meaning_that_it_first_had() {
    let value = [envelope(&json!([{"field": "payload", "type": "string"}]), r#"{"payload":"x"}"#)];
    let mut earlier = table_with(Format::Json, vec![Field::optional(50, "payload", Primitive::String)]);
    assert_eq!(earlier.commit(&value)[0]["payload"], json!(r#"{"payload":"x"}"#));
    let mut outbox = Table::new(Format::Json, &[]);
    for _ in 0..2 {
        assert_eq!(outbox.commit(&value), [json!({"payload": "x"})]);
    }
    let other = Table::new(Format::Json, &[]).commit(&[r#"{"schema":"v1","payload":"x"}"#]);
    assert_eq!(other, [json!({"schema": "v1", "payload": "x"})]);
}

#[test]
fn debezium_avro_has_logical_types_and_earlier_columns_keep_their_numbers() {
    let schema = r#"{"type":"record","name":"R","fields":[
        {"name":"seen","type":{"type":"long","connect.name":"io.debezium.time.MicroTimestamp"}},
        {"name":"paid","type":["null",{"type":"string","connect.name":"io.debezium.time.ZonedTimestamp"}]},
        {"name":"rate","type":{"type":"record","name":"VariableScaleDecimal","namespace":"io.debezium.data",
          "fields":[{"name":"scale","type":"int"},{"name":"value","type":"bytes"}]}}]}"#;
    let value = json!({"seen": 5, "paid": "1970-01-01T00:00:01Z", "rate": {"scale": 1, "value": "\u{ff}"}});
    let commit = |mut table: Table| {
        let id = table.register(Language::Avro, schema);
        let encoded = table.encode(id, &value);
        table.commit(&[encoded]).remove(0)
    };
    assert_eq!(
        commit(Table::new(Format::Registry, &[])),
        json!({"seen": 5, "paid": 1_000_000, "rate": "-0.1"})
    );
    let rate =
        vec![Field::optional(53, "scale", Primitive::Int), Field::optional(54, "value", Primitive::Binary)];
    let columns = vec![
        Field::optional(50, "seen", Primitive::Long),
        Field::optional(51, "paid", Primitive::String),
        Field::optional(52, "rate", Type::Struct(rate)),
    ];
    let expected = json!({"seen": 5, "seen__timestamp": 5, "paid": "1970-01-01T00:00:01Z", "rate": {"scale": 1, "value": "ff"}});
    assert_eq!(commit(table_with(Format::Registry, columns)), expected);
}

#[test]
fn text_field_that_becomes_a_date_gets_a_companion() {
    let mut table = Table::new(Format::Json, &[]);
    table.commit(&[envelope(&json!([{"field": "born", "type": "string"}]), r#"{"born":"1970-01-02"}"#)]);
    let fields = json!([named("born", "int32", "io.debezium.time.Date")]);
    assert_eq!(table.commit(&[envelope(&fields, r#"{"born":1}"#)])[0]["born__date"], json!(1));
}

#[test]
fn declarations_restore_the_types_of_a_payload_without_its_schema() {
    let declared = ["at:timestamp(us)", "m:decimal(9,2)(base64)", "v:decimal(9,2)(base64)"];
    let rows = Table::new(Format::Json, &declared)
        .commit(&[r#"{"at":5,"m":"1234","v":{"scale":1,"value":"Bw=="}}"#]);
    assert_eq!(rows, [json!({"at": 5, "m": "-2658824", "v": "70"})]);
}

#[test]
fn equal_keys_have_equal_json_whatever_their_form() {
    let mut table = Table::new(Format::Registry, &[]);
    let avro =
        r#"{"type":"record","name":"K","fields":[{"name":"b","type":"string"},{"name":"a","type":"int"}]}"#;
    let protobuf = r#"syntax="proto3"; message K { int64 a=1; string b=2; }"#;
    let ids = [table.register(Language::Avro, avro), table.register(Language::Protobuf, protobuf)];
    let mut keys = ids.map(|id| table.encode(id, &json!({"a": 5, "b": "\" x"}))).to_vec();
    keys.push(br#" { "b": "\" x", "a": 5 }"#.to_vec());
    keys.push(envelope(&json!([money("a", "0")]), r#"{"a":"BQ==","b":"\" x"}"#).into_bytes());
    let records: Vec<_> = keys.iter().map(|key| keyed(key, None)).collect();
    assert_eq!(column(&mut table, &records, "_key_json"), json!(vec![r#"{"a":5,"b":"\" x"}"#; 4]));

    let others = [keyed(b"7", None), keyed(b"{", None), keyed(&[0, 0, 0, 0, 9, 0, 0, 1], None)];
    assert_eq!(column(&mut table, &others, "_key_json"), json!([null, null, null]));
    assert_eq!(column(&mut table, &others, "_error"), json!([null, null, null]));
}

#[test]
fn decoded_key_shares_no_column_with_a_field_and_is_dropped_with_the_key() {
    let records = [keyed(b"{}", Some(br#"{"_key_json":"field"}"#))];
    let mut table = Table::new(Format::Json, &[]);
    assert_eq!(column(&mut table, &records, "_key_json"), json!(["field"]));
    assert_eq!(column(&mut table, &records, "_key_json_"), json!(["{}"]));

    let mut table = Table::new(Format::Json, &[]);
    table.commit_records(&[keyed(b"{}", None)]);
    assert_eq!(column(&mut table, &records, "_key_json_"), json!(["field"]));
    let earlier = table.schema.clone();
    table.schema.fields.retain(|field| field.name != "_key");
    table.schema.trace([earlier]);
    assert_eq!(column(&mut table, &records, "_key_json"), json!([null]));
    assert_eq!(current_view("t", Source::Folder("/t"), &table.schema, false), None);
}

#[test]
fn only_a_deletion_has_a_key_and_nothing_else() {
    let values = [None, Some(br#"{"schema":null,"payload":null}"#.as_slice()), Some(b"{}".as_slice())];
    let records = values.map(|value| keyed(b"k", value));
    assert_eq!(column(&mut Table::new(Format::Json, &[]), &records, "_value"), json!([null, null, "7b7d"]));
}

#[test]
fn view_quotes_names_and_deletes_by_op_only_in_change_events() {
    let view = |value: &str, source: Source<'_>| {
        let mut table = Table::new(Format::Json, &[]);
        table.commit(&[value]);
        current_view("a\"b", source, &table.schema, false).unwrap()
    };
    let events = view(r#"{"op":"c","after":{},"source":{}}"#, Source::Folder("file:///it's"));
    for part in [r#"VIEW "a""b_current""#, "iceberg_scan('/it''s')", "op = 'd'", "t.op = 't'"] {
        assert!(events.contains(part), "{events}");
    }
    let rows = view(r#"{"op":"d","after":"noon","secret":1}"#, Source::Catalog("shop.eu.sales"));
    assert!(rows.contains(r#"lake."shop.eu"."sales""#), "{rows}");
    assert!(!rows.contains("op = ") && !rows.contains("secret"), "{rows}");
}
