//! Builds a [`Snapshot`] by querying all brokers concurrently, each with a timeout. It does not use a
//! `Client`, whose retries and failover would hide the failures that the doctor is looking for.

use super::{
    acls, backups,
    errors::root_cause,
    links, listeners, pools,
    probes::{self, RESPONSE_BYTES_MAX},
};
use crate::support::{global_args::GlobalArgs, values::now_ms};
use cairn_checker::stopwatch::Stopwatch;
use cairn_client::{Channel, Security};
use cairn_doctor::{
    AddressError, ClockOffset, CoordinatedTransaction, Coverage, FindingId, Observation,
    PartitionTransaction, Snapshot, diagnose,
};
use cairn_proto::{
    CHECK_QUORUM_HEADER,
    v1::{
        BackupCondition, BackupHealthRequest, BrokerReport, BrokerReportRequest, DiskActivity,
        DiskActivityRequest, ErrorCode, FailureCause, HealthReport, HealthReportRequest,
        ListOpenTransactionsRequest, ListTransactionsRequest, ReadClockRequest, StatusRequest,
        StatusResponse, backup_health_client::BackupHealthClient, cluster_client::ClusterClient,
        diagnostics_client::DiagnosticsClient, disks_client::DisksClient,
        observed_health_client::ObservedHealthClient, transactions_client::TransactionsClient,
    },
};
use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};
use tonic::{Code, Request, Status, metadata::MetadataValue};

/// The default time limit of each request. A broker spends up to two seconds waiting for a silent peer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// The clock is read this often, and the reading with the shortest round trip is kept.
const CLOCK_READINGS: usize = 3;
/// If no broker responds, each address gets this many more connections, which start `RETRY_INTERVAL` apart.
const RETRIES: u32 = 6;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The result of one request.
enum Response {
    Status(String, Result<Box<StatusResponse>, AddressError>),
    Report(String, Channel, Option<(Box<BrokerReport>, Option<ClockOffset>)>),
    Health(String, Box<Health>),
    /// A success has the listener's protocol, if that is not Kafka's.
    KafkaConnect(String, Result<Option<&'static str>, AddressError>),
    Transactions(String, Transactions),
}

/// The open transactions that one broker coordinates, and those in the partitions that it leads.
type Transactions = (Vec<CoordinatedTransaction>, Vec<PartitionTransaction>);

/// The responses that do not name their broker. Each is `None` if its request failed.
struct Health {
    report: Option<HealthReport>,
    backup: Option<BackupCondition>,
    disk_activity: Option<DiskActivity>,
}

struct Collector {
    snapshot: Snapshot,
    cluster_id: Option<String>,
    contacted: BTreeSet<String>,
    /// The connection on which each broker reported.
    channels: BTreeMap<u32, Channel>,
    /// By gRPC address.
    transactions: BTreeMap<String, Transactions>,
    health: BTreeMap<String, Health>,
    pending: FuturesUnordered<BoxFuture<'static, Response>>,
    timeout: Duration,
    include_metrics: bool,
    security: Security,
    uses_tls: bool,
}

/// Queries the brokers that `global` names and every broker that they know. Failures are part of the snapshot.
pub(crate) async fn collect(global: &GlobalArgs, coverage: Coverage) -> Snapshot {
    collect_with(global, coverage, false).await
}

/// Like [`collect`]. With `include_metrics`, each report also has the broker's metrics.
pub(super) async fn collect_with(global: &GlobalArgs, coverage: Coverage, include_metrics: bool) -> Snapshot {
    let mut snapshot = collect_once(global, coverage, include_metrics).await;
    if has_missed_broker(&snapshot) {
        snapshot = collect_once(global, coverage, include_metrics).await;
    }
    Box::pin(acls::collect(&mut snapshot, &global.security, request_timeout(global))).await;
    Box::pin(backups::collect(&mut snapshot, &global.security, request_timeout(global))).await;
    Box::pin(pools::collect(&mut snapshot, &global.security, request_timeout(global))).await;
    Box::pin(links::collect(&mut snapshot, &global.security, request_timeout(global))).await;
    snapshot
}

/// Whether the doctor could not reach a broker that the controller or its peers count as running. It may have stalled or stopped during
/// the collection, and only a new collection distinguishes that from a lasting fault.
fn has_missed_broker(snapshot: &Snapshot) -> bool {
    if snapshot.errors.is_empty() {
        return false;
    }
    let has_controller = snapshot.view.as_ref().is_some_and(|view| view.controller >= 0);
    let is_unfenced =
        |id: &u32| snapshot.registered().iter().any(|broker| broker.broker_id == *id && !broker.fenced);
    diagnose(snapshot).first().is_some_and(|first| match first.id {
        FindingId::AddressUnreachable => true,
        FindingId::BrokerDown | FindingId::LinkDown => {
            has_controller
                && first.brokers.iter().any(|id| is_unfenced(id) && !snapshot.brokers.contains_key(id))
        }
        _ => false,
    })
}

pub(super) fn request_timeout(global: &GlobalArgs) -> Duration {
    global.request_timeout.map_or(REQUEST_TIMEOUT, |limit| limit.0)
}

async fn collect_once(global: &GlobalArgs, coverage: Coverage, include_metrics: bool) -> Snapshot {
    let mut collector = Collector {
        snapshot: Snapshot {
            time_ms: now_ms(),
            long_transaction_ms: global.long_transaction_ms,
            ..Snapshot::default()
        },
        cluster_id: None,
        contacted: BTreeSet::new(),
        channels: BTreeMap::new(),
        transactions: BTreeMap::new(),
        health: BTreeMap::new(),
        pending: FuturesUnordered::new(),
        timeout: request_timeout(global),
        include_metrics,
        security: global.security.clone(),
        uses_tls: global.credentials.uses_tls(),
    };
    global.broker.iter().for_each(|address| collector.query(address));
    collector.finish().await;
    if collector.snapshot.view.is_none()
        && !collector.snapshot.errors.values().any(|error| error.is_rejected_login)
    {
        collector.retry(&global.broker).await;
    }
    // One broker may have responded at several addresses, and an address may belong to another cluster.
    let Collector { mut snapshot, channels, transactions, health, .. } = collector;
    for (address, Health { report, backup, disk_activity }) in health {
        if let Some(broker) = snapshot.responders.get(&address).and_then(|id| snapshot.brokers.get_mut(id)) {
            // A failure at one address must not discard the response from another.
            broker.health = report.or(broker.health.take());
            broker.backup = backup.or(broker.backup.take());
            broker.disk_activity = disk_activity.or(broker.disk_activity.take());
        }
    }
    let by_broker: BTreeMap<u32, Transactions> = transactions
        .into_iter()
        .filter_map(|(address, found)| Some((*snapshot.responders.get(&address)?, found)))
        .collect();
    for (coordinated, in_partitions) in by_broker.into_values() {
        snapshot.transactions.extend(coordinated);
        snapshot.partition_transactions.extend(in_partitions);
    }
    Box::pin(probes::complete(&mut snapshot, &channels, coverage, request_timeout(global))).await;
    snapshot
}

impl Collector {
    async fn finish(&mut self) {
        while let Some(response) = self.pending.next().await {
            self.record(response);
        }
    }

