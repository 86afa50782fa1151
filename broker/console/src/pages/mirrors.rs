//! The mirrors that write to this cluster, with the lag of each topic.

use super::{
    View,
    format::{NONE, measured, number, topic_link},
    layout::{Tone, badge, heading},
    listing::{
        Column::{Number, Text},
        Listing, table,
    },
};
use crate::{
    api::mirrors::{Mirror, MirroredTopic, list_mirrors},
    caller::Caller,
    problem::Result,
};
use cairn_values::format::{counted, duration};
use maud::{Html, html};

pub(super) async fn page(caller: Caller, listing: Listing) -> Result<View> {
    let page = list_mirrors(caller.clone(), listing.query()).await?;
    // The doctor reports a client that repeats a denied request.
    let refreshes = page.items.iter().all(|mirror| !mirror.is_denied);
    let body = html! {
        (heading("Mirrors", "The mirrors that copy topics into this cluster, as of their last commit.", html! {}))
        div #list data-live[refreshes] {
            @if !refreshes { p.hint { "This page does not refresh, because you may not read the state of every mirror." } }
            @for mirror in &page.items { (card(mirror, caller.backend.now_ms())) }
            @if page.total == 0 { p.card.state { "There is no mirror that you may see. Start one with " code { "cairn mirror" } "." } }
            @if page.total > page.items.len() { (listing.pager(&page)) }
        }
    };
    Ok(View::new("Mirrors", body))
}

fn card(mirror: &Mirror, now_ms: i64) -> Html {
    let tone = match mirror.state {
        "running" => Tone::Good,
        "unknown" => Tone::Warning,
        _ => Tone::Critical,
    };
    let rows = html! { @for topic in &mirror.topics { tr { (row(topic)) } } };
    html! {
        section.card.mirror {
            header {
                h2 { (mirror.name) " " (badge(tone, mirror.state)) }
                @if let (Some(source), Some(time_ms)) = (&mirror.source_cluster, mirror.committed_ms) {
                    p.muted {
                        "Last commit " (duration(u64::try_from(now_ms.saturating_sub(time_ms)).unwrap_or(0)))
                        " ago, from cluster " code { (source) }
                    }
                }
                @match (mirror.state, &mirror.problem) {
                    (_, Some(problem)) => { p { "Its state topic cannot be read: " (problem) } }
                    ("unknown", _) => { p { "The mirror has not committed yet." } }
                    ("stale", _) => { p { "The mirror has stopped, or cannot write to this cluster." } }
                    ("failing", _) => { p {
                        @if mirror.failing_groups > 0 { "It cannot translate " (counted(mirror.failing_groups as u64, "group")) ". " }
                        code { "cairn mirror status" } " lists all errors."
                    } }
                    _ => {}
                }
            }
            @if !mirror.topics.is_empty() { (table(&mirror.name, &[Text("Topic"), Number("Lag in offsets"), Number("Losses")], rows)) }
        }
    }
}

fn row(topic: &MirroredTopic) -> Html {
    html! {
        td.wide {
            (topic_link(&topic.name))
            @if !topic.errors.is_empty() { " " (badge(Tone::Critical, "failing")) }
            @else if topic.dropped { " " (badge(Tone::Neutral, "no longer copied")) }
            @for error in &topic.errors { p.muted { (error) } }
        }
        td.number { @if topic.dropped { (NONE) } @else { (measured(topic.lag, number)) } }
        td.number { @if topic.losses > 0 { (badge(Tone::Critical, number(topic.losses))) } @else { "0" } }
    }
}
