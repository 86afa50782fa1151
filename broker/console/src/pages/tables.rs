//! The Iceberg tables of all pools, and one table with its error, losses, workers and log.

use super::{
    View,
    findings::{About, findings},
    format::{NONE, date_time, escape, group_link, known, measured, number, readable},
    function::{log, origin},
    functions::{ERROR_CHARACTERS_MAX, state_badge, topic_links},
    layout::{Tone, badge, figures, heading, unavailable},
    listing::{
        Column::{Extra, Number, Text},
        Listing, table,
    },
};
use crate::{
    api::tables::{Table, TableSummary, describe_table},
    caller::Caller,
    problem::Result,
};
use axum::extract::Path;
use cairn_doctor::excerpt;
use cairn_pool::{DEFAULT_POOL, FunctionState};
use cairn_values::text::printable_lines;
use maud::{Html, html};

pub(super) async fn list(caller: Caller, listing: Listing) -> Result<View> {
    let (tables, is_denied) = caller.tables(&listing.query).await?;
    let empty = match tables.unexamined_pools.as_slice() {
        [] => "There is no table that you may see.",
        _ => "No other pool has a table.",
    };
    let columns = [
        Text("Table"),
        Extra(&Text("From")),
        Extra(&Text("To")),
        Number("Lag"),
        Extra(&Number("Rows")),
        Number("Errors"),
    ];
    let description = html! { "Iceberg tables that get every record of a topic. Add one with " code { "cairn table create" } "." };
    let body = html! {
        (heading("Tables", description, html! {}))
        (findings(&caller, About::Tables, ""))
        (listing.search("tables", html! {}))
        div #pools data-live[!is_denied] {
            @for unexamined in &tables.unexamined_pools {
                p.notice.warning { "The tables of pool " strong { (unexamined.pool) } " cannot be listed: " (unexamined.reason) }
            }
        }
        // The doctor reports a client that repeats a denied request.
        @if is_denied {
            p.hint { "This page does not refresh, because you may not read every pool. Press Enter to search." }
            (listing.fixed_card("tables", empty, &tables.page, &columns, row))
        } @else {
            (listing.card("tables", empty, &tables.page, &columns, row))
        }
    };
    Ok(View::new("Tables", body))
}

fn is_blocked(state: FunctionState) -> bool {
    !matches!(
        state,
        FunctionState::Starting | FunctionState::Idle | FunctionState::Running | FunctionState::Paused
    )
}

fn row(summary: &TableSummary) -> Html {
    let counters = summary.counters;
    let error = summary.error.as_ref().filter(|_| is_blocked(summary.state));
    html! {
        td.wide {
            @if summary.pool != DEFAULT_POOL { span.muted { (summary.pool) " / " } }
            a href={ "/console/tables/" (escape(&summary.pool)) "/" (escape(&summary.name)) } { (summary.name) }
            " " (state_badge(summary.state))
            @if counters.is_some_and(|counters| counters.losses > 0) { " " (badge(Tone::Warning, "losses")) }
            @if let Some(error) = error { p.muted { (excerpt(&error.message, ERROR_CHARACTERS_MAX)) } }
        }
        td.whole.extra { (topic_links(&summary.from)) }
        td.wide.extra { (printable_lines(summary.to.as_deref().unwrap_or(NONE))) }
        td.number { (measured(summary.lag, number)) }
        td.number.extra { (measured(counters.map(|counters| counters.rows), number)) }
        td.number { (measured(counters.map(|counters| counters.errors), number)) }
    }
}

pub(super) async fn page(caller: Caller, path: Path<(String, String)>) -> Result<View> {
    let described = describe_table(caller.clone(), path).await;
    let described = described.map_err(|problem| unavailable(problem, "The pool's topics cannot be read"))?.0;
    let TableSummary { name, pool, state, group, .. } = &described.summary;
    let description =
        html! { a href="/console/tables" { "All tables" } " · pool " (pool) " · " (state_badge(*state)) };
    let body = html! {
        div #heading data-live { (heading(name, description, html! {})) }
        (findings(&caller, About::Group, group))
        div #totals data-live { (notices(&caller, &described.summary)) (totals(&described.summary)) }
        div #definition data-live { @if described.summary.from.is_some() { h2 { "Definition" } (definition(&described)) } }
        div #losses data-live { @if !described.losses.is_empty() { h2 { "Losses" } div.card { (losses(&described)) } } }
        div #workers data-live { h2 { "Workers" } div.card { (workers(&described)) } }
        div #log data-live { h2 { "Log " span.muted { "newest first, UTC" } } div.card { (log("table", &described.logs)) } }
    };
    Ok(View::new(name, body))
}

