//! Serves the conditional appends that other brokers have authorized and forward to this leader.

use super::InternalServices;
use crate::listener::{guard, records::append_on_leader, service_macro::grpc_service};
use cairn_proto::internal_v1::{ConditionalBatch, ConditionalResult, conditional_log_server::ConditionalLog};
use cairn_service::{Principal, Session};
use std::sync::Arc;
use tonic::{Request, Response, Status};

grpc_service! {
    impl ConditionalLog for InternalServices {
        fn append(ConditionalBatch) -> ConditionalResult = conditional_append;
    }
}

impl InternalServices {
    async fn conditional_append(
        &self,
        request: Request<ConditionalBatch>,
    ) -> Result<Response<ConditionalResult>, Status> {
        // The sender takes this status as proof that the request had no effect.
        let broker =
            self.forwarded.broker().ok_or_else(|| Status::failed_precondition("this broker is starting"))?;
        let (metadata, _, batch) = request.into_parts();
        let context =
            guard::context(&metadata.into_headers(), Principal::Session(Arc::new(Session::of_broker())));
        Ok(Response::new(append_on_leader(broker, &context, batch).await))
    }
}
