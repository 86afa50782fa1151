//! The options that give a function's code, environment and limits. `deploy`, `test` and `cairn apply` share them.

use crate::support::{
    failure::Failure,
    values::{self, DurationArg},
};
use bytes::Bytes;
use cairn_pool::{Code, Jq, Limits, MODULE_BYTES_MAX};
use clap::{ArgGroup, Args, ValueEnum};
use std::{
    collections::BTreeMap,
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
};

const LIMITS: &str = "Limits";

/// The value of `--numbers`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Numbers {
    /// As numbers
    Typed,
    /// As strings, like a function that release 0.1.1 deployed, whose precedence of // and % also applies
    Strings,
}

/// The value of `--unions`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Unions {
    /// As the value itself, such as 5
    Bare,
    /// In an object that names the branch, such as {"long": 5}, like a function that release 0.3.0 deployed
    Wrapped,
}

/// A function's code, environment and limits.
#[derive(Debug, Default, Args)]
#[command(group = ArgGroup::new("source").required(true).args(["jq", "jq_file", "wasm"]))]
pub(crate) struct CodeArgs {
    /// jq expression that maps each value to any number of output values
    #[arg(long, value_name = "EXPRESSION", allow_hyphen_values = true)]
    pub(crate) jq: Option<String>,
    /// Read the jq expression from this file
    #[arg(long, value_name = "FILE")]
    pub(crate) jq_file: Option<PathBuf>,
    /// WebAssembly module that uses Redpanda's transform interface
    #[arg(long, value_name = "FILE")]
    pub(crate) wasm: Option<PathBuf>,
    /// jq expression that computes each output's key; a tombstone fails unless null yields $key or empty [default: the input's key]
    #[arg(long, value_name = "EXPRESSION", allow_hyphen_values = true, conflicts_with = "wasm")]
    pub(crate) key: Option<String>,
    /// jq expression that yields the names of each output's topics [default: every output topic]
    #[arg(long, value_name = "EXPRESSION", conflicts_with = "wasm")]
    pub(crate) route: Option<String>,
    /// Encode jq's outputs with this schema: input (that of the input record), latest (of the subject TOPIC-value),
    /// SUBJECT[:VERSION] or id:N [default: write JSON]
    #[arg(long, value_name = "SCHEMA", conflicts_with = "wasm")]
    pub(crate) schema: Option<String>,
    /// Protobuf message type of the outputs [default: the first in the schema]
    #[arg(long, value_name = "NAME", requires = "schema")]
    pub(crate) message: Option<String>,
    /// How jq reads Protobuf's 64-bit integers and Avro's decimals [default: typed; a new version keeps the function's form]
    #[arg(long, value_enum, ignore_case = true, value_name = "FORM", conflicts_with = "wasm")]
    pub(crate) numbers: Option<Numbers>,
    /// How jq reads an Avro union of several types [default: bare; a new version keeps the function's form]
    #[arg(long, value_enum, ignore_case = true, value_name = "FORM", conflicts_with = "wasm")]
    pub(crate) unions: Option<Unions>,
    /// Environment variable for a module, or entry of $ENV in jq; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = values::key_value)]
    pub(crate) env: Vec<(String, String)>,
    /// CPU time for one record [default: 5s]
    #[arg(long, value_name = "DURATION", help_heading = LIMITS)]
    pub(crate) record_timeout: Option<DurationArg>,
    /// A module's fuel for one record; an instruction costs about one unit [default: 1000000000]
    #[arg(long, value_name = "N", help_heading = LIMITS)]
    pub(crate) fuel: Option<u64>,
    /// Total size of one record's outputs [default: 16MiB]
    #[arg(long, value_name = "SIZE", value_parser = cairn_values::size, help_heading = LIMITS)]
    pub(crate) max_output: Option<u64>,
    /// Memory of one sandbox [default: 64MiB]
    #[arg(long, value_name = "SIZE", value_parser = cairn_values::size, help_heading = LIMITS)]
    pub(crate) memory: Option<u64>,
}

/// The options, with their files read and their defaults applied.
pub(crate) struct Loaded {
    pub(crate) code: Code,
    pub(crate) module: Option<Bytes>,
    pub(crate) env: BTreeMap<String, String>,
    pub(crate) limits: Limits,
}

impl CodeArgs {
    /// Reads the code's file, if there is one.
    pub(crate) fn load(&self) -> Result<Loaded, Failure> {
        self.load_with(self.wasm.as_deref().map(read_module).transpose()?)
    }

