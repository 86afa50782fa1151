//! The gRPC listener for clients: converts between protobuf messages and calls of [`Broker`]. It also serves reflection
//! and health checks for standard gRPC tools.

mod activity;
mod admin;
mod backups;
mod batches;
mod call;
mod clients;
mod cluster;
mod configuration;
mod connection;
mod convert;
mod data_path;
mod delegated;
mod diagnostics;
mod disks;
mod erasures;
mod error_code;
mod fetch;
mod group_settings;
mod groups;
mod guard;
mod identity;
mod imports;
pub mod internal;
mod leader_hint;
mod lineage;
mod links;
mod log;
mod metering;
mod observed_health;
mod private_texts;
mod produce;
mod push_body;
mod queues;
mod records;
mod schemas;
mod security;
mod server;
mod service_macro;
mod settings;
mod silence;
mod streams;
mod tiering;
mod topic_defaults;
mod transactions;
mod waiting;
mod writers;

pub use delegated::DelegatedServices;
pub use guard::{context, login_status};
pub use waiting::serve_waiting;

use cairn_proto::v1::{
    admin_server::AdminServer, balancer_server::BalancerServer, cluster_server::ClusterServer,
    configuration_server::ConfigurationServer, groups_server::GroupsServer, log_server::LogServer,
    security_server::SecurityServer, settings_server::SettingsServer, telemetry_server::TelemetryServer,
    topic_defaults_server::TopicDefaultsServer, transactions_server::TransactionsServer,
};
use cairn_service::{
    Broker, accept::ConnectionLimits, connection_memory::ConnectionMemory, diagnostics::Monitor,
    socket::BoundListener,
};
use futures_util::future::BoxFuture;
use records::RecordsService;
use server::Server;
use std::{sync::Arc, time::Duration};
use streams::LogService;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{server::NamedService, service::Routes};
use tonic_health::{ServingStatus, server::HealthReporter};

/// A generous bound on the bytes of a message other than its batch.
const ENVELOPE_BYTES_MAX: usize = 64 << 10;
/// The largest message of the services that carry no batches.
const SMALL_REQUEST_BYTES_MAX: usize = 1 << 20;
/// The HTTP/2 frame size, which is the setting that affects throughput most.
const FRAME_BYTES_MAX: u32 = 1 << 20;
/// The largest message of the health service, which needs no login, and of reflection. Each holds one name.
const NAME_REQUEST_BYTES_MAX: usize = 1 << 10;
/// The size limit of the headers of another broker's request.
const HEADER_BYTES_MAX: u32 = 16 << 10;
/// The HTTP/2 flow-control window for streams from other brokers.
const STREAM_WINDOW_BYTES: u32 = 8 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;

/// Limits and timeouts of this listener. Each has a configuration key, which defines its default and range.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each field is documented in the configuration key table")]
pub struct GrpcOptions {
    pub connections: ConnectionLimits,
    pub memory: Arc<ConnectionMemory>,
    pub streams_per_connection_max: u32,
    pub request_bytes_max: usize,
    pub stream_window_bytes: u32,
    pub connection_window_bytes: u32,
    pub keepalive_interval: Duration,
    pub keepalive_timeout: Duration,
}

/// State shared by the gRPC services.
#[derive(Clone, Debug)]
pub(super) struct Services {
    pub(super) broker: Broker,
    /// Owns the streams' tasks: the listener ends after the last of them.
    pub(super) streams: TaskTracker,
    /// The URL of this broker's console, for its status.
    pub(super) console_url: Option<Arc<str>>,
}

/// The services for clients, without authentication. The gRPC listener and the HTTP API share them, and so their limits.
#[derive(Clone, Debug)]
pub struct ClientServices {
    services: Services,
    routes: Routes,
    monitor: Monitor,
}

impl ClientServices {
    /// Builds the routes of all services.
    pub fn new(
        broker: Broker,
        options: &GrpcOptions,
        monitor: Monitor,
        console_url: Option<Arc<str>>,
    ) -> Self {
        let services = Services { broker, streams: TaskTracker::new(), console_url };
        let batches_max = options.request_bytes_max.saturating_add(ENVELOPE_BYTES_MAX);
        let records = RecordsService::new(services.clone(), batches_max);
        let queues = queues::QueuesService::new(services.clone());
        let routes = Routes::new(LogService::new(services.clone(), batches_max))
            .add_service(records.appends())
            .add_service(records)
            .add_service(
                AdminServer::new(services.clone()).max_decoding_message_size(SMALL_REQUEST_BYTES_MAX),
            )
            .add_service(
                BalancerServer::new(services.clone()).max_decoding_message_size(SMALL_REQUEST_BYTES_MAX),
            )
            .add_service(
                ClusterServer::new(services.clone()).max_decoding_message_size(SMALL_REQUEST_BYTES_MAX),
            )
            .add_service(
                GroupsServer::new(services.clone()).max_decoding_message_size(SMALL_REQUEST_BYTES_MAX),
            )
            .add_service(
                TopicDefaultsServer::new(services.clone()).max_decoding_message_size(SMALL_REQUEST_BYTES_MAX),
            )
            .add_service(
                SecurityServer::new(services.clone()).max_decoding_message_size(SMALL_REQUEST_BYTES_MAX),
            )
            .add_service(
                TelemetryServer::new(services.clone()).max_decoding_message_size(SMALL_REQUEST_BYTES_MAX),
            )
            .add_service(
                TransactionsServer::new(services.clone()).max_decoding_message_size(SMALL_REQUEST_BYTES_MAX),
            )
            .add_service(
                ConfigurationServer::new(services.clone()).max_decoding_message_size(SMALL_REQUEST_BYTES_MAX),
            )
            .add_service(
                SettingsServer::new(services.clone()).max_decoding_message_size(SMALL_REQUEST_BYTES_MAX),
            )
            .add_service(queues.starts())
            .add_service(queues)
            .add_service(schemas::server(&services))
            .add_service(schemas::second_server(&services))
            .add_service(group_settings::server(&services))
            .add_service(tiering::server(&services))
            .add_service(backups::server(&services))
            .add_service(batches::server(&services))
            .add_service(lineage::server(&services))
            .add_service(links::server(&services))
            .add_service(imports::ImportsService { services: services.clone(), bytes_max: batches_max })
            .add_service(private_texts::server(&services))
            .add_service(erasures::server(&services))
            .add_service(writers::server(&services))
            .add_service(clients::server(&services, monitor.clone()))
            .add_service(disks::server(&services, monitor.clone()))
            .add_service(observed_health::server(&services, monitor.clone()))
            .add_service(diagnostics::probes_server(&services, monitor.clone()))
            .add_service(diagnostics::server(&services));
        Self { routes: metering::metered(routes, &services.broker), services, monitor }
    }
}

