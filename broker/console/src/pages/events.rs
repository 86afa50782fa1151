//! The event timeline.

use super::{
    View,
    format::{NONE, date_time},
    layout::{Tone, badge, heading},
    listing::{
        Column::{Number, Text},
        Listing,
    },
};
use crate::{
    api::events::{Event, EventsQuery, newest_events},
    caller::Caller,
    problem::Result,
};
use axum::extract::Query;
use maud::{Html, html};

/// The fields that a row shows before it is opened.
const LEADING_FIELDS: [&str; 6] = ["operation", "cause", "group", "topic", "partition", "principal"];
const PERIODS: [(&str, &str); 4] =
    [("", "All time"), ("15m", "Last 15 minutes"), ("1h", "Last hour"), ("1d", "Last day")];

pub(super) async fn page(caller: Caller, listing: Listing, Query(query): Query<EventsQuery>) -> Result<View> {
    let filters = html! {
        select name="since" aria-label="Period" {
            @for (since, label) in PERIODS { option value=(since) selected[query.since.as_deref() == Some(since)] { (label) } }
        }
        label.check { input type="checkbox" name="problems_only" value="true" checked[query.problems_only == Some(true)]; "Problems only" }
    };
    let page = newest_events(caller, listing.query.clone(), query).await?;
    let columns = [Text("Time (UTC)"), Text("Level"), Text("Event"), Number("Broker")];
    let body = html! {
        (heading("Events", "What happened in the cluster and why, newest first.", html! {}))
        (listing.search("events", filters))
        (listing.card("events", "No events in this period.", &page, &columns, row))
    };
    Ok(View::new("Events", body))
}

fn row(event: &Event) -> Html {
    let tone = match event.level.as_str() {
        "INFO" => Tone::Neutral,
        "WARN" => Tone::Warning,
        _ => Tone::Critical,
    };
    html! {
        td.whole.muted { (date_time(event.time_ms)) }
        td { (badge(tone, event.level.to_lowercase())) }
        td.wide { details.event data-key={ (event.time_ms) (event.kind) (event.broker) } {
            summary {
                (event.message)
                @for name in LEADING_FIELDS { @if let Some(value) = event.fields.get(name) { " " code { (name) "=" (value) } } }
            }
            dl {
                dt { "event" } dd { (event.kind) }
                @for (name, value) in &event.fields { dt { (name) } dd { (value) } }
                dt { "recorded by" } dd { "broker " (event.broker) }
            }
        } }
        td.number data-label="Broker" { @if let Some(broker) = event.concerned_broker() { (broker) } @else { (NONE) } }
    }
}
