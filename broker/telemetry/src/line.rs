//! One log line and its two formats. Whatever a message or a value contains, the result is a single line.

use cairn_values::text::{is_control, printable_json};
use serde_json::Value;
use std::fmt::{self, Write as _};
use tracing::{
    Event, Level,
    field::{Field, Visit},
};
use tracing_subscriber::fmt::{
    format::Writer,
    time::{FormatTime as _, SystemTime},
};

/// A message with its level and fields.
#[derive(Clone, Debug)]
pub struct Line {
    /// The severity.
    pub level: Level,
    /// The text.
    pub message: String,
    /// The structured fields, by name.
    pub fields: Vec<(&'static str, Value)>,
}

/// The current time in RFC 3339 format, in UTC.
pub fn timestamp() -> String {
    let mut text = String::new();
    // Writing to a string cannot fail.
    let _ = SystemTime.format_time(&mut Writer::new(&mut text));
    text
}

impl Line {
    /// A line without fields.
    pub fn new(level: Level, message: impl Into<String>) -> Self {
        Self { level, message: message.into(), fields: Vec::new() }
    }

    pub(super) fn from_event(event: &Event<'_>) -> Self {
        let mut line = Self::new(*event.metadata().level(), "");
        event.record(&mut line);
        line
    }

    /// Adds a field, unless its value is `None`.
    pub fn with(mut self, name: &'static str, value: impl Into<Value>) -> Self {
        self.fields.extend(Some((name, value.into())).filter(|(_, value)| !value.is_null()));
        self
    }

    /// The value of the field `event`.
    pub fn kind(&self) -> Option<&str> {
        self.fields.iter().find(|(name, _)| *name == "event")?.1.as_str()
    }

    /// Replaces the field `topic_id` with `topic`, if `lookup` knows the name.
    pub(super) fn name_topic(&mut self, lookup: impl Fn(&str) -> Option<String>) {
        if let Some(field) = self.fields.iter_mut().find(|(name, _)| *name == "topic_id")
            && let Some(name) = field.1.as_str().and_then(lookup)
        {
            *field = ("topic", name.into());
        }
    }

    pub(super) fn json(&self, timestamp: &str, broker_id: Option<u32>) -> String {
        let level = self.level;
        let broker_id = Value::from(broker_id);
        let message = Value::from(&*self.message);
        let mut text = format!(
            r#"{{"timestamp":"{timestamp}","level":"{level}","broker_id":{broker_id},"fields":{{"message":{message}"#
        );
        for (name, value) in &self.fields {
            let _ = write!(text, ",{}:{value}", Value::from(*name));
        }
        printable_json(&text) + "}}\n"
    }

    pub(super) fn text(&self, timestamp: &str, broker_id: Option<u32>, has_colours: bool) -> String {
        let level = self.level.as_str();
        let mut text = match (has_colours, self.level) {
            (true, Level::ERROR) => format!("{timestamp} \x1b[31m{level:>5}\x1b[0m "),
            (true, Level::WARN) => format!("{timestamp} \x1b[33m{level:>5}\x1b[0m "),
            _ => format!("{timestamp} {level:>5} "),
        };
        for character in self.message.chars() {
            match is_control(character) {
                true => text.extend(character.escape_default()),
                false => text.push(character),
            }
        }
        let is_word =
            |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'"');
        for (name, value) in &self.fields {
            let _ = match value {
                Value::String(word) if is_word(word) => write!(text, " {name}={word}"),
                Value::String(other) => write!(text, " {name}={other:?}"),
                other => write!(text, " {name}={other}"),
            };
        }
        if let Some(broker_id) = broker_id {
            let _ = write!(text, " broker_id={broker_id}");
        }
        text + "\n"
    }

    fn set(&mut self, field: &Field, value: Value) {
        match (field.name(), value) {
            ("message", Value::String(message)) => self.message = message,
            // The source location of a line from the `log` crate.
            (name, _) if name.starts_with("log.") => {}
            (name, value) => self.fields.push((name, value)),
        }
    }
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.set(field, format!("{value:?}").into());
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.set(field, value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.set(field, value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.set(field, value.into());
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.set(field, value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.set(field, value.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const UNUSUAL: &str = "a\n\"b\" \x1b[2J";

    #[test]
    fn control_characters_stay_text_in_both_formats() {
        let line =
            Line::new(Level::WARN, UNUSUAL).with("group", UNUSUAL).with("members", 2).with("cause", "left");
        assert_eq!(
            line.text("T", Some(3), false),
            concat!(
                r#"T  WARN a\n"b" \u{1b}[2J group="a\n\"b\" \u{1b}[2J" members=2 cause=left broker_id=3"#,
                "\n"
            )
        );
        let text = line.json("T", Some(3));
        assert_eq!(text.lines().count(), 1);
        let fields = json!({ "message": UNUSUAL, "group": UNUSUAL, "members": 2, "cause": "left" });
        let expected = json!({ "timestamp": "T", "level": "WARN", "broker_id": 3, "fields": fields });
        assert_eq!(serde_json::from_str::<Value>(&text).expect("JSON"), expected);
    }

    #[test]
    fn topic_id_is_replaced_only_by_a_known_name() {
        let mut line = Line::new(Level::INFO, "").with("topic_id", "7");
        line.name_topic(|_| None);
        assert_eq!(line.fields, [("topic_id", json!("7"))]);
        line.name_topic(|id| Some(format!("topic-{id}")));
        assert_eq!(line.fields, [("topic", json!("topic-7"))]);
    }
}
