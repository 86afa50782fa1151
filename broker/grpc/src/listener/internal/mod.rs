//! The internal listener. It passes quorum messages and heartbeats to the metadata layer and replication streams to the
//! partitions, without interpreting them. It also relays calls between brokers whose link is down.
//!
//! Invariant: this listener serves no clients, and the client listeners serve no brokers.

mod balancing_service;
mod conditional_service;
mod delegation_service;
mod forwarded_log;
mod lag_service;
mod relayed;
mod replica_service;
mod schema_service;
mod share_service;
mod transaction_service;

pub use forwarded_log::ForwardedLog;

use super::{
    CONNECTION_WINDOW_BYTES, FRAME_BYTES_MAX, HEADER_BYTES_MAX, STREAM_WINDOW_BYTES,
    connection::{self, Connection, ServerSocket},
    identity,
    service_macro::grpc_service,
};
use crate::peers::{Relay, decode_range_request};
use cairn_base::ids::BrokerId;
use cairn_proto::internal_v1::{
    self as wire, Envelope,
    balancing_server::BalancingServer,
    conditional_log_server::ConditionalLogServer,
    delegation_server::DelegationServer,
    lag_server::LagServer,
    peer_server::{Peer, PeerServer},
    schema_leader_server::SchemaLeaderServer,
    share_peer_server::SharePeerServer,
    transaction_peer_server::TransactionPeerServer,
};
use cairn_quorum::{BoxStream, Handle};
use cairn_replication::Replicas;
use cairn_service::{
    Certificates,
    accept::{Acceptor, ConnectionLimits},
    socket::{LazySocket, accept_broker},
};
use cairn_telemetry::metrics::Metrics;
use futures_util::future::BoxFuture;
use replica_service::ReplicaService;
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::{net::TcpListener, sync::Semaphore};
use tokio_stream::StreamExt as _;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{Request, Response, Status, Streaming, service::Routes, transport::Server};

/// The size limit of a message, which holds one snapshot chunk or one command.
const MESSAGE_BYTES_MAX: usize = 16 << 20;
/// The size limit of a response. A range for a repair may be one batch of the largest size.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// The most calls that a peer may have cancelled before this broker reads them. More close the connection, which fails its other
/// calls. A broker that stalls for a second finds one for each `Take` call that did not wait for it.
const UNREAD_CANCELLATIONS_MAX: usize = 16_384;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// The services that other brokers call.
#[derive(Clone, Debug)]
pub struct InternalServices {
    /// This broker's id.
    pub broker: BrokerId,
    /// The handle to the cluster metadata.
    pub metadata: Handle,
    /// The replicas, set once they are recovered. Quorum votes do not wait for recovery.
    pub replicas: Arc<OnceLock<Replicas>>,
    /// Serves the calls that other brokers forward, and holds the broker once it has registered.
    pub forwarded: ForwardedLog,
    /// Decides whether connections use TLS.
    pub certificates: Certificates,
    /// Owns the tasks of the replication streams.
    pub streams: TaskTracker,
}

/// The limits of this listener's connections.
#[derive(Clone, Copy, Debug)]
pub struct PeerLimits {
    /// Maximum concurrent connections.
    pub connections_max: usize,
    /// See [`ConnectionLimits::open_files_max`].
    pub open_files_max: usize,
    /// A connection is closed if a ping gets no response in this time.
    pub ping_timeout: Duration,
}

/// Serves until `stop` is cancelled and the last call has ended.
///
/// # Errors
/// The server as a whole failed. The failure of a single connection is not an error.
pub fn serve(
    listener: TcpListener,
    services: InternalServices,
    limits: PeerLimits,
    metrics: Metrics,
    stop: CancellationToken,
) -> BoxFuture<'static, Result<(), String>> {
    Box::pin(run_server(listener, services, limits, metrics, stop))
}

