//! Tests JSON Schema with serde types.

use super::{assert_fails, parse};
use cairn_schema::{Format, Schema, wire::HEADER_BYTES};
use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Reading {
    id: u64,
    samples: Vec<Option<f64>>,
}

fn schema() -> Schema {
    parse(Format::Json, "{'properties':{'id':{'type':'integer','minimum':1}}}")
}

#[test]
fn numbers_keep_their_exact_values() {
    // Without `float_roundtrip`, serde_json misreads the last bit of some of these.
    let samples = (1..500).map(|divisor| Some(1e-7 / f64::from(divisor))).chain([None]).collect();
    let reading = Reading { id: u64::MAX, samples };
    let payload = schema().serialize(1, &reading).unwrap();
    assert_eq!(schema().deserialize(&payload[HEADER_BYTES..]), Ok(reading));
}

#[test]
fn errors_name_the_field() {
    let write = |id, sample| schema().serialize(1, &Reading { id, samples: vec![None, Some(sample)] });
    assert_fails(write(0, 1.0), "field `id`: ");
    assert_fails(write(1, f64::NAN), "field `samples[1]`: JSON cannot hold the f64 NaN");
    let read = |json: &str| schema().deserialize::<Reading>(json.as_bytes());
    assert_fails(read(r#"{"id":1,"samples":["a"]}"#), "field `samples[0]`: invalid type");
    assert_fails(read(r#"{"id":1}"#), "missing field `samples`");
    assert_fails(read(r#"{"id":1,"samples":[]} x"#), "trailing characters");
}
