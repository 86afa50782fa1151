//! Lists and aborts transactions.

use super::groups::by_topic;
use crate::{
    caller::Caller,
    methods::{ABORT_TRANSACTION, FIND_TRANSACTION, LIST_TRANSACTIONS},
    paging::{ListQuery, Page},
    problem::{Problem, Result},
};
use axum::{
    Json,
    extract::{Path, Query},
};
use cairn_proto::v1;
use serde::Serialize;
use std::{cmp::Reverse, collections::BTreeMap};
use utoipa::ToSchema;

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Transaction {
    pub(crate) transactional_id: String,
    /// Empty, Ongoing, PrepareCommit, PrepareAbort, CompleteCommit or CompleteAbort.
    pub(crate) state: String,
    pub(crate) producer_id: i64,
    pub(crate) coordinator: u32,
    pub(crate) timeout_ms: u32,
    /// Null unless a transaction is open.
    pub(crate) open_ms: Option<u64>,
    /// The partitions of each topic in the open transaction.
    pub(crate) partitions: BTreeMap<String, Vec<u32>>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Abort {
    /// Whether a transaction was open.
    aborted: bool,
}

impl From<v1::TransactionDescription> for Transaction {
    fn from(found: v1::TransactionDescription) -> Self {
        Self {
            transactional_id: found.transactional_id,
            state: found.state,
            producer_id: found.producer.unwrap_or_default().producer_id,
            coordinator: found.coordinator,
            timeout_ms: found.timeout_ms,
            open_ms: found.started_ms.map(|_| found.open_ms),
            partitions: by_topic(found.partitions),
        }
    }
}

/// List transactional ids
#[utoipa::path(get, path = "/transactions", params(ListQuery),
    responses((status = 200, description = "The longest open transaction is first.", body = Page<Transaction>)))]
pub(crate) async fn list_transactions(
    caller: Caller,
    Query(query): Query<ListQuery>,
) -> Result<Json<Page<Transaction>>> {
    let gathered = caller.call_all(LIST_TRANSACTIONS, v1::ListTransactionsRequest {}).await?;
    let all = gathered.responses.into_iter().flat_map(|(_, response)| response.transactions);
    let mut all: Vec<Transaction> = all.map(Into::into).collect();
    all.sort_by_cached_key(|found| (Reverse(found.open_ms), found.transactional_id.clone()));
    Ok(Json(query.page(all, |found| found.transactional_id.clone())?.missing(gathered.missing)))
}

/// Abort the open transaction and fence its producer
#[utoipa::path(post, path = "/transactions/{transactional_id}/abort",
    responses((status = 200, description = "No transaction is open now.", body = Abort)))]
pub(super) async fn abort_transaction(
    caller: Caller,
    Path(transactional_id): Path<String>,
) -> Result<Json<Abort>> {
    let caller = &caller;
    let request = &v1::TransactionalIdRequest { transactional_id };
    let attempt = || async move {
        let coordinator = caller.call(FIND_TRANSACTION, request.clone()).await?.broker_id;
        caller.call_at(coordinator, ABORT_TRANSACTION, request.clone()).await
    };
    match caller.retry(attempt).await? {
        v1::AbortTransactionResponse { is_known: true, aborted, .. } => Ok(Json(Abort { aborted })),
        _ => Err(Problem::not_found("the transactional id does not exist")),
    }
}
