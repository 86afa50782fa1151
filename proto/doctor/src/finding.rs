//! A finding, and the table of finding ids. Scripts and alerts depend on the ids, so an id never changes its meaning.

use serde::{Serialize, Serializer};

/// How urgent a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Unusual, but possibly intended.
    Info,
    /// Needs attention before it causes an outage or a loss.
    Warning,
    /// Availability or redundancy is reduced now.
    Critical,
}

impl Severity {
    /// The name in all output formats.
    pub fn name(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

impl Serialize for Severity {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

macro_rules! finding_ids {
    ($($variant:ident $name:literal $severity:ident,)*) => {
        /// The kind of a finding. Findings of equal severity are listed in the order of the variants.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum FindingId {
            $(#[doc = $name] $variant,)*
        }

        impl FindingId {
            /// Every id.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The stable name, which is also the anchor in the runbook.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            fn usual_severity(self) -> Severity {
                match self {
                    $(Self::$variant => Severity::$severity,)*
                }
            }
        }
    };
}

finding_ids! {
    ClusterUnreachable "cluster-unreachable" Critical,
    ClusterForming "cluster-forming" Critical,
    CrashLoop "crash-loop" Critical,
    BrokerDown "broker-down" Critical,
    DirectoryMissing "directory-missing" Critical,
    DiskFailed "disk-failed" Critical,
    DiskFull "disk-full" Critical,
    DiskCorrupt "disk-corrupt" Critical,
    CertificateRejected "certificate-rejected" Critical,
    ConnectionsExhausted "connections-exhausted" Critical,
    AddressConflict "address-conflict" Critical,
    LinkDown "link-down" Critical,
    AddressUnreachable "address-unreachable" Critical,
    QuorumLost "quorum-lost" Critical,
    RestorePending "restore-pending" Critical,
    DiskSlow "disk-slow" Warning,
    LinkSlow "link-slow" Warning,
    BrokerDemoted "broker-demoted" Warning,
    ClockSkew "clock-skew" Warning,
    PartitionsOffline "partitions-offline" Critical,
    RegistryUnavailable "registry-unavailable" Critical,
    TierWrongStore "tier-wrong-store" Critical,
    TierNotOwner "tier-not-owner" Critical,
    TierCorrupt "tier-corrupt" Critical,
    TierStalled "tier-stalled" Warning,
    TierBackupStale "tier-backup-stale" Warning,
    TierSlow "tier-slow" Warning,
    TierNotAdopted "tier-not-adopted" Warning,
    BackupFound "backup-found" Warning,
    DiskFilling "disk-filling" Warning,
    PartitionsDegraded "partitions-degraded" Warning,
    BrokerProblem "broker-problem" Warning,
    LongTransaction "long-transaction" Warning,
    FunctionNoWorker "function-no-worker" Warning,
    FunctionFailing "function-failing" Warning,
    FunctionStopped "function-stopped" Warning,
    FunctionInputLost "function-input-lost" Warning,
    FunctionRecordsFailing "function-records-failing" Warning,
    TableNoWorker "table-no-worker" Warning,
    TableFailing "table-failing" Warning,
    TableStopped "table-stopped" Warning,
    TableInputLost "table-input-lost" Warning,
    TableRecordsFailing "table-records-failing" Warning,
    TableLagging "table-lagging" Warning,
    TableRetentionRisk "table-retention-risk" Warning,
    RebalanceStorm "rebalance-storm" Warning,
    ConsumerStalled "consumer-stalled" Warning,
    RetentionRisk "retention-risk" Warning,
    DeadJobsFull "dead-jobs-full" Warning,
    DeadLettersBlocked "dead-letters-blocked" Warning,
    HotPartition "hot-partition" Warning,
    LatencyRise "latency-rise" Warning,
    OffsetBeyondEnd "offset-beyond-end" Warning,
    ConsumerGone "consumer-gone" Warning,
    ConsumerSlow "consumer-slow" Warning,
    QueueWithoutWorkers "queue-without-workers" Warning,
    RecordFailing "record-failing" Warning,
    DeadLettersGrowing "dead-letters-growing" Warning,
    DeadJobs "dead-jobs" Warning,
    SealerStopped "sealer-stopped" Warning,
    SealerLagging "sealer-lagging" Warning,
    LinkCutoverUnfinished "link-cutover-unfinished" Warning,
    LinkSourceWritten "link-source-written" Warning,
    LinkTopicDiverged "link-topic-diverged" Warning,
    LinkNotRunning "link-not-running" Warning,
    LinkFailing "link-failing" Warning,
    LinkRecordsLost "link-records-lost" Warning,
    LinkLagging "link-lagging" Warning,
    LinkMissing "link-missing" Warning,
    StateMemory "state-memory" Warning,
    ClientDenied "client-denied" Warning,
    ClientRejected "client-rejected" Warning,
    MixedVersions "mixed-versions" Warning,
    CertificateExpiring "certificate-expiring" Warning,
    OpenListener "open-listener" Warning,
    AclUnmatchable "acl-unmatchable" Warning,
    AclTooWide "acl-too-wide" Warning,
    QuorumMismatch "quorum-mismatch" Warning,
    SettingsDiffer "settings-differ" Warning,
    RetentionExceedsDisk "retention-exceeds-disk" Warning,
    DiskLow "disk-low" Warning,
    TooFewVoters "too-few-voters" Warning,
    SingleReplica "single-replica" Warning,
    SingleRack "single-rack" Warning,
    DiskSaturated "disk-saturated" Info,
    ClientThrottled "client-throttled" Info,
    TrafficDrop "traffic-drop" Info,
}

impl FindingId {
    /// Parses a name.
    pub fn parse(name: &str) -> Result<Self, String> {
        let names = || Self::ALL.iter().map(|id| id.name());
        Self::ALL.iter().copied().find(|id| id.name() == name).ok_or_else(|| {
            match cairn_values::nearest(name, names()) {
                Some(near) => format!("did you mean {near}?"),
                None => format!("expected one of {}", names().collect::<Vec<_>>().join(", ")),
            }
        })
    }
}

impl Serialize for FindingId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

/// The number of evidence lines in one finding. The rest are counted.
pub(crate) const EVIDENCE_MAX: usize = 8;

/// Something that a finding is about. The console shows the finding on its page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Affected {
    /// A topic.
    Topic(String),
    /// The place at which a consumer stands.
    Position {
        /// The topic.
        topic: String,
        /// The partition.
        partition: u32,
        /// The committed offset.
        offset: i64,
    },
    /// A principal, such as `User:alice`.
    Principal(String),
}

impl Affected {
    /// The topic that it is, or that it lies in.
    pub fn topic(&self) -> Option<&str> {
        match self {
            Self::Topic(topic) | Self::Position { topic, .. } => Some(topic),
            Self::Principal(_) => None,
        }
    }
}

/// One root cause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The kind of cause.
    pub id: FindingId,
    /// How urgent it is.
    pub severity: Severity,
    /// The brokers at fault, ascending. Empty for a finding about a topic, a group or the whole cluster.
    pub brokers: Vec<u32>,
    /// The topic at fault, if there is exactly one.
    pub topic: Option<String>,
    /// The consumer group or queue at fault.
    pub group: Option<String>,
    /// What else it is about, including what the evidence only counts.
    #[serde(skip)]
    pub affected: Vec<Affected>,
    /// The cause, in one line.
    pub summary: String,
    /// The observations that support it.
    pub evidence: Vec<String>,
    /// The effect on clients and on fault tolerance.
    pub impact: String,
    /// What to do.
    pub advice: String,
    /// A shell command that fixes the problem or shows more about it.
    pub command: String,
    /// The entry in the runbook.
    pub runbook: String,
    /// The number of findings that this one stands for. Only [`summarize`](crate::summarize) gives more than one.
    pub count: usize,
}