    /// Like [`load`](Self::load), with a module that the caller has read.
    pub(crate) fn load_with(&self, module: Option<Bytes>) -> Result<Loaded, Failure> {
        let code = match (&module, &self.jq_file) {
            (Some(module), _) => Code::Wasm(cairn_function::module_of(module)),
            (None, Some(path)) => self.jq_code(read_expression(path)?),
            (None, None) => self.jq_code(self.jq.clone().unwrap_or_default()),
        };
        let default = Limits::default();
        let millis = |DurationArg(timeout)| u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        let limits = Limits {
            timeout_ms: self.record_timeout.map_or(default.timeout_ms, millis),
            fuel: self.fuel.unwrap_or(default.fuel),
            output_bytes: self.max_output.unwrap_or(default.output_bytes),
            memory_bytes: self.memory.unwrap_or(default.memory_bytes),
        };
        Ok(Loaded { code, module, env: self.env.iter().cloned().collect(), limits })
    }

    fn jq_code(&self, expression: String) -> Code {
        let [key, route, schema, message] =
            [&self.key, &self.route, &self.schema, &self.message].map(|text| text.as_deref().map(unix_lines));
        let numbers_as_strings = self.numbers == Some(Numbers::Strings);
        // Code that expects strings is from a release that wrapped unions.
        let wraps_unions = self.unions.map_or(numbers_as_strings, |unions| unions == Unions::Wrapped);
        Code::Jq(Jq {
            expression: unix_lines(&expression),
            key,
            route,
            schema,
            message,
            numbers_as_strings,
            wraps_unions,
        })
    }
}

/// Reads a WebAssembly module.
pub(crate) fn read_module(path: &Path) -> Result<Bytes, Failure> {
    let bytes = read(path)?;
    if !bytes.starts_with(b"\0asm") {
        return Err(Failure::usage(format!("{} is not a WebAssembly module", path.display()))
            .advise("give the .wasm file that the compiler built, not source code or the text format"));
    }
    Ok(bytes.into())
}

/// Normalizes line ends, so that a checkout on Windows deploys no new version. A jq comment ends only at LF, so a lone CR
/// becomes one too, unless it is in a string.
fn unix_lines(text: &str) -> String {
    let mut lines = String::with_capacity(text.len());
    let mut lexer = Lexer::default();
    for character in text.replace("\r\n", "\n").chars() {
        lexer.advance(character);
        lines.push(if character == '\r' && lexer.state == State::Code { '\n' } else { character });
    }
    lines
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Code,
    Comment,
    String,
    /// After a backslash in a string.
    Escape,
}

/// Follows the strings and comments of a jq expression.
#[derive(Default)]
struct Lexer {
    state: State,
    /// The state after each open parenthesis closes. That of `\(` returns to its string.
    parentheses: Vec<State>,
}

impl Lexer {
    fn advance(&mut self, character: char) {
        self.state = match (self.state, character) {
            (State::Code | State::Escape, '(') => {
                self.parentheses.push(if self.state == State::Code { State::Code } else { State::String });
                State::Code
            }
            (State::Code, ')') => self.parentheses.pop().unwrap_or_default(),
            (State::Code, '#') => State::Comment,
            (State::Code, '"') | (State::Escape, _) => State::String,
            (State::String, '\\') => State::Escape,
            (State::String, '"') | (State::Comment, '\r' | '\n') => State::Code,
            (state, _) => state,
        };
    }
}

fn read_expression(path: &Path) -> Result<String, Failure> {
    let text = cairn_values::file::text(&read(path)?)
        .map_err(|error| Failure::usage(format!("{}: {error}", path.display())))?;
    Ok(text.trim_end().to_owned())
}

#[expect(clippy::disallowed_methods, reason = "the user's file is not broker data")]
fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    match File::open(path).and_then(|file| file.take(MODULE_BYTES_MAX + 1).read_to_end(&mut bytes)) {
        Ok(length) if length as u64 <= MODULE_BYTES_MAX => Ok(bytes),
        Ok(_) => {
            Err(Failure::usage(format!("{} is larger than {} MiB", path.display(), MODULE_BYTES_MAX >> 20)))
        }
        Err(error) => Err(Failure::usage(format!("cannot read {}: {error}", path.display()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cr_ends_a_comment_and_stays_in_a_string() {
        for (text, expected) in [
            (".a\r# \"hidden\r| del(.b)\r\n", ".a\n# \"hidden\n| del(.b)\n"),
            ("split(\"#\\\"\r\") #\r", "split(\"#\\\"\r\") #\n"),
            ("\"\\((1) # )\r)\r\"\r", "\"\\((1) # )\n)\r\"\n"),
        ] {
            assert_eq!(unix_lines(text), expected);
        }
    }
}
