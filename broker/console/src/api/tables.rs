//! Lists and describes Iceberg tables, from the topics of their pools. The broker never contacts a warehouse or a catalog.

use super::functions::{FunctionError, FunctionLogLine, UnexaminedPool, newest_lines};
use crate::{
    caller::Caller,
    paging::{ListQuery, Page},
    problem::{Problem, Result},
};
use axum::{
    Json,
    extract::{Path, Query},
};
use cairn_pool::{
    FunctionState, LossCause, PartitionBy, Pool, TableView, WorkerView, check_pool_name, table_group,
    table_key,
};
use serde::Serialize;
use std::collections::BTreeMap;
use utoipa::ToSchema;

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Tables {
    #[serde(flatten)]
    pub(crate) page: Page<TableSummary>,
    /// The pools whose tables are missing from the list.
    pub(crate) unexamined_pools: Vec<UnexaminedPool>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct TableSummary {
    pub(crate) name: String,
    pub(crate) pool: String,
    /// `starting`, `running`, `failing`, `stopped`, `no-worker`, `paused` or `unreadable`.
    #[schema(value_type = String)]
    pub(crate) state: FunctionState,
    /// The input topic. Null if the definition is unreadable, like `to` and `format`.
    pub(crate) from: Option<String>,
    /// The URL of the table's folder, or its name in the catalog.
    pub(crate) to: Option<String>,
    pub(crate) catalog: Option<String>,
    /// `json`, `registry` or `raw`.
    pub(crate) format: Option<&'static str>,
    /// The group that elects the table's writer.
    pub(crate) group: String,
    /// The readable offsets that the table lacks, as its writer has last measured them. Null unless it is running or failing.
    pub(crate) lag: Option<u64>,
    /// Null until a worker has reported, and a day after the last report.
    pub(crate) counters: Option<TableCounters>,
    /// Why the table is failing, stopped, unreadable or without a worker. In any other state, the last record that did not fit.
    pub(crate) error: Option<FunctionError>,
}

/// The totals of all commits.
#[derive(Clone, Copy, Debug, Serialize, ToSchema)]
pub(crate) struct TableCounters {
    pub(crate) rows: u64,
    /// Rows whose record did not fit the columns.
    pub(crate) errors: u64,
    pub(crate) files: u64,
    /// Ranges of offsets in which the table differs from its topic.
    pub(crate) losses: u64,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Table {
    #[serde(flatten)]
    pub(crate) summary: TableSummary,
    /// The URL of the table's folder, once a worker has loaded the table.
    pub(crate) location: Option<String>,
    /// The declared types, by column.
    pub(crate) columns: BTreeMap<String, String>,
    pub(crate) commit_interval_ms: Option<u64>,
    /// The declared `day`, `hour` or `none`.
    pub(crate) partition_by: Option<&'static str>,
    /// How the writer partitions new rows, such as `day(_timestamp)`. Null if it does not, or has not reported.
    pub(crate) partitioning: Option<String>,
    /// The next offset in each partition.
    pub(crate) positions: Vec<i64>,
    /// The latest 20 losses, oldest first.
    pub(crate) losses: Vec<TableLoss>,
    /// The workers that send heartbeats.
    pub(crate) workers: Vec<TableWorker>,
    /// The newest 200 lines of all workers, oldest first.
    pub(crate) logs: Vec<FunctionLogLine>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct TableLoss {
    pub(crate) partition: u32,
    /// `deleted`, `corrupt`, `source_truncated` or `source_recreated`.
    #[schema(value_type = String)]
    pub(crate) cause: LossCause,
    /// The first offset.
    pub(crate) from: i64,
    /// The offset after the last one, if it is known.
    pub(crate) to: Option<i64>,
    /// By the worker's clock.
    pub(crate) timestamp_ms: i64,
    pub(crate) message: String,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct TableWorker {
    pub(crate) id: String,
    /// The table's state in this worker, or `standby` or `ineligible`.
    pub(crate) state: &'static str,
}

impl From<cairn_pool::TableCounters> for TableCounters {
    fn from(counters: cairn_pool::TableCounters) -> Self {
        let cairn_pool::TableCounters { rows, errors, files, losses } = counters;
        Self { rows, errors, files, losses }
    }
}

impl From<&cairn_pool::TableLoss> for TableLoss {
    fn from(loss: &cairn_pool::TableLoss) -> Self {
        let cairn_pool::TableLoss { partition, cause, from, to, timestamp_ms, .. } = *loss;
        Self { partition, cause, from, to, timestamp_ms, message: loss.to_string() }
    }
}

impl TableSummary {
    fn new(pool: &str, view: &TableView) -> Self {
        let spec = view.definition.as_ref().map(|definition| &definition.spec);
        let progress = view.progress.as_ref();
        // A killed worker leaves its last figure behind.
        let is_measured = matches!(view.state, FunctionState::Running | FunctionState::Failing);
        Self {
            name: view.name.clone(),
            pool: pool.to_owned(),
            state: view.state,
            from: spec.map(|spec| spec.input.clone()),
            to: spec.map(|spec| spec.destination.clone()),
            catalog: spec.and_then(|spec| spec.catalog.clone()),
            format: spec.map(|spec| spec.format.name()),
            group: table_group(pool, &view.name),
            lag: progress.and_then(|progress| progress.lag).filter(|_| is_measured),
            counters: progress.map(|progress| progress.counters.into()),
            error: view.error.clone().map(Into::into),
        }
    }
}

impl Table {
    fn new(pool: &str, view: &TableView) -> Self {
        let spec = view.definition.as_ref().map(|definition| &definition.spec);
        let progress = view.progress.as_ref();
        let worker = |worker: &WorkerView| TableWorker { id: worker.id.clone(), state: view.role_of(worker) };
        Self {
            summary: TableSummary::new(pool, view),
            location: progress.map(|progress| progress.location.clone()),
            columns: spec.map(|spec| spec.columns.clone()).unwrap_or_default(),
            commit_interval_ms: spec.map(|spec| spec.commit_interval_ms),
            partition_by: spec.and_then(|spec| spec.partition_by).map(PartitionBy::name),
            partitioning: progress.and_then(|progress| progress.partitioning.clone()),
            positions: progress.map(|progress| progress.offsets.clone()).unwrap_or_default(),
            losses: progress.into_iter().flat_map(|progress| &progress.losses).map(TableLoss::from).collect(),
            workers: view.workers.iter().filter(|worker| worker.live).map(worker).collect(),
            logs: newest_lines(&view.logs()),
        }
    }
}

fn summarize_tables(name: &str, pool: &Pool, now_ms: i64) -> Vec<TableSummary> {
    let views = pool.tables.keys().filter_map(|table| pool.table(table, now_ms));
    views.map(|view| TableSummary::new(name, &view)).collect()
}

impl Caller {
    /// Also returns whether the caller may not read some pool.
    pub(crate) async fn tables(&self, query: &ListQuery) -> Result<(Tables, bool)> {
        let visible = self.visible_topics().await?;
        let listed = self.list_pools(&visible, summarize_tables).await;
        let page = query.page(listed.items, |table| format!("{}/{}", table.pool, table.name))?;
        Ok((Tables { page, unexamined_pools: listed.unexamined }, listed.is_denied))
    }
}

/// List Iceberg tables
///
/// A pool's tables need the permission to read its topics, `cairn-functions-POOL` and `cairn-function-status-POOL`.
/// `search` applies to `POOL/NAME`.
#[utoipa::path(get, path = "/tables", params(ListQuery),
    responses((status = 200, description = "The tables, by pool and name.", body = Tables)))]
pub(super) async fn list_tables(caller: Caller, Query(query): Query<ListQuery>) -> Result<Json<Tables>> {
    Ok(Json(caller.tables(&query).await?.0))
}

/// Describe an Iceberg table, with its losses, its workers and its log
#[utoipa::path(get, path = "/tables/{pool}/{table}",
    responses((status = 200, description = "The table.", body = Table)))]
pub(crate) async fn describe_table(
    caller: Caller,
    Path((pool, name)): Path<(String, String)>,
) -> Result<Json<Table>> {
    check_pool_name(&pool).map_err(Problem::invalid)?;
    let unknown = Problem::not_found(format!("pool {pool} has no table {name:?}"));
    let now_ms = caller.backend.now_ms();
    let key = table_key(&name);
    let pool_name = pool.clone();
    let describe = move |pool: &Pool| pool.table(&name, now_ms).map(|view| Table::new(&pool_name, &view));
    Ok(Json(caller.read_pool(&pool, Some(key.as_str()), describe).await?.ok_or(unknown)?))
}
