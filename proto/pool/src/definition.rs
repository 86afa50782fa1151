//! What a function does, and the record that stores it.

use crate::{CHUNK_BYTES, Hold, Unreadable, format};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, time::Duration};

/// A deployed function. The record's key is the function's name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    /// Tells this function from a deleted one of the same name. It is the time of the first deployment, in milliseconds
    /// since the Unix epoch.
    pub incarnation: i64,
    /// Starts at 1, and rises with each deployment that changes the function.
    pub version: u64,
    /// Rises with every write, including a pause and a resume. Workers restart the function when it changes.
    pub revision: u64,
    /// When this version was deployed, in milliseconds since the Unix epoch.
    pub deployed_ms: i64,
    /// Whether the workers must leave the function's group.
    pub paused: bool,
    /// Set if a link's planned move has paused it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<Hold>,
    /// The id of the input topic at the deployment. A recreated topic has a different one.
    pub input_topic_id: String,
    /// The number of partitions for which a deployment has committed start offsets. One of them that has no committed offset
    /// has lost it. Any later partition is new, and starts at its beginning.
    pub input_partitions: u32,
    /// The offset of the module's first chunk in [`MODULES_PARTITION`](crate::MODULES_PARTITION), if there is a module.
    pub module_offset: Option<i64>,
    /// Whether the deployment could not check the code. A worker then checks it at once, and not at the first input.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unchecked: bool,
    /// What the user declared.
    pub spec: Spec,
}

impl Definition {
    /// Returns the record's value, in the oldest format whose readers run the function correctly.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        match &self.spec.code {
            Code::Jq(jq) if !jq.wraps_unions => format::encode_as(format::BARE_UNIONS, self),
            Code::Jq(jq) if !jq.numbers_as_strings => format::encode_as(format::TYPED_NUMBERS, self),
            Code::Jq(_) | Code::Wasm(_) => format::encode(self),
        }
    }

    /// Parses and validates a record's value.
    ///
    /// # Errors
    /// See [`Unreadable`].
    pub fn decode(value: &[u8]) -> Result<Self, Unreadable> {
        let definition: Self = format::decode_up_to(format::BARE_UNIONS, value)?;
        definition.spec.validate().map_err(|invalid| Unreadable::Invalid(invalid.0))?;
        Ok(definition)
    }
}

/// The part of a definition that the user declares. Deploying an equal one changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spec {
    /// The input topic.
    pub input: String,
    /// The output topics.
    pub outputs: Vec<String>,
    /// The code to run on each record.
    pub code: Code,
    /// The environment variables that the code sees.
    pub env: BTreeMap<String, String>,
    /// What happens to a record that fails.
    pub on_error: OnError,
    /// Receives failed records under [`OnError::DeadLetter`], and is unused otherwise.
    pub dead_letter_topic: String,
    /// After this many consecutive failed records, the function keeps its position and retries. Zero means no limit.
    pub max_consecutive_failures: u32,
    /// The sandbox's limits.
    pub limits: Limits,
}

impl Spec {
    /// Returns the spec of the function `name` with default settings.
    #[must_use]
    pub fn new(name: &str, input: String, outputs: Vec<String>, code: Code) -> Self {
        Self {
            input,
            outputs,
            code,
            env: BTreeMap::new(),
            on_error: OnError::default(),
            dead_letter_topic: crate::dead_letter_topic(name),
            max_consecutive_failures: 100,
            limits: Limits::default(),
        }
    }

    /// Returns the dead-letter topic, if the function uses it.
    #[must_use]
    pub fn dead_letters(&self) -> Option<&str> {
        match self.on_error {
            OnError::DeadLetter => Some(&self.dead_letter_topic),
            OnError::Skip | OnError::Stop => None,
        }
    }

    /// Returns every topic that the function writes: its outputs, then its dead-letter topic.
    pub fn written_topics(&self) -> impl Iterator<Item = &str> {
        self.outputs.iter().map(String::as_str).chain(self.dead_letters())
    }

    /// Returns [`Jq::numbers_as_strings`], or `None` for a module.
    #[must_use]
    pub fn numbers_as_strings(&self) -> Option<bool> {
        match &self.code {
            Code::Jq(jq) => Some(jq.numbers_as_strings),
            Code::Wasm(_) => None,
        }
    }

    /// Returns [`Jq::wraps_unions`], or `None` for a module.
    #[must_use]
    pub fn wraps_unions(&self) -> Option<bool> {
        match &self.code {
            Code::Jq(jq) => Some(jq.wraps_unions),
            Code::Wasm(_) => None,
        }
    }

    /// Returns the WebAssembly module, if the function has one.
    #[must_use]
    pub fn module(&self) -> Option<&Module> {
        match &self.code {
            Code::Wasm(module) => Some(module),
            Code::Jq(_) => None,
        }
    }
}

/// A function's code.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Code {
    /// jq expressions.
    Jq(Jq),
    /// A WebAssembly module.
    Wasm(Module),
}

