//! The `Transactions` service. Its producers always use protocol version 2.

use super::{
    Services,
    convert::{self, InvalidField, saturating_u32},
    error_code::{CodeAndMessage, ToErrorCode, success},
    groups::{partition_count, requests, responses},
    service_macro::grpc_service,
};
use cairn_access::Operation;
use cairn_base::ids::ProducerId;
use cairn_coordinator::{
    CommittedOffsets, CoordinatorError,
    groups::MemberRef,
    transaction::{self, Identity, TransactionDescription, TransactionError},
};
use cairn_proto::v1::{self, ErrorCode, transactions_server::Transactions};
use cairn_replication::OpenTransactions;
use cairn_service::{Access, AdmissionError, Context, GroupCallError, TransactionCallError, TransactionRef};
use std::time::Duration;
use tonic::{Request, Response, Status};

/// Why a call fails.
struct Failure {
    error: CodeAndMessage,
    /// The transaction cannot commit, but its producer may abort it and continue.
    must_abort: bool,
}

impl<E: ToErrorCode + std::fmt::Display> From<E> for Failure {
    fn from(error: E) -> Self {
        Self { error: error.code_and_message(), must_abort: false }
    }
}

fn outcome<T>(result: Result<T, Failure>) -> (CodeAndMessage, Option<T>) {
    result.map_or_else(|failure| (failure.error, None), |value| (success(), Some(value)))
}

fn response(result: Result<Option<Identity>, Failure>) -> Response<v1::TransactionResponse> {
    let must_abort = result.as_ref().is_err_and(|failure| failure.must_abort);
    let ((error, message), identity) = outcome(result);
    Response::new(v1::TransactionResponse {
        error,
        message,
        must_abort,
        producer: identity.flatten().map(encode_identity),
    })
}

grpc_service! {
    impl Transactions for Services {
        fn find_coordinator(v1::TransactionalIdRequest) -> v1::FindCoordinatorResponse = find_transaction_coordinator;
        fn init_producer(v1::InitProducerRequest) -> v1::TransactionResponse;
        fn end_transaction(v1::EndTransactionRequest) -> v1::TransactionResponse;
        fn commit_offsets(v1::CommitTransactionOffsetsRequest) -> v1::TransactionResponse = commit_transaction_offsets;
        fn fetch_stable_offsets(v1::FetchOffsetsRequest) -> v1::FetchOffsetsResponse;
        fn list(v1::ListTransactionsRequest) -> v1::ListTransactionsResponse;
        fn describe(v1::TransactionalIdRequest) -> v1::DescribeTransactionResponse = describe_transaction;
        fn abort(v1::TransactionalIdRequest) -> v1::AbortTransactionResponse;
        fn list_open(v1::ListOpenTransactionsRequest) -> v1::ListOpenTransactionsResponse;
    }
}

impl Services {
    async fn find_transaction_coordinator(
        &self,
        request: Request<v1::TransactionalIdRequest>,
    ) -> Result<Response<v1::FindCoordinatorResponse>, Status> {
        let context = self.call_context(&request);
        let found = self
            .broker
            .transactions()
            .find_transaction_coordinator(&context, &request.get_ref().transactional_id)
            .await;
        let found = found.and_then(|broker| Ok(self.with_address(&context, broker)?));
        let ((error, message), found) = outcome(found.map_err(Failure::from));
        let (broker_id, grpc_address) = found.unwrap_or_default();
        Ok(Response::new(v1::FindCoordinatorResponse { error, message, broker_id, grpc_address }))
    }

    async fn init_producer(
        &self,
        request: Request<v1::InitProducerRequest>,
    ) -> Result<Response<v1::TransactionResponse>, Status> {
        let context = self.call_context(&request);
        let request = request.get_ref();
        let init = transaction::Request::Init {
            timeout: Duration::from_millis(request.timeout_ms.into()),
            current: None,
        };
        let identity =
            self.broker.transactions().transaction_request(&context, &request.transactional_id, init).await;
        Ok(response(identity.map(Some).map_err(Failure::from)))
    }

    async fn end_transaction(
        &self,
        request: Request<v1::EndTransactionRequest>,
    ) -> Result<Response<v1::TransactionResponse>, Status> {
        let context = self.call_context(&request);
        Ok(response(self.end(&context, request.into_inner()).await.map(Some)))
    }

    async fn commit_transaction_offsets(
        &self,
        request: Request<v1::CommitTransactionOffsetsRequest>,
    ) -> Result<Response<v1::TransactionResponse>, Status> {
        let context = self.call_context(&request);
        Ok(response(self.add_offsets(&context, request.into_inner()).await.map(|()| None)))
    }

