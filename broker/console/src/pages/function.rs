//! One function: its state, its last error, its definition, its workers and its log.

use super::{
    View, dead_letters,
    findings::{About, findings},
    format::{date_time, escape, function_url, group_link, known, list, number, topic_link},
    forms::Action,
    function_form::new_version,
    functions::{blocking_error, state_badge, topic_links},
    layout::{Tone, figures, heading, unavailable},
    listing::{
        Column::{Extra, Number, Text},
        table,
    },
    navigation::record_ref,
};
use crate::{
    Need,
    api::functions::{Function, FunctionError, FunctionLogLine, FunctionSummary, describe_function},
    caller::Caller,
    editor::change_needs,
    problem::Result,
};
use axum::extract::Path;
use cairn_access::Operation;
use cairn_pool::FunctionState;
use cairn_values::text::printable_lines;
use maud::{Html, html};

pub(super) async fn page(caller: Caller, path: Path<(String, String)>) -> Result<View> {
    let described = describe_function(caller.clone(), path).await;
    let function = described.map_err(|problem| unavailable(problem, "The pool's topics cannot be read"))?.0;
    let FunctionSummary { name, pool, state, .. } = &function.summary;
    let description = html! { a href="/console/functions" { "All functions" } " · pool " (pool) " · " (state_badge(*state)) };
    let letters = dead_letters::figure(&caller, &function).await;
    let body = html! {
        div #heading data-live { (heading(name, description, actions(&caller, &function))) }
        (findings(&caller, About::Group, &function.summary.group))
        div #totals data-live { (notices(&caller, &function.summary)) (totals(&function.summary, letters)) }
        div #definition data-live { @if function.summary.version.is_some() { h2 { "Definition" } (definition(&function)) } }
        div #workers data-live { h2 { "Workers" } div.card { (workers(&function)) } }
        div #log data-live { h2 { "Log " span.muted { "newest first, UTC" } } div.card { (log("function", &function.logs)) } }
    };
    Ok(View::new(name, body))
}

fn actions(caller: &Caller, function: &Function) -> Html {
    let FunctionSummary { name, pool, state, version, .. } = &function.summary;
    let may_delete = caller.may_all(&change_needs(pool));
    let may_change = version.is_some() && may_delete;
    let expected =
        function.version_id.as_ref().map(|id| format!("?expected_version_id={id}")).unwrap_or_default();
    let delete = Action::new("DELETE", format!("functions/{}/{}{expected}", escape(pool), escape(name)))
        .only_if(may_delete)
        .next("/console/functions")
        .done("The function was deleted.");
    let pause = |method| {
        Action::new(method, format!("functions/{}/{}/pause", escape(pool), escape(name))).only_if(may_change)
    };
    let letters =
        function.dead_letter_topic.as_deref().filter(|topic| caller.may(Need::topic(Operation::Read, topic)));
    html! {
        @if letters.is_some() { a.button href={ (function_url(pool, name)) "/dead-letters" } { "Dead letters" } }
        @if *state != FunctionState::Paused { (pause("PUT").done("The function is paused.").button("Pause")) }
        @if matches!(state, FunctionState::Paused | FunctionState::Failing | FunctionState::Stopped) {
            (pause("DELETE").done("The function continues.").button("Resume"))
        }
        (new_version(function, may_change))
        (delete.confirmed(
            "Delete function", "Delete this function", name,
            "Its code and its position in the input are deleted permanently. Its output topics and dead letters remain.",
        ))
    }
}

fn notices(caller: &Caller, function: &FunctionSummary) -> Html {
    let label = match function.state {
        FunctionState::Failing => "The function keeps its position, and retries",
        FunctionState::Stopped => "The function has stopped",
        FunctionState::Unreadable => "The function cannot be read",
        _ => "Last error",
    };
    let tone = if blocking_error(function).is_some() { Tone::Critical } else { Tone::Neutral };
    html! {
        @if function.state == FunctionState::NoWorker {
            p.notice.warning { "The pool has no worker. Start one with " code { "cairn function worker --pool " (function.pool) } "." }
        }
        @if function.state == FunctionState::Starting {
            p.notice.neutral { "No worker has started this version yet." }
        }
        @if let Some(error) = &function.error {
            div.notice.(tone.class()) {
                p { strong { (label) } (origin(caller, function.from.as_deref(), error)) }
                p { code.lines { (printable_lines(&error.message)) } }
            }
        }
    }
}

