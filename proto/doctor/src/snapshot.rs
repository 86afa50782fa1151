//! Everything that the doctor knows about a cluster at one moment. The rules read only this.

use crate::{
    links::LinkReport,
    pools::{FunctionReport, TableReport},
};
use cairn_access::{Acl, AclMode, Operation, PatternType, Permission, ResourceType};
use cairn_link_state::{LINK_TOPIC_PREFIX, unprivileged_writers};
use cairn_proto::v1::{
    AclsResponse, BackupCondition, BrokerReport, BrokerStatus, DiskActivity, FailureCause, HealthReport,
    OpenTransaction, PeerProbe, StatusResponse, TransactionDescription,
};
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

/// The names of the state topics of links and mirrors, and a mirror's transactional id, begin with these.
const STATE_PREFIXES: [&str; 2] = [LINK_TOPIC_PREFIX, "cairn-mirror-"];

/// Why the doctor's request to an address failed. A bundle has only the message.
#[derive(Clone, Debug, Serialize)]
#[serde(transparent)]
pub struct AddressError {
    /// The error as text.
    pub message: String,
    /// The cause that the broker reported, or `NoResponse` if the kernel accepts a connection and the process sends nothing.
    #[serde(skip)]
    pub cause: FailureCause,
    /// Whether a broker responded, and rejected the doctor's credentials or permissions.
    #[serde(skip)]
    pub is_rejected_login: bool,
}

impl AddressError {
    /// Creates an error that is not about the doctor's login.
    pub fn new(cause: FailureCause, message: impl Into<String>) -> Self {
        Self { message: message.into(), cause, is_rejected_login: false }
    }
}

impl From<String> for AddressError {
    fn from(message: String) -> Self {
        Self::new(FailureCause::Unspecified, message)
    }
}

impl fmt::Display for AddressError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// The responses of all brokers.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Snapshot {
    /// When the collection began, in Unix milliseconds.
    pub time_ms: i64,
    /// The most recent view of the cluster among the responses. `None` if no broker sent one.
    pub view: Option<StatusResponse>,
    /// The brokers that responded, by id.
    pub brokers: BTreeMap<u32, Observation>,
    /// The id of the broker that responded at each gRPC address.
    pub responders: BTreeMap<String, u32>,
    /// The error of each gRPC or Kafka address that failed.
    pub errors: BTreeMap<String, AddressError>,
    /// The protocol of each advertised Kafka address that speaks another one.
    pub wrong_listeners: BTreeMap<String, String>,
    /// The open transactions that the coordinators reported.
    pub transactions: Vec<CoordinatedTransaction>,
    /// The open transactions that the partition leaders reported, one entry per partition.
    pub partition_transactions: Vec<PartitionTransaction>,
    /// The functions of each pool that could be read.
    pub pools: BTreeMap<String, Vec<FunctionReport>>,
    /// The tables of each such pool that has any.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tables: BTreeMap<String, Vec<TableReport>>,
    /// Why each other pool could not be read.
    pub unexamined_pools: BTreeMap<String, String>,
    /// The links whose state could be read.
    pub links: BTreeMap<String, LinkReport>,
    /// Why the state of each other link could not be read.
    pub unexamined_links: BTreeMap<String, String>,
    /// The stored ACLs that can never match.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unmatchable_acls: Vec<UnmatchableAcl>,
    /// The stored ACLs that let a principal write the state of every link or every mirror.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub wide_acls: BTreeSet<Acl>,
    /// How many of the users' topics a restore would lose entirely. `None` if no broker reported that.
    pub topics_without_backup: Option<u64>,
    /// Replaces the age from which a transaction counts as long. Only tests set it.
    #[serde(skip)]
    pub long_transaction_ms: Option<u64>,
}

fn grants_state_prefix(acl: &Acl) -> bool {
    acl.permission == Permission::Allow
        && matches!(acl.operation, Operation::Write | Operation::All)
        && matches!(acl.pattern.resource_type, ResourceType::Topic | ResourceType::TransactionalId)
        && acl.pattern.pattern_type == PatternType::Prefixed
        && STATE_PREFIXES.contains(&acl.pattern.name.as_str())
}

/// A stored ACL that can never match.
#[derive(Clone, Debug, Serialize)]
pub struct UnmatchableAcl {
    /// The ACL as text.
    pub acl: String,
    /// Why it matches nothing.
    pub problem: String,
    /// Whether it was meant to deny.
    pub is_denial: bool,
}

/// An open transaction, as its coordinator sees it.
#[derive(Clone, Debug, Serialize)]
#[expect(missing_docs, reason = "transactions.proto documents the fields")]
pub struct CoordinatedTransaction {
    pub transactional_id: String,
    pub producer_id: i64,
    pub open_ms: u64,
    pub timeout_ms: u64,
}

/// A transaction that has records but no marker in one partition.
#[derive(Clone, Debug, Serialize)]
#[expect(missing_docs, reason = "transactions.proto documents the fields")]
pub struct PartitionTransaction {
    pub topic: String,
    pub partition: u32,
    pub producer_id: i64,
    pub first_offset: i64,
    pub high_watermark: i64,
    pub open_ms: u64,
}

