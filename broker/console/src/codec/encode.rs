//! Encodes the keys and values of a produce request that name a schema.

use super::{Source, run};
use crate::{
    body::RECORDS_BYTES_MAX,
    caller::Caller,
    methods::GET_SCHEMA_VERSION,
    problem::{Problem, Result},
};
use cairn_proto::{schemas::LATEST, v1};
use std::collections::BTreeMap;

/// The most schemas that one request may use.
const SCHEMAS_MAX: usize = 100;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SchemaChoice {
    Id(i32),
    /// The latest version of this subject.
    Latest(String),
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
        let source = fetch(caller, choice).await?;
        let work = move || encode_group(&source, group, &mut records, total).map(|total| (records, total));
        (records, total) = run(caller, work).await??;
    }
    Ok(records)
}

async fn fetch(caller: &Caller, choice: SchemaChoice) -> Result<Source> {
    let subject = match choice {
        SchemaChoice::Id(id) => return Source::fetch(caller, id, caller.shared.site.request_timeout).await,
        SchemaChoice::Latest(subject) => subject,
    };
    let request = v1::GetSchemaVersionRequest {
        subject,
        version: LATEST,
        with_dependencies: true,
        ..Default::default()
    };
    let response = caller.call_registry(GET_SCHEMA_VERSION, request).await?;
    let v1::SchemaVersion { id, schema, .. } = response.version.unwrap_or_default();
    Ok(Source { id, schema: schema.unwrap_or_default(), dependencies: response.dependencies })
}

/// Adds the encoded bytes to `total`. Defaults can make them far more than the request's size.
fn encode_group(
    source: &Source,
    group: Vec<Encoding>,
    records: &mut [v1::NewRecord],
    mut total: usize,
) -> Result<usize> {
    let id = source.id;
    let schema = source.parse()?;
    for Encoding { record: index, is_key, message } in group {
        let record =
            records.get_mut(index).ok_or_else(|| Problem::internal("the record to encode is missing"))?;
        let (name, payload) = if is_key { ("key", &mut record.key) } else { ("value", &mut record.value) };
        let json = str::from_utf8(payload.as_deref().unwrap_or_default()).map_err(Problem::internal)?;
        let encoded = schema.encode(id, json, message.as_deref()).map_err(|error| {
            let detail = format!("records[{index}].{name} does not match schema {id}: {error}");
            Problem::new(v1::ErrorCode::InvalidRecord, detail)
        })?;
        total += encoded.len();
        if total > RECORDS_BYTES_MAX {
            let detail =
                format!("the encoded records have more than {RECORDS_BYTES_MAX} bytes: split the request");
            return Err(Problem::too_large(detail));
        }
        *payload = Some(encoded.into());
    }
    Ok(total)
}
