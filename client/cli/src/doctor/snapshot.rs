//! Everything that the doctor knows about a cluster at one moment. The rules read only this.

use cairn_proto::v1::{BrokerReport, BrokerStatus, PeerProbe, StatusResponse};
use serde::Serialize;
use std::collections::BTreeMap;

/// The responses of all brokers.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Snapshot {
    /// When the collection began, in Unix milliseconds.
    pub(crate) time_ms: i64,
    /// The most recent view of the cluster among the responses. `None` if no broker sent one.
    pub(crate) view: Option<StatusResponse>,
    /// The brokers that responded, by id.
    pub(crate) brokers: BTreeMap<u32, Observation>,
    /// The id of the broker that responded at each gRPC address.
    pub(crate) responders: BTreeMap<String, u32>,
    /// The error of each gRPC or Kafka address that failed.
    pub(crate) errors: BTreeMap<String, String>,
    /// The open transactions that the coordinators reported.
    pub(crate) transactions: Vec<CoordinatedTransaction>,
    /// The open transactions that the partition leaders reported, one entry per partition.
    pub(crate) partition_transactions: Vec<PartitionTransaction>,
}

/// An open transaction, as its coordinator sees it.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct CoordinatedTransaction {
    pub(crate) transactional_id: String,
    pub(crate) producer_id: i64,
    pub(crate) open_ms: u64,
    pub(crate) timeout_ms: u64,
}

/// A transaction that has records but no marker in one partition.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct PartitionTransaction {
    pub(crate) topic: String,
    pub(crate) partition: u32,
    pub(crate) producer_id: i64,
    pub(crate) first_offset: i64,
    pub(crate) high_watermark: i64,
    pub(crate) open_ms: u64,
}

/// What one broker reported about itself.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Observation {
    /// Its own entry in its status response, which brokers of every version send.
    pub(crate) status: Option<BrokerStatus>,
    /// Whether it is still starting and waits for the metadata quorum.
    pub(crate) is_waiting: bool,
    /// `None` from a broker that is waiting or predates the `Diagnostics` service.
    pub(crate) report: Option<BrokerReport>,
    pub(crate) clock: Option<ClockOffset>,
}

/// How far a broker's clock is ahead of the clock of the machine that runs the doctor.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct ClockOffset {
    pub(crate) offset_ms: i64,
    /// The true offset is within this distance of `offset_ms`.
    pub(crate) error_ms: i64,
}

impl Snapshot {
    /// The registered brokers, running or not.
    pub(super) fn registered(&self) -> &[BrokerStatus] {
        self.view.as_ref().map_or(&[], |view| &view.brokers)
    }

    pub(super) fn reports(&self) -> impl Iterator<Item = &BrokerReport> + Clone {
        self.brokers.values().filter_map(|broker| broker.report.as_ref())
    }

    /// The report with the newest metadata, for the facts that every broker knows.
    pub(super) fn newest_report(&self) -> Option<&BrokerReport> {
        self.reports().max_by_key(|report| report.metadata_index)
    }

    /// Whether every unfenced broker sent a report, so that sums over the reports cover the whole cluster.
    pub(super) fn has_all_reports(&self) -> bool {
        let has_report = |id| self.brokers.get(&id).is_some_and(|broker| broker.report.is_some());
        self.registered().iter().all(|broker| broker.fenced || has_report(broker.broker_id))
    }

    /// Every probe, with the id of the broker that sent it.
    pub(super) fn probes(&self) -> impl Iterator<Item = (u32, &PeerProbe)> {
        self.reports().flat_map(|report| report.probes.iter().map(|probe| (report.broker_id, probe)))
    }

    /// The probes of other brokers to `target`.
    pub(super) fn probes_to(&self, target: u32) -> impl Iterator<Item = (u32, &PeerProbe)> {
        self.probes().filter(move |(_, probe)| probe.broker_id == target)
    }

    /// Replaces each probe with the same probe of an earlier snapshot, if that one succeeded and this one failed or was slower.
    pub(super) fn keep_better_probes(&mut self, earlier: &Self) {
        for report in self.brokers.values_mut().filter_map(|broker| broker.report.as_mut()) {
            for probe in &mut report.probes {
                let same = earlier.probes_to(probe.broker_id).find(|(from, _)| *from == report.broker_id);
                if let Some((_, before)) = same.filter(|(_, before)| before.error.is_empty())
                    && (!probe.error.is_empty() || before.round_trip_us < probe.round_trip_us)
                {
                    probe.clone_from(before);
                }
            }
        }
    }

    /// Whether the doctor or another broker got a response from this broker's process.
    pub(super) fn is_running(&self, id: u32) -> bool {
        self.brokers.contains_key(&id) || self.probes_to(id).any(|(_, probe)| probe.error.is_empty())
    }
}
