//! `AddPartitionsToTxn`, `AddOffsetsToTxn`, `TxnOffsetCommit` and `EndTxn`. A request's version selects the transaction
//! protocol, so one transaction may mix both.

use super::{Call, offset_commit::ParsedOffsets};
use crate::{
    error_code::ToErrorCode,
    names::{RequestedTopic, TopicKey, partition},
};
use cairn_access::Operation;
use cairn_base::ids::{ProducerId, TopicPartition};
use cairn_coordinator::{
    CommittedOffsets, CoordinatorError,
    groups::MemberRef,
    transaction::{Identity, Request, TransactionError},
};
use cairn_proto::kafka::{
    ErrorCode,
    offset_commit::{OffsetCommitRequestPartition, OffsetCommitResponsePartition, OffsetCommitResponseTopic},
    transactions::{
        AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
        AddPartitionsToTxnResponse, EndTxnRequest, EndTxnResponse, TransactionTopic, TxnOffsetCommitRequest,
        TxnOffsetCommitRequestPartition, TxnOffsetCommitResponse, TxnOffsetCommitResponseTopic,
    },
};
use cairn_replication::TransactionRejection;
use cairn_service::{Access, AdmissionError, GroupCallError, TransactionCallError, TransactionRef};
use std::collections::BTreeSet;

/// The first version of `EndTxn` and `TxnOffsetCommit` in protocol version 2 (KIP-890).
const PROTOCOL_2_SINCE: i16 = 5;
/// The first version of `TxnOffsetCommit` that identifies topics by id.
const TOPIC_IDS_SINCE: i16 = 6;

pub(super) fn identity(producer_id: i64, epoch: i16) -> Identity {
    Identity { producer_id: ProducerId(producer_id), epoch }
}

async fn register(
    call: &Call,
    id: &str,
    producer: Identity,
    partitions: BTreeSet<TopicPartition>,
) -> ErrorCode {
    let request = Request::Register { producer, partitions, connection: call.connection };
    let registered = call.shared.broker.transactions().transaction_request(&call.context, id, request).await;
    registered.map_or_else(|error| error.code(), |_| ErrorCode::NONE)
}

/// Adds all partitions or none.
pub(super) async fn add_partitions(
    call: &Call,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let id = &request.transactional_id;
    let allowed =
        call.authorize(Access::transactional_id(Operation::Write, id)).map_err(|denial| denial.code());
    let found: Vec<Vec<Result<TopicPartition, ErrorCode>>> = {
        let view = allowed.and_then(|()| call.view().or(Err(ErrorCode::COORDINATOR_NOT_AVAILABLE)));
        let resolve = |requested: &TransactionTopic| {
            let topic = view
                .as_ref()
                .map_err(|code| *code)
                .and_then(|view| TopicKey::Name(&requested.name).find(view, Operation::Write));
            let topic = topic.and_then(|topic| {
                if topic.internal { Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED) } else { Ok(topic) }
            });
            requested.partitions.iter().map(|index| partition(topic?, *index)).collect()
        };
        request.topics.iter().map(resolve).collect()
    };
    let code = match found.iter().flatten().copied().collect() {
        Ok(partitions) => {
            register(call, id, identity(request.producer_id, request.producer_epoch), partitions).await
        }
        Err(_) => ErrorCode::OPERATION_NOT_ATTEMPTED,
    };
    let encode = |(partition_index, found): (i32, Result<_, ErrorCode>)| OffsetCommitResponsePartition {
        partition_index,
        error_code: found.err().unwrap_or(code),
    };
    let topics =
        request.topics.into_iter().zip(found).map(|(TransactionTopic { name, partitions }, found)| {
            OffsetCommitResponseTopic {
                name,
                partitions: partitions.into_iter().zip(found).map(encode).collect(),
                ..Default::default()
            }
        });
    AddPartitionsToTxnResponse { topics: topics.collect(), ..Default::default() }
}

pub(super) async fn add_offsets(call: &Call, request: AddOffsetsToTxnRequest) -> AddOffsetsToTxnResponse {
    let id = &request.transactional_id;
    let producer = identity(request.producer_id, request.producer_epoch);
    let error_code = match call.authorize(Access::transactional_id(Operation::Write, id)) {
        Err(denial) => denial.code(),
        Ok(()) => {
            match call.shared.broker.transactions().offsets_partition(&call.context, &request.group_id).await
            {
                Ok(partition) => register(call, id, producer, [partition].into()).await,
                Err(error) => error.code(),
            }
        }
    };
    AddOffsetsToTxnResponse { error_code, ..Default::default() }
}

