//! Checks that a gRPC call reaches the broker that it is meant for. A stale DNS name can lead to any other.
//!
//! The caller names the cluster and the broker in request headers. Any other broker rejects the call without reading it, and the
//! caller replaces the connection. Both headers are optional.
//!
//! A handshake for each connection would not hold through a proxy that routes each call. A request that any broker may
//! serve names only the cluster, because its address may be a load balancer. The check detects misrouted calls. It does not
//! authenticate the caller or the broker.

use crate::v1::FailureCause;
use std::{
    sync::{Arc, OnceLock},
    task::{Context, Poll},
};
use tonic::{
    Status,
    body::Body,
    codegen::{
        BoxFuture, Service,
        http::{HeaderMap, HeaderValue, Request, Response},
    },
    metadata::MetadataValue,
};

/// The request header with the id of the cluster that the call is meant for.
pub const CLUSTER_HEADER: &str = "cairn-cluster-id";
/// The request header with the id of the broker that the call is meant for, in decimal.
pub const BROKER_HEADER: &str = "cairn-broker-id";
/// Marks the `UNAVAILABLE` status of a call that reached the wrong broker and had no effect.
pub const MISROUTED_HEADER: &str = "cairn-misrouted";

/// Checks a request's headers at the broker that received it. `cluster` is `None` until that broker has joined one.
///
/// # Errors
/// The status to respond with, if the call is meant for another broker.
pub fn check(headers: &HeaderMap, cluster: Option<&str>, broker: u32) -> Result<(), Status> {
    let parse = |id: &HeaderValue| {
        let id = id.to_str().ok().and_then(|id| id.parse::<u32>().ok());
        id.ok_or_else(|| Status::invalid_argument(format!("the header {BROKER_HEADER} must be a broker id")))
    };
    let is_other_cluster =
        headers.get(CLUSTER_HEADER).zip(cluster).is_some_and(|(expected, own)| expected != own);
    let mut status = match headers.get(BROKER_HEADER).map(parse).transpose()? {
        // The message omits the cluster's id, because the caller has not logged in.
        _ if is_other_cluster => FailureCause::OtherCluster
            .attach_to(Status::unavailable("the address leads to a broker of another cluster")),
        Some(expected) if expected != broker => Status::unavailable(format!(
            "the address leads to broker {broker}, not to broker {expected}; if this lasts, check DNS and the configured addresses"
        )),
        _ => return Ok(()),
    };
    status.metadata_mut().insert(MISROUTED_HEADER, MetadataValue::from_static("true"));
    Err(status)
}

/// Whether the call reached the wrong broker. Such a call had no effect.
#[must_use]
pub fn is_misrouted(status: &Status) -> bool {
    status.metadata().contains_key(MISROUTED_HEADER)
}

/// A channel that names the expected broker in each call, and records a mismatch. Clones share the connection and that record.
#[derive(Clone, Debug)]
pub struct CheckedChannel<C> {
    inner: C,
    cluster: Option<HeaderValue>,
    broker: Option<u32>,
    mismatch: Arc<OnceLock<String>>,
}

impl<C: Clone> CheckedChannel<C> {
    /// Wraps a channel. Its calls accept any broker.
    pub fn new(inner: C) -> Self {
        Self { inner, cluster: None, broker: None, mismatch: Arc::default() }
    }

    /// Returns a clone whose calls are meant for this cluster and broker. `None` accepts any.
    #[must_use]
    pub fn expecting(&self, cluster: Option<&str>, broker: Option<u32>) -> Self {
        Self { cluster: cluster.and_then(|id| id.parse().ok()), broker, ..self.clone() }
    }

    /// Returns the broker's message once a call was misrouted. The owner should then open a new channel.
    pub fn mismatch(&self) -> Option<&str> {
        self.mismatch.get().map(String::as_str)
    }
}

impl<C> Service<Request<Body>> for CheckedChannel<C>
where
    C: Service<Request<Body>, Response = Response<Body>>,
    C::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = C::Error;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some(cluster) = &self.cluster {
            request.headers_mut().insert(CLUSTER_HEADER, cluster.clone());
        }
        if let Some(broker) = self.broker {
            request.headers_mut().insert(BROKER_HEADER, broker.into());
        }
        let response = self.inner.call(request);
        let mismatch = Arc::clone(&self.mismatch);
        Box::pin(async move {
            let response = response.await?;
            if let Some(status) = Status::from_header_map(response.headers()).filter(is_misrouted) {
                mismatch.get_or_init(|| status.message().to_owned());
            }
            Ok(response)
        })
    }
}
