//! The `Lineage` service: reports where a restored cluster comes from.

use super::{SMALL_REQUEST_BYTES_MAX, Services, error_code::ToErrorCode as _, service_macro::grpc_service};
use cairn_proto::v1::{
    LineageRequest, LineageResponse,
    lineage_server::{Lineage, LineageServer},
};
use tonic::{Request, Response, Status};

grpc_service! {
    impl Lineage for Services {
        fn get_lineage(LineageRequest) -> LineageResponse;
    }
}

pub(super) fn server(services: &Services) -> LineageServer<Services> {
    LineageServer::new(services.clone()).max_decoding_message_size(SMALL_REQUEST_BYTES_MAX)
}

impl Services {
    async fn get_lineage(
        &self,
        request: Request<LineageRequest>,
    ) -> Result<Response<LineageResponse>, Status> {
        let context = self.call_context(&request);
        let result = match self.broker.view(&context) {
            Ok(view) => view.lineage(&request.get_ref().topic).map_err(|error| error.code_and_message()),
            Err(error) => Err(error.code_and_message()),
        };
        let failure = |(error, message)| LineageResponse { error, message, ..LineageResponse::default() };
        Ok(Response::new(result.unwrap_or_else(failure)))
    }
}
