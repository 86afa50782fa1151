//! `cairn table list`, and the summary of a table that `describe` extends.

use super::target::no_worker_note;
use crate::{
    commands::function::{list::or_dash, target::PoolArg},
    support::{
        failure::Failure,
        session::Session,
        table::{Align, Table, counted, printable},
        values,
    },
};
use cairn_client::{Admin, OffsetAt};
use cairn_pool::{Fault, FunctionState, TableCounters, TableFormat, TableLoss, TableView};
use futures_util::{StreamExt as _, stream};
use serde::Serialize;
use std::time::Duration;
use tokio::time::timeout;

const LOOKUPS_IN_FLIGHT: usize = 16;
/// A partition without a leader must not hide the table's state for long.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// How far a table is behind in one partition.
#[derive(Serialize)]
pub(super) struct PartitionLag {
    pub(super) partition: u32,
    /// The next offset to add to the table.
    pub(super) position: i64,
    /// The last stable offset.
    pub(super) end: i64,
    pub(super) lag: u64,
    /// The offsets after the position that the topic has deleted. A worker may have read them and not committed them yet.
    pub(super) deleted: u64,
}

/// One table, as `--output json` prints it. The fields of an unreadable definition are null.
#[derive(Serialize)]
pub(super) struct Summary<'a> {
    name: &'a str,
    pool: &'a str,
    state: FunctionState,
    from: Option<&'a str>,
    to: Option<&'a str>,
    catalog: Option<&'a str>,
    format: Option<TableFormat>,
    location: Option<&'a str>,
    pub(super) group: String,
    pub(super) lag: Option<u64>,
    /// Null until a worker has reported, and a day after the last report.
    counters: Option<TableCounters>,
    error: Option<&'a Fault>,
    losses: &'a [TableLoss],
}

impl<'a> Summary<'a> {
    pub(super) fn new(pool: &'a str, view: &'a TableView, lags: &[PartitionLag]) -> Self {
        let spec = view.definition.as_ref().map(|definition| &definition.spec);
        let progress = view.progress.as_ref();
        Self {
            name: &view.name,
            pool,
            state: view.state,
            from: spec.map(|spec| spec.input.as_str()),
            to: spec.map(|spec| spec.destination.as_str()),
            catalog: spec.and_then(|spec| spec.catalog.as_deref()),
            format: spec.map(|spec| spec.format),
            location: progress.map(|progress| progress.location.as_str()),
            group: cairn_pool::table_group(pool, &view.name),
            lag: lags.iter().map(|partition| partition.lag).reduce(u64::saturating_add),
            counters: progress.map(|progress| progress.counters),
            error: view.error.as_ref(),
            losses: progress.map(|progress| progress.losses.as_slice()).unwrap_or_default(),
        }
    }
}

/// Compares the reported positions with the input's current ends. Returns nothing if either is unknown.
pub(super) async fn lags(admin: &Admin, view: &TableView) -> Vec<PartitionLag> {
    timeout(LOOKUP_TIMEOUT, Box::pin(look_up_lags(admin, view))).await.ok().flatten().unwrap_or_default()
}

async fn look_up_lags(admin: &Admin, view: &TableView) -> Option<Vec<PartitionLag>> {
    let input = &view.definition.as_ref()?.spec.input;
    let progress = view.progress.as_ref()?;
    let topic = admin.describe_topic(input).await.ok()?.summary;
    if topic.topic_id != progress.topic_id {
        return None;
    }
    let partitions = Vec::from_iter(0..topic.partitions);
    let mut lags = Vec::new();
    let starts = admin.list_offsets(input, &partitions, OffsetAt::Earliest).await.ok()?;
    for (found, start) in admin.last_stable_offsets(input, &partitions).await.ok()?.into_iter().zip(starts) {
        let partition = found.partition;
        let end = found.offset?;
        lags.push(PartitionLag {
            partition,
            position: progress.offset(partition),
            end,
            lag: progress.lag_in(partition, end),
            deleted: progress.lag_in(partition, start.offset?),
        });
    }
    Some(lags)
}

/// Warns of a loss that no worker can report yet. A running worker reports its own, and may still hold the deleted records.
pub(super) fn deleted_note(view: &TableView, lags: &[PartitionLag]) -> Option<String> {
    let deleted = lags.iter().map(|partition| partition.deleted).fold(0, u64::saturating_add);
    (deleted > 0 && view.state != FunctionState::Running).then(|| {
        format!(
            "the topic has deleted {} that table '{}' lacks; raise the topic's retention to keep the rest",
            counted(deleted, "offset"),
            view.name
        )
    })
}

pub(super) async fn run(pool: &PoolArg, session: &Session) -> Result<(), Failure> {
    let state = cairn_function::read_pool(&session.client, &pool.pool).await?;
    let admin = session.client.admin();
    let views = state.table_views(values::now_ms());
    let lookups: Vec<_> = views.iter().map(|view| lags(&admin, view)).collect();
    let lags: Vec<_> = stream::iter(lookups).buffered(LOOKUPS_IN_FLIGHT).collect().await;
    let rows: Vec<_> =
        views.iter().zip(&lags).map(|(view, lags)| Summary::new(&pool.pool, view, lags)).collect();
    let hint = format!(
        "no tables in pool '{}'; create one with: cairn table create NAME{} --from TOPIC --to URL --format json",
        pool.pool,
        pool.option()
    );
    session.output.print_list(&rows, &table(&rows), &hint)?;
    for (view, lags) in views.iter().zip(&lags) {
        if let (FunctionState::Failing | FunctionState::Stopped | FunctionState::Unreadable, Some(error)) =
            (view.state, &view.error)
        {
            session.output.print_note(&printable(&format!(
                "{} is {}: {error}",
                view.name,
                view.state.name()
            )));
        }
        for note in no_worker_note(pool, view).into_iter().chain(deleted_note(view, lags)) {
            session.output.print_note(&format!("note: {note}"));
        }
    }
    Ok(())
}

fn table(rows: &[Summary<'_>]) -> Table {
    let names = ["TABLE", "STATE", "FROM", "TO"].map(|name| (name, Align::Left));
    let numbers = ["LAG", "ROWS", "ERRORS", "LOSSES"].map(|name| (name, Align::Right));
    let mut table = Table::new(&[names, numbers].concat());
    for row in rows {
        let names = [row.name.to_owned(), row.state.name().to_owned(), or_dash(row.from), or_dash(row.to)];
        let numbers = [
            row.lag,
            row.counters.map(|counters| counters.rows),
            row.counters.map(|counters| counters.errors),
            row.counters.map(|counters| counters.losses),
        ];
        table.row(names.into_iter().chain(numbers.map(or_dash)));
    }
    table
}
