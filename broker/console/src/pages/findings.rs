//! The doctor's findings on the page of their subject.
//!
//! A diagnosis takes seconds if a broker is silent. A page therefore shows the last one, and its script requests the next from
//! [`page`].

use super::{
    View,
    format::{escape, group_link, list, queue_link, topic_link},
    layout::{Tone, badge},
};
use crate::{caller::Caller, diagnosis::Diagnosis, methods::DESCRIBE_TOPIC, problem::Result};
use axum::extract::Query;
use cairn_doctor::{Affected, Finding, FindingId as Id, Severity, disrupts_replication, summarize};
use cairn_proto::v1;
use maud::{Html, html};
use serde::Deserialize;
use std::sync::Arc;

const BROKERS: &[Id] = &[
    Id::QuorumLost,
    Id::QuorumMismatch,
    Id::TooFewVoters,
    Id::MixedVersions,
    Id::SettingsDiffer,
    Id::SingleRack,
];
const TOPICS: &[Id] = &[
    Id::PartitionsOffline,
    Id::PartitionsDegraded,
    Id::HotPartition,
    Id::SingleReplica,
    Id::RetentionExceedsDisk,
    Id::TrafficDrop,
];
const GROUPS: &[Id] = &[
    Id::RebalanceStorm,
    Id::ConsumerStalled,
    Id::OffsetBeyondEnd,
    Id::ConsumerGone,
    Id::ConsumerSlow,
    Id::RetentionRisk,
    Id::SealerStopped,
    Id::SealerLagging,
];
const QUEUES: &[Id] = &[
    Id::QueueWithoutWorkers,
    Id::RecordFailing,
    Id::DeadLettersGrowing,
    Id::DeadLettersBlocked,
    Id::DeadJobs,
    Id::DeadJobsFull,
];
const FUNCTIONS: &[Id] = &[
    Id::FunctionNoWorker,
    Id::FunctionFailing,
    Id::FunctionStopped,
    Id::FunctionInputLost,
    Id::FunctionRecordsFailing,
];
const TABLES: &[Id] = &[
    Id::TableNoWorker,
    Id::TableFailing,
    Id::TableStopped,
    Id::TableInputLost,
    Id::TableRecordsFailing,
    Id::TableLagging,
    Id::TableRetentionRisk,
];
const LINKS: &[Id] = &[
    Id::LinkCutoverUnfinished,
    Id::LinkSourceWritten,
    Id::LinkTopicDiverged,
    Id::LinkNotRunning,
    Id::LinkFailing,
    Id::LinkRecordsLost,
    Id::LinkLagging,
    Id::LinkMissing,
];
const TIERING: &[Id] = &[
    Id::RestorePending,
    Id::TierWrongStore,
    Id::TierNotOwner,
    Id::TierCorrupt,
    Id::TierStalled,
    Id::TierBackupStale,
    Id::TierSlow,
    Id::TierNotAdopted,
    Id::BackupFound,
];

/// The subject of a page. The singular ones have a name.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(super) enum About {
    Broker,
    Topic,
    /// A group, a queue, or the group of a function or a table.
    Group,
    Principal,
    Brokers,
    Topics,
    Groups,
    Queues,
    Functions,
    Tables,
    Schemas,
    Transactions,
    Links,
    Tiering,
    Users,
    Acls,
    Quotas,
}

#[derive(Deserialize)]
pub(super) struct FindingsQuery {
    about: About,
    #[serde(default)]
    name: String,
}

