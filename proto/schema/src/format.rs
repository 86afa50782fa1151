//! The schema languages, and the interface that each one implements.

use std::fmt;
use std::str::FromStr;

use crate::compatibility::Check;
use crate::output::Output;
use crate::{Numbers, RecordError, SchemaError, UnknownName};

/// A schema that another one refers to, directly or indirectly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dependency<'a> {
    /// The reference's name: an Avro type name, a Protobuf import path or a JSON Schema URL.
    pub name: &'a str,
    /// The referenced schema.
    pub text: &'a str,
}

/// A schema language.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Format {
    /// Apache Avro. The registry API assumes it when a request names no type.
    #[default]
    Avro,
    /// Protocol Buffers.
    Protobuf,
    /// JSON Schema.
    Json,
}

impl Format {
    /// Every format.
    pub const ALL: [Self; 3] = [Self::Avro, Self::Protobuf, Self::Json];

    /// Returns the registry API's `schemaType`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
        }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for Format {
    type Err = UnknownName;

    /// Ignores case.
    fn from_str(name: &str) -> Result<Self, UnknownName> {
        let found = Self::ALL.into_iter().find(|format| format.as_str().eq_ignore_ascii_case(name));
        found.ok_or_else(|| UnknownName::new("schema type", name, &Self::ALL.map(Self::as_str)))
    }
}

/// The text that the registry stores for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Form {
    /// The [canonical](crate::Schema::canonical) text. A Protobuf descriptor keeps the map entries that its client
    /// counts in message indexes.
    Canonical,
    /// For a subject whose settings normalize. The client does not know that, and still counts its explicit map
    /// entries in Protobuf's message indexes, so this form keeps them.
    Sorted,
    /// For a request with `normalize`: the [normalized](crate::Schema::normalized) text.
    Normalized,
}

/// A parsed schema of one format. [`Schema`](crate::Schema) documents the methods that it forwards.
///
/// No input may make a method panic or overflow a stack of 2 MiB.
pub(crate) trait Language: Sized + Send + Sync {
    /// The caller has checked the sizes, and removed byte order marks and repeated dependencies. The
    /// implementation limits the nesting.
    fn parse(text: &str, dependencies: &[Dependency<'_>]) -> Result<Self, SchemaError>;

    fn canonical(&self) -> String;

    /// Returns the canonical text with everything sorted whose order has no meaning.
    fn sorted(&self) -> String;

    /// Returns a text that is equal for all the spellings in which clients send the schema, or `None` if it would
    /// be too large. With `sorts`, it also ignores every order that Confluent's normalization changes.
    fn key(&self, sorts: bool) -> Option<String>;

    /// Reports each reason why a reader with this schema cannot read records written with `writer`.
    fn check_reads(&self, writer: &Self, check: &mut Check);

    /// Writes the bytes after the schema id as compact JSON.
    fn decode(&self, body: &[u8], out: &mut Output) -> Result<(), RecordError>;

    /// Appends the bytes after the schema id. The caller has checked the size of `json`, but not its syntax or
    /// nesting. `message` is `None` except for Protobuf.
    fn encode(
        &self,
        json: &str,
        message: Option<&str>,
        numbers: Numbers,
        out: &mut Vec<u8>,
    ) -> Result<(), RecordError>;
}
