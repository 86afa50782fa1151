//! The `Erasures` service: starts erasures, and describes their progress.

use super::{SMALL_REQUEST_BYTES_MAX, Services, error_code::ToErrorCode as _, service_macro::grpc_service};
use cairn_base::ids::MetadataIndex;
use cairn_proto::v1::{
    DescribeErasureRequest, ErasureResponse, StartErasureRequest,
    erasures_server::{Erasures, ErasuresServer},
};
use cairn_service::TopicError;
use tonic::{Request, Response, Status};

grpc_service! {
    impl Erasures for Services {
        fn start_erasure(StartErasureRequest) -> ErasureResponse;
        fn describe_erasure(DescribeErasureRequest) -> ErasureResponse;
    }
}

pub(super) fn server(services: &Services) -> ErasuresServer<Services> {
    ErasuresServer::new(services.clone()).max_decoding_message_size(SMALL_REQUEST_BYTES_MAX)
}

impl Services {
    async fn start_erasure(
        &self,
        request: Request<StartErasureRequest>,
    ) -> Result<Response<ErasureResponse>, Status> {
        let context = self.call_context(&request);
        let StartErasureRequest { topic, validate_only } = request.get_ref();
        Ok(respond(self.broker.admin().start_erasure(&context, topic, *validate_only).await))
    }

    async fn describe_erasure(
        &self,
        request: Request<DescribeErasureRequest>,
    ) -> Result<Response<ErasureResponse>, Status> {
        let context = self.call_context(&request);
        let DescribeErasureRequest { topic, id } = request.get_ref();
        Ok(respond(self.broker.admin().describe_erasure(&context, topic, MetadataIndex(*id))))
    }
}

fn respond(result: Result<ErasureResponse, TopicError>) -> Response<ErasureResponse> {
    Response::new(result.unwrap_or_else(|error| {
        let (error, message) = error.code_and_message();
        ErasureResponse { error, message, ..Default::default() }
    }))
}
