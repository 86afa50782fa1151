//! The queues of the cluster or of one topic.

use super::{
    View,
    findings::{About, findings},
    format::{UNKNOWN, measured, number, queue_link},
    groups::OFFSETS_TOPIC,
    layout::{Tone, badge, coordinator_notice, heading, outage_of},
    listing::{
        Column::{Extra, Number, Text},
        Listing,
    },
    navigation::broker_ref,
    topic::frame,
};
use crate::{
    api::queues::{QueueSummary, QueuesQuery, RecordCounts, list_queues},
    caller::Caller,
    problem::Result,
};
use axum::extract::{Path, Query};
use maud::{Html, html};

pub(super) async fn list(caller: Caller, listing: Listing) -> Result<View> {
    let content = content(&caller, listing, None).await?;
    let description = "Groups whose workers take and acknowledge single records.";
    Ok(View::new(
        "Queues",
        html! { (heading("Queues", description, html! {})) (findings(&caller, About::Queues, "")) (content) },
    ))
}

pub(super) async fn of_topic(caller: Caller, Path(topic): Path<String>, listing: Listing) -> Result<View> {
    let content = content(&caller, listing, Some(topic.clone())).await?;
    Ok(frame(&caller, &topic, "Queues", html! {}, content))
}

async fn content(caller: &Caller, listing: Listing, topic: Option<String>) -> Result<Html> {
    let query = Query(QueuesQuery { topic: topic.clone() });
    let (page, observed) =
        tokio::try_join!(list_queues(caller.clone(), listing.query(), query), caller.availability())?;
    let has_outage = outage_of(&observed, OFFSETS_TOPIC).is_some();
    let empty = match topic {
        _ if has_outage => "No coordinator has reported a queue.",
        Some(_) => "No queue reads this topic.",
        None => "There are no queues yet. One appears when a worker joins it.",
    };
    let columns = [
        Text("Name"),
        Extra(&Number("Workers")),
        Number("Waiting"),
        Number("Unfinished"),
        Number("Dead"),
        Extra(&Number("Coordinator")),
    ];
    Ok(html! {
        (listing.search("queues", html! {}))
        (coordinator_notice(has_outage, "queues"))
        (listing.card("queues", empty, &page, &columns, |queue| row(caller, queue)))
    })
}

/// Whether records wait in a queue that has no workers.
pub(super) fn is_unattended(has_workers: bool, records: &RecordCounts) -> bool {
    !has_workers && (records.unfinished > 0 || records.waiting.is_some_and(|waiting| waiting > 0))
}

pub(super) fn count_cells(records: &RecordCounts) -> Html {
    html! {
        td.number { (measured(records.waiting, number)) }
        td.number { (number(records.unfinished)) }
        td.number { (number(records.dead_jobs)) }
    }
}

fn row(caller: &Caller, queue: &QueueSummary) -> Html {
    html! {
        td.wide {
            (queue_link(&queue.name))
            @if queue.records.is_some_and(|records| is_unattended(queue.members > 0, &records)) {
                " " (badge(Tone::Warning, "no workers"))
            }
        }
        td.number.extra { (number(queue.members)) }
        @match &queue.records {
            Some(records) => { (count_cells(records)) }
            None => { td.number colspan="3" { span.unknown { (UNKNOWN) } } }
        }
        td.number.extra { (broker_ref(caller, queue.coordinator, &queue.coordinator.to_string())) }
    }
}
