//! Runs unary calls of the client services for a caller that an HTTP listener has authenticated, on this broker or another one.
//! Each call passes the same checks as one from the gRPC listener.

use super::{ClientServices, activity, call::rejection_status, cluster, data_path, guard};
use axum::{body::Body, extract::Request};
use bytes::{Buf as _, Bytes};
use cairn_access::Operation;
use cairn_proto::{framing::PREFIX_BYTES, transactions::TRANSACTIONAL_ID_HEADER, v1};
use cairn_service::{Broker, Context, TopicAccessError, admin_threads};
use futures_util::future::BoxFuture;
use http_body_util::BodyExt as _;
use std::time::Duration;
use tonic::{
    Code, Status,
    codegen::Service as _,
    metadata::{MetadataMap, MetadataValue},
    service::Routes,
};

/// The client services, and those that only the HTTP API uses. Cheap to clone.
#[derive(Clone, Debug)]
pub struct DelegatedServices {
    /// The broker that serves the calls.
    pub broker: Broker,
    routes: Routes,
}

impl From<ClientServices> for DelegatedServices {
    fn from(ClientServices { services, routes, monitor }: ClientServices) -> Self {
        let routes = routes.add_service(activity::server(services.clone(), monitor)).prepare();
        Self { broker: services.broker, routes }
    }
}

impl DelegatedServices {
    /// Calls `method`, a path such as `/cairn.v1.Admin/ListTopics`, with an encoded request. `Log.Produce` works too, as a
    /// stream of one batch, and takes the transactional id.
    pub fn call<'a>(
        &'a self,
        context: Context,
        method: &'a str,
        message: Bytes,
        timeout: Duration,
        transactional_id: Option<String>,
    ) -> BoxFuture<'a, Result<Bytes, Status>> {
        if data_path::includes(method) {
            return Box::pin(self.route_call(context, method, message, timeout, transactional_id));
        }
        let services = self.clone();
        let method = method.to_owned();
        let call =
            async move { services.route_call(context, &method, message, timeout, transactional_id).await };
        Box::pin(admin_threads::run(Box::pin(call)))
    }

    async fn route_call(
        &self,
        context: Context,
        method: &str,
        message: Bytes,
        timeout: Duration,
        transactional_id: Option<String>,
    ) -> Result<Bytes, Status> {
        let length =
            u32::try_from(message.len()).or(Err(Status::out_of_range("the request is too large")))?;
        let prefix = Bytes::from([[0].as_slice(), &length.to_be_bytes()].concat());
        let mut metadata = MetadataMap::new();
        if let Some(id) = transactional_id {
            metadata.insert_bin(TRANSACTIONAL_ID_HEADER, MetadataValue::from_bytes(id.as_bytes()));
        }
        let mut request = Request::post(method)
            .header("grpc-timeout", format!("{}m", timeout.as_millis()))
            .body(Body::from_stream(tokio_stream::iter([prefix, message].map(Ok::<_, !>))))
            .map_err(|error| Status::invalid_argument(format!("invalid method: {error}")))?;
        request.headers_mut().extend(metadata.into_headers());
        let mut routes = self.routes.clone();
        let Ok(response) =
            guard::run_as(self.broker.security(), context, request, |request| routes.call(request)).await;
        let (head, body) = response.into_parts();
        let body = body.collect().await?;
        let status = Status::from_header_map(body.trailers().unwrap_or(&head.headers));
        if let Some(status) = status.filter(|status| status.code() != Code::Ok) {
            return Err(status);
        }
        let mut message = body.to_bytes();
        message.advance(PREFIX_BYTES.min(message.len()));
        Ok(message)
    }

    /// Waits up to `wait` for committed records at the offsets of some partitions. Fails only if the caller may not read the
    /// topic. Any other failure ends the wait, and the caller's next read reports it.
    pub async fn await_records(
        &self,
        context: &Context,
        topic: &str,
        positions: &[(u32, i64)],
        wait: Duration,
    ) -> Result<(), Status> {
        match self.broker.leaders().await_records(context, topic, positions, wait).await {
            Err(denied) if denied.code == v1::ErrorCode::NotAuthorized => {
                Err(Status::permission_denied(denied.message))
            }
            _ => Ok(()),
        }
    }

    /// Returns the leaders of a topic's partitions, or `None` if this broker does not know the topic.
    pub fn routing(&self, context: &Context, topic: &str) -> Result<Option<v1::TopicRouting>, Status> {
        let view = self.broker.view(context).map_err(|rejection| rejection_status(&rejection))?;
        match view.topic(Operation::Describe, topic) {
            Ok(topic) => Ok(Some(cluster::routing(topic))),
            Err(TopicAccessError::Unknown) => Ok(None),
            Err(denied) => Err(Status::permission_denied(denied.to_string())),
        }
    }
}
