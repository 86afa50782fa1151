//! What a sandbox runs, the records that pass through it, and its errors.

use bytes::Bytes;
use cairn_client::{ConsumedRecord, Header};
use cairn_pool::Jq;
use cairn_proto::record::schema_id::{Framed, Part, SchemaId};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, time::Duration};

/// A function's code and settings.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Spec {
    /// The function's name, which `ps` shows.
    pub name: String,
    /// The code to run.
    pub code: Code,
    /// The input topic.
    pub input: String,
    /// The output topics.
    pub outputs: Vec<String>,
    /// The indexes of the outputs that get a tombstone for each keyed input without a result for them. Only jq code uses this.
    pub keyed_outputs: Vec<usize>,
    /// A module's environment, or `$ENV` in jq.
    pub env: BTreeMap<String, String>,
    /// The resource limits.
    pub limits: Limits,
}

impl Spec {
    /// Returns the spec of a declared function. `module` is the WebAssembly module, if the function has one.
    #[must_use]
    pub fn of(name: &str, declared: &cairn_pool::Spec, module: Option<Bytes>) -> Self {
        Self {
            name: name.into(),
            code: match &declared.code {
                cairn_pool::Code::Jq(code) => Code::Jq(code.clone()),
                cairn_pool::Code::Wasm(_) => Code::Wasm(module.unwrap_or_default()),
            },
            input: declared.input.clone(),
            outputs: declared.outputs.clone(),
            keyed_outputs: Vec::new(),
            env: declared.env.clone(),
            limits: declared.limits.into(),
        }
    }
}

/// A function's code.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Code {
    /// jq expressions.
    Jq(Jq),
    /// A WebAssembly module. It crosses the pipe as raw bytes, after the JSON.
    Wasm(#[serde(skip)] Bytes),
}

/// The resource limits of a sandbox.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Limits {
    /// CPU time for one record.
    pub time: Duration,
    /// A module's fuel for one record.
    pub fuel: u64,
    /// Memory for the function's data.
    pub memory_bytes: u64,
    /// Total size of one record's outputs.
    pub output_bytes: u64,
}

impl From<cairn_pool::Limits> for Limits {
    fn from(limits: cairn_pool::Limits) -> Self {
        let cairn_pool::Limits { fuel, memory_bytes, output_bytes, .. } = limits;
        Self { time: limits.timeout(), fuel, memory_bytes, output_bytes }
    }
}

impl Default for Limits {
    fn default() -> Self {
        cairn_pool::Limits::default().into()
    }
}

/// A record of the input topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Input {
    /// The partition number.
    pub partition: u32,
    /// The record's offset.
    pub offset: i64,
    /// Milliseconds since the Unix epoch, or -1.
    pub timestamp_ms: i64,
    /// The key, if it is not null.
    pub key: Option<Bytes>,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
    /// The headers in order.
    pub headers: Vec<Header>,
}

impl Input {
    pub(crate) fn payload(&self, part: Part) -> Option<&Bytes> {
        if part == Part::Key { self.key.as_ref() } else { self.value.as_ref() }
    }

    /// Returns the value of the header that names the schema of the key or the value.
    pub(crate) fn schema_header(&self, part: Part) -> Option<&[u8]> {
        self.headers.iter().rfind(|header| header.key == part.header().as_bytes())?.value.as_deref()
    }
}

impl From<&ConsumedRecord> for Input {
    fn from(record: &ConsumedRecord) -> Self {
        Self {
            partition: record.partition,
            offset: record.offset,
            timestamp_ms: record.timestamp_ms,
            key: record.key.clone(),
            value: record.value.clone(),
            headers: record.headers.iter().collect(),
        }
    }
}

/// A record that the function wrote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Output {
    /// A valid index into [`Spec::outputs`].
    pub topic: usize,
    /// The key, if it is not null.
    pub key: Option<Bytes>,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
    /// The headers in order.
    pub headers: Vec<(String, Option<Bytes>)>,
}

impl Output {
    /// Whether the key is not null and names no schema, neither at its start nor in a header.
    #[must_use]
    pub fn key_lacks_schema(&self) -> bool {
        self.key.is_some() && self.schema_id(Part::Key).is_none()
    }

    /// Like [`key_lacks_schema`](Self::key_lacks_schema), for the value.
    #[must_use]
    pub fn value_lacks_schema(&self) -> bool {
        self.value.is_some() && self.schema_id(Part::Value).is_none()
    }

    /// Returns the schema that the key or the value names, at its start or in a header.
    #[must_use]
    pub fn schema_id(&self, part: Part) -> Option<SchemaId> {
        let payload = if part == Part::Key { self.key.as_deref() } else { self.value.as_deref() };
        let header = self
            .headers
            .iter()
            .rfind(|(key, _)| key == part.header())
            .and_then(|(_, value)| value.as_deref());
        Framed::parse(header, payload?).map(|framed| framed.id)
    }
}

/// The outputs of one record, or the reason why the function failed on it. The reason may contain users' text.
pub type Outcome = Result<Vec<Output>, String>;

/// A sandbox cannot run. No record has failed, so the caller keeps its position and may start another sandbox.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The code does not compile or start, or the schema of its outputs does not exist.
    #[error("{0}")]
    Invalid(String),
    /// The child process or the schema registry is unavailable.
    #[error("{0}")]
    Unavailable(String),
    /// The registry denies a request that a record needs, and the caller probably lacks an ACL for its own schemas.
    #[error("{message}")]
    Denied {
        /// Names the missing permission.
        message: String,
        /// The record's partition.
        partition: u32,
        /// The record's offset.
        offset: i64,
    },
}

impl Error {
    /// Returns the partition and offset of the record that the function cannot pass, if there is one.
    #[must_use]
    pub fn position(&self) -> Option<(u32, i64)> {
        match self {
            Self::Denied { partition, offset, .. } => Some((*partition, *offset)),
            Self::Invalid(_) | Self::Unavailable(_) => None,
        }
    }
}
