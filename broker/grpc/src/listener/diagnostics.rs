//! The `Diagnostics` and `PeerProbes` services: probe other brokers and convert this broker's report about itself.

use super::{Services, call::rejection_status, convert::saturating_u32, service_macro::grpc_service};
use crate::peers::GrpcTransport;
use cairn_access::Operation;
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerId, TopicId},
};
use cairn_metadata::{ClusterState, Topic};
use cairn_proto::v1::{
    self,
    diagnostics_server::{Diagnostics, DiagnosticsServer},
    peer_probes_server::{PeerProbes, PeerProbesServer},
};
use cairn_quorum::PeerAddress;
use cairn_service::{
    Access, GroupStats,
    diagnostics::{
        DiskState, GroupActivity, Monitor, Sample, SelfReport, Shortage, TopicPlacement, recent_crashes,
        shortages,
    },
};
use futures_util::future::join_all;
use std::{collections::BTreeMap, time::Duration};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

/// A request may open a connection to every other broker, so further requests wait.
const CONCURRENT_REPORTS_MAX: usize = 4;
/// A broker has this many neighbors on each side.
const NEIGHBORS: usize = 2;
/// The number of corrupt ranges that a report describes.
const CORRUPT_EXAMPLES_MAX: usize = 3;

/// The state of the `PeerProbes` service.
pub(super) struct DiagnosticsService {
    services: Services,
    monitor: Monitor,
    reports: Semaphore,
}

/// Creates the `Diagnostics` service.
pub(super) fn server(services: &Services) -> DiagnosticsServer<Services> {
    DiagnosticsServer::new(services.clone()).max_decoding_message_size(super::SMALL_REQUEST_BYTES_MAX)
}

/// Creates the `PeerProbes` service.
pub(super) fn probes_server(services: &Services, monitor: Monitor) -> PeerProbesServer<DiagnosticsService> {
    let reports = Semaphore::new(CONCURRENT_REPORTS_MAX);
    PeerProbesServer::new(DiagnosticsService { services: services.clone(), monitor, reports })
        .max_decoding_message_size(super::SMALL_REQUEST_BYTES_MAX)
}

grpc_service! {
    impl PeerProbes for DiagnosticsService {
        fn get_report(v1::BrokerReportRequest) -> v1::BrokerReport;
        fn get_probes(v1::ProbesRequest) -> v1::ProbesResponse;
    }
}

grpc_service! {
    impl Diagnostics for Services {
        fn read_clock(v1::ReadClockRequest) -> v1::ReadClockResponse;
    }
}

impl Services {
    async fn read_clock(
        &self,
        _request: Request<v1::ReadClockRequest>,
    ) -> Result<Response<v1::ReadClockResponse>, Status> {
        Ok(Response::new(v1::ReadClockResponse { wall_ms: self.broker.clock().machine_ms() }))
    }
}

impl DiagnosticsService {
    async fn get_probes(
        &self,
        request: Request<v1::ProbesRequest>,
    ) -> Result<Response<v1::ProbesResponse>, Status> {
        let context = self.services.call_context(&request);
        let image = self.monitor.image(&context).map_err(|rejection| rejection_status(&rejection))?;
        let mut peers = self.peers(&image, usize::MAX);
        peers.retain(|peer| request.get_ref().broker_ids.contains(&peer.broker.get()));
        let _permit = self.reports.acquire().await;
        Ok(Response::new(v1::ProbesResponse { probes: self.probe(peers).await }))
    }

    /// Builds a report that probes this broker's neighbors.
    async fn get_report(
        &self,
        request: Request<v1::BrokerReportRequest>,
    ) -> Result<Response<v1::BrokerReport>, Status> {
        let broker = &self.services.broker;
        let context = self.services.call_context(&request);
        let image = self.monitor.image(&context).map_err(|rejection| rejection_status(&rejection))?;
        // The semaphore is never closed.
        let _permit = self.reports.acquire().await;
        let peers = self.peers(&image, NEIGHBORS);
        let (probes, report) = tokio::join!(self.probe(peers), self.monitor.report(image.clone()));
        let metrics = match request.get_ref().include_metrics && report.disk.is_some() {
            true => broker.reports().scrape().await.unwrap_or_default(),
            false => String::new(),
        };
        let own_id = broker.id();
        // This visits every partition, which takes too long for an async worker in a large cluster.
        let converted = tokio::task::spawn_blocking(move || convert(own_id, &report)).await;
        let mut converted = converted.map_err(|error| Status::internal(error.to_string()))?;
        let security = broker.security();
        if !security.permissions(&context.principal).allows(Access::cluster(Operation::DescribeConfigs)) {
            converted.settings.clear();
        }
        let now = broker.clock().machine_ms() / 1000;
        let certificates = security.certificates().expiries().into_iter();
        let certificates = certificates
            .map(|(path, expiry)| v1::CertificateReport { path, expires_in_seconds: expiry - now })
            .collect();
        let open_listeners = security.open_listeners().to_vec();
        Ok(Response::new(v1::BrokerReport { probes, metrics, open_listeners, certificates, ..converted }))
    }