/// What one broker reported about itself.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Observation {
    /// Its own entry in its status response.
    pub status: Option<BrokerStatus>,
    /// Whether it is still starting and waits for the metadata quorum.
    pub is_waiting: bool,
    /// The state of the restore that it waits for, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pending_restore: Option<String>,
    /// `None` from a broker that is waiting, or if the request failed.
    pub report: Option<BrokerReport>,
    /// `None` from a broker that is waiting, or if the request failed.
    pub health: Option<HealthReport>,
    /// `None` from a broker that is waiting, or if the request failed.
    pub backup: Option<BackupCondition>,
    /// `None` from a broker that is waiting, or if the request failed.
    pub disk_activity: Option<DiskActivity>,
    /// `None` if the clock could not be read.
    pub clock: Option<ClockOffset>,
}

/// How far a broker's clock is ahead of the clock of the machine that runs the doctor.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct ClockOffset {
    /// Negative if the clock is behind.
    pub offset_ms: i64,
    /// The true offset is within this distance of `offset_ms`.
    pub error_ms: i64,
}

impl CoordinatedTransaction {
    /// Returns `None` if the transactional id has no open transaction.
    pub fn if_open(found: TransactionDescription) -> Option<Self> {
        found.started_ms.is_some().then(|| Self {
            transactional_id: found.transactional_id,
            producer_id: found.producer.unwrap_or_default().producer_id,
            open_ms: found.open_ms,
            timeout_ms: found.timeout_ms.into(),
        })
    }
}

impl From<OpenTransaction> for PartitionTransaction {
    fn from(found: OpenTransaction) -> Self {
        Self {
            topic: found.topic,
            partition: found.partition,
            producer_id: found.producer.unwrap_or_default().producer_id,
            first_offset: found.first_offset,
            high_watermark: found.high_watermark,
            open_ms: found.open_ms,
        }
    }
}

/// Orders views of the cluster: a broker in contact with a working quorum first, then by the age of its metadata.
fn freshness(status: &StatusResponse) -> (bool, bool, u64, bool) {
    let has_controller = status.controller >= 0;
    (has_controller, !status.is_waiting, status.metadata_index, status.quorum_loss.is_some())
}

impl Snapshot {
    /// Makes `status` the view of the cluster, unless the current view is at least as recent.
    pub fn offer_view(&mut self, status: StatusResponse) {
        if self.view.as_ref().is_none_or(|view| freshness(&status) > freshness(view)) {
            self.view = Some(status);
        }
    }

    /// Records the unmatchable and the wide ACLs, unless ACLs are off: they then have no effect, and cannot be deleted.
    pub fn add_acls(&mut self, listed: AclsResponse) {
        if listed.mode == AclMode::Off.name() {
            return;
        }
        let acls: BTreeSet<Acl> = listed.acls.into_iter().filter_map(|acl| Acl::try_from(acl).ok()).collect();
        self.wide_acls.extend(acls.iter().filter(|acl| grants_state_prefix(acl)).cloned());
        for prefix in STATE_PREFIXES {
            self.wide_acls.extend(unprivileged_writers(&acls, prefix).into_iter().cloned());
        }
        self.unmatchable_acls.extend(acls.iter().filter_map(|acl| {
            let problem = acl.check_matchable().err()?;
            Some(UnmatchableAcl {
                acl: acl.to_string(),
                problem,
                is_denial: acl.permission == Permission::Deny,
            })
        }));
    }

    /// The registered brokers, running or not.
    pub fn registered(&self) -> &[BrokerStatus] {
        self.view.as_ref().map_or(&[], |view| &view.brokers)
    }

    pub(super) fn reports(&self) -> impl Iterator<Item = &BrokerReport> + Clone {
        self.brokers.values().filter_map(|broker| broker.report.as_ref())
    }

    pub(super) fn health_reports(&self) -> impl Iterator<Item = (u32, &HealthReport)> {
        self.brokers.iter().filter_map(|(id, broker)| Some((*id, broker.health.as_ref()?)))
    }

    /// Whether no broker sent a status or a report.
    pub fn is_empty(&self) -> bool {
        self.view.is_none() && self.brokers.is_empty()
    }

    /// The report with the newest metadata, for the facts that every broker knows.
    pub(super) fn newest_report(&self) -> Option<&BrokerReport> {
        self.reports().max_by_key(|report| report.metadata_index)
    }

    /// The gRPC address of the broker whose report has the newest metadata.
    pub fn newest_address(&self) -> Option<&String> {
        let index = |id: &u32| Some(self.brokers.get(id)?.report.as_ref()?.metadata_index);
        let indexed = self.responders.iter().filter_map(|(address, id)| Some((index(id)?, address)));
        indexed.max().map(|(_, address)| address)
    }

    /// Whether this broker sent a report.
    pub fn has_report(&self, id: u32) -> bool {
        self.brokers.get(&id).is_some_and(|broker| broker.report.is_some())
    }

    /// Whether every unfenced broker sent a report, so that sums over the reports cover the whole cluster.
    pub(super) fn has_all_reports(&self) -> bool {
        self.registered().iter().all(|broker| broker.fenced || self.has_report(broker.broker_id))
    }

    /// Every probe, with the id of the broker that sent it.
    pub(super) fn probes(&self) -> impl Iterator<Item = (u32, &PeerProbe)> {
        self.reports().flat_map(|report| report.probes.iter().map(|probe| (report.broker_id, probe)))
    }

    /// The probes of other brokers to `target`.
    pub(super) fn probes_to(&self, target: u32) -> impl Iterator<Item = (u32, &PeerProbe)> {
        self.probes().filter(move |(_, probe)| probe.broker_id == target)
    }

    /// Whether the doctor or another broker got a response from this broker's process.
    pub(super) fn is_running(&self, id: u32) -> bool {
        self.brokers.contains_key(&id) || self.probes_to(id).any(|(_, probe)| probe.error.is_empty())
    }
}
