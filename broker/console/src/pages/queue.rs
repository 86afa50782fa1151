//! One queue: its waiting, unfinished and dead records by partition, its workers and its settings.

use super::{
    View,
    findings::{About, findings},
    format::{NONE, escape, known, measured, number, topic_link},
    forms::{Action, Kind, field},
    group::members,
    layout::{Tone, badge, figures, heading, unavailable},
    listing::{
        Column::{Extra, Number, Text},
        Listing, table,
    },
    navigation::record_ref,
    queues::{count_cells, is_unattended},
};
use crate::{
    Need,
    api::queues::{Queue, QueuePartition, QueueSetting, describe_queue, list_queue_settings},
    caller::Caller,
    problem::Result,
};
use axum::extract::{Path, Query};
use cairn_access::Operation;
use cairn_values::{format::counted, setting::with_exact_unit};
use maud::{Html, html};
use serde::Deserialize;

#[derive(Deserialize)]
pub(super) struct QueueQuery {
    pub(super) name: String,
}

pub(super) async fn page(
    caller: Caller,
    listing: Listing,
    Query(QueueQuery { name }): Query<QueueQuery>,
) -> Result<View> {
    // The doctor reports a client that repeats a denied request.
    let settings = async {
        match caller.may(Need::group(Operation::DescribeConfigs, &name)) {
            true => Some(list_queue_settings(caller.clone(), Path(name.clone())).await),
            false => None,
        }
    };
    let (queue, settings) = tokio::join!(describe_queue(caller.clone(), Path(name.clone())), settings);
    let effect =
        format!("The coordinator of {name} is not available, so its records and workers are unknown");
    let mut queue = queue.map_err(|problem| unavailable(problem, &effect))?.0;
    let page = listing.query.page(std::mem::take(&mut queue.partitions), |found| found.topic.clone())?;
    let delete = Action::new("DELETE", format!("queues/{}", escape(&name)))
        .needs(&caller, Need::group(Operation::Delete, &name))
        .next("/console/queues")
        .done("The queue was deleted.")
        .confirmed(
            "Delete queue",
            "Delete this queue",
            &name,
            "It permanently forgets which records are finished, and which are dead.",
        );
    let actions = html! {
        a.button href={ "/console/queue/dead-jobs?name=" (escape(&name)) } { "Dead jobs" }
        (delete)
    };
    let columns = [
        Text("Partition"),
        Extra(&Number("Start")),
        Extra(&Number("End")),
        Number("Waiting"),
        Number("Unfinished"),
        Number("Dead"),
        Extra(&Text("Most delivered")),
    ];
    let body = html! {
        (heading(&name, html! { a href="/console/queues" { "All queues" } " · coordinated by broker " (queue.coordinator) }, actions))
        (findings(&caller, About::Group, &name))
        div #totals data-live { (totals(&queue)) }
        h2 { "Partitions" }
        (listing.search("topics", html! { input type="hidden" name="name" value=(name); }))
        (listing.card("partitions", "No worker has requested a record yet.", &page, &columns, |found| partition_row(&caller, found, queue.delivery_limit)))
        div #members data-live { h2 { "Workers" } div.card { (members(&queue.members)) } }
        @if let Some(settings) = settings {
            h2 { "Settings" }
            @match settings {
                Ok(settings) => { (settings_card(&caller, &name, &settings)) }
                Err(problem) => { p.notice.warning { (problem.detail) } }
            }
        }
    };
    Ok(View::new(name, body))
}

fn totals(queue: &Queue) -> Html {
    let records = &queue.records;
    let tone = |is_warning| if is_warning { Tone::Warning } else { Tone::Neutral };
    html! {
        @if records.lost > 0 {
            p.notice.warning { "Retention deleted " (counted(records.lost, "record")) " that this queue had not finished." }
        }
        (figures(&[
            ("Waiting", known(records.waiting, number), Tone::Neutral),
            ("Unfinished", number(records.unfinished), Tone::Neutral),
            ("Dead", number(records.dead_jobs), tone(records.dead_jobs > 0)),
            ("Workers", number(queue.members.len()), tone(is_unattended(!queue.members.is_empty(), records))),
        ]))
        p.hint {
            "A record is dead when a worker rejects it, or after delivery " (queue.delivery_limit) " fails. "
            "The queue keeps it until you redrive or discard it."
            @if let Some(topic) = &queue.dead_letter_topic { " Its dead letter goes to " (topic_link(topic)) "." }
        }
    }
}

fn partition_row(caller: &Caller, found: &QueuePartition, limit: u32) -> Html {
    let most_delivered = found.most_delivered_offset.map(|offset| {
        html! {
            (record_ref(caller, &found.topic, found.partition, offset, &format!("offset {offset}")))
            " " span.muted { "(" (found.highest_delivery_count) " of " (limit) " deliveries)" }
        }
    });
    html! {
        td.wide {
            (topic_link(&found.topic)) " " span.muted { "/" } " " (found.partition)
            @if found.dead_jobs_full { " " (badge(Tone::Critical, "stopped by dead jobs")) }
            @if let Some(record) = &most_delivered { p.narrow { (record) } }
        }
        td.number.extra { (number(found.start_offset)) }
        td.number.extra { (measured(found.end_offset, number)) }
        (count_cells(&found.records))
        td.extra { @if let Some(record) = &most_delivered { (record) } @else { (NONE) } }
    }
}

fn settings_card(caller: &Caller, name: &str, settings: &[QueueSetting]) -> Html {
    let rows = html! {
        @for setting in settings { tr {
            td.wide { code { (setting.name) } p.muted { (setting.documentation) } }
            td.name { (with_exact_unit(&setting.name, &setting.value)) @if setting.is_default { " " span.muted { "default" } } }
        } }
    };
    let fields = field("One NAME=VALUE on each line", "set", Kind::Pairs, "share.delivery.count.limit=10");
    let change = Action::new("PATCH", format!("queues/{}/settings", escape(name)))
        .needs(caller, Need::group(Operation::AlterConfigs, name))
        .compare(format!("/api/v1/queues/{}/settings", escape(name)))
        .done("The settings were changed.");
    html! {
        div.card {
            (table("Settings", &[Text("Setting"), Text("Value")], rows))
            div.pager { span {} (change.dialog("Change settings", "Change this queue's settings", fields)) }
        }
    }
}
