//! The gRPC service of a broker that is waiting for the quorum or for a restore. It serves `Status` and rejects all other calls.

use super::{
    GrpcOptions, call::context_of, cluster::status_response, guard::guarded, identity, server::Server,
    service_macro::grpc_service,
};
use cairn_proto::v1::{
    StatusRequest, StatusResponse, WatchRequest, WatchResponse,
    cluster_server::{Cluster, ClusterServer},
};
use cairn_service::{Readiness, WaitingBroker, socket::BoundListener};
use cairn_telemetry::metrics::Metrics;
use futures_util::future::BoxFuture;
use std::{
    future::{pending, ready},
    io,
    os::fd::AsFd as _,
    task::{Context, Poll},
};
use tokio::net::TcpListener;
use tokio_stream::Empty;
use tonic::{
    Request, Response, Status,
    body::Body,
    codegen::{Service, http},
};

const STATUS_PATH: &str = "/cairn.v1.Cluster/Status";

/// Serves until the future is dropped. The caller keeps the socket and serves clients on it afterwards.
///
/// # Errors
/// The server as a whole failed.
pub fn serve_waiting(
    listeners: &[BoundListener],
    broker: WaitingBroker,
    options: GrpcOptions,
    metrics: Metrics,
) -> BoxFuture<'_, Result<(), String>> {
    Box::pin(run_server(listeners, broker, options, metrics))
}

async fn run_server(
    listeners: &[BoundListener],
    broker: WaitingBroker,
    options: GrpcOptions,
    metrics: Metrics,
) -> Result<(), String> {
    let failed =
        |problem: String| format!("cannot serve cluster status while waiting for the quorum: {problem}");
    let listeners = listeners
        .iter()
        .map(clone_listener)
        .collect::<io::Result<_>>()
        .map_err(|error| failed(error.to_string()))?;
    let security = broker.security.clone();
    let id = broker.id;
    let metadata = broker.metadata.clone();
    let readiness = broker.readiness.clone();
    let routes = guarded(
        axum::Router::new().fallback_service(StatusOnly(ClusterServer::new(WaitingService(broker)))).into(),
        &security,
    );
    let explain = move |response: axum::response::Response| ready(explain_failed_login(response, &readiness));
    let routes = routes.into_axum_router().layer(axum::middleware::map_response(explain));
    let routes = identity::checked(routes.into(), id, move || metadata.image().cluster);
    Server { routes, options, security }.run(listeners, &metrics, pending::<()>()).await;
    Ok(())
}

/// A waiting broker has only the users in its last snapshot, so it may reject valid credentials. The client should retry, and an
/// operator needs the reason that `/readyz` also reports.
fn explain_failed_login(
    response: axum::response::Response,
    readiness: &Readiness,
) -> axum::response::Response {
    if Status::from_header_map(response.headers())
        .is_none_or(|status| status.code() != tonic::Code::Unauthenticated)
    {
        return response;
    }
    let reason = readiness.not_ready_reason().unwrap_or_default();
    let reason = reason.trim_end_matches('.');
    let message = format!("this broker cannot confirm the login, because it is not ready: {reason}");
    readiness.wait_cause().attach_to(Status::resource_exhausted(message)).into_http()
}

fn clone_listener(listener: &BoundListener) -> io::Result<BoundListener> {
    let clone = |socket: &TcpListener| TcpListener::from_std(socket.as_fd().try_clone_to_owned()?.into());
    Ok(BoundListener {
        policy: listener.policy.clone(),
        sockets: listener.sockets.iter().map(clone).collect::<io::Result<_>>()?,
    })
}

fn waiting_for_quorum() -> Status {
    // Clients treat this code as proof that the call had no effect, and try another broker.
    Status::resource_exhausted(
        "this broker is waiting for the metadata quorum or for a restore: run `cairn cluster status` for details",
    )
}

/// Passes `Status` calls through and rejects all others.
#[derive(Clone)]
struct StatusOnly(ClusterServer<WaitingService>);

impl Service<axum::extract::Request> for StatusOnly {
    type Response = http::Response<Body>;
    type Error = !;
    type Future = BoxFuture<'static, Result<Self::Response, !>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: axum::extract::Request) -> Self::Future {
        match request.uri().path() {
            STATUS_PATH => self.0.call(request),
            _ => Box::pin(ready(Ok(waiting_for_quorum().into_http()))),
        }
    }
}

struct WaitingService(WaitingBroker);

type WatchStream = Empty<Result<WatchResponse, Status>>;

grpc_service! {
    impl Cluster for WaitingService {
        type WatchStream = WatchStream;
        fn watch(WatchRequest) -> WatchStream;
        fn status(StatusRequest) -> StatusResponse;
    }
}

impl WaitingService {
    async fn watch(&self, _request: Request<WatchRequest>) -> Result<Response<WatchStream>, Status> {
        Err(waiting_for_quorum())
    }

    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        let Self(broker) = self;
        let status = broker.status().await.ok_or_else(waiting_for_quorum)?;
        let principal = &context_of(request.extensions()).principal;
        let response =
            status_response(broker.id, broker.metadata.level_limit(), status, &broker.security, principal);
        let pending_restore = broker.readiness.pending_restore().filter(|_| response.denial().is_none());
        Ok(Response::new(StatusResponse { is_waiting: true, pending_restore, ..response }))
    }
}
