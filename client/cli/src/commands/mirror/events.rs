//! Prints the mirror's events, one per line.

use crate::support::{event_line::print, output::Output};
use cairn_mirror::Event;
use serde_json::json;

pub(super) fn print_event(output: Output, event: &Event) {
    print(output, json!(event), event.is_warning(), &event.to_string());
}