    fn peers(&self, image: &ClusterState, distance: usize) -> Vec<PeerAddress> {
        let ids = neighbors(image.brokers.keys().copied().collect(), self.services.broker.id(), distance);
        ids.into_iter().filter_map(|id| PeerAddress::of(image, id)).collect()
    }

    async fn probe(&self, peers: Vec<PeerAddress>) -> Vec<v1::PeerProbe> {
        let broker = &self.services.broker;
        let probes = peers.into_iter().map(|peer| async move {
            let result = GrpcTransport::probe(&peer, broker.security().certificates(), broker.clock()).await;
            let probe =
                v1::PeerProbe { broker_id: peer.broker.get(), address: peer.address, ..Default::default() };
            match result {
                Ok(round_trip) => v1::PeerProbe { round_trip_us: microseconds(round_trip), ..probe },
                Err(error) => v1::PeerProbe { error: error.message, cause: error.cause.into(), ..probe },
            }
        });
        join_all(probes).await
    }
}

/// Returns the other brokers within `distance` of `own_id` in the ring of all ids, ascending.
fn neighbors(mut ids: Vec<BrokerId>, own_id: BrokerId, distance: usize) -> Vec<BrokerId> {
    ids.retain(|id| *id != own_id);
    ids.sort_unstable_by_key(|id| (*id < own_id, *id));
    if ids.len() > distance.saturating_mul(2) {
        ids.drain(distance..ids.len() - distance);
    }
    ids.sort_unstable();
    ids
}

fn convert(own_id: BrokerId, report: &SelfReport) -> v1::BrokerReport {
    let SelfReport { now, image, .. } = report;
    let history = |samples: &[Sample]| samples.iter().map(|found| sample(found, *now)).collect();
    let mut traffic: BTreeMap<TopicId, Vec<v1::PartitionTraffic>> = BTreeMap::new();
    for (id, produced) in &report.partition_traffic {
        let entry = v1::PartitionTraffic {
            partition: id.partition.get(),
            records: produced.records,
            bytes: produced.bytes,
        };
        traffic.entry(id.topic).or_default().push(entry);
    }
    let topics = image.topics.values().map(|found| v1::TopicReport {
        traffic: traffic.remove(&found.id).unwrap_or_default(),
        ..topic(found, own_id, report)
    });
    v1::BrokerReport {
        broker_id: own_id.get(),
        cluster_id: image.cluster.map(|cluster| cluster.to_string()).unwrap_or_default(),
        metadata_index: image.index.get(),
        uptime_ms: milliseconds(report.uptime),
        settings: report
            .settings
            .iter()
            .map(|setting| (setting.name.to_owned(), setting.value.clone()))
            .collect(),
        disk: report.disk.as_ref().map(|state| disk(state, *now)),
        sync_in_flight_ms: report.sync_in_flight.map_or(0, milliseconds),
        recent_history: history(&report.recent_history),
        long_history: history(&report.long_history),
        topics: topics.collect(),
        traffic_window_ms: milliseconds(report.traffic_window),
        shortages: shortages(image).into_iter().map(shortage).collect(),
        groups: report.groups.iter().map(|(stats, activity)| group(stats, activity, report)).collect(),
        crashes: recent_crashes(report.machine_ms).into_iter().map(crash).collect(),
        ..v1::BrokerReport::default()
    }
}

fn crash(entry: (BrokerId, Duration)) -> v1::BrokerCrash {
    let (broker, age) = entry;
    v1::BrokerCrash { broker_id: broker.get(), age_ms: milliseconds(age) }
}

