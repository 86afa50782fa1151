//! Protocol Buffers, with the syntaxes `proto2` and `proto3`.
//!
//! `protox` parses source text and `prost-reflect` resolves names. Both trust their input, so `source` and
//! `validate` check it first. Records do not pass through either library.

mod binary;
mod builtin;
mod compare;
mod counting;
mod decode;
mod encode;
mod field;
mod imports;
mod indexes;
mod layout;
mod link;
mod option_names;
mod options;
mod print;
mod scalar;
mod shape;
mod source;
#[cfg(test)]
mod tests;
mod undefined;
mod validate;
mod well_known;

pub(crate) use binary::{unzigzag, zigzag};

use base64::prelude::{BASE64_STANDARD, Engine};
use prost_reflect::FileDescriptor;

use crate::compatibility::Check;
use crate::format::Language;
use crate::limits::MAX_TOTAL_BYTES;
use crate::output::Output;
use crate::shape::Shape;
use crate::{Dependency, Form, Match, Numbers, RecordError, SchemaError};
use counting::Count;
use link::{Linked, Linker};
use print::{Layout, Order};

pub(crate) struct Protobuf {
    linked: Linked,
    canonical: String,
    /// The normalized text, if it differs from the sorted one.
    without_entries: Option<String>,
    /// The text to store for a descriptor, if it differs from the canonical one.
    with_entries: Option<String>,
    /// Whether the client sent a descriptor instead of source text.
    is_descriptor: bool,
}

impl Protobuf {
    pub(crate) fn normalized(&self) -> String {
        self.without_entries.clone().unwrap_or_else(|| self.sorted())
    }

    pub(crate) fn with_entries(&self) -> Option<&str> {
        self.with_entries.as_deref()
    }

    /// Takes a stored schema with the same comparison key.
    pub(crate) fn match_indexes(&self, stored: &Self, form: Form) -> Match {
        let agree =
            |count| counting::indexes(&self.linked, count) == counting::indexes(&stored.linked, count);
        let has_entries = counting::is_shifted(&stored.linked);
        match form {
            Form::Normalized if has_entries => Match::Different,
            _ if self.is_descriptor && !agree(Count::Descriptor) => Match::Different,
            Form::Canonical if self.with_entries.is_some() && !has_entries => Match::Shifted,
            _ if self.is_descriptor => Match::Equivalent,
            Form::Normalized => Match::Equivalent,
            _ if agree(Count::Statements) => Match::Equivalent,
            Form::Sorted if !has_entries => Match::Shifted,
            Form::Canonical | Form::Sorted => Match::Different,
        }
    }

    pub(crate) fn serialized(&self) -> String {
        BASE64_STANDARD.encode(self.file().encode_to_vec())
    }

    /// Returns the full name of a body's message type, and the bytes of the message.
    pub(crate) fn split<'a>(&self, body: &'a [u8]) -> Result<(String, &'a [u8]), RecordError> {
        indexes::read(self.file(), body).map(|(message, bytes)| (message.full_name().to_owned(), bytes))
    }

    /// Appends the indexes of the message with this full name, and its bytes if they are valid.
    pub(crate) fn frame(&self, name: &str, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), RecordError> {
        let message = indexes::find(self.file(), Some(name))?;
        if message.full_name() != name {
            return Err(RecordError::new(format!(
                "the schema has `{}`, but no `{name}`",
                message.full_name()
            )));
        }
        decode::check(&message, bytes)?;
        indexes::write(&message, out);
        out.extend_from_slice(bytes);
        Ok(())
    }

    pub(crate) fn shape(&self, body: &[u8]) -> Result<Shape, RecordError> {
        indexes::read(self.file(), body).map(|(message, _)| shape::shape(&message))
    }

    fn file(&self) -> &FileDescriptor {
        &self.linked.file
    }
}

/// Returns the sorted text without the explicit map entries that change a message's index. Returns `None` if there
/// are none, or if the schema needs them, for example as the type of a singular field.
///
/// A client that sends such a schema with `normalize` does not count the entries, but a reader of the descriptor
/// does. Where that would select another message, the maps move after the messages, so that both counts agree.
fn without_entries(linked: &Linked, linker: &mut Linker<'_>) -> Option<String> {
    if !counting::is_shifted(linked) {
        return None;
    }
    let key = |linked: &Linked| print::file(linked, Order::Sorted, Layout::Flat).ok();
    let layouts: &[_] =
        if counting::is_ambiguous(linked) { &[Layout::Flat] } else { &[Layout::InlineEntries, Layout::Flat] };
    layouts.iter().find_map(|&layout| {
        let rewritten = linker.root(&print::file(linked, Order::Declared, layout).ok()?).ok()?;
        let is_usable = !counting::is_shifted(&rewritten) && key(&rewritten)? == key(linked)?;
        print::file(&rewritten, Order::Sorted, Layout::Indexed).ok().filter(|_| is_usable)
    })
}

/// Returns the text with an explicit entry for each map that a message follows, or `None` if there is no such map.
///
/// A client that sends a descriptor counts these entries. Java's deserializer counts them only if they are explicit.
fn with_entries(linked: &Linked, linker: &mut Linker<'_>) -> Option<String> {
    if counting::indexes(linked, Count::Descriptor) == counting::indexes(linked, Count::Statements) {
        return None;
    }
    let rewritten = linker.root(&print::file(linked, Order::Declared, Layout::ExplicitEntries).ok()?).ok()?;
    let is_usable = counting::is_shifted(&rewritten)
        && layout::same_types(linked.file.messages(), rewritten.file.messages());
    print::file(&rewritten, Order::Declared, Layout::Indexed).ok().filter(|_| is_usable)
}

impl Language for Protobuf {
    fn parse(text: &str, dependencies: &[Dependency<'_>]) -> Result<Self, SchemaError> {
        let mut linker = Linker::new(dependencies);
        let mut linked = linker.root(text)?;
        let is_descriptor = linked.is_descriptor;
        let mut canonical = print::file(&linked, Order::Declared, Layout::Indexed)?;
        if canonical != text {
            // The registry stores only the printed text. A descriptor can express things that text cannot, so the
            // text must parse and declare the same types.
            let unprintable =
                |reason: &str| SchemaError::new(format!("the schema has no valid text form: {reason}"));
            let reparsed = linker.root(&canonical).map_err(|error| unprintable(&error.message))?;
            if !layout::same_types(linked.file.messages(), reparsed.file.messages()) {
                return Err(unprintable("its groups or map entries are not in the order of their fields"));
            }
            canonical = print::file(&reparsed, Order::Declared, Layout::Indexed)?;
            linked = reparsed;
        }
        let without_entries = without_entries(&linked, &mut linker);
        let referenced: usize = dependencies.iter().map(|dependency| dependency.text.len()).sum();
        let with_entries = if is_descriptor { with_entries(&linked, &mut linker) } else { None };
        let with_entries = with_entries.filter(|text| text.len() + referenced <= MAX_TOTAL_BYTES);
        Ok(Self { linked, canonical, without_entries, with_entries, is_descriptor })
    }

    fn canonical(&self) -> String {
        self.canonical.clone()
    }

    fn sorted(&self) -> String {
        // Printing fails only at the size limit, which the canonical text meets.
        print::file(&self.linked, Order::Sorted, Layout::Indexed).unwrap_or_else(|_| self.canonical())
    }

    fn key(&self, sorts: bool) -> Option<String> {
        print::file(&self.linked, if sorts { Order::Sorted } else { Order::Declared }, Layout::Flat).ok()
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
