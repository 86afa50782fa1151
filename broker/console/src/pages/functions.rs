//! The functions of all pools, with their state, lag and errors.

use super::{
    View,
    findings::{About, findings},
    format::{function_url, measured, number, topic_link},
    function_form::new_function,
    layout::{Tone, badge, heading},
    listing::{
        Column::{Extra, Number, Text},
        Listing,
    },
};
use crate::{
    api::functions::{FunctionError, FunctionSummary},
    caller::Caller,
    problem::Result,
};
use cairn_doctor::excerpt;
use cairn_pool::{DEFAULT_POOL, FunctionState};
use maud::{Html, html};

/// The list shows this much of an error. The function's page has all of it.
pub(super) const ERROR_CHARACTERS_MAX: usize = 160;

pub(super) async fn list(caller: Caller, listing: Listing) -> Result<View> {
    let (functions, is_denied) = caller.functions(&listing.query).await?;
    let empty = match functions.unexamined_pools.as_slice() {
        [] => "There is no function that you may see.",
        _ => "No other pool has a function.",
    };
    let columns = [
        Text("Function"),
        Extra(&Text("From")),
        Extra(&Text("To")),
        Number("Lag"),
        Extra(&Number("Input")),
        Number("Failed"),
    ];
    let body = html! {
        (heading("Functions", "Filters, transformations and routers between topics.", new_function(&caller)))
        (findings(&caller, About::Functions, ""))
        (listing.search("functions", html! {}))
        div #pools data-live[!is_denied] {
            @for unexamined in &functions.unexamined_pools {
                p.notice.warning { "The functions of pool " strong { (unexamined.pool) } " cannot be listed: " (unexamined.reason) }
            }
        }
        // The doctor reports a client that repeats a denied request.
        @if is_denied {
            p.hint { "This page does not refresh, because you may not read every pool. Press Enter to search." }
            (listing.fixed_card("functions", empty, &functions.page, &columns, row))
        } @else {
            (listing.card("functions", empty, &functions.page, &columns, row))
        }
    };
    Ok(View::new("Functions", body))
}

pub(super) fn state_badge(state: FunctionState) -> Html {
    let tone = match state {
        FunctionState::Running | FunctionState::Idle => Tone::Good,
        FunctionState::Starting | FunctionState::Paused => Tone::Neutral,
        FunctionState::NoWorker => Tone::Warning,
        FunctionState::Failing | FunctionState::Stopped | FunctionState::Unreadable => Tone::Critical,
    };
    badge(tone, state.name().replace('-', " "))
}

/// Returns the error if it keeps the function from continuing.
pub(super) fn blocking_error(function: &FunctionSummary) -> Option<&FunctionError> {
    use FunctionState::{Failing, Stopped, Unreadable};
    function.error.as_ref().filter(|_| matches!(function.state, Failing | Stopped | Unreadable))
}

pub(super) fn topic_links<'a>(topics: impl IntoIterator<Item = &'a String>) -> Html {
    html! { @for (index, topic) in topics.into_iter().enumerate() { @if index > 0 { ", " } (topic_link(topic)) } }
}

fn row(function: &FunctionSummary) -> Html {
    let counters = &function.counters;
    html! {
        td.wide {
            @if function.pool != DEFAULT_POOL { span.muted { (function.pool) " / " } }
            a href=(function_url(&function.pool, &function.name)) { (function.name) }
            " " (state_badge(function.state))
            @if counters.lost > 0 { " " (badge(Tone::Warning, "lost input")) }
            @if let Some(error) = blocking_error(function) { p.muted { (excerpt(&error.message, ERROR_CHARACTERS_MAX)) } }
        }
        td.whole.extra { (topic_links(&function.from)) }
        td.wide.extra { (topic_links(&function.to)) }
        td.number { (measured(function.lag, number)) }
        td.number.extra { (number(counters.input)) }
        td.number { (number(counters.dead_letters.saturating_add(counters.skipped))) }
    }
}