/// Serves until `stop` is cancelled and the last call has ended.
///
/// # Errors
/// The server as a whole failed. The failure of a single connection is not an error.
pub fn serve(
    listeners: Vec<BoundListener>,
    services: ClientServices,
    options: GrpcOptions,
    stop: CancellationToken,
) -> BoxFuture<'static, Result<(), String>> {
    Box::pin(run_server(listeners, services, options, stop))
}

async fn run_server(
    listeners: Vec<BoundListener>,
    ClientServices { services, routes, .. }: ClientServices,
    options: GrpcOptions,
    stop: CancellationToken,
) -> Result<(), String> {
    let broker = &services.broker;
    let (health, health_service) = tonic_health::server::health_reporter();
    set_health(&health, ServingStatus::Serving).await;
    let routes = routes
        .add_service(
            reflection()
                .build_v1()
                .map_err(invalid_descriptors)?
                .max_decoding_message_size(NAME_REQUEST_BYTES_MAX),
        )
        .add_service(
            reflection()
                .build_v1alpha()
                .map_err(invalid_descriptors)?
                .max_decoding_message_size(NAME_REQUEST_BYTES_MAX),
        )
        .add_service(health_service.max_decoding_message_size(NAME_REQUEST_BYTES_MAX));
    let routes = guard::guarded(routes, broker.security());
    let cluster = broker.cluster_id();
    let routes = identity::checked(routes, broker.id(), move || cluster);
    let until = async {
        stop.cancelled().await;
        set_health(&health, ServingStatus::NotServing).await;
    };
    Server { routes, options, security: broker.security().clone() }
        .run(listeners, broker.metrics(), until)
        .await;
    services.streams.close();
    services.streams.wait().await;
    Ok(())
}

async fn set_health(health: &HealthReporter, status: ServingStatus) {
    let names = [
        "",
        LogServer::<Services>::NAME,
        RecordsService::NAME,
        cairn_proto::v1::appends_server::SERVICE_NAME,
        AdminServer::<Services>::NAME,
        BalancerServer::<Services>::NAME,
        ClusterServer::<Services>::NAME,
        ConfigurationServer::<Services>::NAME,
        GroupsServer::<Services>::NAME,
        TransactionsServer::<Services>::NAME,
        TopicDefaultsServer::<Services>::NAME,
        SecurityServer::<Services>::NAME,
        SettingsServer::<Services>::NAME,
        TelemetryServer::<Services>::NAME,
        cairn_proto::v1::diagnostics_server::SERVICE_NAME,
        cairn_proto::v1::clients_server::SERVICE_NAME,
        cairn_proto::v1::disks_server::SERVICE_NAME,
        cairn_proto::v1::observed_health_server::SERVICE_NAME,
        cairn_proto::v1::backups_server::SERVICE_NAME,
        cairn_proto::v1::backup_health_server::SERVICE_NAME,
        cairn_proto::v1::lineage_server::SERVICE_NAME,
        cairn_proto::v1::links_server::SERVICE_NAME,
        cairn_proto::v1::imports_server::SERVICE_NAME,
        cairn_proto::v1::private_texts_server::SERVICE_NAME,
        cairn_proto::v1::queues_server::SERVICE_NAME,
        cairn_proto::v1::queue_starts_server::SERVICE_NAME,
        cairn_proto::v1::schemas_server::SERVICE_NAME,
        cairn_proto::v2::schemas_server::SERVICE_NAME,
        cairn_proto::v1::group_settings_server::SERVICE_NAME,
        cairn_proto::v1::erasures_server::SERVICE_NAME,
        cairn_proto::v1::writers_server::SERVICE_NAME,
    ];
    for name in names {
        health.set_service_status(name, status).await;
    }
}

fn reflection() -> tonic_reflection::server::Builder<'static> {
    tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(cairn_proto::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
}

fn invalid_descriptors(error: tonic_reflection::server::Error) -> String {
    format!("the built-in service descriptors are invalid: {error}")
}
