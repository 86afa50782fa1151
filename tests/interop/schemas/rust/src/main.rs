//! Adapter for `schema_registry_converter`. `cross_check.py` describes the jobs.

use base64::prelude::{BASE64_STANDARD, Engine};
use schema_registry_converter::blocking::avro::{AvroDecoder, AvroEncoder};
use schema_registry_converter::blocking::json::{JsonDecoder, JsonEncoder};
use schema_registry_converter::blocking::proto_decoder::ProtoDecoder;
use schema_registry_converter::blocking::proto_encoder::ProtoEncoder;
use schema_registry_converter::blocking::schema_registry::SrSettings;
use schema_registry_converter::schema_registry_common::{
    SchemaType, SubjectNameStrategy, SuppliedReference, SuppliedSchema,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

type Fallible<T> = Result<T, Box<dyn std::error::Error>>;

#[derive(Deserialize)]
struct Job {
    url: String,
    topic: String,
    format: String,
    schema: String,
    message: String,
    reference: Reference,
    #[serde(default)]
    records: Vec<Value>,
    #[serde(default)]
    payloads: Vec<String>,
}

#[derive(Clone, Deserialize)]
struct Reference {
    name: String,
    subject: String,
    schema: String,
}

/// The Avro encoder needs Rust types that match the schema's.
#[derive(Deserialize, Serialize)]
struct Order {
    quantity: Quantity,
    note: String,
    total: Money,
    state: State,
    tags: Vec<String>,
    weights: std::collections::BTreeMap<String, f64>,
}

/// The incompatible version of the schema has a string here.
#[derive(Deserialize, Serialize)]
#[serde(untagged)]
enum Quantity {
    Number(i32),
    Text(String),
}

#[derive(Deserialize, Serialize)]
struct Money {
    cents: i32,
    currency: String,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "UPPERCASE")]
enum State {
    Open,
    Paid,
    Sent,
}

fn main() -> Fallible<()> {
    for line in std::io::stdin().lines() {
        let job: Job = serde_json::from_str(&line?)?;
        let written = job.records.iter().map(|record| write(&job, record));
        match written
            .chain(job.payloads.iter().map(|payload| read(&job, payload)))
            .collect::<Fallible<Value>>()
        {
            Ok(results) => println!("{}", json!({"ok": results})),
            Err(error) => println!("{}", json!({"error": format!("{error:?}")})),
        }
    }
    Ok(())
}

fn strategy(job: &Job, schema_type: SchemaType) -> SubjectNameStrategy {
    let Reference { name, subject, schema } = job.reference.clone();
    let references = vec![SuppliedReference::new(name, subject, schema)];
    let schema = SuppliedSchema::new(None, schema_type, job.schema.clone()).with_references(references);
    SubjectNameStrategy::TopicNameStrategyWithSchema(job.topic.clone(), false, schema)
}

fn write(job: &Job, record: &Value) -> Fallible<Value> {
    let settings = SrSettings::new(job.url.clone());
    let payload = match job.format.as_str() {
        "AVRO" => AvroEncoder::new(settings)
            .encode_struct(Order::deserialize(record)?, &strategy(job, SchemaType::Avro)),
        "JSON" => JsonEncoder::new(settings).encode(record, &strategy(job, SchemaType::Json)),
        _ => ProtoEncoder::new(settings).encode_json(
            record,
            &job.message,
            &strategy(job, SchemaType::Protobuf),
        ),
    };
    Ok(BASE64_STANDARD.encode(payload?).into())
}

fn read(job: &Job, payload: &str) -> Fallible<Value> {
    let settings = SrSettings::new(job.url.clone());
    let bytes = BASE64_STANDARD.decode(payload)?;
    let payload = Some(bytes.as_slice());
    Ok(match job.format.as_str() {
        "AVRO" => AvroDecoder::new(settings).decode(payload)?.value.try_into()?,
        "JSON" => JsonDecoder::new(settings).decode(payload)?.ok_or("no value")?.value,
        _ => serde_json::to_value(
            ProtoDecoder::new(settings).decode_with_context(payload)?.ok_or("no value")?.value,
        )?,
    })
}
