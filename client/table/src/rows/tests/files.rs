//! The fixed columns, the files and their metrics, and tables that another engine has changed.

use super::{Table, hex, record, rows};
use crate::{
    partitioning::{Partitioning, Transform},
    rows::{Appended, Format, WriteError, Writer, initial_schema},
    schema::{Field, Primitive, Type},
};
use bytes::Bytes;
use cairn_client::Header;
use parquet::file::reader::{FileReader, SerializedFileReader};
use serde_json::json;

fn header(key: &'static [u8], value: Option<&'static [u8]>) -> Header {
    Header { key: Bytes::from_static(key), value: value.map(Bytes::from_static) }
}

#[test]
fn raw_row_has_every_part_of_its_record() {
    let mut full = record(7, b"\xff");
    full.partition = 3;
    full.timestamp_ms = 1500;
    full.key = Some(Bytes::new());
    full.headers = [header(b"h", Some(b"\x01")), header(b"h", None)].into_iter().collect();
    let mut tombstone = record(8, b"");
    tombstone.value = None;
    let finished = Table::new(Format::Raw, &[]).commit_records(&[full, tombstone]);
    let expected = json!([
        {
            "_topic_partition": 3, "_offset": 7, "_timestamp": 1_500_000, "_key": "", "_value": "ff",
            "_headers": [{"key": "h", "value": "01"}, {"key": "h", "value": null}],
        },
        {"_topic_partition": 0, "_offset": 8, "_headers": []},
    ]);
    assert_eq!(json!(rows(&finished)), expected);
    assert_eq!(finished.misfits, 0);
}

