//! Tests of Avro through the crate's public API. JSON in these tests uses single quotes.

mod codec;
mod compatibility;
mod parse;
mod unions;

use crate::{Format, Schema};

fn json(text: &str) -> String {
    text.replace('\'', "\"")
}

fn schema(text: &str) -> Schema {
    Schema::parse(Format::Avro, &json(text), &[]).unwrap()
}

fn record(name: &str, fields: &str) -> String {
    format!("{{'type':'record','name':'{name}','fields':[{fields}]}}")
}

fn decimal(precision: u32, scale: u32) -> String {
    format!("{{'type':'bytes','logicalType':'decimal','precision':{precision},'scale':{scale}}}")
}

/// A union of `R0`, which is empty, to `R{last}`. Each has two fields of the previous type, with defaults.
fn doubling_records(last: usize) -> String {
    let records = (0..last).map(|previous| {
        let field = |name| format!("{{'name':'{name}','type':'R{previous}','default':{{}}}}");
        record(&format!("R{}", previous + 1), &["a", "b"].map(field).join(","))
    });
    format!("[{},{}]", record("R0", ""), records.collect::<Vec<_>>().join(","))
}

#[track_caller]
fn assert_mentions(message: impl ToString, part: &str) {
    let message = message.to_string();
    assert!(message.contains(&json(part)), "{message}");
}
