//! Prints the events of a long-running command, one per line.

use crate::support::{
    output::Output,
    table::printable,
    values::{format_timestamp, now_ms},
};
use serde_json::Value;

/// Prints one line. In text form, a warning goes to standard error.
pub(crate) fn print(output: Output, mut event: Value, is_warning: bool, text: &str) {
    let now = now_ms();
    let text = printable(text);
    if is_warning && !output.is_json() {
        return output.print_note(&format!("{} warning: {text}", format_timestamp(now)));
    }
    if let Some(fields) = event.as_object_mut() {
        fields.insert("timestamp_ms".into(), now.into());
        fields.insert("message".into(), text.as_str().into());
    }
    // A closed log must not stop the command's work.
    drop(output.print(&event, || format!("{} {text}\n", format_timestamp(now))));
}