    /// Collects through the first new connection that works. A load balancer may have passed the earlier one to a dead broker. The
    /// attempts overlap, so that a real outage costs only one more timeout.
    async fn retry(&mut self, addresses: &[String]) {
        let mut attempts = FuturesUnordered::new();
        let limit = self.timeout;
        for address in addresses {
            for number in 0..RETRIES {
                let Ok(channel) = self.security.channel(address, "cairn-cli") else { break };
                attempts.push(async move {
                    sleep(RETRY_INTERVAL * number).await;
                    limited(limit, status(channel.clone())).await.map(|_| (address, channel))
                });
            }
        }
        while let Some(attempt) = attempts.next().await {
            let Ok((address, channel)) = attempt else { continue };
            attempts.clear();
            // The other brokers get another chance too.
            self.snapshot.errors.clear();
            self.contacted = [address.clone()].into();
            self.query_through(address, channel);
        }
        self.finish().await;
    }

    /// Starts the requests to a gRPC address, unless it has been contacted.
    fn query(&mut self, address: &str) {
        if address.is_empty() || !self.contacted.insert(address.to_owned()) {
            return;
        }
        match self.security.channel(address, "cairn-cli") {
            Ok(channel) => self.query_through(address, channel),
            Err(error) => self.fail(address.to_owned(), root_cause(&error)),
        }
    }

