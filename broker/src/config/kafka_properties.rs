//! Recognizes a Kafka `server.properties` that was given as the configuration file.

use crate::service::KAFKA_NAMES;
use std::fmt::Write as _;

/// Kafka's deployment settings, and the keys that do the same job. [`KAFKA_NAMES`] has the other equivalents.
const DEPLOYMENT_SETTINGS: &[(&str, &str)] = &[
    ("broker.rack", "rack"),
    ("listeners", "listen-kafka"),
    ("advertised.listeners", "advertise-kafka"),
    ("controller.quorum.voters", "quorum"),
];

/// If `text` sets one of Kafka's settings, returns a message that names the key for each of them.
pub(super) fn advice(path: &str, text: &str) -> Option<String> {
    let mut matches = String::new();
    for (name, _) in text.lines().filter_map(|line| line.split_once('=')) {
        let mut known = DEPLOYMENT_SETTINGS.iter().chain(KAFKA_NAMES.iter());
        if let Some((kafka, key)) = known.find(|(kafka, _)| *kafka == name.trim()) {
            let _ = write!(matches, "\n  {kafka} -> {key}");
        }
    }
    (!matches.is_empty()).then(|| {
        format!(
            "{path} looks like Kafka's server.properties, but Cairn reads TOML with its own keys \
             (--print-config prints a complete file). The matching keys are:{matches}"
        )
    })
}