    async fn fetch_stable_offsets(
        &self,
        request: Request<v1::FetchOffsetsRequest>,
    ) -> Result<Response<v1::FetchOffsetsResponse>, Status> {
        let context = self.call_context(&request);
        let ((error, message), found) = outcome(self.fetch_stable(&context, request.into_inner()).await);
        let offsets = responses::offsets(found.unwrap_or_default());
        Ok(Response::new(v1::FetchOffsetsResponse { error, message, offsets }))
    }

    async fn list(
        &self,
        request: Request<v1::ListTransactionsRequest>,
    ) -> Result<Response<v1::ListTransactionsResponse>, Status> {
        let context = self.call_context(&request);
        let ((error, message), all) =
            outcome(self.broker.transactions().list_transactions(&context).map_err(Failure::from));
        let transactions =
            all.into_iter().flatten().map(|found| self.encode_description(&context, found)).collect();
        Ok(Response::new(v1::ListTransactionsResponse { error, message, transactions }))
    }

    async fn describe_transaction(
        &self,
        request: Request<v1::TransactionalIdRequest>,
    ) -> Result<Response<v1::DescribeTransactionResponse>, Status> {
        let context = self.call_context(&request);
        let found = self
            .broker
            .transactions()
            .describe_transaction(&context, &request.get_ref().transactional_id)
            .await;
        let ((error, message), found) = outcome(found.map_err(Failure::from));
        let transaction = found.flatten().map(|found| self.encode_description(&context, found));
        Ok(Response::new(v1::DescribeTransactionResponse { error, message, transaction }))
    }

    async fn abort(
        &self,
        request: Request<v1::TransactionalIdRequest>,
    ) -> Result<Response<v1::AbortTransactionResponse>, Status> {
        let context = self.call_context(&request);
        let aborted =
            self.broker.transactions().abort_transaction(&context, &request.get_ref().transactional_id).await;
        let ((error, message), aborted) = outcome(aborted.map_err(Failure::from));
        let is_known = aborted.flatten().is_some();
        let aborted = aborted.flatten() == Some(true);
        Ok(Response::new(v1::AbortTransactionResponse { error, message, is_known, aborted }))
    }

    async fn list_open(
        &self,
        request: Request<v1::ListOpenTransactionsRequest>,
    ) -> Result<Response<v1::ListOpenTransactionsResponse>, Status> {
        let context = self.call_context(&request);
        let now_ms = self.broker.clock().wall_ms();
        let ((error, message), open) =
            outcome(self.broker.transactions().open_transactions(&context).map_err(Failure::from));
        let open = open.unwrap_or_default();
        let transactions = open.iter().flat_map(|(topic, open)| encode_open(topic, open, now_ms)).collect();
        Ok(Response::new(v1::ListOpenTransactionsResponse { error, message, transactions }))
    }
}

impl Services {
    async fn end(&self, context: &Context, request: v1::EndTransactionRequest) -> Result<Identity, Failure> {
        let producer = decode_identity(request.producer)?;
        let end = transaction::Request::End { producer, commits: request.commit, connection: None };
        self.broker.transactions().transaction_request(context, &request.transactional_id, end).await.map_err(
            |error| {
                let must_abort = matches!(
                    error,
                    TransactionCallError::Coordinator(
                        TransactionError::TimedOut | TransactionError::NothingOpen
                    )
                );
                Failure { must_abort: must_abort && request.commit, ..error.into() }
            },
        )
    }

    async fn add_offsets(
        &self,
        context: &Context,
        request: v1::CommitTransactionOffsetsRequest,
    ) -> Result<(), Failure> {
        let v1::CommitTransactionOffsetsRequest {
            transactional_id,
            producer,
            group,
            member_id,
            member_epoch,
            offsets,
        } = request;
        self.broker.admission().check_item_count(offsets.len())?;
        self.broker
            .admission()
            .admit(context, Access::transactional_id(Operation::Write, &transactional_id))?;
        self.broker.admission().admit(context, Access::group(Operation::Read, &group))?;
        self.broker.admission().admit_topics(
            context,
            Operation::Read,
            offsets.iter().map(|offset| &offset.topic),
        )?;
        let (offsets, unknown) =
            requests::offsets(offsets, &self.broker.view(context)?, self.broker.clock().wall_ms())?;
        if let Some((topic, partition)) = unknown.first() {
            let message = format!("{topic} has no partition {partition}, or the topic was recreated");
            return Err(Failure {
                error: (ErrorCode::UnknownTopicOrPartition.into(), message),
                must_abort: true,
            });
        }
        let generation = if member_id.is_empty() { -1 } else { member_epoch };
        let member = MemberRef { member_id, instance_id: None, generation };
        let transaction =
            TransactionRef { id: &transactional_id, producer: decode_identity(producer)?, registers: true };
        let committed = self
            .broker
            .transactions()
            .commit_offsets_in_transaction(context, &group, &member, transaction, offsets)
            .await;
        committed.map_err(|error| {
            let must_abort = matches!(
                error,
                GroupCallError::Coordinator(
                    CoordinatorError::Group(_)
                        | CoordinatorError::Native(_)
                        | CoordinatorError::Share(_)
                        | CoordinatorError::Transaction(_)
                )
            );
            Failure { must_abort, ..error.into() }
        })
    }

