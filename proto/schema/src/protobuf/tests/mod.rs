//! Tests Protobuf through the crate's public interface.

mod compatibility;
mod limits;
mod parsing;
mod records;

use base64::prelude::{BASE64_STANDARD, Engine};
use prost::Message;
use prost_types::FileDescriptorProto;

use crate::{Dependency, Format, Schema};

fn with_references(text: &str, references: &[(impl AsRef<str>, impl AsRef<str>)]) -> Result<Schema, String> {
    let references: Vec<_> = references
        .iter()
        .map(|(name, text)| Dependency { name: name.as_ref(), text: text.as_ref() })
        .collect();
    Schema::parse(Format::Protobuf, text, &references).map_err(|error| error.to_string())
}

#[track_caller]
fn parse(text: &str) -> Schema {
    Schema::parse(Format::Protobuf, text, &[]).unwrap()
}

#[track_caller]
fn proto3(text: &str) -> Schema {
    parse(&format!("syntax = 'proto3'; {text}"))
}

#[track_caller]
fn assert_rejected(text: &str, expected: &str) {
    let error = Schema::parse(Format::Protobuf, text, &[]).unwrap_err().to_string();
    assert!(error.contains(expected), "{error}");
}

fn descriptor(schema: &Schema) -> FileDescriptorProto {
    FileDescriptorProto::decode(&*BASE64_STANDARD.decode(schema.serialized().unwrap()).unwrap()).unwrap()
}

/// Returns the descriptor of `text` in base64, after an edit.
fn edited(text: &str, edit: impl FnOnce(&mut FileDescriptorProto)) -> String {
    let mut file = descriptor(&parse(text));
    edit(&mut file);
    BASE64_STANDARD.encode(file.encode_to_vec())
}
