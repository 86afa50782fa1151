//! Turns the facts about both clusters into an assessment. Has the rules for topics, groups and ACLs. Does no I/O.

use super::{
    access::{self, Access},
    brokers,
    disk::{self, Disk},
    facts::{Outcome, SchemaRecords, Source, Target, Topic},
    finding::{Findings, Rule},
};
use crate::{
    options::{Options, selects_group},
    settings::number,
};
use cairn_client::AclMode;
use cairn_kafka_client::{ConfigSource, GroupKind};
use cairn_proto::schemas::TOPIC as SCHEMAS_TOPIC;
use serde::Serialize;

/// The largest batch that a broker accepts.
const BATCH_BYTES_MAX: u64 = 56 << 20;
/// The values of `message.format.version` that select format 0 or 1 start with these.
const OLD_FORMATS: [&str; 3] = ["0.8.", "0.9.", "0.10."];

/// The result of a check.
#[derive(Debug, Serialize)]
pub struct Assessment {
    /// The source's cluster id.
    pub source_cluster: String,
    /// The target's cluster id, if the target could be checked.
    pub target_cluster: Option<String>,
    /// The selected topics that could be described.
    pub topics: Vec<TopicSize>,
    /// The number of groups that were checked.
    pub groups: usize,
    /// The number of the source's ACLs.
    pub acls: usize,
    /// The disk space that the copies need.
    pub disk: Disk,
    /// What would not work, or needs attention.
    pub findings: Findings,
    /// The users and quotas that the target would accept.
    #[serde(skip)]
    pub access: Access,
    /// The contents of a Kafka source's `_schemas`, if it is selected. The caller checks them.
    #[serde(skip)]
    pub schema_records: SchemaRecords,
}

/// A selected topic.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct TopicSize {
    /// The topic's name.
    pub name: String,
    /// The number of partitions.
    pub partitions: u32,
    /// The size of one replica of each partition on the source's disks.
    pub bytes: u64,
}

/// Adds to the `findings` of the readers.
pub(super) fn assess(
    mut source: Source,
    target: Option<&Target>,
    options: &Options,
    mut findings: Findings,
) -> Assessment {
    if options.groups.is_some() {
        source.groups.retain(|group, _| selects_group(options.groups.as_ref(), group));
    }
    check_selection(&source, options, &mut findings);
    for topic in &source.topics {
        check_topic(topic, &mut findings);
    }
    check_groups(&source, &mut findings);
    check_acls(&source, &mut findings);
    for configs in &source.brokers {
        brokers::check(configs, &mut findings);
        if let Some(target) = target {
            brokers::check_auto_creation(configs, target.creates_topics, &mut findings);
        }
    }
    if let Some(target) = target {
        check_target(&source, target, &mut findings);
    }
    let disk = disk::check(&source.topics, target, &mut findings);
    let access = access::check(&source, &mut findings);
    let size = |topic: &Topic| TopicSize {
        name: topic.name.clone(),
        partitions: topic.partitions(),
        bytes: topic.bytes(),
    };
    Assessment {
        target_cluster: target.map(|target| target.cluster_id.clone()),
        topics: source.topics.iter().map(size).collect(),
        groups: source.groups.len(),
        acls: source.acls.len() + source.unknown_acls.len(),
        source_cluster: source.cluster_id,
        schema_records: source.schema_records,
        disk,
        findings,
        access,
    }
}

fn check_selection(source: &Source, options: &Options, findings: &mut Findings) {
    for name in options.topics.iter().filter(|name| !source.names.contains(*name)) {
        findings.add_about(Rule::NoTopic, "the source has no such topic", name);
    }
    if options.topics.is_empty() && source.topics.is_empty() {
        findings.add(Rule::NoTopic, "no readable topic of the source is selected");
    }
    if options.imports_schemas != Some(true)
        && source.names.contains(SCHEMAS_TOPIC)
        && !options.selects(SCHEMAS_TOPIC, false)
    {
        findings
            .add(Rule::SchemasNotCopied, "the source has a schema registry's topic, which is not selected");
    }
}

fn check_topic(topic: &Topic, findings: &mut Findings) {
    let name = &topic.name;
    if number(&topic.settings, "max.message.bytes").is_some_and(|bytes| bytes > BATCH_BYTES_MAX) {
        findings.add_about(Rule::BatchSize, "max.message.bytes is above Cairn's limit of 56 MiB", name);
    }
    let format = topic.config("message.format.version").unwrap_or_default();
    if OLD_FORMATS.iter().any(|old| format.starts_with(old)) {
        findings.add_about(Rule::OldFormat, "message.format.version selects format 0 or 1", name);
    }
    if ["remote.storage.enable", "confluent.tier.enable"].iter().any(|key| topic.config(key) == Some("true"))
    {
        findings.add_about(
            Rule::Tiered,
            "the topic's size omits the records that only tiered storage has",
            name,
        );
    }
    if !topic.has_id {
        findings.add_about(
            Rule::NoTopicId,
            "the topic has no id, so the link cannot tell if it is recreated",
            name,
        );
    }
    for (key, entry) in &topic.configs {
        if entry.source == ConfigSource::Topic && !topic.settings.contains_key(key) {
            findings.add_about(Rule::SettingOmitted, format!("the topic's {key} is not copied"), name);
        }
    }
}

fn check_groups(source: &Source, findings: &mut Findings) {
    for (group, kind) in &source.groups {
        match kind {
            GroupKind::Classic | GroupKind::Consumer => {}
            GroupKind::Share => {
                findings.add_about(Rule::Queue, "the state of a queue (share group) is not copied", group)
            }
            GroupKind::Streams => {
                findings.add_about(Rule::GroupProtocol, "Cairn has no streams groups", group)
            }
            GroupKind::Other(kind) => {
                findings.add_about(Rule::GroupProtocol, format!("Cairn has no {kind} groups"), group)
            }
        }
    }
}

fn check_acls(source: &Source, findings: &mut Findings) {
    for acl in &source.acls {
        if let Err(problem) = acl.check() {
            findings.add_about(Rule::AclRejected, problem, acl.to_string());
        }
    }
    for acl in &source.unknown_acls {
        findings.add_about(
            Rule::AclRejected,
            "Cairn does not know the ACL's resource type or operation",
            acl,
        );
    }
}

fn check_target(source: &Source, target: &Target, findings: &mut Findings) {
    if source.cluster_id == target.cluster_id {
        findings.add(Rule::SameCluster, "the source and the target are the same cluster");
        return;
    }
    if target.acl_mode == AclMode::Off && !source.acls.is_empty() {
        findings.add(Rule::AclsOff, "the source has ACLs, and the target's ACL mode is off");
    }
    for (name, outcome) in &target.outcomes {
        match outcome {
            Outcome::Created(_) => {}
            Outcome::Taken => {
                findings.add_about(Rule::NameTaken, "the target already has a topic of this name", name)
            }
            Outcome::Linked(link) => {
                findings.add_about(
                    Rule::AlreadyLinked,
                    format!("the link {link} has created this topic"),
                    name,
                );
            }
            Outcome::Rejected(reason) => {
                findings.add_about(
                    Rule::TopicRejected,
                    format!("the target would reject the copy: {reason}"),
                    name,
                );
            }
        }
    }
}
