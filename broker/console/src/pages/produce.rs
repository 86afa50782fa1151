//! The dialog that produces one record. It encodes with the topic's schemas by default.

use super::{
    format::escape,
    forms::{Action, Kind, field, preset_choice},
};
use crate::{Need, caller::Caller, methods::GET_SCHEMA_VERSION};
use cairn_access::Operation;
use cairn_durable::TopicRole;
use cairn_proto::{
    schemas::{LATEST, SchemaResponse as _},
    v2,
};
use maud::{Html, html};
use std::time::Duration;
use tokio::time::timeout;

const WITH_SCHEMA: &str = "JSON with schema";
/// An outage of the registry delays the records by at most this long.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// What the registry has for the keys or the values of a topic.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Registered {
    /// The latest version of the subject.
    Version(i32),
    Nothing,
    Unknown,
}

impl Registered {
    fn format(self) -> &'static str {
        if matches!(self, Self::Version(_)) { WITH_SCHEMA } else { "text" }
    }
}

/// Looks a subject up as the produce request will.
async fn look_up(caller: &Caller, subject: String) -> Registered {
    if !caller.backend.topology().is_ok_and(|topology| topology.has_schemas) {
        return Registered::Nothing;
    }
    let request =
        v2::GetSchemaVersionRequest { subject, version: LATEST, search_contexts: true, ..Default::default() };
    let Ok(Ok(response)) = timeout(LOOKUP_TIMEOUT, caller.call(GET_SCHEMA_VERSION, request)).await else {
        return Registered::Unknown;
    };
    match response.into_result() {
        Ok(found) => found.version.map_or(Registered::Nothing, |latest| Registered::Version(latest.version)),
        Err(error) if error.http_status() == 404 => Registered::Nothing,
        Err(_) => Registered::Unknown,
    }
}

pub(super) async fn produce_dialog(caller: &Caller, topic: &str) -> Html {
    let has_other_writer =
        TopicRole::of(topic, false).is_internal() || caller.backend.link_of(topic).is_some();
    if has_other_writer || !caller.may(Need::topic(Operation::Write, topic)) {
        return Html::default();
    }
    let (key, value) =
        tokio::join!(look_up(caller, format!("{topic}-key")), look_up(caller, format!("{topic}-value")));
    let fields = html! {
        div.pair { (field("Key", "key", Kind::Text, "null")) (field("Partition", "partition", Kind::Number, "by key")) }
        label { span { "Value" } textarea name="value" rows="5" {} }
        div.pair {
            (preset_choice("Format of the key", "key_format", ["text", WITH_SCHEMA], key.format()))
            label { span { "Format of the value" } select name="format" {
                @for format in ["text", "JSON", WITH_SCHEMA, "base64"] { option selected[format == value.format()] { (format) } }
                option value="null" { "null (tombstone)" }
            } }
        }
        @for (part, registered) in [("key", key), ("value", value)] {
            @if let Registered::Version(version) = registered {
                p.muted { "The " (part) "'s schema is the latest version of " code { (topic) "-" (part) } ", now " (version) "." }
            }
        }
        @if key == Registered::Unknown || value == Registered::Unknown {
            p.notice.warning { "The schema registry did not respond. If the topic has a schema, choose the format yourself." }
        }
        (field("Headers, one on each line", "headers", Kind::Pairs, "source=console"))
    };
    let produce = Action::new("POST", format!("topics/{}/records", escape(topic))).builder("record");
    produce.done("The record was written.").dialog("Produce", "Produce a record", fields)
}
