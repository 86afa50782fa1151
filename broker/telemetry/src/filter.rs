//! Turns the `log-level` key into a tracing filter.
//!
//! `EnvFilter` reads any unknown word as the name of a target, so a misspelled level would turn off all logging. This
//! module rejects such a word. It also lets `cairn_broker` and its modules select the crates that it re-exports.

use std::error::Error as _;
use tracing::level_filters::{LevelFilter, ParseLevelFilterError};
use tracing_subscriber::EnvFilter;

/// This target is off unless the filter names it. openraft logs routine events, such as a peer being down, as errors,
/// and the metadata layer logs the ones that matter.
const MUTED_TARGET: &str = "openraft";

/// A directive without a level is a target if it starts with one of these.
const TARGET_PREFIXES: &[&str] = &["cairn", MUTED_TARGET, "axum", "h2", "hyper", "tokio", "tonic", "tower"];

/// Modules of `cairn_broker`, and the crates that implement them.
const REEXPORTED_CRATES: &[(&str, &str)] = &[
    ("cairn_broker::coordinator", "cairn_coordinator"),
    ("cairn_broker::disk", "cairn_disk"),
    ("cairn_broker::metadata", "cairn_metadata"),
    ("cairn_broker::metadata", "cairn_quorum"),
    ("cairn_broker::replication", "cairn_replication"),
    ("cairn_broker::storage", "cairn_storage"),
];

/// Like [`REEXPORTED_CRATES`], for modules whose submodules have the same names under both paths.
const REEXPORTED_MODULES: &[(&str, &str)] = &[
    ("cairn_broker::listener::accept", "cairn_service::accept"),
    ("cairn_broker::listener::grpc", "cairn_grpc::listener"),
    ("cairn_broker::listener::kafka", "cairn_kafka"),
    ("cairn_broker::peers", "cairn_grpc::peers"),
    ("cairn_broker::service", "cairn_service"),
    ("cairn_broker::socket", "cairn_service::socket"),
    ("cairn_broker::telemetry", "cairn_telemetry"),
];

/// Parses a level or comma-separated directives. The error explains what is wrong.
pub fn parse(text: &str) -> Result<EnvFilter, String> {
    const LEVELS: &str = "use error, warn, info, debug, trace, off or TARGET=LEVEL";
    let mut directives: Vec<String> =
        text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(with_standard_level).collect();
    let is_level = |directive: &String| directive.parse::<LevelFilter>().is_ok();
    if directives.is_empty() {
        return Err(LEVELS.into());
    }
    if !directives.iter().any(is_level)
        && let Some(word) = directives.iter().find(|directive| !names_target(directive))
    {
        return Err(format!("{word:?} is not a level: {LEVELS}"));
    }
    if !text.contains(MUTED_TARGET) {
        directives.push(format!("{MUTED_TARGET}=off"));
    }
    EnvFilter::try_new(expand(directives).join(",")).map_err(|error| {
        // The library's message for an unknown level has its own list of levels.
        if error.source().is_some_and(|cause| cause.is::<ParseLevelFilterError>()) {
            format!("error parsing level filter: {LEVELS}")
        } else {
            format!("{error}: {LEVELS}")
        }
    })
}

fn names_target(directive: &str) -> bool {
    directive.contains(['=', '['])
        || directive.contains("::")
        || TARGET_PREFIXES.iter().any(|prefix| directive.starts_with(prefix))
}

/// Replaces a level name of other logging systems, such as `warning`, with the one that tracing uses.
fn with_standard_level(directive: &str) -> String {
    let level = directive.rsplit('=').next().unwrap_or(directive);
    let standard = match level.to_ascii_lowercase().as_str() {
        "warning" => "warn",
        "err" | "fatal" | "critical" => "error",
        "none" => "off",
        _ => level,
    };
    format!("{}{standard}", directive.strip_suffix(level).unwrap_or_default())
}

/// Splits a directive into its target and the rest, such as `=debug`.
fn split_target(directive: &str) -> (&str, &str) {
    directive.split_at(directive.find(['[', '=']).unwrap_or(directive.len()))
}

