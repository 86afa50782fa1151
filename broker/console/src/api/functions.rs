//! Lists and describes functions, from the topics of their pools. No response has the value of an environment variable.

use crate::{
    caller::Caller,
    paging::{ListQuery, Page},
    problem::{Problem, Result},
};
use axum::{
    Json,
    extract::{Path, Query},
    http::StatusCode,
};
use cairn_pool::{
    Code, Definition, FunctionState, FunctionView, LogLine, Pool, RedriveState, RedriveView, WorkerView,
    check_pool_name, pool_of_topic,
};
use futures_util::future::join_all;
use serde::Serialize;
use std::collections::BTreeSet;
use utoipa::ToSchema;

/// A description has this many of the newest log lines.
const LOG_LINES_MAX: usize = 200;

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Functions {
    #[serde(flatten)]
    pub(crate) page: Page<FunctionSummary>,
    /// The pools whose functions are missing from the list.
    pub(crate) unexamined_pools: Vec<UnexaminedPool>,
}

#[derive(Clone, Debug, Serialize, ToSchema)]
pub(crate) struct UnexaminedPool {
    pub(crate) pool: String,
    /// Why the pool's topics could not be read.
    pub(crate) reason: String,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct FunctionSummary {
    pub(crate) name: String,
    pub(crate) pool: String,
    /// `starting`, `idle`, `running`, `failing`, `stopped`, `no-worker`, `paused` or `unreadable`.
    #[schema(value_type = String)]
    pub(crate) state: FunctionState,
    /// Null if the definition is unreadable, like `engine` and `from`.
    pub(crate) version: Option<u64>,
    /// `jq` or `wasm`.
    pub(crate) engine: Option<&'static str>,
    /// The input topic.
    pub(crate) from: Option<String>,
    /// The output topics.
    pub(crate) to: Vec<String>,
    /// The consumer group that stores the function's position.
    pub(crate) group: String,
    /// The unread input offsets. Null if a broker did not respond, or the caller may not describe the group or the input topic.
    pub(crate) lag: Option<u64>,
    pub(crate) counters: FunctionCounters,
    /// Why the function is failing, stopped or unreadable. In any other state, its last error.
    pub(crate) error: Option<FunctionError>,
}

/// Numbers of records, without those of workers that ended more than a day ago.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct FunctionCounters {
    pub(crate) input: u64,
    pub(crate) output: u64,
    pub(crate) dead_letters: u64,
    pub(crate) skipped: u64,
    /// Input offsets that were gone before the function read them.
    pub(crate) lost: u64,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct FunctionError {
    /// It can quote a record if the caller may read the input topic. Other callers get a summary.
    pub(crate) message: String,
    pub(crate) partition: Option<u32>,
    /// The offset of the input record, if one caused the error.
    pub(crate) offset: Option<i64>,
    /// By the worker's clock.
    pub(crate) timestamp_ms: i64,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Function {
    #[serde(flatten)]
    pub(crate) summary: FunctionSummary,
    /// Differs for each version, also from those of a deleted function of this name. Null if the definition is unreadable.
    pub(crate) version_id: Option<String>,
    pub(crate) code: FunctionCode,
    /// The names of the environment variables.
    pub(crate) env_names: Vec<String>,
    /// `dead-letter`, `skip` or `stop`.
    pub(crate) on_error: Option<&'static str>,
    pub(crate) dead_letter_topic: Option<String>,
    /// The workers that send heartbeats.
    pub(crate) workers: Vec<FunctionWorker>,
    /// The newest 200 lines of all workers, oldest first.
    pub(crate) logs: Vec<FunctionLogLine>,
    /// The last redrive that was requested through this API.
    pub(crate) redrive: Option<FunctionRedrive>,
}

/// The counts are those that the worker has committed and reported.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct FunctionRedrive {
    /// `waiting`, `running`, `finished`, `failed` or `interrupted`. After the last two, another redrive continues its work.
    #[schema(value_type = String)]
    pub(crate) state: RedriveState,
    /// The user who requested it.
    pub(crate) principal: String,
    pub(crate) requested_ms: i64,
    pub(crate) worker: String,
    /// Letters on which the function has succeeded.
    pub(crate) redriven: u64,
    /// Outputs that were dropped, because they would undo a later record with their key.
    pub(crate) superseded: u64,
    /// Letters that have failed again. They are at the end of the dead-letter topic again, like the missing ones.
    pub(crate) failed: u64,
    /// Letters whose record is gone from the input, or whose outputs might overwrite newer ones.
    pub(crate) missing: u64,
    /// Offsets of the dead-letter topic that were deleted since the redrive before.
    pub(crate) deleted_offsets: u64,
    pub(crate) error: Option<String>,
}

/// Has the jq expressions or the module's digest.
#[derive(Debug, Default, Serialize, ToSchema)]
pub(crate) struct FunctionCode {
    pub(crate) jq: Option<String>,
    pub(crate) key: Option<String>,
    pub(crate) route: Option<String>,
    /// Selects the schema of the outputs.
    pub(crate) schema: Option<String>,
    /// The Protobuf message type of the outputs.
    pub(crate) message: Option<String>,
    pub(crate) module_sha256: Option<String>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct FunctionWorker {
    pub(crate) id: String,
    /// The function's state in this worker.
    #[schema(value_type = String)]
    pub(crate) state: FunctionState,
    pub(crate) partitions: Vec<u32>,
    pub(crate) counters: FunctionCounters,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct FunctionLogLine {
    pub(crate) worker: String,
    /// By the worker's clock.
    pub(crate) timestamp_ms: i64,
    pub(crate) text: String,
}

impl From<cairn_pool::Counters> for FunctionCounters {
    fn from(counters: cairn_pool::Counters) -> Self {
        let cairn_pool::Counters { input, output, dead_letters, skipped, lost } = counters;
        Self { input, output, dead_letters, skipped, lost }
    }
}

impl From<cairn_pool::Fault> for FunctionError {
    fn from(fault: cairn_pool::Fault) -> Self {
        let cairn_pool::Fault { message, partition, offset, timestamp_ms, .. } = fault;
        Self { message, partition, offset, timestamp_ms }
    }
}

impl From<Code> for FunctionCode {
    fn from(code: Code) -> Self {
        match code {
            Code::Jq(jq) => Self {
                jq: Some(jq.expression),
                key: jq.key,
                route: jq.route,
                schema: jq.schema,
                message: jq.message,
                module_sha256: None,
            },
            Code::Wasm(module) => Self { module_sha256: Some(module.sha256), ..Self::default() },
        }
    }
}

impl From<RedriveView> for FunctionRedrive {
    fn from(RedriveView { request, state, progress }: RedriveView) -> Self {
        Self {
            state,
            principal: request.principal,
            requested_ms: request.requested_ms,
            worker: request.worker,
            redriven: progress.redriven,
            superseded: progress.superseded,
            failed: progress.failed,
            missing: progress.missing,
            deleted_offsets: progress.deleted_offsets,
            error: progress.error,
        }
    }
}

impl FunctionSummary {
    fn new(pool: &str, view: &FunctionView) -> Self {
        let spec = view.definition.as_ref().map(|definition| &definition.spec);
        Self {
            name: view.name.clone(),
            pool: pool.to_owned(),
            state: view.state,
            version: view.definition.as_ref().map(|definition| definition.version),
            engine: spec.map(|spec| spec.code.engine()),
            from: spec.map(|spec| spec.input.clone()),
            to: spec.map(|spec| spec.outputs.clone()).unwrap_or_default(),
            group: cairn_pool::group(pool, &view.name),
            lag: None,
            counters: view.counters.into(),
            error: view.error.clone().map(Into::into),
        }
    }
}

impl Function {
    fn new(pool: &str, state: &Pool, view: &FunctionView) -> Self {
        let spec = view.definition.as_ref().map(|definition| &definition.spec);
        let worker = |worker: &WorkerView| {
            Some(FunctionWorker {
                state: worker.state(view.definition.as_ref()?)?,
                id: worker.id.clone(),
                partitions: worker.status.partitions.clone(),
                counters: worker.status.counters.into(),
            })
        };
        Self {
            summary: FunctionSummary::new(pool, view),
            version_id: view.definition.as_ref().map(version_id),
            code: spec.map(|spec| spec.code.clone().into()).unwrap_or_default(),
            env_names: spec.into_iter().flat_map(|spec| spec.env.keys().cloned()).collect(),
            on_error: spec.map(|spec| spec.on_error.name()),
            dead_letter_topic: spec.and_then(|spec| spec.dead_letters()).map(str::to_owned),
            workers: view.workers.iter().filter_map(worker).collect(),
            logs: newest_lines(&view.logs()),
            redrive: state.requested_redrive(view).map(Into::into),
        }
    }
}

fn version_id(definition: &Definition) -> String {
    format!("{}.{}", definition.incarnation, definition.version)
}

/// Fails if a request expects another version than the current one.
pub(super) fn check_version(expected: Option<&str>, current: Option<&Definition>) -> Result<()> {
    if expected.is_none() || expected == current.map(version_id).as_deref() {
        return Ok(());
    }
    let detail =
        "the function has changed or was deleted, so this request changed nothing: describe it again";
    Err(Problem::of_status(StatusCode::CONFLICT, "FUNCTION_CHANGED", detail))
}

/// The functions or tables of all pools.
pub(super) struct Listed<T> {
    pub(super) items: Vec<T>,
    pub(super) unexamined: Vec<UnexaminedPool>,
    /// Whether the caller may not read some pool.
    pub(super) is_denied: bool,
}

/// Converts the last of the lines, which each have their worker's id.
pub(super) fn newest_lines(lines: &[(&str, &LogLine)]) -> Vec<FunctionLogLine> {
    let newest = lines.iter().skip(lines.len().saturating_sub(LOG_LINES_MAX));
    let converted = newest.map(|(worker, line)| FunctionLogLine {
        worker: (*worker).into(),
        timestamp_ms: line.timestamp_ms,
        text: line.text.clone(),
    });
    converted.collect()
}

fn summarize_functions(name: &str, pool: &Pool, now_ms: i64) -> Vec<FunctionSummary> {
    let views = pool.definitions.keys().filter_map(|function| pool.function(function, now_ms));
    views.map(|view| FunctionSummary::new(name, &view)).collect()
}

impl Caller {
    pub(super) async fn visible_topics(&self) -> Result<BTreeSet<String>> {
        Ok(self.all_topics().await?.into_iter().map(|topic| topic.name).collect())
    }

    /// Sets the lags. A coordinator omits a topic that the caller may not describe, which would look like no lag.
    async fn measure_functions(
        &self,
        functions: &mut [FunctionSummary],
        visible: &BTreeSet<String>,
    ) -> Result<()> {
        let lags = self.group_lags(functions.iter().map(|function| function.group.clone()).collect()).await?;
        for function in functions {
            let is_visible = function.from.as_ref().is_some_and(|topic| visible.contains(topic));
            function.lag = lags.get(&function.group).copied().filter(|_| is_visible);
        }
        Ok(())
    }

    /// Also returns whether the caller may not read some pool.
    pub(crate) async fn functions(&self, query: &ListQuery) -> Result<(Functions, bool)> {
        let visible = self.visible_topics().await?;
        let listed = self.list_pools(&visible, summarize_functions).await;
        let mut page = query.page(listed.items, |function| format!("{}/{}", function.pool, function.name))?;
        self.measure_functions(&mut page.items, &visible).await?;
        Ok((Functions { page, unexamined_pools: listed.unexamined }, listed.is_denied))
    }

    /// Reads every pool among the `visible` topics. `summarize` gets a pool's name, its state and the time.
    pub(super) async fn list_pools<T: Send + 'static>(
        &self,
        visible: &BTreeSet<String>,
        summarize: fn(&str, &Pool, i64) -> Vec<T>,
    ) -> Listed<T> {
        let now_ms = self.backend.now_ms();
        let pools: Vec<&str> = visible.iter().filter_map(|topic| pool_of_topic(topic)).collect();
        let mut reads = Vec::new();
        for &name in &pools {
            let owned = name.to_owned();
            reads.push(self.read_pool(name, None, move |pool: &Pool| summarize(&owned, pool, now_ms)));
        }
        let mut listed = Listed { items: Vec::new(), unexamined: Vec::new(), is_denied: false };
        for (result, pool) in join_all(reads).await.into_iter().zip(pools) {
            match result {
                Ok(items) => listed.items.extend(items),
                Err(problem) => {
                    listed.is_denied |= problem.rejects_caller();
                    listed.unexamined.push(UnexaminedPool { pool: pool.into(), reason: problem.detail });
                }
            }
        }
        listed
    }
}

/// List functions
///
/// A pool's functions need the permission to read its topics, `cairn-functions-POOL` and `cairn-function-status-POOL`.
/// `search` applies to `POOL/NAME`.
#[utoipa::path(get, path = "/functions", params(ListQuery),
    responses((status = 200, description = "The functions, by pool and name.", body = Functions)))]
pub(super) async fn list_functions(
    caller: Caller,
    Query(query): Query<ListQuery>,
) -> Result<Json<Functions>> {
    Ok(Json(caller.functions(&query).await?.0))
}

/// Describe a function, with its workers and its log
#[utoipa::path(get, path = "/functions/{pool}/{function}",
    responses((status = 200, description = "The function.", body = Function)))]
pub(crate) async fn describe_function(
    caller: Caller,
    Path((pool, name)): Path<(String, String)>,
) -> Result<Json<Function>> {
    check_pool_name(&pool).map_err(Problem::invalid)?;
    let unknown = Problem::not_found(format!("pool {pool} has no function {name:?}"));
    let now_ms = caller.backend.now_ms();
    let pool_name = pool.clone();
    let function_name = name.clone();
    let describe = move |pool: &Pool| {
        pool.function(&function_name, now_ms).map(|view| Function::new(&pool_name, pool, &view))
    };
    let mut function = caller.read_pool(&pool, Some(name.as_str()), describe).await?.ok_or(unknown)?;
    let visible = caller.visible_topics().await?;
    caller.measure_functions(std::slice::from_mut(&mut function.summary), &visible).await?;
    Ok(Json(function))
}
