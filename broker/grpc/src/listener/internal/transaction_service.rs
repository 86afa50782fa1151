//! Serves the calls between partition leaders and transaction coordinators.

use super::InternalServices;
use crate::{
    listener::service_macro::grpc_service,
    peers::{decode_call, encode_result},
};
use cairn_proto::internal_v1::{
    TransactionCalls, TransactionResults, transaction_peer_server::TransactionPeer,
};
use tonic::{Request, Response, Status};

grpc_service! {
    impl TransactionPeer for InternalServices {
        fn exchange(TransactionCalls) -> TransactionResults;
    }
}

impl InternalServices {
    async fn exchange(
        &self,
        request: Request<TransactionCalls>,
    ) -> Result<Response<TransactionResults>, Status> {
        let calls: Option<Vec<_>> = request.into_inner().calls.into_iter().map(decode_call).collect();
        let calls = calls.ok_or_else(|| Status::invalid_argument("a transaction call is invalid"))?;
        let broker = self.forwarded.broker().ok_or_else(|| Status::unavailable("this broker is starting"))?;
        let results = broker.transactions().serve_calls(calls).await;
        Ok(Response::new(TransactionResults { results: results.into_iter().map(encode_result).collect() }))
    }
}