    fn query_through(&mut self, address: &str, channel: Channel) {
        let for_health = address.to_owned();
        let health = health(channel.clone(), self.timeout);
        self.pending.push(health.map(|found| Response::Health(for_health, Box::new(found))).boxed());
        let for_status = address.to_owned();
        let for_report = address.to_owned();
        let status = explained_status(address.to_owned(), channel.clone(), self.timeout);
        self.pending.push(status.map(|result| Response::Status(for_status, result)).boxed());
        let for_transactions = address.to_owned();
        let transactions = transactions(channel.clone(), self.timeout);
        self.pending.push(transactions.map(|found| Response::Transactions(for_transactions, found)).boxed());
        let report = report(channel.clone(), self.timeout, self.include_metrics);
        self.pending.push(report.map(|result| Response::Report(for_report, channel, result)).boxed());
    }

    /// Starts a TCP connection to a Kafka address, unless it has been contacted.
    fn connect_kafka(&mut self, address: &str) {
        if address.is_empty() || !self.contacted.insert(format!("kafka {address}")) {
            return;
        }
        let target = address.to_owned();
        let address = address.to_owned();
        let limit = self.timeout;
        let uses_tls = self.uses_tls;
        let examine = async move {
            let connect = async {
                TcpStream::connect(target).await.map_err(|error| AddressError::from(error.to_string()))
            };
            let stream = limited(limit, connect).await?;
            // A listener with TLS would log plain text as a failed handshake.
            Ok(if uses_tls { None } else { listeners::other_protocol(stream).await })
        };
        self.pending.push(examine.map(|result| Response::KafkaConnect(address, result)).boxed());
    }

    fn record(&mut self, response: Response) {
        match response {
            Response::Status(address, Ok(status)) => self.record_status(address, *status),
            Response::Report(address, channel, Some((report, clock))) => {
                let id = report.broker_id;
                if let Some(broker) = self.responder(address, &report.cluster_id, id) {
                    broker.report = Some(*report);
                    broker.clock = clock;
                    self.channels.insert(id, channel);
                }
            }
            Response::Status(address, Err(error)) | Response::KafkaConnect(address, Err(error)) => {
                self.fail(address, error)
            }
            Response::Transactions(address, found) => drop(self.transactions.insert(address, found)),
            Response::Health(address, found) => drop(self.health.insert(address, *found)),
            Response::KafkaConnect(address, Ok(Some(protocol))) => {
                self.snapshot.wrong_listeners.insert(address, protocol.into());
            }
            Response::Report(_, _, None) | Response::KafkaConnect(_, Ok(None)) => {}
        }
    }

    fn record_status(&mut self, address: String, status: StatusResponse) {
        // Only the responding broker's entry has a version. A broker that has no metadata yet sends no entries.
        if let Some(own) = status.brokers.iter().find(|broker| !broker.version.is_empty()) {
            let Some(broker) = self.responder(address, &status.cluster_id, own.broker_id) else { return };
            broker.status = Some(own.clone());
            broker.is_waiting = status.is_waiting;
            broker.pending_restore.clone_from(&status.pending_restore);
            if !status.is_waiting {
                self.connect_kafka(&own.kafka_address);
            }
        }
        status.brokers.iter().for_each(|broker| self.query(&broker.grpc_address));
        self.snapshot.offer_view(status);
    }

    /// Records which broker responded at an address. Returns `None` if it belongs to another cluster than the first one.
    fn responder(&mut self, address: String, cluster_id: &str, id: u32) -> Option<&mut Observation> {
        if self.cluster_id.get_or_insert_with(|| cluster_id.to_owned()) != cluster_id {
            self.fail(
                address,
                format!("the broker at this address belongs to another cluster, {cluster_id}"),
            );
            return None;
        }
        self.snapshot.responders.insert(address, id);
        Some(self.snapshot.brokers.entry(id).or_default())
    }

    fn fail(&mut self, address: String, error: impl Into<AddressError>) {
        self.snapshot.errors.insert(address, error.into());
    }
}

async fn status(channel: Channel) -> Result<Box<StatusResponse>, AddressError> {
    let mut request = Request::new(StatusRequest {});
    request.metadata_mut().insert(CHECK_QUORUM_HEADER, MetadataValue::from_static("1"));
    let mut client = ClusterClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
    let status = client.status(request).await.map_err(|status| failed_call(&status))?.into_inner();
    if let Some(denial) = status.denial() {
        return Err(AddressError { is_rejected_login: true, ..denial.to_owned().into() });
    }
    if status.error == i32::from(ErrorCode::None) { Ok(Box::new(status)) } else { Err(status.message.into()) }
}

fn failed_call(status: &Status) -> AddressError {
    let cause = FailureCause::of(status);
    AddressError {
        // The description of the gRPC code would contradict a cause: a forming cluster has exhausted no resource.
        message: if cause == FailureCause::Unspecified {
            root_cause(status)
        } else {
            status.message().into()
        },
        cause,
        is_rejected_login: matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied),
    }
}

