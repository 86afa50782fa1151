//! Tests of the table of settings, their values and their defaults.

use super::{table::SEGMENT_JITTER_MS, *};
use crate::testing::map as configs;
use std::collections::BTreeMap;

#[test]
fn defaults_are_valid() {
    for setting in SETTINGS {
        setting.check(setting.default).expect(setting.name);
        assert!(setting.documentation.ends_with('.'), "{}", setting.name);
    }
    let config = TopicConfig::parse(&BTreeMap::new()).expect("defaults");
    assert_eq!(config.retention_ms, Some(604_800_000));
    assert_eq!(config.retention_bytes, None);
    assert_eq!(config.segment_bytes, 256 << 20);
    assert_eq!(config.max_message_bytes, 1_048_588);
    assert_eq!(config.min_insync_replicas, 2);
    assert_eq!(config.timestamp_after_max_ms, 3_600_000);
    assert_eq!(config.timestamp_before_max_ms, None);
    assert_eq!(config.cleanup, CleanupPolicy { delete: true, compact: false });
    assert_eq!(config.delete_retention_ms, 86_400_000);
    assert_eq!(config.dirty_ratio_min_millionths, 500_000);
    assert_eq!((config.compaction_lag_min_ms, config.compaction_lag_max_ms), (0, None));
    assert_eq!((config.durability, config.has_flush_policy), (Durability::Fsync, false));
}

#[test]
fn explicit_values_override_defaults() {
    let set = configs(&[
        ("retention.ms", "-1"),
        ("retention.bytes", "5"),
        ("durability", "async"),
        ("message.timestamp.type", "LogAppendTime"),
        ("cleanup.policy", "compact, delete"),
        ("min.cleanable.dirty.ratio", "0.01"),
        ("max.compaction.lag.ms", "7"),
        ("flush.messages", "2"),
    ]);
    let config = TopicConfig::parse(&set).expect("valid");
    assert_eq!(config.retention_ms, None);
    assert_eq!(config.retention_bytes, Some(5));
    assert_eq!((config.durability, config.has_flush_policy), (Durability::Async, true));
    assert_eq!(config.timestamp_type, TimestampType::LogAppendTime);
    assert_eq!(config.cleanup, CleanupPolicy { delete: true, compact: true });
    assert_eq!(config.dirty_ratio_min_millionths, 10_000);
    assert_eq!(config.compaction_lag_max_ms, Some(7));
    let only = TopicConfig::parse(&configs(&[("cleanup.policy", "compact")])).expect("valid");
    assert_eq!(only.cleanup, CleanupPolicy { delete: false, compact: true });
}

#[test]
fn conflicting_settings_are_rejected() {
    for (pairs, named) in [
        (
            [("min.compaction.lag.ms", "8"), ("max.compaction.lag.ms", "7")],
            "min.compaction.lag.ms = 8 and max.compaction.lag.ms = 7",
        ),
        ([("flush.messages", "1"), ("durability", "async")], "flush.messages = 1 and durability = async"),
    ] {
        let error = TopicConfig::parse(&configs(&pairs)).expect_err(named);
        assert!(error.to_string().contains(named), "{error}");
    }
    TopicConfig::parse(&configs(&[("flush.messages", "1")])).expect("the default durability meets it");
}

#[test]
fn errors_suggest_closest_name_or_allowed_range() {
    let error = TopicConfig::parse(&configs(&[("retention.m", "1")])).expect_err("a typo");
    assert_eq!(error, ConfigError::Unknown { name: "retention.m".into(), nearest: Some("retention.ms") });
    let error = TopicConfig::parse(&configs(&[("segment.bytes", "1")])).expect_err("too small");
    assert!(error.to_string().contains("65536 to 2147483647"), "{error}");
    for (name, value) in [
        ("retention.ms", "-2"),
        ("retention.ms", "9223372036854775808"),
        ("retention.ms", ""),
        ("min.insync.replicas", "0"),
        ("durability", "FSYNC"),
        ("max.message.bytes", "1e6"),
        ("max.message.bytes", "2147483648"),
        ("compression.gzip.level", "0"),
        ("preallocate", "yes"),
        ("leader.replication.throttled.replicas", "0:1,*"),
        ("message.format.version", "new"),
        ("cleanup.policy", "compact,"),
        ("cleanup.policy", "compact,remove"),
        ("min.cleanable.dirty.ratio", "1.1"),
        ("min.cleanable.dirty.ratio", "-0.1"),
        ("min.cleanable.dirty.ratio", "NaN"),
    ] {
        TopicConfig::parse(&configs(&[(name, value)])).expect_err(value);
    }
    let error = TopicConfig::parse(&configs(&[("cleanup.policy", "compacted")])).expect_err("no word");
    assert!(error.to_string().contains("use delete or compact, or several"), "{error}");
    let long = "x".repeat(1 << 20);
    assert!(setting(&long).expect_err("unknown").to_string().len() < 200);
}