async fn run_server(
    listener: TcpListener,
    services: InternalServices,
    PeerLimits { connections_max, open_files_max, ping_timeout }: PeerLimits,
    metrics: Metrics,
    stop: CancellationToken,
) -> Result<(), String> {
    let pool = Arc::new(Semaphore::new(connections_max));
    let limits = ConnectionLimits {
        connections_max,
        pool,
        memory: None,
        silent: Default::default(),
        open_files_max,
        handshake_timeout: HANDSHAKE_TIMEOUT,
    };
    let accepted = Acceptor::new(vec![listener], limits, connection::goaway_frame(connections_max), metrics);
    let certificates = services.certificates.clone();
    let incoming = accepted.map(move |accepted| {
        let (stream, slot) = accepted?;
        let certificates = certificates.clone();
        let wrap = |stream| Connection::new(stream, slot, HANDSHAKE_TIMEOUT);
        std::io::Result::Ok(ServerSocket::new(LazySocket::new(
            async move { accept_broker(stream, wrap, &certificates).await },
            HANDSHAKE_TIMEOUT,
        )))
    });
    let peer = PeerServer::new(services.clone())
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(RESPONSE_BYTES_MAX);
    let streams = services.streams.clone();
    let broker = services.broker;
    let metadata = services.metadata.clone();
    let relay = Relay::new(services.certificates.clone(), stop.clone());
    let forwarded = services.forwarded.clone();
    let routes = Routes::new(peer)
        .add_service(
            ConditionalLogServer::new(services.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX),
        )
        .add_service(services.forwarded.clone())
        .add_service(DelegationServer::new(services.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX))
        .add_service(SchemaLeaderServer::new(services.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX))
        .add_service(BalancingServer::new(services.clone()))
        .add_service(LagServer::new(services.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX))
        .add_service(
            TransactionPeerServer::new(services.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX),
        )
        .add_service(SharePeerServer::new(services.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX))
        .add_service(ReplicaService::new(services, stop.clone()));
    let routes = relayed::with_relay(routes, relay, forwarded);
    let outcome = Server::builder()
        .accept_http1(false)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(ping_timeout))
        .http2_max_pending_accept_reset_streams(Some(UNREAD_CANCELLATIONS_MAX))
        .http2_max_header_list_size(HEADER_BYTES_MAX)
        .max_frame_size(FRAME_BYTES_MAX)
        .add_routes(identity::checked(routes, broker, move || metadata.image().cluster))
        .serve_with_incoming_shutdown(incoming, stop.cancelled())
        .await;
    streams.close();
    streams.wait().await;
    outcome.map_err(|error| format!("the internal listener failed: {error}"))
}

impl InternalServices {
    fn partitions(&self) -> Result<&Replicas, Status> {
        self.replicas.get().ok_or_else(|| Status::unavailable("this broker is starting"))
    }
}

type ConverseStream = BoxStream<Result<Envelope, Status>>;

grpc_service! {
    impl Peer for InternalServices {
        type ConverseStream = ConverseStream;
        fn call(Envelope) -> Envelope = peer_call;
        fn converse(Streaming<Envelope>) -> ConverseStream;
        fn read_range(wire::RangeRequest) -> wire::Range;
    }
}

impl InternalServices {
    async fn peer_call(&self, request: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        let response = self.metadata.serve(request.into_inner().payload).await;
        response.map(|payload| Response::new(Envelope { payload })).map_err(Status::failed_precondition)
    }

    async fn converse(
        &self,
        request: Request<Streaming<Envelope>>,
    ) -> Result<Response<ConverseStream>, Status> {
        // A broken connection ends the peer stream like a closed one.
        let incoming = request.into_inner().map_while(Result::ok).map(|envelope| envelope.payload);
        let responses = self.metadata.serve_peer_stream(Box::pin(incoming)).map(|response| match response {
            Ok(payload) => Ok(Envelope { payload }),
            Err(reason) => Err(Status::failed_precondition(reason)),
        });
        Ok(Response::new(Box::pin(responses)))
    }

    async fn read_range(
        &self,
        request: Request<wire::RangeRequest>,
    ) -> Result<Response<wire::Range>, Status> {
        let request = decode_range_request(&request.into_inner()).ok_or_else(|| {
            Status::invalid_argument(
                "the range request has no valid topic id, or its offsets are out of range",
            )
        })?;
        let replicas = self.partitions()?.clone();
        // This may read from disk.
        let read = tokio::task::spawn_blocking(move || replicas.range(&request)).await;
        let read = read.map_err(|error| Status::internal(error.to_string()))?;
        let range = read.map_err(|error| Status::failed_precondition(error.to_string()))?;
        let next_offset = range.next_offset.get();
        let compacted_to = range.compacted_to.get();
        Ok(Response::new(wire::Range { batches: range.batches, next_offset, compacted_to }))
    }
}
