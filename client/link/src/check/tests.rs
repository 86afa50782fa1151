//! Tests of the rules, from facts to findings.

use super::{
    facts::{Outcome, Source, Target, Topic},
    finding::{Findings, Rule, Severity},
    read_kafka::add_fetch_error,
    rules::{Assessment, assess},
};
use crate::options::Options;
use cairn_access::{Acl, AclMode, EntityName, Operation, Pattern, QuotaEntity, QuotaKey};
use cairn_kafka_client::{
    ConfigEntry, ConfigSource, Configs, Error, ErrorCode, GroupKind, Quota, TopicPartition,
};
use regex_lite::Regex;
use std::{collections::BTreeMap, time::Duration};

const GIB: u64 = 1 << 30;

fn options() -> Options {
    Options {
        topics: Vec::new(),
        include: Regex::new("^.*$").ok(),
        exclude: None,
        uses_regex: None,
        imports_schemas: None,
        settings: BTreeMap::new(),
        groups: None,
        copies_acls: Some(true),
        replace: Vec::new(),
        reset_settings: Vec::new(),
        bytes_per_second_max: None,
        buffer_bytes: 1,
        refresh_interval: Duration::ZERO,
    }
}

/// Parses `NAME=VALUE` pairs. A name alone has a hidden value.
fn configs(text: &str, source: ConfigSource) -> Configs {
    let entry = |pair: &str| match pair.split_once('=') {
        Some((name, value)) => (name.to_owned(), ConfigEntry { value: Some(value.to_owned()), source }),
        None => (pair.to_owned(), ConfigEntry { value: None, source }),
    };
    text.split_whitespace().map(entry).collect()
}

/// Returns the topic `orders`, with three partitions of 10 GiB.
fn topic(own: &str, overrides: &[(&str, &str)]) -> Topic {
    let overrides = overrides.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let topic = Topic::new("orders", 3, configs(own, ConfigSource::Topic), &overrides);
    Topic { partition_bytes: vec![Some(10 * GIB); 3], ..topic }
}

fn source() -> Source {
    Source {
        cluster_id: "kafka".into(),
        names: ["orders".to_owned()].into(),
        topics: vec![topic("retention.ms=1", &[])],
        groups: [("billing".to_owned(), GroupKind::Classic)].into(),
        acls: [Acl::allow("User:shop", Operation::Write, Pattern::topic("orders"))].into(),
        ..Source::default()
    }
}

/// Returns three brokers, the smallest of which has `free_gib`.
fn target(free_gib: u64) -> Target {
    Target {
        cluster_id: "cairn".into(),
        creates_topics: Some(true),
        acl_mode: AclMode::Enforce,
        free_bytes: [(1, Some(free_gib * GIB)), (2, Some(1000 * GIB)), (3, Some(1000 * GIB))].into(),
        outcomes: [("orders".to_owned(), Outcome::Created(3))].into(),
    }
}

fn assessed(source: Source, target: &Target) -> Assessment {
    assess(source, Some(target), &options(), Findings::default())
}

fn rules(findings: &Findings) -> Vec<Rule> {
    findings.iter().map(|finding| finding.rule).collect()
}

fn rules_of_source(source: Source) -> Vec<Rule> {
    rules(&assessed(source, &target(100)).findings)
}

#[test]
fn ordinary_cluster_has_no_finding_and_needs_its_size_for_each_replica() {
    let assessment = assessed(source(), &target(100));
    assert_eq!(rules(&assessment.findings), []);
    let disk = assessment.disk;
    assert_eq!((disk.source_bytes, disk.needed_bytes), (30 * GIB, 90 * GIB));
    assert_eq!((disk.needed_bytes_per_broker, disk.free_bytes_per_broker), (Some(30 * GIB), Some(100 * GIB)));
}

#[test]
fn smallest_broker_decides_whether_the_copies_fit() {
    assert_eq!(rules(&assessed(source(), &target(29)).findings), [Rule::DiskTooSmall]);
    assert_eq!(rules(&assessed(source(), &target(31)).findings), [Rule::DiskTight]);
    let tiered = |own| Source { topics: vec![topic(own, &[("remote.storage.enable", "true")])], ..source() };
    assert_eq!(rules(&assessed(tiered(""), &target(29)).findings), [Rule::DiskTight]);
    assert_eq!(
        rules(&assessed(tiered("cleanup.policy=compact"), &target(29)).findings),
        [Rule::DiskTooSmall]
    );
}

