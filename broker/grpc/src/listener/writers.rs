//! The `Writers` service: compares the caller's permissions with those of a topic's writers.

use super::{SMALL_REQUEST_BYTES_MAX, Services, error_code::ToErrorCode as _, service_macro::grpc_service};
use cairn_proto::v1::{
    CompareWritersRequest, CompareWritersResponse,
    writers_server::{Writers, WritersServer},
};
use tonic::{Request, Response, Status};

grpc_service! {
    impl Writers for Services {
        fn compare_writers(CompareWritersRequest) -> CompareWritersResponse;
    }
}

pub(super) fn server(services: &Services) -> WritersServer<Services> {
    WritersServer::new(services.clone()).max_decoding_message_size(SMALL_REQUEST_BYTES_MAX)
}

impl Services {
    async fn compare_writers(
        &self,
        request: Request<CompareWritersRequest>,
    ) -> Result<Response<CompareWritersResponse>, Status> {
        let context = self.call_context(&request);
        let mut response = CompareWritersResponse::default();
        match self.broker.admin().compare_writers(&context, request.get_ref()) {
            Ok(restricted) => response.restricted = restricted,
            Err(error) => (response.error, response.message) = error.code_and_message(),
        }
        Ok(Response::new(response))
    }
}