/// When and where an error occurred, with a link to its record.
pub(super) fn origin(caller: &Caller, input: Option<&str>, error: &FunctionError) -> Html {
    html! {
        @if let (Some(topic), Some(partition), Some(offset)) = (input, error.partition, error.offset) {
            " · " (record_ref(caller, topic, partition, offset, &format!("partition {partition}, offset {offset}")))
        }
        @if error.timestamp_ms > 0 { " · " (date_time(error.timestamp_ms)) }
    }
}

fn totals(function: &FunctionSummary, letters: (&str, String, Tone)) -> Html {
    let counters = &function.counters;
    let fault =
        |label, count: u64| (label, number(count), if count > 0 { Tone::Warning } else { Tone::Neutral });
    figures(&[
        ("Lag", known(function.lag, number), Tone::Neutral),
        ("Input", number(counters.input), Tone::Neutral),
        ("Output", number(counters.output), Tone::Neutral),
        letters,
        fault("Skipped", counters.skipped),
        fault("Lost", counters.lost),
    ])
}

fn definition(function: &Function) -> Html {
    let Function { summary, code, .. } = function;
    let sources = [
        ("jq", &code.jq),
        ("Key", &code.key),
        ("Route", &code.route),
        ("Schema of the outputs", &code.schema),
        ("SHA-256 of the module", &code.module_sha256),
    ];
    html! {
        div.card {
            dl.facts {
                div { dt { "From" } dd { (topic_links(&summary.from)) } }
                div { dt { "To" } dd { (topic_links(&summary.to)) } }
                div { dt { "Failed records" } dd {
                    @if let Some(topic) = &function.dead_letter_topic { (topic_link(topic)) } @else { (function.on_error.unwrap_or_default()) }
                } }
                div { dt { "Group" } dd { (group_link(&summary.group)) } }
                div { dt { "Version" } dd { (known(summary.version, number)) } }
                @if !function.env_names.is_empty() { div { dt { "Environment" } dd { (list(&function.env_names)) } } }
            }
            @for (label, source) in sources {
                @if let Some(source) = source { dl.facts { div { dt { (label) } dd { code.lines { (printable_lines(source)) } } } } }
            }
        }
    }
}

fn workers(function: &Function) -> Html {
    if function.workers.is_empty() {
        return html! { p.state { "No running worker has reported on this function." } };
    }
    let rows = html! {
        @for worker in &function.workers { tr {
            td.wide { (printable_lines(&worker.id)) " " (state_badge(worker.state)) }
            td { (list(&worker.partitions)) }
            td.number { (number(worker.counters.input)) }
            td.number.extra { (number(worker.counters.output)) }
        } }
    };
    table("Workers", &[Text("Worker"), Text("Partitions"), Number("Input"), Extra(&Number("Output"))], rows)
}

/// The log of a function or a table, which `noun` names.
pub(super) fn log(noun: &str, lines: &[FunctionLogLine]) -> Html {
    if lines.is_empty() {
        return html! { p.state { "The " (noun) " has logged nothing." } };
    }
    let rows = html! {
        @for line in lines.iter().rev() { tr {
            td.whole.extra { (date_time(line.timestamp_ms)) }
            td.whole.extra { (printable_lines(&line.worker)) }
            td.wide { code.lines { (printable_lines(&line.text)) } span.narrow.muted { (date_time(line.timestamp_ms)) } }
        } }
    };
    table("Log", &[Extra(&Text("Time")), Extra(&Text("Worker")), Text("Line")], rows)
}
