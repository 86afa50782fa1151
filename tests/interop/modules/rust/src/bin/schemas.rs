//! Sends the schema registry request in each record's value, and writes the response. `check.py` has the expected results.

use std::cell::RefCell;
use std::error::Error;

use redpanda_transform_sdk::{BorrowedRecord, on_record_written};
use redpanda_transform_sdk_sr::{
    Reference, Schema, SchemaId, SchemaRegistryClient, SchemaVersion, SubjectSchema,
};

fn main() {
    let client = RefCell::new(SchemaRegistryClient::new());
    // Modules commonly register or look up their schemas before the first record.
    let at_startup = client.borrow().lookup_latest_schema("money").map(|found| found.id().0).ok();
    on_record_written(|event, writer| {
        let request = String::from_utf8_lossy(event.record.value().unwrap_or_default());
        let response = match &*request {
            "startup" => format!("{at_startup:?}"),
            _ => send(&mut client.borrow_mut(), &request).unwrap_or_else(|_| "rejected".to_owned()),
        };
        writer.write(BorrowedRecord::new(None, Some(response.as_bytes())))
    });
}

fn send(client: &mut SchemaRegistryClient, request: &str) -> Result<String, Box<dyn Error>> {
    Ok(match request.splitn(3, ' ').collect::<Vec<_>>()[..] {
        ["id", id] => describe(&client.lookup_schema_by_id(SchemaId(id.parse()?))?),
        ["latest", subject] => describe_version(&client.lookup_latest_schema(subject)?),
        ["version", subject, version] => {
            describe_version(&client.lookup_schema_by_version(subject, SchemaVersion(version.parse()?))?)
        }
        ["register", subject, text] => {
            let references = vec![Reference::new("Money", "money", SchemaVersion(1))];
            client.create_schema(subject, Schema::new_avro(text.to_owned(), references))?.id().0.to_string()
        }
        _ => panic!("unknown request: {request}"),
    })
}

fn describe_version(found: &SubjectSchema) -> String {
    format!("{} {} {}", found.id().0, found.version().0, describe(found.schema()))
}

fn describe(schema: &Schema) -> String {
    let references = schema
        .references()
        .iter()
        .map(|each| format!("{}={}/{}", each.name(), each.subject(), each.version().0));
    format!("{:?} [{}] {}", schema.format(), references.collect::<Vec<_>>().join(","), schema.schema())
}