    async fn fetch_stable(
        &self,
        context: &Context,
        request: v1::FetchOffsetsRequest,
    ) -> Result<CommittedOffsets, Failure> {
        self.broker.admission().check_subscription_count(partition_count(&request.topics))?;
        let partitions = requests::partition_keys(request.topics)?;
        let partitions = Some(partitions.as_slice()).filter(|partitions| !partitions.is_empty());
        self.broker.groups().wait_for_group(context, &request.group).await?;
        let found = self.broker.groups().stable_offsets(context, &request.group, partitions).await?;
        let Some((topic, partition)) = found.unstable.first() else { return Ok(found.offsets) };
        let message =
            format!("an open transaction may still change the offset of {topic}/{partition}: retry");
        Err(Failure { error: (ErrorCode::CoordinatorNotReady.into(), message), must_abort: false })
    }

    fn encode_description(
        &self,
        context: &Context,
        found: TransactionDescription,
    ) -> v1::TransactionDescription {
        let view = self.broker.view(context).ok();
        let named = found.partitions.iter().filter_map(|partition| {
            let topic = view.as_ref()?.visible_topic_by_id(partition.topic)?;
            Some((topic.name.clone(), i32::try_from(partition.partition.get()).ok()?))
        });
        let mut named: Vec<_> = named.collect();
        named.sort();
        v1::TransactionDescription {
            partitions: responses::places(named),
            transactional_id: found.transactional_id,
            state: found.state.to_owned(),
            producer: Some(encode_identity(found.identity)),
            timeout_ms: saturating_u32(found.timeout.as_millis().try_into().unwrap_or(usize::MAX)),
            started_ms: found.open.map(|(started_ms, _)| started_ms),
            open_ms: found.open.and_then(|(_, age)| age.as_millis().try_into().ok()).unwrap_or(0),
            coordinator: self.broker.id().get(),
        }
    }
}

fn encode_open(
    topic: &str,
    partition: &OpenTransactions,
    now_ms: i64,
) -> impl Iterator<Item = v1::OpenTransaction> {
    partition.open.iter().map(move |open| v1::OpenTransaction {
        topic: topic.to_owned(),
        partition: partition.partition.partition.get(),
        producer: Some(v1::ProducerIdentity {
            producer_id: open.producer_id,
            producer_epoch: open.epoch.into(),
        }),
        first_offset: open.first_offset.get(),
        open_ms: now_ms.saturating_sub(open.started_ms).try_into().unwrap_or(0),
        last_stable_offset: partition.stable_offset.get(),
        high_watermark: partition.high_watermark.get(),
    })
}

fn encode_identity(identity: Identity) -> v1::ProducerIdentity {
    v1::ProducerIdentity { producer_id: identity.producer_id.get(), producer_epoch: identity.epoch.into() }
}

fn decode_identity(producer: Option<v1::ProducerIdentity>) -> Result<Identity, InvalidField> {
    let producer =
        producer.ok_or_else(|| convert::invalid("producer", "not set", "the identity from InitProducer"))?;
    let epoch = i16::try_from(producer.producer_epoch).ok().filter(|epoch| *epoch >= 0);
    let epoch =
        epoch.ok_or_else(|| convert::invalid("producer_epoch", producer.producer_epoch, "0 to 32767"))?;
    Ok(Identity { producer_id: ProducerId(producer.producer_id), epoch })
}

impl ToErrorCode for TransactionCallError {
    fn code(&self) -> ErrorCode {
        use TransactionError as Error;
        match self {
            Self::Rejected(AdmissionError::ShuttingDown) | Self::Coordinator(Error::NotCoordinator) => {
                ErrorCode::NotCoordinator
            }
            Self::Rejected(rejection) => rejection.code(),
            Self::NotAvailable(_)
            | Self::Coordinator(
                Error::Loading
                | Error::Concurrent
                | Error::NeedsProducerId
                | Error::OverBudget(_)
                | Error::StaleConnection,
            ) => ErrorCode::CoordinatorNotReady,
            Self::Coordinator(Error::UnknownProducer | Error::Fenced | Error::TimedOut) => {
                ErrorCode::ProducerFenced
            }
            Self::Unsupported(_)
            | Self::Coordinator(
                Error::InvalidId
                | Error::InvalidTimeout { .. }
                | Error::NothingOpen
                | Error::TooManyPartitions,
            ) => ErrorCode::InvalidRequest,
        }
    }
}
