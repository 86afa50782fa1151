//! Converts between a record's value and jq's: plain JSON, or the registry's wire format.

use super::{read, write};
use crate::{
    host::Host,
    protocol::{self, Start},
    registry::{Found, Request},
    schemas::{ENCRYPTS, HAS_ENCODING_RULES, Selector, misread},
};
use bytes::Bytes;
use cairn_pool::Jq;
use cairn_proto::record::schema_id::{Framed, Part, SchemaId, move_to_header};
use cairn_schema::{Branches, Dependency, Format, Numbers, Schema, limits::MAX_JSON_BYTES};
use jaq_json::Val;
use std::{collections::HashMap, rc::Rc};

/// The number of input schemas that stay parsed.
const CACHED_MAX: usize = 256;

/// A registered schema.
struct Registered {
    id: i32,
    /// The qualifier of the id's context.
    context: String,
    encrypts: bool,
    /// The error for each topic whose consumers would find another schema for the id, by its index in the readers of [`fetch`].
    misreads: HashMap<usize, String>,
    schema: Schema,
}

impl Registered {
    fn identity(&self) -> (i32, &str) {
        (self.id, &self.context)
    }

    fn decode(&self, body: &[u8], numbers: Numbers) -> Result<Val, String> {
        let json =
            self.schema.decode_with(body, MAX_JSON_BYTES, numbers).map_err(|error| error.to_string())?;
        read::with_numbers(&json.into(), numbers)
    }

    fn decode_bare(&self, body: &[u8], numbers: Numbers) -> Result<(Val, Branches), String> {
        let (json, branches) =
            self.schema.decode_bare(body, MAX_JSON_BYTES, numbers).map_err(|error| error.to_string())?;
        Ok((read::with_numbers(&json.into(), numbers)?, branches))
    }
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
    schema: Option<(Rc<Registered>, Framed<'a>)>,
    /// The branches of its bare Avro unions, which an output keeps.
    branches: Option<Branches>,
}

/// The value of an output.
pub(super) struct Encoded<'a> {
    pub(super) value: &'a [u8],
    /// Whether the input's header that names a schema still applies.
    pub(super) keeps_header: bool,
    /// The value of a new such header.
    pub(super) header: Option<Vec<u8>>,
}

pub(super) struct Codec {
    target: Target,
    /// The output topics, if their records get the ids of the inputs.
    id_readers: Vec<String>,
    message: Option<String>,
    numbers: Numbers,
    wraps_unions: bool,
    cache: HashMap<SchemaId, Rc<Registered>>,
    bytes_max: usize,
    buffer: Vec<u8>,
}

impl Codec {
    pub(super) fn new(code: &Jq, start: &Start, host: &mut Host) -> Result<Self, String> {
        let message = code.message.clone();
        let target = match cairn_jq::selector::of_outputs(code)? {
            None if code.schema.is_some() => Target::Input,
            None => Target::Json,
            Some(selector) => {
                let topics = start.spec.outputs.iter().filter(|_| start.has_registry);
                let schemas = topics.map(|topic| output_schema(&selector, topic, message.is_some(), host));
                Target::Schemas(schemas.collect::<Result<_, _>>()?)
            }
        };
        let bytes_max = protocol::output_bytes_max(&start.spec.limits);
        let numbers = if code.numbers_as_strings { Numbers::Quoted } else { Numbers::Bare };
        let id_readers =
            if matches!(target, Target::Input) { start.spec.outputs.clone() } else { Vec::new() };
        Ok(Self {
            target,
            id_readers,
            message,
            numbers,
            wraps_unions: code.wraps_unions,
            cache: HashMap::new(),
            bytes_max,
            buffer: Vec::new(),
        })
    }