#[test]
fn invalid_timestamp_and_headers_are_kept_beside_the_columns() {
    let headers = [header(b"\xff", None), header(b"k", Some(&[0; 64]))].into_iter().collect();
    let mut odd = record(0, br#"{"a":1}"#);
    odd.timestamp_ms = i64::MAX;
    odd.headers = headers;
    let finished = Table::new(Format::Json, &[]).commit_records(&[odd]);
    let row = rows(&finished).remove(0);
    let encoded = format!("02ff01026b8001{}", "00".repeat(64));
    assert_eq!(row["_headers"], json!([{"key": "cairn.encoded-headers", "value": encoded}]));
    assert_eq!(row["a"], json!(1.0));
    assert_eq!(row["_value"], json!(hex(br#"{"a":1}"#)));
    let error = row["_error"].as_str().unwrap();
    assert!(error.contains("9223372036854775807") && error.contains("not UTF-8"), "{error}");
    assert_eq!(finished.misfits, 1);
}

#[test]
fn writer_without_rows_has_no_file() {
    let table = Table::new(Format::Json, &["a:int"]);
    let finished = table.writer().finish().unwrap();
    assert!(finished.files.is_empty());
    assert_eq!(Ok(finished.schema), initial_schema(&table.options));
}

#[test]
fn metrics_and_field_ids_describe_the_file() {
    let mut table = Table::new(Format::Json, &["n:long"]);
    let values =
        (0..10_000).map(|n| if n % 2 == 0 { format!(r#"{{"n":{}}}"#, n - 5) } else { "{}".to_owned() });
    let records: Vec<_> = (0..).zip(values).map(|(offset, value)| record(offset, value.as_bytes())).collect();
    let finished = table.commit_records(&records);
    assert_eq!(rows(&finished)[9998]["n"], json!(9993));
    let file = &finished.files[0];
    let ids: Vec<_> = file.columns.iter().map(|column| column.field_id).collect();
    assert_eq!(ids, [1, 2, 3, 4, 9, 10, 11]);
    let metrics = &file.columns[6];
    assert_eq!((metrics.values, metrics.nulls, metrics.nans), (10_000, 5000, None));
    assert_eq!(metrics.lower_bound, Some((-5_i64).to_le_bytes().to_vec()));
    assert_eq!(metrics.upper_bound, Some(9993_i64.to_le_bytes().to_vec()));
    assert!((1..file.bytes.len() as u64).contains(&metrics.size_bytes));
    assert_eq!(file.split_offsets, [4]);
    let reader = SerializedFileReader::new(file.bytes.clone()).unwrap();
    let columns = reader.metadata().file_metadata().schema_descr().columns();
    let ids: Vec<_> = columns.iter().map(|column| column.self_type().get_basic_info().id()).collect();
    assert_eq!(ids, [1, 2, 3, 4, 7, 8, 9, 10, 11]);
}

#[test]
fn footer_has_no_statistics_of_floats_strings_or_bytes() {
    let text = format!(r#"{{"n":9007199254740993,"x":0.5,"s":"{}"}}"#, "\x7f".repeat(100_000));
    let records = [record(0, text.as_bytes()), record(1, &vec![0xff; 100_000])];
    let finished = Table::new(Format::Json, &[]).commit_records(&records);
    let file = &finished.files[0];
    assert!(file.bytes.len() < 20_000, "a value is in the footer");
    let reader = SerializedFileReader::new(file.bytes.clone()).unwrap();
    let chunks = reader.metadata().row_group(0).columns().iter();
    let measured = chunks.filter(|chunk| chunk.statistics().is_some());
    let names: Vec<_> = measured.map(|chunk| chunk.column_path().string()).collect();
    assert_eq!(names, ["_topic_partition", "_offset", "_timestamp", "n"]);
}

#[test]
fn large_key_value_or_header_needs_memory_before_it_becomes_a_row() {
    let large = Bytes::from(vec![0; 1 << 20]);
    let headers = [Header { key: Bytes::new(), value: Some(large.clone()) }].into_iter().collect();
    let mut records = [record(0, &large), record(1, b""), record(2, b"")];
    records[1].key = Some(large);
    records[2].headers = headers;
    let mut writer = Table::new(Format::Raw, &[]).writer();
    for record in &records {
        assert!(matches!(writer.append(record), Ok(Appended::NeedsMemory(bytes)) if bytes >> 20 == 5));
        assert_eq!(writer.append_large(record), Ok(Appended::Row));
    }
    assert_eq!(writer.rows(), 3);
}

#[test]
fn row_group_makes_types_final_and_a_later_column_starts_a_file() {
    let mut table = Table::new(Format::Json, &[]);
    let huge = vec![b'x'; (16 << 20) + 1];
    let values: [&[u8]; 4] = [br#"{"a":1}"#, &huge, br#"{"a":9007199254740993}"#, br#"{"a":2,"b":true}"#];
    let records: Vec<_> = (0..).zip(values).map(|(offset, value)| record(offset, value)).collect();
    let finished = table.commit_records(&records);
    let layout: Vec<_> = finished.files.iter().map(|file| (file.rows, file.split_offsets.len())).collect();
    assert_eq!(layout, [(2, 2), (2, 1)]);
    assert_eq!(finished.misfits, 2);
    assert_eq!(table.columns(), ["a: double", "a__long: long", "b: boolean"]);
    let stored = super::read(&finished.files[0]).remove(1).into_columns().remove(5).1;
    assert!(stored == parquet::record::Field::Bytes(huge.into()));
}

#[test]
fn changes_of_another_engine_are_kept_and_ids_are_not_reused() {
    let mut table = Table::new(Format::Json, &[]);
    table.commit(&[r#"{"a":1}"#]);
    table.schema.fields.retain(|field| field.name != "a" && field.name != "_offset");
    table.schema.fields[0].ty = Type::Primitive(Primitive::Long);
    let foreign = Type::Struct(vec![Field::optional(13, "u", Primitive::Uuid)]);
    table.schema.fields.insert(0, Field::optional(12, "theirs", foreign));
    table.last_id = 20;
    assert_eq!(table.commit(&[r#"{"a":"x"}"#]), [json!({"a": "x"})]);
    assert_eq!(["theirs", "_offset", "a"].map(|name| table.schema.field(name).unwrap().id), [12, 21, 22]);
    assert_eq!(table.commit(&[r#"{"theirs":{}}"#]), [json!({"theirs__string": "{}"})]);
}

#[test]
fn declared_type_promotes_its_column_and_conflicts_are_rejected() {
    let mut table = Table::new(Format::Json, &["a:int"]);
    table.commit(&["{}"]);
    for declared in ["a:long", "a:int"] {
        table.options.columns = vec![declared.parse().unwrap()];
        table.commit(&["{}"]);
        assert_eq!(table.columns(), ["a: long"]);
    }
    let rejected = |table: &Table| match Writer::new(&table.options, &table.schema, table.last_id) {
        Err(WriteError::Schema { column, .. }) => column,
        _ => String::new(),
    };
    table.options.columns = vec!["a:double".parse().unwrap(), "a:date".parse().unwrap()];
    assert_eq!(rejected(&table), "a");
    table.schema.fields[3].required = true;
    assert_eq!(rejected(&table), "_key");
}

#[test]
fn scattered_timestamps_give_the_same_rows_in_a_limited_number_of_files() {
    let table = Table::new(Format::Json, &[]);
    let by_day = Partitioning { source_id: 3, transform: Transform::Day };
    let [whole, split] = [None, Some(by_day)].map(|partitioning| {
        let mut writer = table.writer().with_partitioning(partitioning);
        for offset in 0..300_i64 {
            let text = "x".repeat(if offset == 7 { 70_000 } else { 1 });
            let value = json!({format!("n{}", offset % 7): offset, "text": text});
            let mut record = record(offset, value.to_string().as_bytes());
            record.timestamp_ms = [5, -1, -5, offset * 86_400_000][usize::try_from(offset % 4).unwrap()];
            record.headers = (0..offset % 3)
                .map(|index| Header { key: Bytes::new(), value: Some(format!("{offset}.{index}").into()) })
                .collect();
            assert_eq!(writer.append(&record).unwrap(), Appended::Row);
        }
        writer.finish().unwrap()
    });
    let mut sorted = rows(&split);
    sorted.sort_by_key(|row| row["_offset"].as_i64());
    assert_eq!(sorted, rows(&whole));
    let files: Vec<_> = split.files.iter().map(|file| (by_day.partition_of(file), file.rows)).collect();
    assert_eq!(files.len(), 33);
    assert_eq!([files[0], files[1], files[32]], [(None, 194), (Some(0), 75), (Some(299), 1)]);
}
