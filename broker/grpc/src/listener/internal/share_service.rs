//! Serves the calls from partition leaders to the coordinators of share groups.

use super::InternalServices;
use crate::{
    listener::service_macro::grpc_service,
    peers::share::{decode_call, encode_result},
};
use cairn_proto::internal_v1::{ShareCalls, ShareResults, share_peer_server::SharePeer};
use tonic::{Request, Response, Status};

grpc_service! {
    impl SharePeer for InternalServices {
        fn exchange(ShareCalls) -> ShareResults = exchange_share_calls;
    }
}

impl InternalServices {
    async fn exchange_share_calls(
        &self,
        request: Request<ShareCalls>,
    ) -> Result<Response<ShareResults>, Status> {
        let calls: Option<Vec<_>> = request.into_inner().calls.into_iter().map(decode_call).collect();
        let calls = calls.ok_or_else(|| Status::invalid_argument("a share group call is invalid"))?;
        let broker = self.forwarded.broker().ok_or_else(|| Status::unavailable("this broker is starting"))?;
        let results = broker.queues().serve_share_calls(calls).await;
        Ok(Response::new(ShareResults { results: results.into_iter().map(encode_result).collect() }))
    }
}
