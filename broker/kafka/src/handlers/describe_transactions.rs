//! `DescribeTransactions` and `ListTransactions`: return the state of transactional ids.

use super::Call;
use crate::error_code::ToErrorCode as _;
use cairn_coordinator::transaction::TransactionDescription;
use cairn_proto::kafka::{
    ErrorCode,
    describe_transactions::{
        DescribeTransactionsRequest, DescribeTransactionsResponse, DescribedTransaction,
        ListTransactionsRequest, ListTransactionsResponse, ListedTransaction,
    },
    transactions::TransactionTopic,
};
use cairn_service::re2;
use std::collections::{BTreeMap, BTreeSet};

/// The total wait for all ids of a request to load. Clients retry afterwards.
const READY_TIMEOUT_MS: i32 = 5_000;
/// Kafka's states. No id here is ever in one of the last two.
const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];
/// Limit on the compiled size of a pattern, which bounds the time to match one byte.
const PATTERN_BYTES_MAX: usize = 64 << 10;

pub(super) async fn describe(
    call: &Call,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let broker = &call.shared.broker;
    let context = call.context_with_timeout(READY_TIMEOUT_MS);
    let mut transaction_states = Vec::new();
    let mut seen = BTreeSet::new();
    // Skip duplicates, because a result may list many partitions.
    for transactional_id in request.transactional_ids.into_iter().filter(|id| seen.insert(id.clone())) {
        let found = broker
            .transactions()
            .describe_transaction(&context, &transactional_id)
            .await
            .map_err(|error| error.code());
        transaction_states.push(
            match found.and_then(|found| found.ok_or(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND)) {
                Ok(found) => encode(call, found),
                Err(error_code) => {
                    DescribedTransaction { error_code, transactional_id, ..Default::default() }
                }
            },
        );
    }
    DescribeTransactionsResponse { transaction_states, ..Default::default() }
}

fn encode(call: &Call, found: TransactionDescription) -> DescribedTransaction {
    let view = call.view().ok();
    let mut topics = BTreeMap::<&str, Vec<i32>>::new();
    for partition in &found.partitions {
        if let Some(topic) = view.as_ref().and_then(|view| view.visible_topic_by_id(partition.topic)) {
            topics.entry(&topic.name).or_default().extend(i32::try_from(partition.partition.get()));
        }
    }
    DescribedTransaction {
        error_code: ErrorCode::NONE,
        transactional_id: found.transactional_id,
        transaction_state: found.state.to_owned(),
        transaction_timeout_ms: found.timeout.as_millis().try_into().unwrap_or(i32::MAX),
        transaction_start_time_ms: found.open.map_or(-1, |(started_ms, _)| started_ms),
        producer_id: found.identity.producer_id.get(),
        producer_epoch: found.identity.epoch,
        topics: topics
            .into_iter()
            .map(|(name, partitions)| TransactionTopic { name: name.to_owned(), partitions })
            .collect(),
    }
}

pub(super) async fn list(call: &Call, request: ListTransactionsRequest) -> ListTransactionsResponse {
    let failed = |error_code| ListTransactionsResponse { error_code, ..Default::default() };
    let pattern = request.transactional_id_pattern.as_deref().filter(|pattern| !pattern.is_empty());
    let Ok(pattern) = pattern.map(|pattern| re2::compile(pattern, PATTERN_BYTES_MAX)).transpose() else {
        return failed(ErrorCode::INVALID_REGULAR_EXPRESSION);
    };
    let all = match call.shared.broker.transactions().list_transactions(&call.context) {
        Ok(all) => all,
        Err(error) => return failed(error.code()),
    };
    let states: BTreeSet<String> = request.state_filters.into_iter().collect();
    let producer_ids: BTreeSet<i64> = request.producer_id_filters.into_iter().collect();
    let age_min_ms = u128::try_from(request.duration_filter).ok();
    let is_listed = |found: &TransactionDescription| {
        (states.is_empty() || states.contains(found.state))
            && (producer_ids.is_empty() || producer_ids.contains(&found.identity.producer_id.get()))
            && age_min_ms
                .is_none_or(|age_min_ms| found.open.is_some_and(|(_, age)| age.as_millis() > age_min_ms))
            && pattern.as_ref().is_none_or(|pattern| pattern.is_match(&found.transactional_id))
    };
    let listed = all.into_iter().filter(is_listed).map(|found| ListedTransaction {
        transactional_id: found.transactional_id,
        producer_id: found.identity.producer_id.get(),
        transaction_state: found.state.to_owned(),
    });
    ListTransactionsResponse {
        transaction_states: listed.collect(),
        unknown_state_filters: states.into_iter().filter(|state| !STATES.contains(&state.as_str())).collect(),
        ..Default::default()
    }
}
