//! Serves the requests that other brokers forward to the schema registry's leader.

use super::InternalServices;
use crate::listener::service_macro::grpc_service;
use cairn_proto::internal_v1::{SchemaCall, SchemaResult, schema_leader_server::SchemaLeader};
use tonic::{Request, Response, Status};

grpc_service! {
    impl SchemaLeader for InternalServices {
        fn forward(SchemaCall) -> SchemaResult = schema_call;
    }
}

impl InternalServices {
    async fn schema_call(&self, request: Request<SchemaCall>) -> Result<Response<SchemaResult>, Status> {
        // The sender takes this status as proof that the request had no effect.
        let broker =
            self.forwarded.broker().ok_or_else(|| Status::failed_precondition("this broker is starting"))?;
        Ok(Response::new(broker.schemas().serve_schema_call(request.into_inner()).await))
    }
}
