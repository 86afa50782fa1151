//! Decodes Avro's binary encoding to JSON.
//!
//! The decoder allocates nothing by a length in the input. Every value adds output, so the output's limit also
//! ends a huge array of items that occupy no bytes.

use prost::encoding::decode_varint;
use serde::Serialize;

use super::branches::{Branches, Scalar};
use super::decimal::{self, Content};
use super::model::{Body, Field, Model, Table, Type, is_optional};
use crate::limits::MAX_DEPTH;
use crate::output::Output;
use crate::protobuf::unzigzag;
use crate::{Numbers, RecordError};

/// With `origins`, writes the bare form of unions, and records their branches there.
pub(super) fn decode(
    model: &Model,
    body: &[u8],
    origins: Option<&mut Branches>,
    out: &mut Output,
) -> Result<(), RecordError> {
    let mut decoder = Decoder { model, input: Input(body), out, depth: 0, origins, field: "" };
    match &model.root {
        // Confluent's serializers omit the length when the whole schema is `bytes`.
        Type::Bytes(content) => decoder.bytes(body.len(), *content)?,
        root => decoder.value(root)?,
    }
    decoder.input.finish(body.len())
}

struct Decoder<'a> {
    model: &'a Model,
    input: Input<'a>,
    out: &'a mut Output,
    depth: usize,
    origins: Option<&'a mut Branches>,
    /// The innermost field name or map key.
    field: &'a str,
}

impl<'a> Decoder<'a> {
    fn value(&mut self, ty: &'a Type) -> Result<(), RecordError> {
        match ty {
            Type::Null => self.out.raw("null"),
            Type::Boolean => self.out.value(&self.input.boolean()?),
            Type::Int(_) => self.out.value(&self.input.number::<i32>("int")?),
            Type::Long(_) => self.out.value(&self.input.long()?),
            Type::Float => write_float(self.out, f32::from_le_bytes(self.input.array()?)),
            Type::Double => write_float(self.out, f64::from_le_bytes(self.input.array()?)),
            Type::Bytes(content) => self.input.number("length").and_then(|size| self.bytes(size, *content)),
            Type::String => self.out.value(self.input.string()?),
            Type::Array(items) => self.nested("[", "]", |this| {
                this.blocks(|this, index| this.value(items).map_err(|error| error.in_item(index)))
            }),
            Type::Map(values) => self.nested("{", "}", |this| {
                this.blocks(|this, _| this.input.string().and_then(|key| this.member(key, values)))
            }),
            Type::Union(branches) => match self.input.select(branches, "union")? {
                branch if *branch == Type::Null || is_optional(branches) => self.value(branch),
                branch if self.is_bare(branch, branches) => self.bare(branch),
                branch => self.nested("{", "}", |this| this.member(this.model.name(branch), branch)),
            },
            Type::Named(index) => match &self.model.definition(*index).body {
                Body::Record(fields) => self.nested("{", "}", |this| this.fields(fields)),
                Body::Enum { symbols, .. } => {
                    self.out.value(&self.input.select(symbols.entries(), "enum")?.0)
                }
                Body::Fixed { size, decimal } => self.bytes(*size, Content::from(*decimal)),
            },
        }
    }

    fn is_bare(&self, branch: &Type, branches: &[Type]) -> bool {
        self.origins.is_some() && !(self.model.is_object(branch) && self.model.has_several_objects(branches))
    }

    /// Writes the value of a union's branch without its name, which it records for a number or a string.
    fn bare(&mut self, branch: &'a Type) -> Result<(), RecordError> {
        let start = self.out.written().len();
        self.value(branch)?;
        let Some(origins) = &mut self.origins else { return Ok(()) };
        let text = self.out.written().get(start..).unwrap_or_default();
        let name = self.model.name(branch);
        match text.first() {
            Some(b'{' | b'[') => {}
            Some(b'"') => {
                let content: String = serde_json::from_slice(text).unwrap_or_default();
                origins.insert(self.field, Scalar::String(&content), name);
            }
            _ => origins.insert(self.field, Scalar::Number(&String::from_utf8_lossy(text)), name),
        }
        Ok(())
    }

    fn nested(
        &mut self,
        open: &str,
        close: &str,
        content: impl FnOnce(&mut Self) -> Result<(), RecordError>,
    ) -> Result<(), RecordError> {
        if self.depth == MAX_DEPTH {
            return Err(RecordError::too_deep());
        }
        self.depth += 1;
        self.out.raw(open)?;
        content(self)?;
        self.depth -= 1;
        self.out.raw(close)
    }

    fn fields(&mut self, fields: &'a Table<Field>) -> Result<(), RecordError> {
        for (index, (name, field)) in fields.entries().iter().enumerate() {
            if index > 0 {
                self.out.raw(",")?;
            }
            self.member(name, &field.ty)?;
        }
        Ok(())
    }

    fn member(&mut self, key: &'a str, ty: &'a Type) -> Result<(), RecordError> {
        self.out.value(key)?;
        self.out.raw(":")?;
        let outer = std::mem::replace(&mut self.field, key);
        let result = self.value(ty).map_err(|error| error.in_field(key));
        self.field = outer;
        result
    }

