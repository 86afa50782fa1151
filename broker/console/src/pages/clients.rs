//! The clients of the cluster or of one topic.

use super::{
    View,
    format::{NONE, list, number, topic_link},
    layout::heading,
    listing::{
        Column::{Extra, Number, Text},
        Listing,
    },
    topic::frame,
};
use crate::{
    api::clients::{ClientUsage, TopicUsage, page_of_clients},
    caller::Caller,
    problem::Result,
};
use axum::extract::Path;
use cairn_values::format::activity;
use maud::{Html, html};
use std::cmp::Reverse;

/// A cell has this many topics.
const TOPICS_SHOWN_MAX: usize = 5;

pub(super) async fn page(caller: Caller, listing: Listing) -> Result<View> {
    let content = content(&caller, &listing, None).await?;
    let summary = "The applications that are connected, or used a topic in the last hour.";
    Ok(View::new("Clients", html! { (heading("Clients", summary, html! {})) (content) }))
}

pub(super) async fn of_topic(caller: Caller, Path(topic): Path<String>, listing: Listing) -> Result<View> {
    let content = content(&caller, &listing, Some(&topic)).await?;
    Ok(frame(&caller, &topic, "Clients", html! {}, content))
}

async fn content(caller: &Caller, listing: &Listing, topic: Option<&str>) -> Result<Html> {
    let (page, truncated) = page_of_clients(caller, &listing.query, topic).await?;
    let empty = match topic {
        Some(_) if truncated.is_empty() => "No client has used this topic in the last hour.",
        _ => "The brokers reported no clients.",
    };
    let columns = [
        Text("Client"),
        Text("Library"),
        Extra(&Text("Address")),
        Extra(&Number("Connections")),
        Text("Produces"),
        Text("Consumes"),
    ];
    Ok(html! {
        (listing.search("clients", html! {}))
        div #list data-live {
            @if !truncated.is_empty() {
                p.notice.warning {
                    "This list may be incomplete. These brokers had more clients and topics than they can remember: "
                    (list(&truncated)) "."
                }
            }
            (listing.fixed_card("clients", empty, &page, &columns, row))
        }
    })
}

fn row(client: &ClientUsage) -> Html {
    html! {
        td.wide {
            @if client.client_id.is_empty() { (NONE) } @else { code { (client.client_id) } }
            p.muted { (client.principal) }
        }
        td data-label="Library" {
            (client.library.as_deref().unwrap_or(NONE))
            @if let Some(version) = &client.version { " " (version) }
            p.muted { (client.protocol) }
        }
        td.extra { (client.address) }
        td.number.extra { (number(client.connections)) }
        td.wide data-label="Produces" { (topics(&client.produced)) }
        td.wide data-label="Consumes" { (topics(&client.consumed)) }
    }
}

/// Names the busiest topics with their rates.
fn topics(topics: &[TopicUsage]) -> Html {
    let mut topics = Vec::from_iter(topics);
    topics.sort_by_key(|usage| (Reverse(usage.bytes_per_second), usage.idle_ms));
    html! {
        @if topics.is_empty() { (NONE) }
        @for usage in topics.iter().take(TOPICS_SHOWN_MAX) { div {
            @if let Some(name) = &usage.topic { (topic_link(name)) } @else { "Topics that you may not see" }
            " " span.muted.whole { (activity(usage.bytes_per_second, usage.idle_ms)) }
        } }
        @if topics.len() > TOPICS_SHOWN_MAX { p.muted { (number(topics.len() - TOPICS_SHOWN_MAX)) " more" } }
    }
}