    /// JSON never starts with a zero byte, so the value shows its format, unless `header` names its schema.
    pub(super) fn decode<'a>(
        &mut self,
        payload: &'a Bytes,
        header: Option<&'a [u8]>,
        host: &mut Host,
    ) -> Result<Source<'a>, String> {
        let Some(framed) = Framed::parse(header, payload) else {
            if header.is_some() {
                return Err(format!(
                    "the header {} has neither a schema id nor a GUID",
                    Part::Value.header()
                ));
            }
            if payload.starts_with(b"\xff\xfe") || payload.starts_with(b"\xfe\xff") {
                return Err("the value is not JSON in UTF-8: it starts with a UTF-16 byte order mark".into());
            }
            let value = read::json(payload).map_err(|error| format!("the value is not JSON: {error}"))?;
            return Ok(Source { value, payload, schema: None, branches: None });
        };
        let id = framed.id;
        let failed = |error: String| format!("cannot decode the value with schema {id}: {error}");
        let registered = match self.cache.get(&id) {
            Some(registered) => registered.clone(),
            None => {
                if self.cache.len() == CACHED_MAX {
                    self.cache.clear();
                }
                let (request, readers): (Request, &[String]) = match id {
                    SchemaId::Number(id) => (Request::ById { id, subject: None }, self.id_readers.as_slice()),
                    SchemaId::Guid(guid) => (Request::ByGuid { guid: guid.0 }, [].as_slice()),
                };
                let registered = fetch(&request, readers, host).map_err(failed)?;
                self.cache.insert(id, registered.clone());
                registered
            }
        };
        let (value, branches) = if self.wraps_unions || registered.schema.format() != Format::Avro {
            (registered.decode(&framed.body(), self.numbers).map_err(failed)?, None)
        } else {
            let (value, branches) = registered.decode_bare(&framed.body(), self.numbers).map_err(failed)?;
            (value, Some(branches))
        };
        Ok(Source { value, payload, schema: Some((registered, framed)), branches })
    }

    /// Returns the value of the output. A result that is the unmodified input keeps its bytes, if the format is the same.
    pub(super) fn encode<'a>(
        &'a mut self,
        result: &Val,
        source: &Source<'a>,
        topic: usize,
    ) -> Result<Encoded<'a>, String> {
        let input_schema = source.schema.as_ref().map(|(registered, _)| &**registered);
        // Only an output fails, because the function may drop the record or route it to another topic.
        if let Some(error) = input_schema.and_then(|registered| registered.misreads.get(&topic)) {
            return Err(error.clone());
        }
        let schema = match &self.target {
            Target::Json => None,
            Target::Input => input_schema,
            Target::Schemas(schemas) => Some(&**schemas.get(topic).ok_or("no schema registry is connected")?),
        };
        let has_input_schema = schema.map(Registered::identity) == input_schema.map(Registered::identity);
        if has_input_schema && self.message.is_none() && is_same(result, &source.value) {
            return Ok(Encoded { value: source.payload, keeps_header: true, header: None });
        }
        self.buffer.clear();
        // JSON has no NaN and no infinities, with or without a schema.
        let is_json = schema.is_none_or(|to| to.schema.format() == Format::Json);
        let numbers = if is_json { Numbers::Quoted } else { self.numbers };
        write::with_numbers(result, &mut self.buffer, self.bytes_max, numbers)?;
        let mut header = None;
        if let Some(Registered { id, schema, .. }) = schema {
            let framed = source.schema.as_ref().map(|(_, framed)| framed).filter(|_| has_input_schema);
            let message = self.message.clone().or_else(|| schema.message_name(&framed?.body()));
            self.buffer = schema
                .encode_from(
                    *id,
                    &String::from_utf8_lossy(&self.buffer),
                    message.as_deref(),
                    numbers,
                    source.branches.as_ref(),
                )
                .map_err(|error| format!("cannot encode the result with schema {id}: {error}"))?;
            // With the input's schema, the output names it in the same way. A GUID is valid in every topic, unlike an id.
            if let Some(framed) = framed.filter(|framed| framed.header_indexes.is_some()) {
                header =
                    Some(move_to_header(&mut self.buffer, framed.id, schema.format() == Format::Protobuf));
            }
        }
        Ok(Encoded { value: &self.buffer, keeps_header: false, header })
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
        Selector::Id(id) => Request::ById { id: *id, subject: Some(Part::Value.subject(topic)) },
        Selector::Latest => Request::ByVersion { subject: Part::Value.subject(topic), version: None },
        Selector::Version(subject, version) => {
            Request::ByVersion { subject: subject.clone(), version: *version }
        }
    };
    let registered = fetch(&request, &[topic.to_owned()], host).map_err(|error| {
        format!("cannot load the schema for topic '{topic}': {error} (`cairn schema register` adds a schema)")
    })?;
    if let Some(error) = registered.misreads.get(&0) {
        return Err(format!("cannot use the schema for topic '{topic}': {error}"));
    }
    if registered.encrypts {
        return Err(format!(
            "cannot use the schema for topic '{topic}': {ENCRYPTS}; `--schema input` passes encrypted fields on"
        ));
    }
    if has_message && registered.schema.format() != Format::Protobuf {
        return Err(format!("the schema for topic '{topic}' is not Protobuf: omit the message type"));
    }
    Ok(registered)
}