fn notices(caller: &Caller, summary: &TableSummary) -> Html {
    let label = match summary.state {
        FunctionState::Failing => "The table keeps its positions, and retries",
        FunctionState::Stopped => "The table has stopped",
        FunctionState::Unreadable => "The table cannot be read",
        FunctionState::NoWorker => "The pool's workers ignore the table",
        _ => "Last record that did not fit",
    };
    let tone = if is_blocked(summary.state) { Tone::Critical } else { Tone::Neutral };
    html! {
        @if summary.state == FunctionState::NoWorker {
            p.notice.warning {
                "No worker writes this table. Start one with "
                code { "cairn function worker --pool " (summary.pool) " --warehouse URL" } "."
            }
        }
        @if let Some(error) = &summary.error {
            div.notice.(tone.class()) {
                p { strong { (label) } (origin(caller, summary.from.as_deref(), error)) }
                p { code.lines { (printable_lines(&error.message)) } }
            }
        }
    }
}

fn totals(summary: &TableSummary) -> Html {
    let counters = summary.counters;
    let fault = |label, count: Option<u64>| {
        (label, known(count, number), if count > Some(0) { Tone::Warning } else { Tone::Neutral })
    };
    figures(&[
        ("Lag", known(summary.lag, number), Tone::Neutral),
        ("Rows", known(counters.map(|counters| counters.rows), number), Tone::Neutral),
        ("Files", known(counters.map(|counters| counters.files), number), Tone::Neutral),
        fault("Rows with an error", counters.map(|counters| counters.errors)),
        fault("Losses", counters.map(|counters| counters.losses)),
    ])
}

fn definition(described: &Table) -> Html {
    let summary = &described.summary;
    let interval =
        described.commit_interval_ms.and_then(|interval_ms| readable("ms", &interval_ms.to_string()));
    let columns: Vec<String> =
        described.columns.iter().map(|(name, kind)| format!("{name}:{kind}")).collect();
    let columns = Some(columns.join("\n")).filter(|columns| !columns.is_empty());
    let location = described.location.as_deref().filter(|_| summary.catalog.is_some());
    let texts = [
        ("To", summary.to.as_deref()),
        ("Catalog", summary.catalog.as_deref()),
        ("Location", location),
        ("Partitioned by", described.partitioning.as_deref()),
        ("Declared columns", columns.as_deref()),
    ];
    html! {
        div.card {
            dl.facts {
                div { dt { "From" } dd { (topic_links(&summary.from)) } }
                div { dt { "Format" } dd { (summary.format.unwrap_or(NONE)) } }
                div { dt { "Commit interval" } dd { (interval.as_deref().unwrap_or(NONE)) } }
                div { dt { "Group" } dd { (group_link(&summary.group)) } }
            }
            @for (label, text) in texts {
                @if let Some(text) = text { dl.facts { div { dt { (label) } dd { code.lines { (printable_lines(text)) } } } } }
            }
        }
    }
}

fn losses(described: &Table) -> Html {
    let rows = html! {
        @for loss in described.losses.iter().rev() { tr {
            td.whole.extra { (date_time(loss.timestamp_ms)) }
            td.wide { (loss.message) }
        } }
    };
    table("Losses", &[Extra(&Text("Time")), Text("Loss")], rows)
}

fn workers(described: &Table) -> Html {
    if described.workers.is_empty() {
        return html! { p.state { "No running worker has reported on this table." } };
    }
    let rows = html! {
        @for worker in &described.workers { tr { td.wide { (printable_lines(&worker.id)) } td { (worker.state) } } }
    };
    table("Workers", &[Text("Worker"), Text("State")], rows)
}
