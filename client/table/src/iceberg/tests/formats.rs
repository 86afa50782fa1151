//! Tests the Avro files against another implementation, other codecs and malformed input.

use std::io::Write as _;

use bytes::Bytes;

use crate::iceberg::avro::{self, Container, Encoder};
use crate::iceberg::manifest_list::{self, Counts, ListedManifest, PartitionSummary};
use crate::iceberg::specs::Spec;
use crate::iceberg::{fuzz, manifest};

/// Returns a container with one block, which has already been compressed.
fn compressed(schema: &str, codec: &str, count: i64, block: &[u8]) -> Vec<u8> {
    let mut file = Encoder(b"Obj\x01".to_vec());
    file.items(&["avro.schema", "avro.codec"], |file, key| {
        file.bytes(key.as_bytes());
        file.bytes(if *key == "avro.codec" { codec.as_bytes() } else { schema.as_bytes() });
    });
    file.0.extend([9_u8; 16]);
    file.long(count);
    file.bytes(block);
    file.0.extend([9_u8; 16]);
    file.0
}

fn decode(file: &[u8]) -> Result<Vec<String>, avro::Malformed> {
    let mut values = Vec::new();
    Container::parse(file)?.for_each(|value| {
        values.push(format!("{value:?}"));
        Ok(())
    })?;
    Ok(values)
}

/// fastavro wrote the file: two deflated blocks, with the fields in reverse order, their older names and an unknown field.
#[test]
fn list_of_another_writer_is_read_by_field_id_and_written_again_intact() {
    let summary = PartitionSummary {
        contains_null: true,
        contains_nan: Some(false),
        lower_bound: Some(b"a".to_vec()),
        upper_bound: None,
    };
    let expected = ListedManifest {
        location: "s3://lake/t/metadata/m0.avro".to_owned(),
        length: 7001,
        spec_id: 1,
        content: 1,
        sequence_number: 9,
        min_sequence_number: 8,
        added_snapshot_id: i64::MIN,
        files: Counts { added: 1, existing: 2, deleted: 3 },
        rows: Counts { added: 4, existing: 5, deleted: i64::MAX },
        partitions: Some(vec![summary]),
        key_metadata: Some(b"key".to_vec()),
    };
    let manifests = manifest_list::read(include_bytes!("deflated_list.avro")).unwrap();
    assert_eq!(manifests, vec![expected; 2]);
    assert_eq!(manifest_list::read(&manifest_list::write(&manifests, 1, None, 1, "")), Ok(manifests));
}

#[test]
fn snappy_and_zstandard_blocks_are_read() {
    let plain = [2_u8, 3];
    let mut crc = flate2::Crc::new();
    crc.update(&plain);
    let mut snappy = snap::raw::Encoder::new().compress_vec(&plain).unwrap();
    snappy.extend(crc.sum().to_be_bytes());
    for (codec, block) in [("snappy", snappy), ("zstandard", zstd::encode_all(plain.as_slice(), 1).unwrap())]
    {
        assert_eq!(decode(&compressed("\"long\"", codec, 2, &block)).unwrap(), ["Long(1)", "Long(-2)"]);
    }
}

#[test]
fn declared_counts_and_compression_bombs_are_bounded() {
    let mut endless = Encoder::default();
    endless.long(i64::MAX);
    let mut bomb = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
    bomb.write_all(&vec![0; 33 << 20]).unwrap();
    for file in [
        compressed("\"null\"", "null", i64::MAX, &[0]),
        compressed(r#"{"type": "array", "items": "null"}"#, "null", 1, &endless.0),
        compressed("\"long\"", "zstandard", 1, &bomb.finish().unwrap()),
        compressed("\"long\"", "snappy", 1, &[0xff, 0xff, 0xff, 0x07, 0, 0, 0, 0]),
    ] {
        assert_eq!(decode(&file), Err("the file is too large"));
    }
    assert!(decode(&compressed(&"[".repeat(100_000), "null", 0, &[])).is_err());
}

#[test]
fn merge_keeps_the_metrics_and_rejects_a_manifest_that_lacks_entries() {
    let [_, sample] = fuzz::samples();
    let input = |added| {
        let files = Counts { added, ..Counts::default() };
        (
            ListedManifest { files, sequence_number: 6, ..ListedManifest::default() },
            Bytes::from(sample.clone()),
        )
    };
    let data_files = |file: &[u8]| {
        let mut descriptions = Vec::new();
        let visited = Container::parse(file).unwrap().for_each(|entry| {
            descriptions.push(format!("{:?}", entry.field(2).unwrap()));
            Ok(())
        });
        visited.map(|()| descriptions).unwrap()
    };
    let merged = manifest::merge(&[input(8), input(8)], &Spec::default()).unwrap().content;
    assert_eq!(data_files(&merged), [data_files(&sample), data_files(&sample)].concat());
    assert!(
        decode(&merged).unwrap()[0]
            .starts_with("Record([(0, Long(0)), (1, Long(1)), (3, Long(6)), (4, Long(6)),")
    );
    assert!(manifest::merge(&[input(8), input(9)], &Spec::default()).is_err());
}

#[test]
fn merge_accepts_a_manifest_that_another_engine_has_rewritten() {
    let schema = r#"{"type": "record", "fields": [
        {"field-id": 0, "type": "int"},
        {"field-id": 2, "type": {"type": "record", "fields": [
            {"field-id": 100, "type": "string"}, {"field-id": 101, "type": "string"}, {"field-id": 103, "type": "long"},
            {"field-id": 104, "type": "long"}, {"field-id": 134, "type": "int"}
        ]}}
    ]}"#;
    let rewritten = compressed(schema, "null", 1, &[2, 2, b'a', 2, b'b', 10, 12, 0]);
    let [_, own] = fuzz::samples();
    let listed =
        |added| ListedManifest { files: Counts { added, ..Counts::default() }, ..ListedManifest::default() };
    let merged = manifest::merge(
        &[(listed(1), Bytes::from(rewritten)), (listed(8), Bytes::from(own))],
        &Spec::default(),
    )
    .unwrap()
    .content;
    let entries = decode(&merged).unwrap();
    assert_eq!(entries.len(), 9);
    let expected = "(134, Long(0)), (100, Bytes([97])), (101, Bytes([98])), (102, Record([])), (103, Long(5)), (104, Long(6))";
    assert!(entries[0].contains(expected), "{}", entries[0]);
}
