//! Converts between a record's value and jq's: plain JSON, or the registry's wire format.

use super::{read, write};
use crate::{
    host::Host,
    protocol::{self, Start},
    registry::Request,
    schemas::Selector,
};
use bytes::Bytes;
use cairn_pool::Jq;
use cairn_schema::{Dependency, Format, Schema, limits::MAX_JSON_BYTES, wire};
use jaq_json::Val;
use std::{collections::HashMap, rc::Rc};

/// The number of input schemas that stay parsed.
const CACHED_MAX: usize = 256;

/// A registered schema.
struct Registered {
    id: i32,
    schema: Schema,
}

/// The format of the outputs.
enum Target {
    Json,
    /// The format and schema of the input record.
    Input,
    /// One schema for each output topic. Empty if the parent has no registry.
    Schemas(Vec<Rc<Registered>>),
}

/// A decoded input.
pub(super) struct Source<'a> {
    pub(super) value: Val,
    payload: &'a [u8],
    schema: Option<Rc<Registered>>,
}

pub(super) struct Codec {
    target: Target,
    message: Option<String>,
    cache: HashMap<i32, Rc<Registered>>,
    bytes_max: usize,
    buffer: Vec<u8>,
}

impl Codec {
    pub(super) fn new(code: &Jq, start: &Start, host: &mut Host) -> Result<Self, String> {
        let message = code.message.clone();
        let target = match code.schema.as_deref() {
            None if message.is_some() => return Err("a message type needs a schema for the outputs".into()),
            None => Target::Json,
            Some("input") => Target::Input,
            Some(text) => {
                let selector = text.parse().map_err(|error| format!("invalid schema `{text}`: {error}"))?;
                let topics = start.spec.outputs.iter().filter(|_| start.has_registry);
                let schemas = topics.map(|topic| output_schema(&selector, topic, message.is_some(), host));
                Target::Schemas(schemas.collect::<Result<_, _>>()?)
            }
        };
        let bytes_max = protocol::output_bytes_max(&start.spec.limits);
        Ok(Self { target, message, cache: HashMap::new(), bytes_max, buffer: Vec::new() })
    }

    /// JSON never starts with a zero byte, so the value shows its format.
    pub(super) fn decode<'a>(&mut self, payload: &'a Bytes, host: &mut Host) -> Result<Source<'a>, String> {
        let Ok((id, body)) = wire::split(payload) else {
            let value = read::json(payload).map_err(|error| format!("the value is not JSON: {error}"))?;
            return Ok(Source { value, payload, schema: None });
        };
        let failed = |error: String| format!("cannot decode the value with schema {id}: {error}");
        let registered = match self.cache.get(&id) {
            Some(registered) => registered.clone(),
            None => {
                if self.cache.len() == CACHED_MAX {
                    self.cache.clear();
                }
                let registered = fetch(&Request::ById { id }, host).map_err(failed)?;
                self.cache.insert(id, registered.clone());
                registered
            }
        };
        let json =
            registered.schema.decode(body, MAX_JSON_BYTES).map_err(|error| failed(error.to_string()))?;
        Ok(Source { value: read::json(&json.into()).map_err(failed)?, payload, schema: Some(registered) })
    }

    /// Returns the value of the output. A result that is the unmodified input keeps its bytes, if the format is the same.
    pub(super) fn encode<'a>(
        &'a mut self,
        result: &Val,
        source: &Source<'a>,
        topic: usize,
    ) -> Result<&'a [u8], String> {
        let schema = match &self.target {
            Target::Json => None,
            Target::Input => source.schema.as_deref(),
            Target::Schemas(schemas) => Some(&**schemas.get(topic).ok_or("no schema registry is connected")?),
        };
        let has_input_schema = schema.map(|to| to.id) == source.schema.as_ref().map(|from| from.id);
        if has_input_schema && self.message.is_none() && is_same(result, &source.value) {
            return Ok(source.payload);
        }
        self.buffer.clear();
        write::json(result, &mut self.buffer, self.bytes_max)?;
        if let Some(Registered { id, schema }) = schema {
            let body = source.payload.get(wire::HEADER_BYTES..).filter(|_| has_input_schema);
            let message = self.message.clone().or_else(|| schema.message_name(body?));
            self.buffer = schema
                .encode(*id, &String::from_utf8_lossy(&self.buffer), message.as_deref())
                .map_err(|error| format!("cannot encode the result with schema {id}: {error}"))?;
        }
        Ok(&self.buffer)
    }
}

/// jq copies a shared object or array before it changes it, so the same address means the same contents.
fn is_same(left: &Val, right: &Val) -> bool {
    match (left, right) {
        (Val::Obj(left), Val::Obj(right)) => jaq_json::Rc::ptr_eq(left, right),
        (Val::Arr(left), Val::Arr(right)) => jaq_json::Rc::ptr_eq(left, right),
        _ => false,
    }
}

fn output_schema(
    selector: &Selector,
    topic: &str,
    has_message: bool,
    host: &mut Host,
) -> Result<Rc<Registered>, String> {
    let request = match selector {
        Selector::Id(id) => Request::ById { id: *id },
        Selector::Latest => Request::ByVersion { subject: format!("{topic}-value"), version: None },
        Selector::Version(subject, version) => {
            Request::ByVersion { subject: subject.clone(), version: *version }
        }
    };
    let registered = fetch(&request, host).map_err(|error| {
        format!("cannot load the schema for topic '{topic}': {error} (`cairn schema register` adds a schema)")
    })?;
    if has_message && registered.schema.format() != Format::Protobuf {
        return Err(format!("the schema for topic '{topic}' is not Protobuf: omit the message type"));
    }
    Ok(registered)
}

fn fetch(request: &Request, host: &mut Host) -> Result<Rc<Registered>, String> {
    let found = host.registry(request)?;
    let format = found.schema.format.parse::<Format>().map_err(|error| error.to_string())?;
    let dependencies: Vec<_> =
        found.dependencies.iter().map(|(name, text)| Dependency { name, text }).collect();
    let schema =
        Schema::parse(format, &found.schema.text, &dependencies).map_err(|error| error.to_string())?;
    Ok(Rc::new(Registered { id: found.id, schema }))
}
