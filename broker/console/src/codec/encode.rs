//! Encodes the keys and values of a produce request that name a schema.

use super::{Source, run};
use crate::{
    body::RECORDS_BYTES_MAX,
    caller::Caller,
    methods::GET_SCHEMA_VERSION,
    problem::{Problem, Result},
};
use cairn_jq::selector::Selector;
use cairn_proto::{
    record::schema_id::{Guid, Part, SchemaId, move_to_header},
    schemas::LATEST,
    v1, v2,
};
use cairn_schema::Format;
use std::collections::BTreeMap;

/// The most schemas that one request may use.
const SCHEMAS_MAX: usize = 100;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SchemaChoice {
    Id(i32),
    /// The latest version of this subject.
    Latest(String),
    /// The record then names its schema in a header.
    Guid(Guid),
}

/// Selects a key or value that holds JSON, and how to encode it.
pub(crate) struct Encoding {
    pub(crate) record: usize,
    pub(crate) is_key: bool,
    /// The Protobuf message type.
    pub(crate) message: Option<String>,
}

/// Replaces the selected JSON with its encoding.
pub(crate) async fn encode(
    caller: &Caller,
    topic: &str,
    mut records: Vec<v1::NewRecord>,
    groups: BTreeMap<SchemaChoice, Vec<Encoding>>,
) -> Result<Vec<v1::NewRecord>> {
    if groups.len() > SCHEMAS_MAX {
        return Err(Problem::too_large(format!(
            "the records use more than {SCHEMAS_MAX} schemas: split the request"
        )));
    }
    let mut total = 0;
    for (choice, group) in groups {
        // One id can name different schemas for keys and values, because their subjects select its context.
        let (keys, values): (Vec<_>, Vec<_>) = group.into_iter().partition(|encoding| encoding.is_key);
        for (part, group) in [(Part::Key, keys), (Part::Value, values)] {
            if group.is_empty() {
                continue;
            }
            let source = fetch(caller, &choice, part.subject(topic)).await?;
            let guid = if let SchemaChoice::Guid(guid) = choice { Some(guid) } else { None };
            let work =
                move || encode_group(&source, guid, group, &mut records, total).map(|total| (records, total));
            (records, total) = run(caller, work).await??;
        }
    }
    Ok(records)
}

async fn fetch(caller: &Caller, choice: &SchemaChoice, own_subject: String) -> Result<Source> {
    let timeout = caller.shared.site.request_timeout;
    let subject = match choice {
        SchemaChoice::Id(id) => {
            return Source::fetch(caller, SchemaId::Number(*id), own_subject, timeout).await;
        }
        SchemaChoice::Guid(guid) => {
            return Source::fetch(caller, SchemaId::Guid(*guid), own_subject, timeout).await;
        }
        SchemaChoice::Latest(subject) => subject.clone(),
    };
    fetch_version(caller, subject, LATEST).await
}

/// Returns the schema that a function would encode with. `own_subject` is that of the output topic's values.
pub(crate) async fn fetch_schema(
    caller: &Caller,
    selector: &Selector,
    own_subject: String,
) -> Result<v2::Schema> {
    let source = match selector {
        Selector::Id(id) => fetch(caller, &SchemaChoice::Id(*id), own_subject).await?,
        Selector::Latest => fetch_version(caller, own_subject, LATEST).await?,
        Selector::Version(subject, version) => {
            fetch_version(caller, subject.clone(), version.unwrap_or(LATEST)).await?
        }
    };
    Ok(source.schema)
}

async fn fetch_version(caller: &Caller, subject: String, version: i32) -> Result<Source> {
    let request = v2::GetSchemaVersionRequest {
        subject,
        version,
        with_dependencies: true,
        search_contexts: true,
        ..Default::default()
    };
    let response = caller.call_registry(GET_SCHEMA_VERSION, request).await?;
    let v2::SchemaVersion { subject, id, schema, .. } = response.version.unwrap_or_default();
    Ok(Source {
        id,
        parent: subject,
        schema: schema.unwrap_or_default(),
        dependencies: response.dependencies,
    })
}

/// Adds the encoded bytes to `total`. Defaults can make them far more than the request's size.
fn encode_group(
    source: &Source,
    guid: Option<Guid>,
    group: Vec<Encoding>,
    records: &mut [v1::NewRecord],
    mut total: usize,
) -> Result<usize> {
    let id = source.id;
    if source.schema.encrypts {
        let detail = format!(
            "schema {id} has encryption rules, which Cairn does not execute: use a serializer that does"
        );
        return Err(Problem::invalid(detail));
    }
    let schema = source.parse()?;
    for Encoding { record: index, is_key, message } in group {
        let record =
            records.get_mut(index).ok_or_else(|| Problem::internal("the record to encode is missing"))?;
        let (part, payload) =
            if is_key { (Part::Key, &mut record.key) } else { (Part::Value, &mut record.value) };
        let name = part.name();
        let json = str::from_utf8(payload.as_deref().unwrap_or_default()).map_err(Problem::internal)?;
        let mut encoded = schema.encode(id, json, message.as_deref()).map_err(|error| {
            let detail = format!("records[{index}].{name} does not match schema {id}: {error}");
            Problem::new(v1::ErrorCode::InvalidRecord, detail)
        })?;
        total += encoded.len();
        if total > RECORDS_BYTES_MAX {
            let detail =
                format!("the encoded records have more than {RECORDS_BYTES_MAX} bytes: split the request");
            return Err(Problem::too_large(detail));
        }
        // A header that the request copied from another record would take precedence over the id.
        record.headers.retain(|header| header.key != part.header());
        if let Some(guid) = guid {
            let value =
                move_to_header(&mut encoded, SchemaId::Guid(guid), schema.format() == Format::Protobuf);
            record.headers.push(v1::RecordHeader {
                key: part.header().into(),
                value: Some(value.into()),
                ..Default::default()
            });
        }
        *payload = Some(encoded.into());
    }
    Ok(total)
}