fn concerns(finding: &Finding, about: About, name: &str) -> bool {
    let id = finding.id;
    match about {
        About::Broker => name.parse::<u32>().is_ok_and(|broker| finding.brokers.contains(&broker)),
        About::Topic => {
            finding.topic.as_deref() == Some(name)
                || finding.affected.iter().any(|affected| affected.topic() == Some(name))
        }
        About::Group => finding.group.as_deref() == Some(name),
        About::Principal => finding.affected.contains(&Affected::Principal(name.to_owned())),
        About::Brokers => !finding.brokers.is_empty() || BROKERS.contains(&id),
        About::Topics => TOPICS.contains(&id),
        About::Groups => GROUPS.contains(&id),
        About::Queues => QUEUES.contains(&id),
        About::Functions => FUNCTIONS.contains(&id),
        About::Tables => TABLES.contains(&id),
        About::Schemas => id == Id::RegistryUnavailable,
        About::Transactions => id == Id::LongTransaction,
        About::Links => LINKS.contains(&id),
        About::Tiering => TIERING.contains(&id),
        About::Users => matches!(id, Id::ClientDenied | Id::ClientRejected),
        About::Acls => matches!(id, Id::ClientDenied | Id::AclUnmatchable | Id::AclTooWide),
        About::Quotas => id == Id::ClientThrottled,
    }
}

/// Whether a finding covers this partition. A finding about a broker names no topic, and one about many partitions names only examples.
fn covers(finding: &Finding, partition: &v1::PartitionDescription) -> bool {
    let mut blamed = finding.brokers.iter().filter(|broker| partition.replicas.contains(broker));
    let is_offline = partition.leader < 0;
    let is_degraded = is_offline || partition.isr.len() < partition.replicas.len();
    match finding.id {
        Id::PartitionsOffline => is_offline,
        Id::PartitionsDegraded => blamed.any(|broker| !partition.isr.contains(broker)),
        // Without a quorum, a dead broker stays in the ISR.
        Id::BrokerDown => blamed.next().is_some(),
        _ => is_degraded && disrupts_replication(finding) && blamed.next().is_some(),
    }
}

/// Responds with the section alone, after a current diagnosis.
pub(super) async fn page(caller: Caller, Query(query): Query<FindingsQuery>) -> Result<View> {
    caller.status().await?;
    let diagnosis = caller.diagnose().await?;
    let mut partitions = Vec::new();
    if matches!(query.about, About::Topic) && !diagnosis.findings.is_empty() {
        let request = v1::DescribeTopicRequest { name: query.name.clone() };
        // The findings that name the topic do not depend on its description.
        if let Ok(described) = caller.call(DESCRIBE_TOPIC, request).await {
            partitions = described.partitions;
        }
    }
    Ok(View::new("Findings", section(&diagnosis.findings, query.about, &query.name, &partitions)))
}

/// The findings about a page's subject, if the caller may see findings.
pub(super) fn findings(caller: &Caller, about: About, name: &str) -> Html {
    if !caller.may_describe_cluster() {
        return Html::default();
    }
    match caller.recent_diagnosis() {
        Some(diagnosis) => section(&diagnosis.findings, about, name, &[]),
        None => section(&[], about, name, &[]),
    }
}

/// `partitions` are those of the page's topic. Only [`page`] requests them.
fn section(all: &[Finding], about: About, name: &str, partitions: &[v1::PartitionDescription]) -> Html {
    let is_shown = |found: &Finding| {
        concerns(found, about, name) || partitions.iter().any(|partition| covers(found, partition))
    };
    let listed = summarize(all.iter().filter(|found| is_shown(found)));
    let source = format!("/console/findings?about={about:?}&name={}", escape(name));
    html! {
        div #findings data-source=(source) {
            @for found in &listed { (finding(found, false)) }
        }
    }
}

/// The groups that the doctor has recently found to be stuck, if the caller may see findings.
pub(super) struct Stalls(Option<Arc<Diagnosis>>);

impl Stalls {
    pub(super) fn of(caller: &Caller) -> Self {
        Self(if caller.may_describe_cluster() { caller.recent_diagnosis() } else { None })
    }

    fn finding(&self, group: &str) -> Option<&Finding> {
        let mut all = self.0.as_ref()?.findings.iter();
        all.find(|found| found.id == Id::ConsumerStalled && found.group.as_deref() == Some(group))
    }

    pub(super) fn has_group(&self, group: &str) -> bool {
        self.finding(group).is_some()
    }