    fn blocks(
        &mut self,
        item: impl Fn(&mut Self, usize) -> Result<(), RecordError>,
    ) -> Result<(), RecordError> {
        let mut index = 0;
        loop {
            let count = self.input.block()?;
            if count == 0 {
                return Ok(());
            }
            for _ in 0..count {
                if index > 0 {
                    self.out.raw(",")?;
                }
                item(self, index)?;
                index += 1;
            }
        }
    }

    /// Writes one character for each byte, and escapes all but printable ASCII.
    fn bytes(&mut self, size: usize, content: Content) -> Result<(), RecordError> {
        let bytes = self.input.take(size)?;
        match (content, self.out.numbers()) {
            (Content::Decimal(decimal), _) => return self.out.number(&decimal.to_text(bytes)?),
            (Content::BigDecimal, Numbers::Bare) => return self.out.number(&big_decimal(bytes)?),
            (Content::BigDecimal, Numbers::Quoted) | (Content::Raw, _) => {}
        }
        self.out.raw("\"")?;
        let hex = |digit: u8| if digit < 10 { b'0' + digit } else { b'a' + digit - 10 };
        for &byte in bytes {
            match byte {
                b'"' | b'\\' => self.out.append(&[b'\\', byte])?,
                b' '..=b'~' => self.out.append(&[byte])?,
                _ => self.out.append(&[b'\\', b'u', b'0', b'0', hex(byte >> 4), hex(byte & 15)])?,
            }
        }
        self.out.raw("\"")
    }
}

pub(super) fn big_decimal(bytes: &[u8]) -> Result<String, RecordError> {
    let mut input = Input(bytes);
    let size = input.number("length")?;
    let unscaled = input.take(size)?;
    let scale = input.long()?;
    if !input.0.is_empty() {
        return Err(RecordError::new("the big-decimal has bytes after its scale"));
    }
    decimal::big_to_text(unscaled, scale)
}

fn write_float<T: Serialize + Into<f64> + Copy>(out: &mut Output, value: T) -> Result<(), RecordError> {
    match value.into() {
        f64::INFINITY => out.number("Infinity"),
        f64::NEG_INFINITY => out.number("-Infinity"),
        wide if wide.is_nan() => out.number("NaN"),
        _ => out.value(&value),
    }
}

const TRUNCATED: &str = "the data ends before the value does";
/// The longest varint. A shorter input cannot overflow.
const VARINT_BYTES_MAX: usize = 10;

/// The bytes that are not yet decoded.
pub(super) struct Input<'a>(pub(super) &'a [u8]);

impl<'a> Input<'a> {
    /// Checks that the value used all of its `size` bytes.
    pub(super) fn finish(&self, size: usize) -> Result<(), RecordError> {
        match self.0.len() {
            0 => Ok(()),
            left => Err(RecordError::new(format!("the value ends after {} of {size} bytes", size - left))),
        }
    }

    pub(super) fn boolean(&mut self) -> Result<bool, RecordError> {
        match self.array()? {
            [byte @ (0 | 1)] => Ok(byte == 1),
            [byte] => Err(RecordError::new(format!("{byte} is not a valid boolean"))),
        }
    }

    /// Reads the header of a block of an array or a map, and returns its number of items.
    pub(super) fn block(&mut self) -> Result<u64, RecordError> {
        let count = self.long()?;
        if count < 0 {
            self.number::<usize>("block size")?;
        }
        Ok(count.unsigned_abs())
    }

    pub(super) fn take(&mut self, size: usize) -> Result<&'a [u8], RecordError> {
        self.0.split_off(..size).ok_or_else(|| RecordError::new(TRUNCATED))
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], RecordError> {
        let mut bytes = [0; N];
        bytes.copy_from_slice(self.take(N)?);
        Ok(bytes)
    }

    /// Reads a zigzag varint.
    pub(super) fn long(&mut self) -> Result<i64, RecordError> {
        let problem =
            if self.0.len() < VARINT_BYTES_MAX { TRUNCATED } else { "a number has more than 64 bits" };
        decode_varint(&mut self.0).ok().map(unzigzag).ok_or_else(|| RecordError::new(problem))
    }

    pub(super) fn number<T: TryFrom<i64>>(&mut self, kind: &str) -> Result<T, RecordError> {
        let value = self.long()?;
        T::try_from(value).ok().ok_or_else(|| RecordError::new(format!("{value} is not a valid {kind}")))
    }

    pub(super) fn string(&mut self) -> Result<&'a str, RecordError> {
        let size = self.number("length")?;
        str::from_utf8(self.take(size)?).map_err(|error| RecordError::new(format!("invalid string: {error}")))
    }

    pub(super) fn select<'t, T>(&mut self, choices: &'t [T], kind: &str) -> Result<&'t T, RecordError> {
        let index: usize = self.number("index")?;
        choices.get(index).ok_or_else(|| RecordError::new(format!("the {kind} has no index {index}")))
    }
}
