//! The imports from `redpanda_schema_registry`. The child has no network, so the parent sends each request to the
//! registry. A guest reads a schema in two calls: its length, and then its bytes.

use super::{
    encoding::{Malformed, Reader, put_bytes, put_count},
    guest::{self, Guest, Lookup, Memory},
};
use crate::{
    registry::{Found, Request, SchemaText},
    schemas::{ENCRYPTS, HAS_ENCODING_RULES},
};
use cairn_proto::record::varint::put_varlong;
use wasmi::{Caller, Error, Linker, errors::LinkerError};

const MODULE: &str = "redpanda_schema_registry";
/// The ABI numbers the formats in this order.
const FORMATS: [&str; 3] = ["AVRO", "PROTOBUF", "JSON"];
const LATEST: i32 = -1;
/// The guest's error code for every rejection.
const REJECTED: i32 = -1;
/// The most bytes in a subject, or in a schema with its references. The registry's own limits are lower.
const ARGUMENT_BYTES_MAX: u32 = 2 << 20;

type Call<'a> = Caller<'a, Guest>;

pub(super) fn define(linker: &mut Linker<Guest>) -> Result<(), LinkerError> {
    linker.func_wrap(MODULE, "check_abi_version_0", || {})?;
    linker.func_wrap(MODULE, "get_schema_definition_len", |caller: Call<'_>, id, length_out| {
        measure(caller, Lookup::Id(id), length_out)
    })?;
    linker.func_wrap(MODULE, "get_schema_definition", |caller: Call<'_>, id, buffer, capacity| {
        read(caller, &Lookup::Id(id), buffer, capacity)
    })?;
    linker.func_wrap(
        MODULE,
        "get_subject_schema_len",
        |mut caller: Call<'_>, name, length, version, out| {
            let subject = subject(&mut caller, name, length)?;
            measure(caller, Lookup::Version(subject, version), out)
        },
    )?;
    linker.func_wrap(
        MODULE,
        "get_subject_schema",
        |mut caller: Call<'_>, name, length, version, buffer, capacity| {
            let subject = subject(&mut caller, name, length)?;
            read(caller, &Lookup::Version(subject, version), buffer, capacity)
        },
    )?;
    linker.func_wrap(MODULE, "create_subject_schema", create_subject_schema)?;
    Ok(())
}

fn argument<'a>(memory: &'a Memory<'_>, pointer: u32, length: u32) -> Result<&'a [u8], Error> {
    if length > ARGUMENT_BYTES_MAX {
        let message = format!("the module passed {length} bytes to the schema registry; the limit is 2 MiB");
        return Err(Error::new(message));
    }
    memory.get(pointer, length as usize)
}

fn subject(caller: &mut Call<'_>, pointer: u32, length: u32) -> Result<String, Error> {
    let (memory, _) = guest::split(caller)?;
    String::from_utf8(argument(&memory, pointer, length)?.to_vec())
        .map_err(|error| Error::new(format!("the module passed a subject that is not UTF-8: {error}")))
}

/// Returns the response, or logs the rejection.
fn send(guest: &mut Guest, request: &Request) -> Option<Found> {
    match guest.host.registry(request).and_then(|found| check_rules(request, found)) {
        Ok(found) => Some(found),
        Err(reason) => {
            let message = format!("a schema registry request failed: {reason}");
            guest.host.log(message.as_bytes());
            guest.registry_rejection = Some(message);
            None
        }
    }
}

/// The ABI has no field for rules. A module that names a subject, and not a record's id, is about to encode with the schema.
fn check_rules(request: &Request, found: Found) -> Result<Found, String> {
    let problem = if found.has_encoding_rules {
        HAS_ENCODING_RULES
    } else if found.encrypts && request.schema_id().is_none() {
        ENCRYPTS
    } else {
        return Ok(found);
    };
    Err(format!("cannot use schema {}: {problem}", found.id))
}

/// Returns the schema in the ABI's encoding. For a subject, the id and the version precede it.
fn look_up(guest: &mut Guest, lookup: &Lookup) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    let found = match lookup {
        Lookup::Id(id) => send(guest, &Request::ById { id: *id, subject: None })?,
        Lookup::Version(subject, version) => {
            let version = Some(*version).filter(|&version| version != LATEST);
            let found = send(guest, &Request::ByVersion { subject: subject.clone(), version })?;
            put_varlong(&mut out, i64::from(found.id));
            put_varlong(&mut out, i64::from(found.version));
            found
        }
    };
    put_schema(&mut out, &found.schema);
    Some(out)
}

