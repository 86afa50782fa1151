//! Writes a binary message in Protobuf's JSON mapping, with the schema's field names and field order.
//!
//! Fields that do not track presence appear even with their zero value. Unknown fields are ignored.

use std::collections::HashMap;

use prost::encoding::WireType;
use prost_reflect::{Kind, MessageDescriptor};

use super::binary::{self, Raw};
use super::field::{Field, Steps, type_name};
use super::scalar::{self, Scalar};
use super::well_known::{self, BYTES_KEY, Form, MAX_TEXT_BYTES, TYPE_KEY};
use crate::RecordError;
use crate::limits::{MAX_DEPTH, MAX_JSON_BYTES};
use crate::output::Output;

/// The steps for a field that the decoder holds in memory, which allows a million of them.
const STEPS_PER_OCCURRENCE: usize = 8;

type Decoded = Result<(), RecordError>;

pub(super) fn record(message: &MessageDescriptor, bytes: &[u8], out: &mut Output) -> Decoded {
    Decoder { out, steps: Steps::default(), depth: 0, strict: false }.message(message, &whole(bytes))
}

/// Returns whether the bytes are a valid message of this type without unknown fields.
pub(super) fn fits(message: &MessageDescriptor, bytes: &[u8]) -> bool {
    check(message, bytes).is_ok()
}

/// Like [`fits`], with the reason.
pub(super) fn check(message: &MessageDescriptor, bytes: &[u8]) -> Decoded {
    let out = &mut Output::new(MAX_JSON_BYTES);
    Decoder { out, steps: Steps::default(), depth: 0, strict: true }.message(message, &whole(bytes))
}

fn whole(bytes: &[u8]) -> [Raw<'_>; 1] {
    [Raw { number: 0, wire_type: WireType::LengthDelimited, bytes }]
}

/// The fields of one message, sorted by number and then by position.
struct Occurrences<'a>(Vec<Raw<'a>>);

impl<'a> Occurrences<'a> {
    fn of(&self, number: u32) -> &[Raw<'a>] {
        let rest = self.0.split_at(self.0.partition_point(|raw| raw.number < number)).1;
        rest.split_at(rest.partition_point(|raw| raw.number == number)).0
    }
}

fn last<'a>(occurrences: &[Raw<'a>]) -> &'a [u8] {
    occurrences.last().map_or(&[], |raw| raw.bytes)
}

fn check_wire_type(field: &Field, occurrences: &[Raw<'_>]) -> Decoded {
    let expected = field.wire_type();
    if occurrences.iter().any(|raw| raw.wire_type != expected) {
        return Err(RecordError::new(format!("the data is not encoded as {}", type_name(&field.kind()))));
    }
    Ok(())
}

struct Decoder<'o> {
    out: &'o mut Output,
    steps: Steps,
    /// The number of open brackets. Every cycle of calls opens one.
    depth: usize,
    /// Whether unknown fields are errors.
    strict: bool,
}