async fn explained_status(
    address: String,
    channel: Channel,
    limit: Duration,
) -> Result<Box<StatusResponse>, AddressError> {
    let (error, has_timed_out) = match timeout(limit, status(channel)).await {
        Ok(Err(error)) if !error.is_rejected_login => (error, false),
        Ok(result) => return result,
        Err(_elapsed) => (no_response(limit), true),
    };
    Err(listeners::explain_failure(&address, has_timed_out).await.unwrap_or(error))
}

async fn health(channel: Channel, limit: Duration) -> Health {
    let mut backups = BackupHealthClient::new(channel.clone());
    let mut disks = DisksClient::new(channel.clone());
    let mut health = ObservedHealthClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
    let (report, backup, disk_activity) = tokio::join!(
        timeout(limit, health.get_health(HealthReportRequest {})),
        timeout(limit, backups.get_backup_condition(BackupHealthRequest {})),
        timeout(limit, disks.get_disk_activity(DiskActivityRequest {})),
    );
    Health {
        report: report.ok().and_then(Result::ok).map(tonic::Response::into_inner),
        backup: backup.ok().and_then(Result::ok).map(tonic::Response::into_inner),
        disk_activity: disk_activity.ok().and_then(Result::ok).map(tonic::Response::into_inner),
    }
}

/// Returns `None` on any error. The status request to the same address records why a broker cannot be reached.
async fn report(
    channel: Channel,
    limit: Duration,
    include_metrics: bool,
) -> Option<(Box<BrokerReport>, Option<ClockOffset>)> {
    let report =
        timeout(limit, probes::report(&channel, BrokerReportRequest { include_metrics })).await.ok()??;
    let clock = timeout(limit, clock_offset(DiagnosticsClient::new(channel))).await.ok().flatten();
    Some((Box::new(report), clock))
}

/// A request that fails gives an empty list.
async fn transactions(channel: Channel, limit: Duration) -> Transactions {
    let mut client = TransactionsClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
    let mut second = client.clone();
    let (listed, open) = tokio::join!(
        timeout(limit, client.list(ListTransactionsRequest {})),
        timeout(limit, second.list_open(ListOpenTransactionsRequest {})),
    );
    let listed = listed.into_iter().flatten().flat_map(|response| response.into_inner().transactions);
    let open = open.into_iter().flatten().flat_map(|response| response.into_inner().transactions);
    (listed.filter_map(CoordinatedTransaction::if_open).collect(), open.map(Into::into).collect())
}

async fn clock_offset(mut client: DiagnosticsClient<Channel>) -> Option<ClockOffset> {
    let mut readings = Vec::new();
    for _ in 0..CLOCK_READINGS {
        let stopwatch = Stopwatch::start();
        let sent_ms = now_ms();
        let wall_ms = client.read_clock(ReadClockRequest {}).await.ok()?.into_inner().wall_ms;
        let error_ms = i64::try_from(stopwatch.elapsed().as_millis()).ok()? / 2 + 1;
        readings.push(ClockOffset { offset_ms: wall_ms.saturating_sub(sent_ms + error_ms), error_ms });
    }
    readings.into_iter().min_by_key(|reading| reading.error_ms)
}

async fn limited<T>(
    limit: Duration,
    request: impl Future<Output = Result<T, AddressError>>,
) -> Result<T, AddressError> {
    timeout(limit, request).await.unwrap_or_else(|_elapsed| Err(no_response(limit)))
}

/// Has no cause, because the host may be down. [`listeners::explain_failure`] finds out.
fn no_response(limit: Duration) -> AddressError {
    format!("no response within {limit:?}").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_with_a_cause_shows_only_the_brokers_message() {
        let error =
            failed_call(&FailureCause::ClusterForming.attach_to(Status::resource_exhausted("not ready")));
        assert_eq!((error.cause, error.message.as_str()), (FailureCause::ClusterForming, "not ready"));
    }
}
