//! The fake broker's `Transactions` service. It has no transactions, so every committed offset is stable.

use super::services::Services;
use cairn_proto::v1::{self, groups_server::Groups};
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl v1::transactions_server::Transactions for Services {
    async fn fetch_stable_offsets(
        &self,
        request: Request<v1::FetchOffsetsRequest>,
    ) -> Result<Response<v1::FetchOffsetsResponse>, Status> {
        self.fetch_offsets(request).await
    }

    async fn find_coordinator(
        &self,
        _: Request<v1::TransactionalIdRequest>,
    ) -> Result<Response<v1::FindCoordinatorResponse>, Status> {
        Err(Status::unimplemented("not implemented by the fake broker"))
    }

    async fn init_producer(
        &self,
        _: Request<v1::InitProducerRequest>,
    ) -> Result<Response<v1::TransactionResponse>, Status> {
        Err(Status::unimplemented("not implemented by the fake broker"))
    }

    async fn end_transaction(
        &self,
        _: Request<v1::EndTransactionRequest>,
    ) -> Result<Response<v1::TransactionResponse>, Status> {
        Err(Status::unimplemented("not implemented by the fake broker"))
    }

    async fn commit_offsets(
        &self,
        _: Request<v1::CommitTransactionOffsetsRequest>,
    ) -> Result<Response<v1::TransactionResponse>, Status> {
        Err(Status::unimplemented("not implemented by the fake broker"))
    }

    async fn list(
        &self,
        _: Request<v1::ListTransactionsRequest>,
    ) -> Result<Response<v1::ListTransactionsResponse>, Status> {
        Err(Status::unimplemented("not implemented by the fake broker"))
    }

    async fn describe(
        &self,
        _: Request<v1::TransactionalIdRequest>,
    ) -> Result<Response<v1::DescribeTransactionResponse>, Status> {
        Err(Status::unimplemented("not implemented by the fake broker"))
    }

    async fn abort(
        &self,
        _: Request<v1::TransactionalIdRequest>,
    ) -> Result<Response<v1::AbortTransactionResponse>, Status> {
        Err(Status::unimplemented("not implemented by the fake broker"))
    }

    async fn list_open(
        &self,
        _: Request<v1::ListOpenTransactionsRequest>,
    ) -> Result<Response<v1::ListOpenTransactionsResponse>, Status> {
        Err(Status::unimplemented("not implemented by the fake broker"))
    }
}
