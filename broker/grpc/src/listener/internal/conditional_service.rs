//! Serves the conditional appends that other brokers have authorized and forward to this leader.

use super::InternalServices;
use crate::listener::{convert, error_code::ToErrorCode as _, guard, service_macro::grpc_service};
use cairn_proto::internal_v1::{ConditionalBatch, ConditionalResult, conditional_log_server::ConditionalLog};
use cairn_service::{Principal, Session, leaders::ConditionalWrite};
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
        let (metadata, _, request) = request.into_parts();
        let context =
            guard::context(&metadata.into_headers(), Principal::Session(Arc::new(Session::of_broker())));
        Ok(Response::new(match convert::topic_partition(&request.topic_id, request.partition) {
            Ok(partition) => {
                let write = ConditionalWrite { partition, expected: request.expected_offset };
                broker.leaders().append_at_locally(&context, write, request.batch).await
            }
            Err(invalid) => {
                let (error, message) = invalid.code_and_message();
                ConditionalResult { error, message, ..Default::default() }
            }
        }))
    }
}
