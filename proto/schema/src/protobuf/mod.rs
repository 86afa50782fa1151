//! Protocol Buffers, with the syntaxes `proto2` and `proto3`.
//!
//! `protox` parses source text and `prost-reflect` resolves names. Both trust their input, so `source` and
//! `validate` check it first. Records do not pass through either library.

mod binary;
mod builtin;
mod compare;
mod decode;
mod encode;
mod field;
mod indexes;
mod layout;
mod link;
mod options;
mod print;
mod scalar;
mod source;
#[cfg(test)]
mod tests;
mod validate;
mod well_known;

use base64::prelude::{BASE64_STANDARD, Engine};
use prost_reflect::FileDescriptor;

use crate::compatibility::Check;
use crate::format::Language;
use crate::output::Output;
use crate::{Dependency, Numbers, RecordError, SchemaError};
use link::{Linked, Linker};
use print::Order;

pub(crate) struct Protobuf {
    linked: Linked,
    canonical: String,
}

impl Protobuf {
    pub(crate) fn serialized(&self) -> String {
        BASE64_STANDARD.encode(self.file().encode_to_vec())
    }

    pub(crate) fn message_name(&self, body: &[u8]) -> Option<String> {
        indexes::read(self.file(), body).ok().map(|(message, _)| message.full_name().to_owned())
    }

    fn file(&self) -> &FileDescriptor {
        &self.linked.file
    }
}

impl Language for Protobuf {
    fn parse(text: &str, dependencies: &[Dependency<'_>]) -> Result<Self, SchemaError> {
        let mut linker = Linker::new(dependencies);
        let linked = linker.root(text)?;
        let canonical = print::file(&linked, Order::Declared)?;
        if canonical == text {
            return Ok(Self { linked, canonical });
        }
        // The registry stores only the printed text. A descriptor can express things that text cannot, so the
        // text must parse and declare the same types.
        let unprintable =
            |reason: &str| SchemaError::new(format!("the schema has no valid text form: {reason}"));
        let reparsed = linker.root(&canonical).map_err(|error| unprintable(&error.message))?;
        if !layout::same_types(linked.file.messages(), reparsed.file.messages()) {
            return Err(unprintable("its groups or map entries are not in the order of their fields"));
        }
        Ok(Self { canonical: print::file(&reparsed, Order::Declared)?, linked: reparsed })
    }

    fn canonical(&self) -> String {
        self.canonical.clone()
    }

    fn normalized(&self) -> String {
        // Printing fails only at the size limit, which the canonical text meets.
        print::file(&self.linked, Order::Sorted).unwrap_or_else(|_| self.canonical())
    }

    fn check_reads(&self, writer: &Self, check: &mut Check) {
        compare::files(self.file(), writer.file(), check);
    }

    fn decode(&self, body: &[u8], out: &mut Output) -> Result<(), RecordError> {
        let (message, bytes) = indexes::read(self.file(), body)?;
        decode::record(&message, bytes, out)
    }

    fn encode(
        &self,
        json: &str,
        message: Option<&str>,
        numbers: Numbers,
        out: &mut Vec<u8>,
    ) -> Result<(), RecordError> {
        let message = indexes::find(self.file(), message)?;
        indexes::write(&message, out);
        encode::record(&message, json, numbers, out)
    }
}