#[test]
fn one_large_partition_must_fit_on_one_broker() {
    let topic = Topic { partition_bytes: vec![Some(60 * GIB), Some(0), Some(0)], ..topic("", &[]) };
    let target = Target { outcomes: [("orders".to_owned(), Outcome::Created(1))].into(), ..target(50) };
    assert_eq!(
        rules(&assessed(Source { topics: vec![topic], ..source() }, &target).findings),
        [Rule::DiskTooSmall]
    );
}

#[test]
fn unknown_sizes_are_reported_and_extreme_ones_do_not_overflow() {
    let topic = Topic { partition_bytes: vec![None, Some(u64::MAX), Some(u64::MAX)], ..topic("", &[]) };
    assert_eq!(
        rules_of_source(Source { topics: vec![topic], ..source() }),
        [Rule::DiskTooSmall, Rule::Unchecked]
    );
    let silent = Target { free_bytes: [(1, None)].into(), ..target(0) };
    assert_eq!(rules(&assessed(source(), &silent).findings), [Rule::Unchecked]);
}

#[test]
fn topic_settings_are_judged_after_the_overrides() {
    let of = |topic| rules_of_source(Source { topics: vec![topic], ..source() });
    assert_eq!(of(topic("max.message.bytes=58720256 message.format.version=0.11.0-IV2", &[])), []);
    assert_eq!(of(topic("max.message.bytes=58720257", &[])), [Rule::BatchSize]);
    assert_eq!(of(topic("max.message.bytes=58720257", &[("max.message.bytes", "1000")])), []);
    assert_eq!(of(topic("message.format.version=0.10.2-IV0", &[])), [Rule::OldFormat]);
    assert_eq!(of(topic("remote.storage.enable=true", &[])), [Rule::Tiered, Rule::SettingOmitted]);
    assert_eq!(of(Topic { has_id: false, ..topic("", &[]) }), [Rule::NoTopicId]);
}

#[test]
fn target_must_be_another_cluster_with_acls_and_free_names() {
    let of = |target: Target| rules(&assessed(source(), &target).findings);
    let with = |outcome| Target { outcomes: [("orders".to_owned(), outcome)].into(), ..target(100) };
    assert_eq!(of(Target { cluster_id: "kafka".into(), ..with(Outcome::Taken) }), [Rule::SameCluster]);
    assert_eq!(of(Target { acl_mode: AclMode::Off, ..target(100) }), [Rule::AclsOff]);
    assert_eq!(of(with(Outcome::Taken)), [Rule::NameTaken]);
    assert_eq!(of(with(Outcome::Rejected("no".into()))), [Rule::TopicRejected]);
    let linked = assessed(source(), &with(Outcome::Linked("old".into())));
    assert_eq!((rules(&linked.findings), linked.disk.needed_bytes), (vec![Rule::AlreadyLinked], 0));
}

#[test]
fn missing_topics_and_unselected_schemas_are_reported() {
    let names = ["orders".to_owned(), "_schemas".to_owned()].into();
    let named = Options { topics: vec!["orders".into(), "ordres".into()], include: None, ..options() };
    let findings = assess(Source { names, ..source() }, None, &named, Findings::default()).findings;
    assert_eq!(rules(&findings), [Rule::NoTopic, Rule::SchemasNotCopied]);
    assert_eq!(rules_of_source(Source { topics: Vec::new(), ..source() }), [Rule::NoTopic]);
}

#[test]
fn streams_groups_block_and_queues_warn_unless_the_pattern_omits_them() {
    let groups = [
        ("a", GroupKind::Streams),
        ("b", GroupKind::Streams),
        ("c", GroupKind::Share),
        ("d", GroupKind::Consumer),
    ];
    let with_groups =
        || Source { groups: groups.clone().map(|(name, kind)| (name.to_owned(), kind)).into(), ..source() };
    let findings = assessed(with_groups(), &target(100)).findings;
    assert_eq!(rules(&findings), [Rule::GroupProtocol, Rule::Queue]);
    assert_eq!(Vec::from_iter(&findings.iter().next().unwrap().subjects), ["a", "b"]);
    assert_eq!((findings.count(Severity::Blocker), findings.count(Severity::Warning)), (1, 1));
    let only_d = Options { groups: Regex::new("^d$").ok(), ..options() };
    assert_eq!(rules(&assess(with_groups(), None, &only_d, Findings::default()).findings), []);
}