#[test]
fn gated_setting_is_resettable_only_if_it_is_set() {
    assert!(resettable(&BTreeMap::new()).all(|name| name != SEGMENT_JITTER_MS));
    let present = BTreeMap::from([(SEGMENT_JITTER_MS.to_owned(), "1".to_owned())]);
    assert!(resettable(&present).any(|name| name == SEGMENT_JITTER_MS));
}

#[test]
fn values_that_kafka_allows_are_accepted_in_normal_form() {
    for (name, given, stored) in [
        ("retention.ms", " 1000 ", "1000"),
        ("retention.bytes", "-7", "-7"),
        ("max.message.bytes", "0", "0"),
        ("cleanup.policy", " ", ""),
        ("cleanup.policy", " compact , delete", "compact,delete"),
        ("preallocate", " TRUE", "true"),
        ("remote.storage.enable", "False", "false"),
        ("compression.gzip.level", "-1", "-1"),
        ("compression.zstd.level", "-131072", "-131072"),
        ("leader.replication.throttled.replicas", "", ""),
        ("leader.replication.throttled.replicas", " * ", "*"),
        ("follower.replication.throttled.replicas", "0:1, 1:2", "0:1,1:2"),
        ("message.format.version", "0.10.2-IV0", "0.10.2-IV0"),
        ("message.format.version", "2.8", "2.8"),
    ] {
        assert_eq!(normalize(name, given), stored, "{name}");
        TopicConfig::parse(&configs(&[(name, stored)])).expect(name);
    }
    let parse = |name, value| TopicConfig::parse(&configs(&[(name, value)]));
    let keeps_all = CleanupPolicy { delete: false, compact: false };
    assert_eq!(parse("cleanup.policy", "").expect("valid").cleanup, keeps_all);
    assert_eq!(parse("retention.bytes", "-7").expect("valid").retention_bytes, None);
    let largest = parse("max.message.bytes", "2147483647").expect("valid");
    assert_eq!(largest.max_message_bytes, MAX_MESSAGE_BYTES_MAX);
}

#[test]
fn legacy_timestamp_limit_yields_to_the_newer_settings() {
    let own =
        configs(&[("message.timestamp.difference.max.ms", "5"), ("message.timestamp.after.max.ms", "7")]);
    let config = TopicConfig::parse(&own).expect("valid");
    assert_eq!((config.timestamp_before_max_ms, config.timestamp_after_max_ms), (Some(5), 7));
}

#[test]
fn topic_wins_over_cluster_over_configuration() {
    let defaults = TopicDefaults {
        cluster: configs(&[("retention.ms", "2"), ("segment.ms", "2")]),
        configured: configs(&[("retention.ms", "3"), ("segment.ms", "3"), ("delete.retention.ms", "3")]),
    };
    let config = TopicConfig::with_defaults(&configs(&[("retention.ms", "1")]), &defaults).expect("valid");
    assert_eq!((config.retention_ms, config.segment_ms, config.delete_retention_ms), (Some(1), 2, 3));
}

#[test]
fn defaults_are_parsed_under_topic_and_broker_names() {
    let parse =
        |name, value| parse_default(name, value).map(|(setting, value)| format!("{}={value}", setting.name));
    assert_eq!(parse("message.max.bytes", " 5"), Ok("max.message.bytes=5".into()));
    assert_eq!(parse("max.message.bytes", "5"), Ok("max.message.bytes=5".into()));
    assert_eq!(parse("log.retention.hours", "2"), Ok("retention.ms=7200000".into()));
    assert_eq!(parse("log.retention.minutes", "-1"), Ok("retention.ms=-1".into()));
    assert_eq!(
        parse("remote.storage.enable", "false"),
        Err(ConfigError::TopicOnly { name: "remote.storage.enable" })
    );
    parse("log.roll.hours", "-1").expect_err("a segment's age limit is positive");
    let typo = parse("log.retention.hour", "1").expect_err("a typo").to_string();
    assert!(typo.ends_with("did you mean \"log.retention.hours\"?"), "{typo}");
}

#[test]
fn no_name_belongs_to_two_settings() {
    for known in SETTINGS {
        assert_eq!(setting(known.name).expect("known").documentation, known.documentation);
        if let Some(name) = known.broker_name {
            assert_eq!(default_setting(name).expect("known").name, known.name);
        }
    }
}

#[test]
fn manual_lists_every_setting() {
    let page = include_str!("../../../../../docs/reference/topic-settings.md");
    let code = |text: &str| if text.is_empty() { String::new() } else { format!("`{text}`") };
    for Setting { name, broker_name, default, documentation, .. } in SETTINGS {
        let default = code(default);
        let broker_name = code(broker_name.unwrap_or_default());
        let row = format!("| `{name}` | {default} | {broker_name} | {documentation} |");
        assert!(page.contains(&row), "docs/reference/topic-settings.md lacks this row:\n{row}");
    }
}