fn disk(state: &DiskState, now: Monotonic) -> v1::DiskReport {
    let store = &state.status.store;
    let examples =
        store.damaged.iter().take(CORRUPT_EXAMPLES_MAX).map(|(_, range)| {
            format!("{} at byte {}: {}", range.file.display(), range.position, range.detail)
        });
    v1::DiskReport {
        path: state.path.display().to_string(),
        free_bytes: state.free_bytes,
        log_bytes: store.log_bytes,
        is_full: state.is_full,
        failure: state
            .status
            .directories
            .iter()
            .find_map(|directory| directory.failure.clone())
            .unwrap_or_default(),
        corrupt_ranges: saturating_u32(store.damaged.len()).into(),
        corrupt_examples: examples.collect(),
        corruptions_found: state.corruptions_found,
        last_corruption_age_ms: milliseconds(now.since(state.last_corruption)),
        problems: state.status.problems.clone(),
    }
}

fn sample(sample: &Sample, now: Monotonic) -> v1::HistorySample {
    v1::HistorySample {
        age_ms: milliseconds(now.since(sample.end)),
        interval_ms: milliseconds(sample.interval),
        free_bytes: sample.gauges.free_bytes,
        records: sample.counters.records,
        syncs: sample.counters.syncs,
        sync_us: microseconds(sample.counters.sync_time),
        produces: sample.counters.produces,
        produce_us: microseconds(sample.counters.produce_time),
    }
}

fn topic(topic: &Topic, own_id: BrokerId, report: &SelfReport) -> v1::TopicReport {
    let placement = TopicPlacement::of(topic, &report.image, own_id);
    // The stored settings were validated when they were set.
    let config = topic.config().ok();
    let deleting = config.as_ref().filter(|config| config.cleanup.delete);
    let traffic = report.topic_traffic.get(&topic.id);
    v1::TopicReport {
        name: topic.name.clone(),
        partitions: saturating_u32(topic.partitions.len()),
        single_replica_partitions: placement.single_replica,
        single_rack_partitions: placement.single_rack,
        retention_ms: deleting.and_then(|config| u64::try_from(config.retention_ms?).ok()),
        retention_bytes: deleting.and_then(|config| config.retention_bytes),
        compacted: config.as_ref().is_some_and(|config| config.cleanup.compact),
        local_replicas: placement.local,
        produced_bytes: traffic.map_or(0, |traffic| traffic.produced_bytes),
        produced_records: traffic.map_or(0, |traffic| traffic.produced_records),
        traffic: Vec::new(),
    }
}

fn shortage(entry: (Shortage, (u64, Vec<String>))) -> v1::ReplicaShortage {
    let (shortage, (partitions, examples)) = entry;
    v1::ReplicaShortage {
        leader: shortage.leader.map(BrokerId::get),
        missing: shortage.missing.into_iter().map(BrokerId::get).collect(),
        under_min_isr: shortage.under_min_isr,
        partitions,
        examples,
    }
}

fn group(stats: &GroupStats, activity: &GroupActivity, report: &SelfReport) -> v1::GroupReport {
    let lagging =
        stats.partitions.iter().filter(|lag| lag.records() > 0 || lag.is_beyond_end()).filter_map(|lag| {
            let committed = lag.committed.get();
            let progress = activity.offsets.get(&lag.partition);
            Some(v1::GroupPartitionReport {
                topic: report.image.topic(lag.partition.topic)?.name.clone(),
                partition: lag.partition.partition.get(),
                committed,
                log_start: lag.log_start.get(),
                high_watermark: lag.high_watermark.get(),
                oldest_unread_age_ms: lag.age(report.wall_ms).map(milliseconds),
                oldest_unread_stored_ms: lag.stored_for(report.wall_ms).map(milliseconds),
                stalled_ms: progress
                    .map_or(0, |progress| milliseconds(progress.stalled_for(committed, report.now))),
                consumed: progress.and_then(|progress| progress.consumed(committed)),
            })
        });
    v1::GroupReport {
        name: stats.group.clone(),
        members: saturating_u32(stats.members),
        rebalance_ages_ms: activity.rebalances.iter().map(|at| milliseconds(report.now.since(*at))).collect(),
        lagging: lagging.collect(),
    }
}

pub(super) fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

pub(super) fn microseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbors_wrap_around_and_cover_a_small_cluster() {
        let of = |brokers, distance| neighbors((1..=brokers).map(BrokerId).collect(), BrokerId(2), distance);
        assert_eq!(of(30, NEIGHBORS), [1, 3, 4, 30].map(BrokerId));
        assert_eq!(of(3, NEIGHBORS), [1, 3].map(BrokerId));
        assert_eq!(of(30, usize::MAX).len(), 29);
    }
}
