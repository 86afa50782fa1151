//! Writes to standard output and standard error. Commands print through this module, so that a closed pipe causes a
//! silent exit and never a panic, and so that no text carries control characters to the terminal.

use crate::support::{failure::Failure, table::Table};
use cairn_values::text::{printable_json, printable_lines};
use serde::Serialize;
use std::io::{self, IsTerminal, Write};

/// The value of `--output`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum OutputFormat {
    /// Human-readable tables and text.
    #[default]
    Table,
    /// One JSON object, or one object per line for lists.
    Json,
    /// The status line and exit codes of a Nagios plugin; only for `doctor`.
    Nagios,
}

/// Prints a command's results and errors in the selected format.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Output {
    format: OutputFormat,
}

impl Output {
    /// Creates an output with this format.
    pub(crate) fn new(format: OutputFormat) -> Self {
        Self { format }
    }

    /// Returns whether the format is JSON.
    pub(crate) fn is_json(self) -> bool {
        self.format == OutputFormat::Json
    }

    /// Prints `value` as JSON or `text`, depending on the format.
    pub(crate) fn print(self, value: &impl Serialize, text: impl FnOnce() -> String) -> Result<(), Failure> {
        if self.is_json() { print_bytes(&json_line(value)?) } else { print_text(&text()) }
    }

    /// Like `print`, followed by the broker's notes. If there are any, the JSON object has them under `notes`.
    pub(crate) fn print_with_notes(
        self,
        mut value: serde_json::Value,
        notes: &std::collections::BTreeSet<String>,
        text: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        if let Some(object) = value.as_object_mut().filter(|_| !notes.is_empty()) {
            object.insert("notes".into(), serde_json::json!(notes));
        }
        self.print(&value, text)?;
        notes.iter().for_each(|note| self.print_note(&format!("note: {note}")));
        Ok(())
    }

    /// Prints one JSON object per row, or else `table`. `if_empty` replaces a table without rows.
    pub(crate) fn print_list(
        self,
        rows: &[impl Serialize],
        table: &Table,
        if_empty: &str,
    ) -> Result<(), Failure> {
        match self.is_json() {
            true => rows.iter().try_for_each(|row| print_bytes(&json_line(row)?)),
            false if rows.is_empty() => print_text(&format!("{if_empty}\n")),
            false => print_bytes(table.render().as_bytes()),
        }
    }

    /// Prints a line of progress on standard error where no progress bar is drawn, such as in a CI log. With JSON output, standard
    /// error is reserved for the error object.
    pub(crate) fn print_progress(self, line: &str) {
        if !self.is_json() && !progress_is_visible() {
            // Lost progress must not fail the command.
            let _ = writeln!(io::stderr(), "{}", printable_lines(line));
        }
    }

    /// Prints a note or warning on standard error, except with JSON output.
    pub(crate) fn print_note(self, line: &str) {
        if !self.is_json() {
            // A lost note must not fail the command.
            let _ = writeln!(io::stderr(), "{}", printable_lines(line));
        }
    }

    /// Prints a failure on standard error. A write error is ignored, because there is nowhere to report it.
    pub(crate) fn print_failure(self, failure: &Failure) {
        if !failure.is_silent() {
            let text = if self.is_json() { failure.json() } else { failure.text() };
            let _ = io::stderr().write_all(text.as_bytes());
        }
    }
}

/// Serializes a value as one line of JSON.
pub(crate) fn json_line(value: &impl Serialize) -> Result<Vec<u8>, Failure> {
    let line = serde_json::to_string(value)
        .map_err(|error| Failure::failed(format!("cannot write the result as JSON: {error}")))?;
    Ok((printable_json(&line) + "\n").into_bytes())
}

/// Writes lines of text to standard output, with control characters replaced.
pub(crate) fn print_text(text: &str) -> Result<(), Failure> {
    print_bytes(printable_lines(text).as_bytes())
}

/// Writes the bytes unchanged to standard output, and flushes.
pub(crate) fn print_bytes(bytes: &[u8]) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(bytes).and_then(|()| stdout.flush()).map_err(|error| Failure::output(&error))
}

/// Returns whether standard error is a terminal, where progress bars are drawn.
pub(crate) fn progress_is_visible() -> bool {
    io::stderr().is_terminal()
}
