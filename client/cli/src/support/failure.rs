//! The error type of all commands: a message, advice and an exit code. It is printed on standard error, as text or as one
//! JSON object.

use crate::support::exit::Exit;
use cairn_values::text::{printable, printable_json};
use serde_json::{Map, Value, json};
use std::io;

/// A command that did not succeed.
#[derive(Debug)]
pub(crate) struct Failure {
    /// The exit code.
    pub(crate) exit: Exit,
    /// What went wrong, without a trailing period.
    pub(crate) message: String,
    /// What the user can do, often a command to run.
    pub(crate) advice: Option<String>,
    /// Extra fields of the JSON error object.
    pub(crate) details: Map<String, Value>,
}

impl Failure {
    /// Creates a failure without advice or details.
    pub(crate) fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self { exit, message: message.into(), advice: None, details: Map::new() }
    }

    /// A rejected or failed operation.
    pub(crate) fn failed(message: impl Into<String>) -> Self {
        Self::new(Exit::Failed, message)
    }

    /// An invalid command line.
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, message)
    }

    /// An interruption by Ctrl-C.
    pub(crate) fn interrupted() -> Self {
        Self::new(Exit::Interrupted, "interrupted")
    }

    /// A failed write to standard output. A closed pipe exits silently; any other error is printed.
    pub(crate) fn output(error: &io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            return Self::new(Exit::ClosedPipe, "standard output was closed by its reader");
        }
        Self::failed(format!("cannot write to standard output: {error}"))
    }

    /// Sets the advice.
    #[must_use]
    pub(crate) fn advise(mut self, advice: impl Into<String>) -> Self {
        self.advice = Some(advice.into());
        self
    }

    /// Adds a field to the JSON error object.
    #[must_use]
    pub(crate) fn detail(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.details.insert(name.into(), value.into());
        self
    }

    /// Returns whether the command should exit without printing this failure.
    pub(crate) fn is_silent(&self) -> bool {
        self.exit == Exit::ClosedPipe
    }

    /// The message without those parts of the client's wording that the broker's reason or the advice repeats.
    fn short_message(&self) -> String {
        let message = self.message.replace(" (NOT_AUTHORIZED)", "");
        match self.advice {
            Some(_) => message.replace(". Check that a broker is running and that this is its gRPC port", ""),
            None => message,
        }
    }

    /// Formats the failure as text, with the advice indented below the message.
    pub(crate) fn text(&self) -> String {
        let mut text = format!("error: {}\n", printable(&self.short_message()));
        for line in self.advice.iter().flat_map(|advice| advice.lines()) {
            text.push_str("  ");
            text.push_str(&printable(line));
            text.push('\n');
        }
        text
    }

    /// Formats the failure as one line of JSON.
    pub(crate) fn json(&self) -> String {
        let mut object = self.details.clone();
        object.insert("code".into(), self.exit.name().into());
        object.insert("exit_code".into(), self.exit.number().into());
        object.insert("message".into(), self.message.clone().into());
        object.insert("advice".into(), self.advice.clone().map_or(Value::Null, Value::String));
        let mut line = printable_json(&json!({ "error": object }).to_string());
        line.push('\n');
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_shows_the_message_then_the_advice() {
        let failure = Failure::failed("no such thing").advise("type this\nor that");
        assert_eq!(failure.text(), "error: no such thing\n  type this\n  or that\n");
    }

    #[test]
    fn text_repeats_neither_a_denial_nor_advice() {
        let denial = cairn_client::AdminError::Rejected {
            code: cairn_client::ErrorCode::NotAuthorized,
            reason: "not authorized: no ACL".into(),
            retryable: false,
        };
        assert_eq!(Failure::from(denial).text(), "error: rejected by the broker: not authorized: no ACL\n");
        let unreachable = Failure::from(cairn_client::ConnectError::Unreachable {
            attempts: "a".into(),
            cause: cairn_client::UnreachableCause::NoResponse,
        });
        assert!(unreachable.text().starts_with("error: no broker reachable: a\n"));
    }

    #[test]
    fn json_is_one_line_with_code_and_details() {
        let failure = Failure::new(Exit::NotFound, "topic \"a\nb\" does not exist").detail("acknowledged", 7);
        let line = failure.json();
        assert_eq!(line.matches('\n').count(), 1);
        let value: Value = serde_json::from_str(&line).unwrap();
        assert_eq!(value["error"]["code"], "not-found");
        assert_eq!(value["error"]["exit_code"], 4);
        assert_eq!(value["error"]["message"], "topic \"a\nb\" does not exist");
        assert_eq!(value["error"]["acknowledged"], 7);
        assert_eq!(value["error"]["advice"], Value::Null);
    }

    #[test]
    fn only_a_closed_pipe_is_silent() {
        assert!(Failure::output(&io::Error::from(io::ErrorKind::BrokenPipe)).is_silent());
        let full = Failure::output(&io::Error::from(io::ErrorKind::StorageFull));
        assert!(!full.is_silent());
        assert_eq!(full.exit, Exit::Failed);
    }
}