/// `readers` are the topics whose records will carry the schema's id.
fn fetch(request: &Request, readers: &[String], host: &mut Host) -> Result<Rc<Registered>, String> {
    let found = host.registry(request)?;
    if found.has_encoding_rules {
        return Err(HAS_ENCODING_RULES.into());
    }
    let mut misreads = HashMap::new();
    for (index, topic) in readers.iter().enumerate() {
        let subject = Part::Value.subject(topic);
        if let Ok(read) = host.registry(&Request::ById { id: found.id, subject: Some(subject.clone()) })
            && is_misread(&found, &read)
        {
            misreads.insert(index, misread(found.id, &found.context, &subject));
        }
    }
    let format = found.schema.format.parse::<Format>().map_err(|error| error.to_string())?;
    let dependencies: Vec<_> =
        found.dependencies.iter().map(|(name, text)| Dependency { name, text }).collect();
    let schema =
        Schema::parse(format, &found.schema.text, &dependencies).map_err(|error| error.to_string())?;
    Ok(Rc::new(Registered {
        id: found.id,
        context: found.context.clone(),
        encrypts: found.encrypts,
        misreads,
        schema,
    }))
}

/// Whether consumers that find `read` for the id of `written` get another context's schema, and a different one.
fn is_misread(written: &Found, read: &Found) -> bool {
    read.context != written.context
        && (read.schema.text != written.schema.text || read.dependencies != written.dependencies)
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_schema::wire;
    use jaq_json::Num;

    const DECIMAL: &str = r#"{"type":"bytes","logicalType":"decimal","precision":38,"scale":20}"#;

    fn registered(format: Format, text: &str) -> Rc<Registered> {
        Rc::new(Registered {
            id: 1,
            context: String::new(),
            encrypts: false,
            misreads: HashMap::new(),
            schema: Schema::parse(format, text, &[]).unwrap(),
        })
    }

    fn codec(target: Target) -> Codec {
        let numbers = Numbers::Bare;
        Codec {
            target,
            id_readers: Vec::new(),
            message: None,
            numbers,
            wraps_unions: false,
            cache: HashMap::new(),
            bytes_max: 999,
            buffer: Vec::new(),
        }
    }

    fn encode(result: &Val, target: Target) -> Result<Vec<u8>, String> {
        let mut codec = codec(target);
        let source = Source { value: Val::Null, payload: b"null", schema: None, branches: None };
        codec.encode(result, &source, 0).map(|encoded| encoded.value.to_vec())
    }

    fn float(value: f64) -> Val {
        Val::Num(Num::Float(value))
    }

    #[test]
    fn numbers_of_schemas_are_numbers_and_leave_unchanged() {
        let message = |kind: &str| format!("syntax = 'proto3'; message M {{ repeated {kind} n = 1; }}");
        for (schema, input, as_json) in [
            (
                registered(Format::Protobuf, &message("uint64")),
                r#"{"n":["5","18446744073709551615"]}"#,
                r#"{"n":[5,18446744073709551615]}"#,
            ),
            (
                registered(Format::Protobuf, &message("double")),
                r#"{"n":["NaN","-Infinity",0.1]}"#,
                r#"{"n":[null,-1.7976931348623157e+308,0.1]}"#,
            ),
            (registered(Format::Avro, DECIMAL), r#""1.00000000000000000001""#, "1.00000000000000000001"),
        ] {
            let payload = schema.schema.encode(1, input, None).unwrap();
            let body = &payload[wire::HEADER_BYTES..];
            assert_eq!(schema.decode(body, Numbers::Quoted), read::json(&Bytes::from(input)));
            let value = schema.decode(body, Numbers::Bare).unwrap();
            assert_eq!(encode(&value, Target::Json).unwrap(), as_json.as_bytes());
            assert_eq!(encode(&value, Target::Schemas(vec![schema])).unwrap(), payload);
        }
    }

    #[test]
    fn rounded_float_is_rejected_for_a_decimal_or_an_integer() {
        let convert = |text: &str, value: f64| {
            let schema = registered(Format::Avro, text);
            let payload = encode(&float(value), Target::Schemas(vec![Rc::clone(&schema)]))?;
            schema.decode(&payload[wire::HEADER_BYTES..], Numbers::Bare).map(|decoded| decoded.to_string())
        };
        assert_eq!(convert(DECIMAL, 59.97).unwrap(), "59.97000000000000000000");
        assert_eq!(convert(r#""long""#, 1.7e15).unwrap(), "1700000000000000");
        assert_eq!(convert(r#""double""#, 0.1 + 0.2).unwrap(), "0.30000000000000004");
        assert!(convert(DECIMAL, 0.1 + 0.2).unwrap_err().contains("expected an exact number"));
        assert!(convert(r#""long""#, 1.2345e16).unwrap_err().contains("expected an exact number"));
    }

    #[test]
    fn header_names_the_schema_only_of_an_output_that_has_the_inputs() {
        let schema =
            registered(Format::Protobuf, "syntax = 'proto3'; message A {} message B { int32 n = 1; }");
        let header: Vec<u8> = [1; 17].into_iter().chain([2, 2]).collect();
        let payload: &[u8] = &[8, 5];
        let framed = Framed::parse(Some(header.as_slice()), payload).unwrap();
        let value = schema.decode(&framed.body(), Numbers::Bare).unwrap();
        let source = Source { value, payload, schema: Some((schema, framed)), branches: None };
        let changed = read::json(&Bytes::from(r#"{"n":6}"#)).unwrap();
        for (target, result, expected) in [
            (Target::Input, &source.value, (vec![8, 5], true, None)),
            (Target::Input, &changed, (vec![8, 6], false, Some(header.clone()))),
            (Target::Json, &source.value, (br#"{"n":5}"#.to_vec(), false, None)),
        ] {
            let mut codec = codec(target);
            let encoded = codec.encode(result, &source, 0).unwrap();
            assert_eq!((encoded.value.to_vec(), encoded.keeps_header, encoded.header), expected);
        }
    }

    #[test]
    fn id_fails_only_the_output_whose_consumers_would_misread_it() {
        let mut schema = registered(Format::Json, "{}");
        Rc::get_mut(&mut schema).unwrap().misreads.insert(1, "misread".into());
        let payload: &[u8] = b"\0\0\0\0\x01null";
        let framed = Framed::parse(None, payload).unwrap();
        let source = Source { value: Val::Null, payload, schema: Some((schema, framed)), branches: None };
        let mut codec = codec(Target::Input);
        assert_eq!(codec.encode(&Val::Null, &source, 0).unwrap().value, payload);
        assert_eq!(codec.encode(&Val::Null, &source, 1).err().as_deref(), Some("misread"));
    }

    #[test]
    fn nan_stays_out_of_json() {
        let target = Target::Schemas(vec![registered(Format::Json, "{}")]);
        assert_eq!(&encode(&float(f64::NAN), target).unwrap()[wire::HEADER_BYTES..], b"null");
    }
}