/// Adds directives for the re-exported crates. Of two directives for one target the later wins, so the result runs from
/// the least specific origin to the most specific, and ends with the directives as given.
fn expand(directives: Vec<String>) -> Vec<String> {
    let mut by_specificity: Vec<(&str, &str)> =
        directives.iter().map(|directive| split_target(directive)).collect();
    let is_crate_of =
        |target: &str, name: &str| name.split_once("::").is_some_and(|(root, _)| root == target);
    by_specificity.sort_by_key(|(target, _)| {
        (REEXPORTED_MODULES.iter().any(|(_, name)| is_crate_of(target, name)), target.len())
    });
    let mut expanded = Vec::new();
    for (target, rest) in by_specificity {
        for entry @ (module, name) in REEXPORTED_CRATES.iter().chain(REEXPORTED_MODULES) {
            // A directive for a crate is repeated for its modules, to override those that `cairn_broker` added.
            if module.starts_with(target) && !name.starts_with(target) || is_crate_of(target, name) {
                expanded.push(format!("{name}{rest}"));
            } else if let Some(submodule) = target.strip_prefix(module).filter(|path| path.starts_with("::"))
            {
                expanded.push(format!("{name}{submodule}{rest}"));
                // The crate may not have this submodule. A request for detail therefore covers the whole crate, but a
                // request for less output must not hide the crate's other warnings.
                let level = rest.rsplit_once('=').map_or(Ok(LevelFilter::TRACE), |(_, level)| level.parse());
                if REEXPORTED_CRATES.contains(entry) && level.is_ok_and(|level| level >= LevelFilter::DEBUG) {
                    expanded.push(format!("{name}{rest}"));
                }
            }
        }
    }
    expanded.extend(directives);
    expanded
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the directives that are in effect for `text`.
    fn effective(text: &str) -> Vec<String> {
        parse(text).expect(text).to_string().split(',').map(str::to_owned).collect()
    }

    fn has(text: &str, directive: &str) -> bool {
        effective(text).iter().any(|found| found == directive)
    }

    #[test]
    fn level_names_of_other_systems_are_accepted() {
        assert_eq!(effective("WARNING"), ["openraft=off", "warn"]);
        assert!(has("fatal, h2=warning", "error") && has("fatal, h2=warning", "h2=warn"));
    }

    #[test]
    fn unknown_level_is_rejected_but_a_bare_target_is_not() {
        for text in ["verbose", "inof,h2=debug", "h2=loud", " "] {
            assert!(parse(text).is_err(), "{text}");
        }
        assert_eq!(effective("openraft"), ["openraft=trace"]);
        assert!(has("info,other", "other=trace"));
    }

    #[test]
    fn broker_target_covers_the_reexported_crates() {
        for (_, name) in REEXPORTED_CRATES.iter().chain(REEXPORTED_MODULES) {
            assert!(has("info,cairn_broker=debug", &format!("{name}=debug")), "{name}");
        }
        assert!(has("cairn_broker::metadata=trace", "cairn_quorum=trace"));
        assert!(has("cairn_broker::storage::journal=debug", "cairn_storage=debug"));
        assert_eq!(effective("cairn_broker::node=debug").len(), 2);
    }

    #[test]
    fn listener_and_service_targets_select_only_their_modules() {
        assert!(has("cairn_broker::listener=debug", "cairn_kafka=debug"));
        assert!(!has("cairn_broker::listener=debug", "cairn_grpc::peers=debug"));
        let fetch = "cairn_broker::service::fetch=debug";
        assert!(has(fetch, "cairn_service::fetch=debug") && !has(fetch, "cairn_service=debug"));
        assert!(has("cairn_grpc=warn,cairn_broker=debug", "cairn_grpc::peers=warn"));
    }

    #[test]
    fn more_specific_directive_wins_after_expansion() {
        assert!(has("cairn_broker::storage=warn,cairn_broker=debug", "cairn_storage=warn"));
        assert!(has("cairn_storage=warn,cairn_broker=debug", "cairn_storage=warn"));
        let quiet_journal = "info,cairn_broker::storage::journal=off";
        assert!(has(quiet_journal, "cairn_storage::journal=off") && !has(quiet_journal, "cairn_storage=off"));
    }

    #[test]
    fn unknown_level_of_a_target_gets_only_our_list_of_levels() {
        let error = parse("h2=loud").unwrap_err();
        assert!(error.starts_with("error parsing level filter: use error, warn"), "{error}");
    }
}