impl Code {
    /// Returns `jq` or `wasm`.
    #[must_use]
    pub fn engine(&self) -> &'static str {
        match self {
            Self::Jq(_) => "jq",
            Self::Wasm(_) => "wasm",
        }
    }
}

/// The expressions of a jq function. An input that starts with a schema id is decoded without any setting.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Jq {
    /// Maps an input value to any number of output values.
    pub expression: String,
    /// Computes an output's key. Without it, an output keeps the input's key.
    pub key: Option<String>,
    /// Computes the names of an output's topics. Without it, an output goes to every topic.
    pub route: Option<String>,
    /// Selects the schema of the output values: `input`, `latest`, `SUBJECT[:VERSION]` or `id:N`. Without it, they are JSON.
    pub schema: Option<String>,
    /// The Protobuf message type of the output values. `None` selects the first in the schema.
    pub message: Option<String>,
    /// Whether Protobuf's 64-bit integers, Avro's decimals, NaN and the infinities reach the expressions as strings. The
    /// definitions of release 0.1.1 lack the field, and their code may rely on the strings. With strings, `//` and `%` also
    /// keep that release's precedence.
    #[serde(default = "always")]
    pub numbers_as_strings: bool,
    /// Whether the value of an Avro union with several types reaches the expressions in an object that names its branch. The
    /// definitions of release 0.3.0 and earlier lack the field, and their code may rely on that object.
    #[serde(default = "always")]
    pub wraps_unions: bool,
}

fn always() -> bool {
    true
}

/// Identifies a WebAssembly module.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Module {
    /// The module's SHA-256 digest, in lower-case hexadecimal.
    pub sha256: String,
    /// The module's size.
    pub bytes: u64,
}

impl Module {
    /// Returns the number of records that store the module.
    #[must_use]
    pub fn chunks(&self) -> u64 {
        self.bytes.div_ceil(CHUNK_BYTES as u64)
    }
}

/// What happens to a record that fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OnError {
    /// The record goes to the dead-letter topic.
    #[default]
    DeadLetter,
    /// The worker counts the record and continues.
    Skip,
    /// The function stops before the record.
    Stop,
}

impl OnError {
    /// Every action, the default first.
    pub const ALL: [Self; 3] = [Self::DeadLetter, Self::Skip, Self::Stop];

    /// Returns the value of `--on-error`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::DeadLetter => "dead-letter",
            Self::Skip => "skip",
            Self::Stop => "stop",
        }
    }
}

/// The resources that a function's code may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// The time for one record, in milliseconds.
    pub timeout_ms: u64,
    /// The WebAssembly fuel for one record. An instruction costs about one unit.
    pub fuel: u64,
    /// The total size of one record's outputs.
    pub output_bytes: u64,
    /// The memory of one sandbox.
    pub memory_bytes: u64,
}

impl Limits {
    /// Returns the time for one record.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms)
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self { timeout_ms: 5000, fuel: 1_000_000_000, output_bytes: 16 << 20, memory_bytes: 64 << 20 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn definition(code: Code) -> Definition {
        Definition {
            incarnation: 7,
            version: 1,
            revision: 1,
            deployed_ms: 7,
            paused: false,
            hold: None,
            input_topic_id: "id".to_owned(),
            input_partitions: 1,
            unchecked: false,
            module_offset: None,
            spec: Spec::new("f", "a".to_owned(), vec!["b".to_owned()], code),
        }
    }

    fn jq(numbers_as_strings: bool) -> Definition {
        definition(Code::Jq(Jq {
            expression: ".".to_owned(),
            numbers_as_strings,
            wraps_unions: true,
            ..Jq::default()
        }))
    }

    #[test]
    fn reader_of_format_1_rejects_only_typed_numbers() {
        let module = definition(Code::Wasm(Module { sha256: "0".repeat(64), bytes: 1 }));
        for (written, rejection) in
            [(jq(false), Some(Unreadable::Newer(2))), (jq(true), None), (module, None)]
        {
            assert_eq!(format::decode::<Definition>(&written.encode()).err(), rejection);
            assert_eq!(Definition::decode(&written.encode()), Ok(written));
        }
    }

    #[test]
    fn reader_of_format_2_rejects_only_bare_unions() {
        let bare = definition(Code::Jq(Jq { expression: ".".to_owned(), ..Jq::default() }));
        for (written, rejection) in [(bare, Some(Unreadable::Newer(3))), (jq(false), None)] {
            let read = format::decode_up_to::<Definition>(format::TYPED_NUMBERS, &written.encode());
            assert_eq!(read.err(), rejection);
            assert_eq!(Definition::decode(&written.encode()), Ok(written));
        }
    }

    #[test]
    fn definition_without_the_fields_reads_numbers_as_strings_and_wraps_unions() {
        let mut stored: Value = serde_json::from_slice(&jq(true).encode()).unwrap();
        for field in ["numbers_as_strings", "wraps_unions"] {
            stored["spec"]["code"]["jq"].as_object_mut().unwrap().remove(field).unwrap();
        }
        assert_eq!(Definition::decode(stored.to_string().as_bytes()), Ok(jq(true)));
    }
}