pub(super) async fn commit_offsets(call: &Call, request: TxnOffsetCommitRequest) -> TxnOffsetCommitResponse {
    let plain = |sent: TxnOffsetCommitRequestPartition| OffsetCommitRequestPartition {
        partition_index: sent.partition_index,
        committed_offset: sent.committed_offset,
        committed_leader_epoch: sent.committed_leader_epoch,
        committed_metadata: sent.committed_metadata,
        ..Default::default()
    };
    let has_ids = call.version >= TOPIC_IDS_SINCE;
    let topics = request.topics.into_iter().map(|topic| {
        (
            RequestedTopic::new(has_ids, topic.name, topic.topic_id),
            topic.partitions.into_iter().map(plain).collect(),
        )
    });
    let (offsets, parsed) = ParsedOffsets::parse(call, topics);
    let member = MemberRef {
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        generation: request.generation_id,
    };
    let producer = identity(request.producer_id, request.producer_epoch);
    let transaction = TransactionRef {
        id: &request.transactional_id,
        producer,
        registers: call.version >= PROTOCOL_2_SINCE,
    };
    let code = commit(call, &request.group_id, &member, transaction, offsets).await;
    let topics = parsed.results(code).map(|(topic, partitions)| {
        let (name, topic_id) = topic.into_name_and_id();
        TxnOffsetCommitResponseTopic { name, topic_id, partitions }
    });
    TxnOffsetCommitResponse { topics: topics.collect(), ..Default::default() }
}

async fn commit(
    call: &Call,
    group: &str,
    member: &MemberRef,
    transaction: TransactionRef<'_>,
    offsets: CommittedOffsets,
) -> ErrorCode {
    let broker = &call.shared.broker;
    match broker
        .transactions()
        .commit_offsets_in_transaction(&call.context, group, member, transaction, offsets)
        .await
    {
        Ok(()) => ErrorCode::NONE,
        Err(GroupCallError::Coordinator(CoordinatorError::Transaction(
            TransactionRejection::NoTransactionalId,
        ))) => ErrorCode::INVALID_PRODUCER_ID_MAPPING,
        Err(error) => error.code(),
    }
}

pub(super) async fn end(call: &Call, request: EndTxnRequest) -> EndTxnResponse {
    let producer = identity(request.producer_id, request.producer_epoch);
    let connection = (call.version < PROTOCOL_2_SINCE).then_some(call.connection);
    let end = Request::End { producer, commits: request.committed, connection };
    match call
        .shared
        .broker
        .transactions()
        .transaction_request(&call.context, &request.transactional_id, end)
        .await
    {
        Ok(next) => EndTxnResponse {
            producer_id: next.producer_id.get(),
            producer_epoch: next.epoch,
            ..Default::default()
        },
        Err(error) => {
            if matches!(error, TransactionCallError::Coordinator(TransactionError::StaleConnection)) {
                call.close_connection();
            }
            EndTxnResponse { error_code: error.code(), ..Default::default() }
        }
    }
}

impl ToErrorCode for TransactionCallError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Rejected(AdmissionError::ShuttingDown) | Self::NotAvailable(_) => {
                ErrorCode::COORDINATOR_NOT_AVAILABLE
            }
            Self::Rejected(rejection) => rejection.code(),
            Self::Unsupported(_) => ErrorCode::UNSUPPORTED_VERSION,
            Self::Coordinator(error) => match error {
                TransactionError::NotCoordinator | TransactionError::StaleConnection => {
                    ErrorCode::NOT_COORDINATOR
                }
                TransactionError::Loading
                | TransactionError::NeedsProducerId
                | TransactionError::OverBudget(_) => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
                TransactionError::InvalidId | TransactionError::TooManyPartitions => {
                    ErrorCode::INVALID_REQUEST
                }
                TransactionError::InvalidTimeout { .. } => ErrorCode::INVALID_TRANSACTION_TIMEOUT,
                TransactionError::UnknownProducer => ErrorCode::INVALID_PRODUCER_ID_MAPPING,
                TransactionError::Fenced | TransactionError::TimedOut => ErrorCode::PRODUCER_FENCED,
                TransactionError::NothingOpen => ErrorCode::INVALID_TXN_STATE,
                TransactionError::Concurrent => ErrorCode::CONCURRENT_TRANSACTIONS,
            },
        }
    }
}

impl ToErrorCode for TransactionRejection {
    fn code(&self) -> ErrorCode {
        match self {
            Self::NoTransactionalId | Self::PlainBatch => ErrorCode::INVALID_TXN_STATE,
            Self::NotRegistered => ErrorCode::TRANSACTION_ABORTABLE,
            Self::Fenced => ErrorCode::INVALID_PRODUCER_EPOCH,
            // Every client retries this code after a backoff.
            Self::Unavailable => ErrorCode::NOT_ENOUGH_REPLICAS,
        }
    }
}
