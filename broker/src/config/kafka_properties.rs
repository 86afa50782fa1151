//! Finds the keys for Kafka's settings, and recognizes a Kafka `server.properties` that was given as the configuration file.

use super::topic_defaults;
use crate::service::KAFKA_NAMES;
use cairn_metadata::topic_config;
use std::fmt::Write as _;

/// The key that matches one of Kafka's broker settings, other than the defaults of topics.
pub(super) fn key(name: &str) -> Option<&'static str> {
    KAFKA_NAMES.iter().find(|(kafka, _)| *kafka == name).map(|(_, key)| *key)
}

/// If `text` sets one of Kafka's settings, returns a message that names the key for each of them.
pub(super) fn advice(path: &str, text: &str) -> Option<String> {
    let is_quote = |character| matches!(character, '"' | '\'' | '\u{2018}'..='\u{201f}');
    let mut matches = String::new();
    for (name, value) in text.lines().filter_map(|line| line.split_once('=')) {
        let name = name.trim();
        // Cairn has a key of this name too. Only Kafka's value is a URL without straight or typographic quotes.
        if name == "listeners" && (!value.contains("://") || value.contains(is_quote)) {
            continue;
        }
        // A file that has the key probably has such a name in the right place.
        let is_default = topic_config::default_setting(name).is_ok() && !text.contains(topic_defaults::KEY);
        if let Some(key) = key(name).or(is_default.then_some(topic_defaults::KEY)) {
            let _ = write!(matches, "\n  {name} -> {key}");
        }
    }
    (!matches.is_empty()).then(|| {
        format!(
            "{path} looks like Kafka's server.properties, but Cairn reads TOML with its own keys \
             (--print-config prints a complete file). The matching keys are:{matches}"
        )
    })
}