#[test]
fn acl_that_the_target_would_reject_blocks() {
    let read = |principal: &str| Acl::deny(principal, Operation::Read, Pattern::topic("orders"));
    let acls = [read("Role:admin"), read("User:a").host("db.example"), read("User:a")].into();
    let source = Source { acls, unknown_acls: vec!["operation 99".into()], ..source() };
    assert_eq!(rules_of_source(source), [Rule::AclRejected; 3]);
}

#[test]
fn broker_settings_matter_only_if_the_operator_has_set_them() {
    let of = |text, set_by| rules_of_source(Source { brokers: vec![configs(text, set_by); 2], ..source() });
    assert_eq!(of("sasl.enabled.mechanisms=GSSAPI delegation.token.secret.key", ConfigSource::Default), []);
    let cases: [(&str, &[Rule]); 12] = [
        ("sasl.kerberos.service.name=kafka", &[Rule::Kerberos]),
        ("sasl.enabled.mechanisms=SCRAM-SHA-512 sasl.kerberos.service.name=kafka", &[]),
        ("sasl.enabled.mechanisms=SCRAM-SHA-512,GSSAPI", &[Rule::Kerberos]),
        ("listener.name.client.gssapi.sasl.jaas.config sasl.kerberos.service.name=kafka", &[Rule::Kerberos]),
        ("sasl.enabled.mechanisms=SCRAM-SHA-512 ssl.principal.mapping.rules=DEFAULT", &[]),
        ("listener.name.client.ssl.principal.mapping.rules", &[Rule::PrincipalMapping]),
        ("authorizer.class.name=kafka.security.authorizer.AclAuthorizer", &[]),
        ("authorizer.class.name=com.example.Roles", &[Rule::BrokerSetting]),
        ("super.users allow.everyone.if.no.acl.found", &[Rule::BrokerSetting; 2]),
        ("listener.name.client.plain.sasl.jaas.config", &[Rule::BrokerSetting]),
        ("transaction.max.timeout.ms=3600000", &[]),
        ("transaction.max.timeout.ms=3600001", &[Rule::BrokerSetting]),
    ];
    for (text, expected) in cases {
        assert_eq!(of(text, ConfigSource::Broker), expected, "{text}");
    }
}

#[test]
fn users_and_quotas_that_the_target_would_reject_are_omitted() {
    let quota = |kind: &str, values: &[(&str, f64)]| Quota {
        entity: vec![(kind.to_owned(), EntityName::Named("shop".into()))],
        values: values.iter().map(|(name, value)| ((*name).to_owned(), *value)).collect(),
    };
    let limits = [("producer_byte_rate", 1024.0), ("consumer_byte_rate", f64::NAN), ("future_rate", 1.0)];
    let quotas = vec![quota("user", &limits), quota("tenant", &[("producer_byte_rate", 1.0)])];
    let assessment =
        assessed(Source { users: vec!["shop".into(), "a:b".into()], quotas, ..source() }, &target(100));
    assert_eq!(Vec::from_iter(assessment.access.users), ["shop"]);
    let expected =
        BTreeMap::from([(QuotaEntity::user("shop"), BTreeMap::from([(QuotaKey::ProducerByteRate, 1024.0)]))]);
    assert_eq!(assessment.access.quotas, expected);
    assert_eq!(rules(&assessment.findings), [[Rule::AccessRejected; 4].as_slice(), &[Rule::Access]].concat());
}

#[test]
fn fetch_errors_of_many_partitions_merge_by_cause() {
    let mut findings = Findings::default();
    for number in 0..2 {
        let partition = TopicPartition::new("orders", number);
        let rejected =
            |code| Error::Rejected { action: format!("fetch {partition}"), code, detail: String::new() };
        for error in [
            rejected(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
            rejected(ErrorCode::OFFSET_OUT_OF_RANGE),
            Error::OldFormat { partition: partition.to_string(), offset: i64::from(number), magic: 1 },
        ] {
            add_fetch_error(&partition, &error, &mut findings);
        }
    }
    assert_eq!(rules(&findings), [Rule::Unreadable, Rule::OldFormat, Rule::Unchecked]);
    assert!(findings.iter().all(|finding| finding.subjects.len() == 2));
}
