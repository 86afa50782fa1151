//! The body of the fuzz target for the row writer. It asserts its invariants on the rows that Parquet's reader returns.

#![expect(clippy::expect_used, reason = "a fuzz target reports a defect by panicking")]

use super::{
    connect::Envelope,
    options::{Column, Format, Options},
    writer::{Appended, Finished, Writer},
};
use crate::{data_file::DataFile, schema::Schema};
use bytes::Bytes;
use cairn_client::ConsumedRecord;
use cairn_record::schema_id::SchemaId;
use cairn_schema::Format as Language;
use parquet::{
    file::reader::{FileReader, SerializedFileReader},
    record::{Field, Row},
};
use std::sync::{Arc, LazyLock};

/// Separates the values of an input. UTF-8 never contains it.
const SEPARATOR: u8 = 0xff;

/// Takes the values of several records, and writes them in the formats `json` and `registry`. Returns whether one fits.
pub fn values(data: &[u8]) -> bool {
    let values = data.split(|&byte| byte == SEPARATOR);
    let records: Vec<_> = (0..).zip(values).map(|(offset, value)| record(offset, value)).collect();
    let (_, typed) = write(Format::Registry, &records);
    let (schema, rows) = write(Format::Json, &records);
    // A value that is not a JSON object changes neither the columns nor another row.
    let is_object =
        |row: &Row| !matches!(column(row, "_error"), Field::Str(error) if !error.starts_with("field `"));
    let is_envelope = |record: &ConsumedRecord| record.value.as_deref().and_then(Envelope::parse).is_some();
    let fitting = records.into_iter().zip(rows).filter(|(record, row)| is_object(row) || is_envelope(record));
    let (records, rows): (Vec<_>, Vec<_>) = fitting.unzip();
    assert_eq!(write(Format::Json, &records), (schema, rows));
    !records.is_empty() || typed.iter().any(fits)
}

/// Returns valid inputs for [`values`].
pub fn seeds() -> Vec<Vec<u8>> {
    let mut typed = Vec::new();
    for (id, (schema, (_, _, json))) in (0..).zip(SCHEMAS.iter().zip(SAMPLES)) {
        typed.push(schema.encode(id, json, None).expect("the sample is valid"));
    }
    let json = [
        r#"{"a":1,"b":"x\u00e9","c":{"d":[1,null]},"t":"2030-01-31T12:00:00Z","m":"1.25"}"#,
        r#"{"a":2.5e0,"A":true,"_key":null,"e.f":123456789012345678901234567890}"#,
        r#"{"g":false,"a":"text"}"#,
    ];
    let envelope = br#"{"schema":{"type":"struct","fields":[{"field":"l","type":"array","items":{"type":"map",
"keys":{"type":"string"},"values":{"type":"bytes","name":"org.apache.kafka.connect.data.Decimal","parameters":{"scale":"2"}}}},
{"field":"s","type":"struct","fields":[{"field":"a","type":"int32"}]}]},"payload":{"s":{"a":1},"l":[{"k":"AfQ="},{}]}}"#;
    vec![envelope.to_vec(), typed.join(&SEPARATOR), json.map(str::as_bytes).join(&SEPARATOR)]
}

pub(super) fn record(offset: i64, value: &[u8]) -> ConsumedRecord {
    let mut record = ConsumedRecord::new("t", 0, offset);
    record.value = Some(Bytes::copy_from_slice(value));
    record
}

/// Appends a record as a worker does. A schema's id is its position.
pub(super) fn append(
    writer: &mut Writer,
    record: &ConsumedRecord,
    schemas: &[Arc<cairn_schema::Schema>],
) -> Appended {
    let mut appended = writer.append(record);
    loop {
        appended = match appended.expect("no record stops the writer") {
            Appended::NeedsMemory(_) => writer.append_large(record),
            Appended::NeedsSchema(part, id) => {
                let found = (0..).zip(schemas).find(|(number, _)| id == SchemaId::Number(*number));
                let schema = found.map(|(_, schema)| Arc::clone(schema));
                writer.insert_schema(part, id, schema.ok_or_else(|| "not found".to_owned()));
                writer.append(record)
            }
            row => return row,
        };
    }
}