impl Decoder<'_> {
    fn nested(&mut self, open: &str, close: &str, body: impl FnOnce(&mut Self) -> Decoded) -> Decoded {
        if self.depth >= MAX_DEPTH {
            return Err(RecordError::new(format!("the record is nested more than {MAX_DEPTH} levels deep")));
        }
        self.out.raw(open)?;
        self.depth += 1;
        body(self)?;
        self.depth -= 1;
        self.out.raw(close)
    }

    fn key(&mut self, first: bool, key: &str) -> Decoded {
        self.out.raw(if first { "" } else { "," })?;
        self.out.value(key)?;
        self.out.raw(":")
    }

    fn scalar(&mut self, kind: &Kind, bytes: &[u8]) -> Decoded {
        match scalar::decode(kind, bytes)? {
            Scalar::Bare(text) => self.out.raw(&text),
            Scalar::Number(text) => self.out.number(&text),
            Scalar::Quoted(text) => self.out.value(&*text),
        }
    }

    fn split<'a>(&mut self, parts: &[Raw<'a>]) -> Result<Vec<Raw<'a>>, RecordError> {
        let mut all = Vec::new();
        for mut input in parts.iter().map(|part| part.bytes) {
            while !input.is_empty() {
                let raw = Raw::read(&mut input)?;
                // A group has no length, so each level of nesting scans it again.
                let scanned = if raw.wire_type == WireType::StartGroup { raw.bytes.len() / 8 } else { 0 };
                self.steps.spend(STEPS_PER_OCCURRENCE + scanned)?;
                all.push(raw);
            }
        }
        Ok(all)
    }

    /// Merges the parts of a message. A member of a oneof clears the other members before it.
    fn merge<'a>(
        &mut self,
        message: &MessageDescriptor,
        parts: &[Raw<'a>],
    ) -> Result<Occurrences<'a>, RecordError> {
        let mut all = self.split(parts)?;
        if message.oneofs().len() > 0 {
            let mut winners = HashMap::new();
            all.reverse();
            all.retain(|raw| {
                let oneof = message
                    .get_field(raw.number)
                    .and_then(|field| field.field_descriptor_proto().oneof_index);
                oneof.is_none_or(|oneof| {
                    let winner = winners.entry(oneof).or_insert(Some(raw.number));
                    winner.take_if(|number| *number != raw.number);
                    winner.is_some()
                })
            });
            all.reverse();
        }
        all.sort_by_key(|raw| raw.number);
        Ok(Occurrences(all))
    }

    fn message(&mut self, message: &MessageDescriptor, parts: &[Raw<'_>]) -> Decoded {
        let found = self.merge(message, parts)?;
        match well_known::form(message) {
            Form::Unwrapped(field) => return self.field(&field, found.of(field.number())),
            Form::Value => return self.dynamic(message, &found),
            Form::Any => return self.nested("{", "}", |this| this.any(message, &found)),
            Form::Text(_) if parts.iter().map(|part| part.bytes.len()).sum::<usize>() <= MAX_TEXT_BYTES => {
                let mut bytes = Vec::new();
                message
                    .fields()
                    .flat_map(|field| found.of(field.number()))
                    .for_each(|raw| raw.write(&mut bytes));
                if let Some(text) = well_known::to_text(message, &bytes) {
                    return self.out.value(&text);
                }
            }
            Form::Text(_) | Form::Object => {}
        }
        self.nested("{", "}", |this| this.members(message, &found, true))
    }

    fn members(&mut self, message: &MessageDescriptor, found: &Occurrences<'_>, mut first: bool) -> Decoded {
        let mut known = 0;
        for field in Field::all(message) {
            self.steps.spend(1)?;
            let occurrences = found.of(field.number());
            known += occurrences.len();
            if !occurrences.is_empty() || matches!(&field, Field::Own(own) if !own.supports_presence()) {
                self.key(std::mem::take(&mut first), field.key())?;
                self.field(&field, occurrences).map_err(|error| error.in_field(field.key()))?;
            } else if field.is_required() {
                return Err(RecordError::new("the required field is missing").in_field(field.key()));
            }
        }
        if self.strict && known < found.0.len() {
            let mut numbers = found.0.iter().map(|raw| raw.number);
            let number = numbers.find(|&number| message.get_field(number).is_none()).unwrap_or_default();
            return Err(RecordError::new(format!(
                "the schema's {} has no field with the number {number}",
                message.full_name()
            )));
        }
        Ok(())
    }

    fn field(&mut self, field: &Field, occurrences: &[Raw<'_>]) -> Decoded {
        if let Some((key, value)) = field.map() {
            check_wire_type(field, occurrences)?;
            self.nested("{", "}", |this| this.entries(&key, &value, occurrences))
        } else if field.is_repeated() {
            self.nested("[", "]", |this| this.items(field, occurrences))
        } else {
            self.single(field, occurrences)
        }
    }

    fn single(&mut self, field: &Field, occurrences: &[Raw<'_>]) -> Decoded {
        check_wire_type(field, occurrences)?;
        match field.kind() {
            Kind::Message(message) => self.message(&message, occurrences),
            kind => self.scalar(&kind, last(occurrences)),
        }
    }

    fn items(&mut self, field: &Field, occurrences: &[Raw<'_>]) -> Decoded {
        let wire_type = field.wire_type();
        let mut count = 0;
        let packable = !matches!(wire_type, WireType::LengthDelimited | WireType::StartGroup);
        let mut item = |raw: Raw<'_>| {
            self.out.raw(if count == 0 { "" } else { "," })?;
            count += 1;
            self.single(field, &[raw]).map_err(|error| error.in_item(count - 1))
        };
        for &raw in occurrences {
            if packable && raw.wire_type == WireType::LengthDelimited {
                let mut input = raw.bytes;
                while !input.is_empty() {
                    item(Raw { wire_type, bytes: binary::value(wire_type, &mut input)?, ..raw })?;
                }
            } else {
                item(raw)?;
            }
        }
        Ok(())
    }

    /// Writes a map's entries in the record's order. Of several entries with one key, the last one applies.
    fn entries(&mut self, key: &Field, value: &Field, occurrences: &[Raw<'_>]) -> Decoded {
        let mut latest = HashMap::new();
        for (position, &entry) in occurrences.iter().enumerate() {
            let keys = self.entry_part(entry, key)?;
            check_wire_type(key, &keys)?;
            let name = match scalar::decode(&key.kind(), last(&keys))? {
                Scalar::Bare(text) | Scalar::Number(text) => text.into(),
                Scalar::Quoted(text) => text,
            };
            latest.insert(name, (position, entry));
        }
        let mut entries: Vec<_> = latest.into_iter().collect();
        entries.sort_unstable_by_key(|(_, (position, _))| *position);
        for (index, (name, (_, entry))) in entries.into_iter().enumerate() {
            self.key(index == 0, &name)?;
            let values = self.entry_part(entry, value)?;
            self.single(value, &values).map_err(|error| error.in_field(&name))?;
        }
        Ok(())
    }

    fn entry_part<'a>(&mut self, entry: Raw<'a>, part: &Field) -> Result<Vec<Raw<'a>>, RecordError> {
        let mut all = self.split(&[entry])?;
        all.retain(|raw| raw.number == part.number());
        Ok(all)
    }

    /// Writes a `google.protobuf.Value`.
    fn dynamic(&mut self, message: &MessageDescriptor, found: &Occurrences<'_>) -> Decoded {
        match Field::declared(message).find(|field| !found.of(field.number()).is_empty()) {
            Some(field) if field.name() != "null_value" => self.single(&field, found.of(field.number())),
            _ => self.out.raw("null"),
        }
    }

    fn any(&mut self, any: &MessageDescriptor, found: &Occurrences<'_>) -> Decoded {
        Field::declared(any).try_for_each(|field| check_wire_type(&field, found.of(field.number())))?;
        let url = scalar::utf8(last(found.of(1)))?;
        let bytes = last(found.of(2));
        if url.is_empty() && bytes.is_empty() {
            return Ok(());
        }
        self.key(true, TYPE_KEY)?;
        self.out.value(url)?;
        match well_known::packed_type(any, url) {
            Some(message) if matches!(well_known::form(&message), Form::Object) => {
                let found = self.merge(&message, &whole(bytes))?;
                self.members(&message, &found, false)
            }
            Some(message) => {
                self.key(false, "value")?;
                self.message(&message, &whole(bytes))
            }
            None => {
                self.key(false, BYTES_KEY)?;
                self.scalar(&Kind::Bytes, bytes)
            }
        }
    }
}