fn measure(mut caller: Call<'_>, lookup: Lookup, length_out: u32) -> Result<i32, Error> {
    let (mut memory, guest) = guest::split(&mut caller)?;
    let Some(result) = look_up(guest, &lookup) else { return Ok(REJECTED) };
    memory.put(length_out, &guest::length(result.len())?.to_le_bytes())?;
    guest.measured_schema = Some((lookup, result));
    Ok(0)
}

/// Prefers the result of `measure`, because a subject's latest version may have changed since then.
fn read(mut caller: Call<'_>, lookup: &Lookup, buffer: u32, capacity: u32) -> Result<i32, Error> {
    let (mut memory, guest) = guest::split(&mut caller)?;
    let result = match guest.measured_schema.take() {
        Some((measured, result)) if measured == *lookup => Some(result),
        _ => look_up(guest, lookup),
    };
    result.map_or(Ok(REJECTED), |result| memory.fill(buffer, capacity, &result))
}

fn create_subject_schema(
    mut caller: Call<'_>,
    subject_pointer: u32,
    subject_length: u32,
    schema_pointer: u32,
    schema_length: u32,
    id_out: u32,
) -> Result<i32, Error> {
    let subject = subject(&mut caller, subject_pointer, subject_length)?;
    let (mut memory, guest) = guest::split(&mut caller)?;
    let schema = parse_schema(argument(&memory, schema_pointer, schema_length)?)
        .map_err(|problem| Error::new(format!("the module passed a malformed schema: {problem}")))?;
    let Some(found) = send(guest, &Request::Register { subject, schema }) else { return Ok(REJECTED) };
    memory.put(id_out, &found.id.to_le_bytes())?;
    Ok(0)
}

fn put_schema(out: &mut Vec<u8>, schema: &SchemaText) {
    put_count(out, FORMATS.iter().position(|format| *format == schema.format).unwrap_or(FORMATS.len()));
    put_bytes(out, schema.text.as_bytes());
    put_count(out, schema.references.len());
    for (name, subject, version) in &schema.references {
        put_bytes(out, name.as_bytes());
        put_bytes(out, subject.as_bytes());
        put_varlong(out, i64::from(*version));
    }
}

fn parse_schema(bytes: &[u8]) -> Result<SchemaText, Malformed> {
    let mut reader = Reader(bytes);
    let format = FORMATS.get(reader.count()?).ok_or("the format is unknown")?;
    let mut schema =
        SchemaText { format: (*format).into(), text: reader.text()?.into(), references: Vec::new() };
    let count = reader.count()?;
    if count > cairn_schema::limits::MAX_REFERENCES {
        return Err("it has too many references");
    }
    for _ in 0..count {
        schema.references.push((reader.text()?.into(), reader.text()?.into(), reader.varint()?));
    }
    reader.finish()?;
    Ok(schema)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schema_with_encryption_rules_is_served_only_by_id() {
        let schema = SchemaText { format: "AVRO".into(), text: String::new(), references: Vec::new() };
        let found = Found {
            id: 1,
            version: 1,
            context: String::new(),
            encrypts: true,
            has_encoding_rules: false,
            schema: schema.clone(),
            dependencies: Vec::new(),
        };
        let requests = [
            Request::ById { id: 1, subject: None },
            Request::ByVersion { subject: "s".into(), version: None },
            Request::Register { subject: "s".into(), schema },
        ];
        assert_eq!(
            requests.map(|request| check_rules(&request, found.clone()).is_ok()),
            [true, false, false]
        );
    }

    #[test]
    fn schema_round_trips_and_no_prefix_parses() {
        let encoded = b"\x04\x04{}\x02\x0ca.json\x02a\x06";
        let schema = parse_schema(encoded).unwrap();
        assert_eq!((schema.format.as_str(), schema.text.as_str()), ("JSON", "{}"));
        assert_eq!(schema.references, [("a.json".to_owned(), "a".to_owned(), 3)]);
        let mut again = Vec::new();
        put_schema(&mut again, &schema);
        assert_eq!(again, encoded);
        assert!((0..encoded.len()).all(|end| parse_schema(&encoded[..end]).is_err()));
    }
}