    /// Whether the group is stuck at exactly this committed offset. It may have moved on since the diagnosis.
    pub(super) fn has_offset(&self, group: &str, topic: &str, partition: u32, offset: i64) -> bool {
        let position = Affected::Position { topic: topic.to_owned(), partition, offset };
        self.finding(group).is_some_and(|found| found.affected.contains(&position))
    }
}

fn tone(severity: Severity) -> Tone {
    match severity {
        Severity::Info => Tone::Neutral,
        Severity::Warning => Tone::Warning,
        Severity::Critical => Tone::Critical,
    }
}

/// Renders text in which backticks enclose code.
fn with_code(text: &str) -> Html {
    html! {
        @for (index, part) in text.split('`').enumerate() {
            @if index % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}

pub(super) fn finding(finding: &Finding, is_first: bool) -> Html {
    let key = format!(
        "{} {} {}",
        finding.id.name(),
        list(&finding.brokers),
        list(finding.topic.iter().chain(&finding.group))
    );
    html! {
        details.card.finding data-key=(key) open[is_first] {
            summary {
                (badge(tone(finding.severity), finding.severity.name()))
                strong { (finding.summary) }
                code { (finding.id.name()) }
            }
            dl {
                dt { "Impact" } dd { (finding.impact) }
                dt { "Evidence" } dd { @for line in &finding.evidence { div { (line) } } }
                dt { "Advice" } dd { (with_code(&finding.advice)) }
                dt { "Command" } dd { code { (finding.command) } }
                @if let Some(topic) = &finding.topic { dt { "Topic" } dd { (topic_link(topic)) } }
                @if let Some(group) = &finding.group {
                    @if QUEUES.contains(&finding.id) { dt { "Queue" } dd { (queue_link(group)) } }
                    @else { dt { "Group" } dd { (group_link(group)) } }
                }
                dt { "Runbook" } dd { details.runbook data-key={ "runbook " (key) } {
                    summary { "Read the entry for " (finding.id.name()) }
                    @for paragraph in cairn_doctor::explain(finding.id.name()).unwrap_or_default() {
                        p { (with_code(&paragraph)) }
                    }
                    code { (finding.runbook) }
                } }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finding_appears_on_the_pages_of_its_subjects_only() {
        let mut stalled = Finding::new(Id::ConsumerStalled, "<b>");
        stalled.group = Some("billing".into());
        stalled.affected.push(Affected::Position { topic: "orders".into(), partition: 0, offset: 7 });
        for (about, name, expected) in [
            (About::Group, "billing", true),
            (About::Topic, "orders", true),
            (About::Groups, "", true),
            (About::Group, "orders", false),
            (About::Topic, "billing", false),
            (About::Queues, "", false),
            (About::Brokers, "", false),
        ] {
            let page = section(std::slice::from_ref(&stalled), about, name, &[]).into_string();
            assert_eq!(page.contains("&lt;b&gt;"), expected, "{about:?} {name}");
        }
    }

    #[test]
    fn finding_about_a_broker_covers_the_partitions_that_it_degrades() {
        for (id, broker, isr, expected) in [
            (Id::BrokerDown, 3, vec![1, 3], true),
            (Id::BrokerDown, 2, vec![1], false),
            (Id::DiskFailed, 3, vec![1], true),
            (Id::DiskFailed, 3, vec![1, 3], false),
            (Id::PartitionsDegraded, 3, vec![1], true),
            (Id::PartitionsDegraded, 1, vec![1], false),
            (Id::SettingsDiffer, 3, vec![1], false),
        ] {
            let mut found = Finding::new(id, "<b>");
            found.brokers.push(broker);
            let partition =
                v1::PartitionDescription { leader: 1, replicas: vec![1, 3], isr, ..Default::default() };
            let page = section(&[found], About::Topic, "orders", &[partition]).into_string();
            assert_eq!(page.contains("&lt;b&gt;"), expected, "{id:?} on broker {broker}");
        }
    }
}