pub(super) fn read(file: &DataFile) -> Vec<Row> {
    let reader = SerializedFileReader::new(file.bytes.clone()).expect("the footer is valid");
    let rows = reader.get_row_iter(None).expect("the schema is valid");
    let rows: Vec<Row> = rows.map(|row| row.expect("the row is valid")).collect();
    assert_eq!(rows.len() as u64, file.rows);
    rows
}

fn write(format: Format, records: &[ConsumedRecord]) -> (Schema, Vec<Row>) {
    let columns =
        ["t:timestamptz", "m:decimal(20,2)"].map(|column| column.parse::<Column>().expect("a valid column"));
    let options = Options { format, columns: columns.into() };
    let mut writer = Writer::new(&options, &Schema::default(), 0).expect("the table is new");
    let results: Vec<_> =
        records.iter().map(|record| append(&mut writer, record, SCHEMAS.as_slice())).collect();
    let Finished { files, schema, last_column_id, .. } = writer.finish().expect("no record stops the writer");
    let rows: Vec<Row> = files.iter().flat_map(read).collect();
    assert_eq!(rows.len(), records.len());
    for ((row, record), result) in rows.iter().zip(records).zip(results) {
        assert_eq!(column(row, "_offset"), &Field::Long(record.offset));
        if let Appended::Misfit(reason) = result {
            assert_eq!(column(row, "_error"), &Field::Str(reason));
            assert_eq!(column(row, "_value"), &Field::Bytes(record.value.clone().unwrap_or_default().into()));
        } else {
            assert!(fits(row));
        }
    }
    // The next commit's writer must accept the table.
    let json = serde_json::to_string(&schema).expect("a schema has a JSON form");
    assert_eq!(serde_json::from_str::<Schema>(&json).expect("the JSON form parses").fields, schema.fields);
    assert_eq!(last_column_id, schema.highest_field_id());
    assert!(Writer::new(&options, &schema, last_column_id).is_ok());
    (schema, rows)
}

fn column<'a>(row: &'a Row, name: &str) -> &'a Field {
    row.get_column_iter().find(|(column, _)| column.as_str() == name).expect("a fixed column").1
}

fn fits(row: &Row) -> bool {
    matches!(column(row, "_error"), Field::Null)
}

static SCHEMAS: LazyLock<[Arc<cairn_schema::Schema>; 3]> = LazyLock::new(|| {
    SAMPLES.map(|(language, text, _)| {
        Arc::new(cairn_schema::Schema::parse(language, text, &[]).expect("the sample is valid"))
    })
});

/// Schemas that share some names, each with a record.
const SAMPLES: [(Language, &str, &str); 3] = [
    (
        Language::Avro,
        r#"{"type":"record","name":"R","fields":[{"name":"a","type":"int"},
{"name":"b","type":{"type":"array","items":["null",{"type":"record","name":"S","fields":[
{"name":"c","type":{"type":"map","values":"float"}},{"name":"r","type":["null","R"]}]}]}},
{"name":"t","type":{"type":"long","logicalType":"timestamp-millis"}},
{"name":"m","type":{"type":"bytes","logicalType":"decimal","precision":22,"scale":2}}]}"#,
        r#"{"a":1,"b":[{"c":{"k":1.5,"l":2},"r":null},null],"t":5,"m":"1.25"}"#,
    ),
    (
        Language::Protobuf,
        r#"syntax="proto3"; import "google/protobuf/timestamp.proto";
message M { int64 a=1; repeated S b=2; google.protobuf.Timestamp t=3; oneof o { uint64 u=4; bytes m=5; } }
message S { map<int32,double> c=1; repeated bool d=2; }"#,
        r#"{"a":"2","b":[{"c":{"1":0.5},"d":[true]},{}],"t":"2030-01-31T12:00:00Z","u":"7"}"#,
    ),
    (Language::Json, r#"{"properties":{"a":{"type":"number"}}}"#, r#"{"a":3,"j":[1]}"#),
];
