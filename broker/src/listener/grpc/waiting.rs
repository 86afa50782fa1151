//! What clients hear of a broker that waits for the quorum: how the cluster is, and that everything else has to wait.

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

/// Serves until it is dropped. The socket stays its owner's, who serves clients there afterwards.
///
/// # Errors
/// The protocol stack failed as a whole, in words.
pub async fn serve_waiting(
    listener: &TcpListener,
    broker: WaitingBroker,
    options: GrpcOptions,
    metrics: Metrics,
) -> Result<(), String> {
    let failed = |problem: String| format!("how the cluster is cannot be asked here yet: {problem}");
    let listener = second_handle(listener).map_err(|error| failed(error.to_string()))?;
    let service = Door(ClusterServer::new(broker));
    let incoming = incoming(listener, &options, metrics);
    // With a signal, connections end in good order when this is dropped.
    let served = server(&options).serve_with_incoming_shutdown(service, incoming, pending());
    served.await.map_err(|error| failed(error.to_string()))
}

fn second_handle(listener: &TcpListener) -> io::Result<TcpListener> {
    TcpListener::from_std(listener.as_fd().try_clone_to_owned()?.into())
}

fn not_yet() -> Status {
    // Clients take this for certain that nothing was done, and ask another broker.
    Status::resource_exhausted("this broker waits for the metadata quorum: `cairn cluster status` says why")
}

/// Lets through what can be answered.
#[derive(Clone)]
struct Door(ClusterServer<WaitingBroker>);

impl Service<http::Request<Body>> for Door {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        match request.uri().path() {
            STATUS_PATH => self.0.call(request),
            _ => Box::pin(ready(Ok(not_yet().into_http()))),
        }
    }
}

#[tonic::async_trait]
impl Cluster for WaitingBroker {
    type WatchStream = Empty<Result<WatchResponse, Status>>;

    async fn watch(&self, _request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        Err(not_yet())
    }

    async fn status(&self, _request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        let status = self.status().await.ok_or_else(not_yet)?;
        let response = status_response(self.id, self.metadata.level_limit(), status);
        Ok(Response::new(StatusResponse { is_waiting: true, ..response }))
    }
}