impl Finding {
    /// Creates a finding with the usual severity of `id`.
    pub fn new(id: FindingId, summary: impl Into<String>) -> Self {
        Self {
            id,
            severity: id.usual_severity(),
            brokers: Vec::new(),
            topic: None,
            group: None,
            affected: Vec::new(),
            summary: summary.into(),
            evidence: Vec::new(),
            impact: String::new(),
            advice: String::new(),
            command: String::new(),
            runbook: format!("docs/operate/runbook.md#{}", id.name()),
            count: 1,
        }
    }

    pub(super) fn severity(self, severity: Severity) -> Self {
        Self { severity, ..self }
    }

    pub(super) fn brokers(mut self, brokers: impl IntoIterator<Item = u32>) -> Self {
        self.brokers.extend(brokers);
        self.brokers.sort_unstable();
        self.brokers.dedup();
        self
    }

    pub(super) fn topic(self, topic: &str) -> Self {
        Self { topic: Some(topic.to_owned()), ..self }
    }

    pub(super) fn group(self, group: &str) -> Self {
        Self { group: Some(group.to_owned()), ..self }
    }

    pub(super) fn affecting(mut self, affected: impl IntoIterator<Item = Affected>) -> Self {
        self.affected.extend(affected);
        self
    }

    pub(super) fn affecting_topics<'a>(self, topics: impl IntoIterator<Item = &'a str>) -> Self {
        self.affecting(topics.into_iter().map(|topic| Affected::Topic(topic.to_owned())))
    }

    pub(super) fn evidence(mut self, lines: impl IntoIterator<Item = String>) -> Self {
        let mut lines = lines.into_iter();
        self.evidence.extend(lines.by_ref().take(EVIDENCE_MAX));
        self.evidence
            .extend(Some(lines.count()).filter(|more| *more > 0).map(|more| format!("and {more} more")));
        self
    }

    /// Sets the effect on clients.
    pub fn impact(self, impact: impl Into<String>) -> Self {
        Self { impact: impact.into(), ..self }
    }

    pub(super) fn remedy(self, advice: impl Into<String>, command: impl Into<String>) -> Self {
        Self { advice: advice.into(), command: command.into(), ..self }
    }
}

/// The severity of the most severe finding that needs attention.
pub fn worst(findings: &[Finding]) -> Option<Severity> {
    findings.iter().map(|finding| finding.severity).filter(|severity| *severity > Severity::Info).max()
}

/// Formats ids as `broker 1` or `brokers 1, 2`.
pub fn broker_list(ids: &[u32]) -> String {
    let listed: Vec<String> = ids.iter().map(u32::to_string).collect();
    format!("broker{} {}", if ids.len() == 1 { "" } else { "s" }, listed.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_parse_and_misspellings_get_a_suggestion() {
        assert!(FindingId::ALL.iter().all(|id| FindingId::parse(id.name()) == Ok(*id)));
        assert_eq!(FindingId::parse("disk-ful"), Err("did you mean disk-full?".into()));
    }

    #[test]
    fn long_evidence_is_counted() {
        let finding = Finding::new(FindingId::DiskLow, "").evidence((0..20).map(|line| line.to_string()));
        assert_eq!((finding.evidence.len(), finding.evidence[8].as_str()), (9, "and 12 more"));
    }
}
