//! The `ObservedHealth` service: which reads and writes fail, and which clients have problems.

use super::{Services, call::rejection_status, diagnostics::milliseconds, service_macro::grpc_service};
use crate::peers::GrpcTransport;
use cairn_access::EntityName;
use cairn_base::ids::{BrokerId, TopicPartition};
use cairn_metadata::ClusterState;
use cairn_proto::v1::{
    self,
    observed_health_server::{ObservedHealth, ObservedHealthServer},
};
use cairn_service::{
    Availability, TopicAvailability,
    diagnostics::Monitor,
    security::{ClientProblem, Occurrences},
};
use futures_util::future::join_all;
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

/// Any client may request the availability, which visits every partition on a blocking thread. Further requests wait.
const CONCURRENT_REQUESTS_MAX: usize = 4;
/// Each probe of a voter opens a connection.
const CONCURRENT_PROBES_MAX: usize = 16;

/// The state of the service.
pub(super) struct HealthService {
    services: Services,
    monitor: Monitor,
    requests: Semaphore,
    probes: Semaphore,
}

/// Creates the service.
pub(super) fn server(services: &Services, monitor: Monitor) -> ObservedHealthServer<HealthService> {
    let requests = Semaphore::new(CONCURRENT_REQUESTS_MAX);
    let probes = Semaphore::new(CONCURRENT_PROBES_MAX);
    ObservedHealthServer::new(HealthService { services: services.clone(), monitor, requests, probes })
        .max_decoding_message_size(super::SMALL_REQUEST_BYTES_MAX)
}

grpc_service! {
    impl ObservedHealth for HealthService {
        fn get_availability(v1::AvailabilityRequest) -> v1::Availability;
        fn get_health(v1::HealthReportRequest) -> v1::HealthReport;
    }
}

impl HealthService {
    async fn get_availability(
        &self,
        request: Request<v1::AvailabilityRequest>,
    ) -> Result<Response<v1::Availability>, Status> {
        let context = self.services.call_context(&request);
        // The semaphore is never closed.
        let _permit = self.requests.acquire().await;
        let found = self.services.broker.reports().availability(&context).await;
        Ok(Response::new(availability(found.map_err(|rejection| rejection_status(&rejection))?)))
    }

    async fn get_health(
        &self,
        request: Request<v1::HealthReportRequest>,
    ) -> Result<Response<v1::HealthReport>, Status> {
        let context = self.services.call_context(&request);
        let image = self.monitor.image(&context).map_err(|rejection| rejection_status(&rejection))?;
        let (report, foreign_voters) =
            tokio::join!(self.monitor.health(&context), self.foreign_voters(&image));
        let report = report.map_err(|rejection| rejection_status(&rejection))?;
        let now = self.services.broker.clock().now();
        let image = report.image;
        let partition_name =
            |id: &TopicPartition| Some(format!("{}/{}", image.topic(id.topic)?.name, id.partition));
        let groups = report.groups.into_iter().map(|(name, presence)| v1::GroupPresence {
            name,
            last_member_age_ms: presence.empty_for(now).map(milliseconds),
            queued_partitions: presence.queued.iter().filter_map(partition_name).collect(),
        });
        Ok(Response::new(v1::HealthReport {
            availability: Some(availability(report.availability)),
            missing_directories: report
                .missing_directories
                .iter()
                .map(|path| path.display().to_string())
                .collect(),
            clients: report.clients.into_iter().map(client_problem).collect(),
            groups: groups.collect(),
            queues: report.queues,
            foreign_voters,
            store: Some(report.store),
            local_retention: report.local_retention,
            schema_registry: report.schema_registry,
        }))
    }

    /// Returns the ids in `--quorum` at whose address a broker of another cluster responds.
    async fn foreign_voters(&self, image: &ClusterState) -> Vec<u32> {
        let broker = &self.services.broker;
        let probes = self.monitor.unregistered_voters(image).into_iter().map(|peer| async move {
            let _permit = self.probes.acquire().await;
            let probed = GrpcTransport::probe(&peer, broker.security().certificates(), broker.clock()).await;
            probed
                .is_err_and(|error| error.cause == v1::FailureCause::OtherCluster)
                .then_some(peer.broker.get())
        });
        join_all(probes).await.into_iter().flatten().collect()
    }
}

fn availability(found: Availability) -> v1::Availability {
    let outage = |TopicAvailability { name, unwritable, unreadable, .. }| v1::TopicOutage {
        topic: name,
        unwritable,
        unreadable,
    };
    v1::Availability {
        is_stale: found.is_stale,
        unreachable_brokers: found.unreachable.into_iter().map(BrokerId::get).collect(),
        partitions: found.topics.iter().map(|topic| topic.partitions as u64).sum(),
        outages: found.topics.into_iter().filter(|topic| !topic.unwritable.is_empty()).map(outage).collect(),
    }
}

fn client_problem(entry: (String, ClientProblem, Occurrences)) -> v1::ClientProblem {
    let (client, problem, occurrences) = entry;
    let seconds = occurrences.seconds();
    let seconds_since_last = occurrences.seconds_since_last();
    let mut converted = v1::ClientProblem { client, seconds, seconds_since_last, ..Default::default() };
    match problem {
        ClientProblem::Throttled { entity, key, value_bits } => {
            let name = |part: Option<EntityName>| part?.name().map(str::to_owned);
            converted.throttled = Some(v1::ExceededQuota {
                user: name(entity.user),
                client_id: name(entity.client_id),
                key: key.to_string(),
                value: f64::from_bits(value_bits),
            });
        }
        ClientProblem::Denied { operation, resource_type, name, is_explicit } => {
            converted.denied = Some(v1::DeniedOperation {
                operation: operation.to_string(),
                resource_type: resource_type.to_string(),
                resource_name: name,
                is_explicit,
            });
        }
        ClientProblem::Rejected(reason) => converted.rejected = Some(reason),
        ClientProblem::RejectedBecause(cause, reason) => {
            converted.rejected = Some(reason);
            converted.set_cause(cause);
        }
    }
    converted
}
