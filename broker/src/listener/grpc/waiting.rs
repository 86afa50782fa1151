//! The gRPC service of a broker that is waiting for the quorum. It serves `Status` and rejects all other calls.

use super::{GrpcOptions, cluster::status_response, incoming, server};
use crate::{service::WaitingBroker, telemetry::metrics::Metrics};
use cairn_proto::v1::{
    StatusRequest, StatusResponse, WatchRequest, WatchResponse,
    cluster_server::{Cluster, ClusterServer},
};
use std::{
    convert::Infallible,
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
    codegen::{BoxFuture, Service, http},
};

const STATUS_PATH: &str = "/cairn.v1.Cluster/Status";

/// Serves until the future is dropped. The caller keeps the socket and serves clients on it afterwards.
///
/// # Errors
/// The server as a whole failed.
pub async fn serve_waiting(
    listener: &TcpListener,
    broker: WaitingBroker,
    options: GrpcOptions,
    metrics: Metrics,
) -> Result<(), String> {
    let failed =
        |problem: String| format!("cannot serve cluster status while waiting for the quorum: {problem}");
    let listener = clone_listener(listener).map_err(|error| failed(error.to_string()))?;
    let service = StatusOnly(ClusterServer::new(broker));
    let incoming = incoming(listener, &options, metrics);
    // Passing a shutdown signal makes connections close gracefully when this future is dropped.
    let served = server(&options).serve_with_incoming_shutdown(service, incoming, pending());
    served.await.map_err(|error| failed(error.to_string()))
}

fn clone_listener(listener: &TcpListener) -> io::Result<TcpListener> {
    TcpListener::from_std(listener.as_fd().try_clone_to_owned()?.into())
}

fn waiting_for_quorum() -> Status {
    // Clients treat this code as proof that the call had no effect, and try another broker.
    Status::resource_exhausted(
        "this broker is waiting for the metadata quorum: run `cairn cluster status` for details",
    )
}

/// Passes `Status` calls through and rejects all others.
#[derive(Clone)]
struct StatusOnly(ClusterServer<WaitingBroker>);

impl Service<http::Request<Body>> for StatusOnly {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        match request.uri().path() {
            STATUS_PATH => self.0.call(request),
            _ => Box::pin(ready(Ok(waiting_for_quorum().into_http()))),
        }
    }
}

#[tonic::async_trait]
impl Cluster for WaitingBroker {
    type WatchStream = Empty<Result<WatchResponse, Status>>;

    async fn watch(&self, _request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        Err(waiting_for_quorum())
    }

    async fn status(&self, _request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        let status = self.status().await.ok_or_else(waiting_for_quorum)?;
        let response = status_response(self.id, self.metadata.level_limit(), status);
        Ok(Response::new(StatusResponse { is_waiting: true, ..response }))
    }
}
