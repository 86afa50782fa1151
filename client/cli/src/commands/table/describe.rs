//! `cairn table describe`: a table's definition, state, losses, workers and lag.

use super::{
    list::{self, PartitionLag, Summary},
    target::{Named, no_worker_note},
};
use crate::{
    commands::function::{describe::field_lines, list::or_dash},
    support::{
        failure::Failure,
        session::Session,
        table::{Align, Table, counted},
        values::{self, format_timestamp},
    },
};
use cairn_function::PoolError;
use cairn_pool::{TableCounters, TableDefinition, TableView, WorkerView};
use serde::Serialize;
use serde_json::{Value, json};
use std::time::Duration;

#[derive(Serialize)]
struct Description<'a> {
    #[serde(flatten)]
    summary: &'a Summary<'a>,
    definition: Option<&'a TableDefinition>,
    partitioning: Option<&'a str>,
    current_view: Option<&'a str>,
    partitions: &'a [PartitionLag],
    workers: Vec<Value>,
}

pub(super) async fn run(Named { name, pool }: &Named, session: &Session) -> Result<(), Failure> {
    let state = cairn_function::read_pool(&session.client, &pool.pool).await?;
    let view = state.table(name, values::now_ms()).ok_or_else(|| PoolError::UnknownTable(name.clone()))?;
    let lags = list::lags(&session.client.admin(), &view).await;
    let summary = Summary::new(&pool.pool, &view, &lags);
    let worker = |worker: &WorkerView| {
        json!({
            "worker": worker.id,
            "state": view.role_of(worker),
            "error": worker.status.error,
            "reported_ms": worker.reported_ms,
        })
    };
    let description = Description {
        summary: &summary,
        definition: view.definition.as_ref(),
        partitioning: view.progress.as_ref().and_then(|progress| progress.partitioning.as_deref()),
        current_view: current_view(&view),
        partitions: &lags,
        workers: view.workers.iter().map(worker).collect(),
    };
    session.output.print(&description, || text(&pool.pool, &view, &summary, &lags))?;
    for note in no_worker_note(pool, &view).into_iter().chain(list::deleted_note(&view, &lags)) {
        session.output.print_note(&format!("note: {note}"));
    }
    Ok(())
}

fn current_view(view: &TableView) -> Option<&str> {
    view.progress.as_ref()?.current_view.as_deref()
}

fn text(pool: &str, view: &TableView, summary: &Summary<'_>, lags: &[PartitionLag]) -> String {
    let mut fields = vec![
        ("table", view.name.clone()),
        ("pool", pool.to_owned()),
        ("state", view.state.name().to_owned()),
    ];
    if let Some(TableDefinition { spec, .. }) = &view.definition {
        fields.extend([("from", spec.input.clone()), ("to", spec.destination.clone())]);
        if let Some(catalog) = &spec.catalog {
            fields.push(("catalog", catalog.clone()));
            fields.extend(view.progress.iter().map(|progress| ("location", progress.location.clone())));
        }
        fields.push(("format", spec.format.name().to_owned()));
        fields.extend(spec.columns.iter().map(|(name, kind)| ("column", format!("{name}:{kind}"))));
        fields.push(("interval", format!("{:?}", Duration::from_millis(spec.commit_interval_ms))));
    }
    fields.extend([("group", summary.group.clone()), ("lag", or_dash(summary.lag))]);
    if let Some(progress) = &view.progress {
        let TableCounters { rows, errors, files, losses } = progress.counters;
        fields.push(("rows", format!("{rows} in {}, {errors} with an error", counted(files, "file"))));
        fields.push((
            "layout",
            progress
                .partitioning
                .as_ref()
                .map_or_else(|| "unpartitioned".to_owned(), |by| format!("partitioned by {by}")),
        ));
        fields.push(("losses", losses.to_string()));
        let lines =
            progress.losses.iter().map(|loss| format!("{} {loss}", format_timestamp(loss.timestamp_ms)));
        fields.extend(lines.map(|line| ("loss", line)));
    }
    if let Some(error) = &view.error {
        let time = (error.timestamp_ms > 0).then(|| format!("{} ", format_timestamp(error.timestamp_ms)));
        fields.push(("last error", format!("{}{error}", time.unwrap_or_default())));
    }
    let mut text = field_lines(fields);
    if !lags.is_empty() {
        let mut table = Table::new(&["PARTITION", "POSITION", "END", "LAG"].map(|name| (name, Align::Right)));
        for PartitionLag { partition, position, end, lag, .. } in lags {
            table.row([partition.to_string(), position.to_string(), end.to_string(), lag.to_string()]);
        }
        text += &format!("\n{}", table.render());
    }
    if !view.workers.is_empty() {
        let mut table = Table::new(&[("WORKER", Align::Left), ("STATE", Align::Left)]);
        for worker in &view.workers {
            table.row([worker.id.clone(), view.role_of(worker).to_owned()]);
        }
        text += &format!("\n{}", table.render());
    }
    if let Some(sql) = current_view(view) {
        text += &format!("\n{sql}\n");
    }
    text
}
