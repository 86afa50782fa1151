//! The list of topics.

use super::{
    View,
    findings::{About, findings},
    format::{NONE, escape, measured, number, readable, rounded, topic_link},
    forms::{Action, Kind, field},
    layout::{Tone, badge, heading, no_known_fault, outage_of},
    listing::{
        Column::{Actions, Extra, Number, Sorted, Text},
        Listing,
    },
    navigation::may_create_topics,
};
use crate::{
    Need,
    api::{
        topics::{TopicSummary, TopicsQuery, select_topics},
        usage::Retention,
    },
    caller::Caller,
    problem::Result,
};
use axum::extract::Query;
use cairn_access::Operation;
use cairn_durable::TopicRole;
use cairn_proto::v1::Availability;
use cairn_values::format::bytes;
use maud::{Html, html};

pub(super) async fn page(caller: Caller, listing: Listing, Query(query): Query<TopicsQuery>) -> Result<View> {
    let shows_internal = query.internal == Some(true);
    let mut topics = caller.all_topics().await?;
    // The API's field covers only the topics that brokers write.
    for topic in &mut topics {
        topic.internal |= TopicRole::of(&topic.name, false).is_internal();
    }
    let query = TopicsQuery { internal: Some(shows_internal), usage: Some(true), ..query };
    let (page, observed) = tokio::try_join!(
        select_topics(&caller, topics, listing.query.clone(), query),
        caller.availability()
    )?;
    let fields = html! {
        (field("Name", "name", Kind::Required, ""))
        div.pair {
            (field("Partitions", "partitions", Kind::Number, "default"))
            (field("Replication factor", "replication_factor", Kind::Number, "default"))
        }
        label { span { "Cleanup" } select name="cleanup" {
            option value="" { "The cluster's default" }
            option value="delete" { "Delete old records" }
            option value="compact" { "Compact: keep the latest record of each key" }
            option value="compact,delete" { "Compact, and delete old records" }
        } }
        (field("Settings, one on each line", "settings", Kind::Pairs, "retention.ms=30d"))
    };
    let create = Action::new("POST", "topics")
        .only_if(may_create_topics(&caller))
        .builder("topic")
        .next("/console/topics/{name}")
        .done("The topic was created.");
    let columns = [
        Sorted(&Text("Name"), "name"),
        Extra(&Text("State")),
        Sorted(&Number("Size"), "-size"),
        Sorted(&Number("Records/s"), "-rate"),
        Extra(&Sorted(&Number("Retention"), "-retention")),
        Extra(&Sorted(&Number("Partitions"), "-partitions")),
        Extra(&Number("Replicas")),
        Extra(&Actions),
    ];
    let empty = match may_create_topics(&caller) {
        true => "There are no topics yet. Create one to start producing.",
        false => "There is no topic that you may see.",
    };
    let body = html! {
        (heading("Topics", "The topics that you may see.", create.dialog("Create topic", "Create a topic", fields)))
        (findings(&caller, About::Topics, ""))
        (listing.search("topics", html! {
            label.check { input type="checkbox" name="internal" value="true" checked[shows_internal]; "Show internal topics" }
        }))
        (listing.card("topics", empty, &page, &columns, |topic| row(&caller, topic, &observed)))
    };
    Ok(View::new("Topics", body))
}

fn state(topic: &TopicSummary, observed: &Availability) -> Html {
    match (outage_of(observed, &topic.name), topic.under_replicated_partitions) {
        (Some(outage), _) => html! {
            (badge(Tone::Critical, format!("{} unwritable", outage.unwritable.len())))
            @if !outage.unreadable.is_empty() { " " (badge(Tone::Critical, format!("{} offline", outage.unreadable.len()))) }
        },
        (None, _) if topic.corrupt_partitions > 0 => {
            badge(Tone::Critical, format!("{} corrupt", topic.corrupt_partitions))
        }
        (None, 0) => no_known_fault(observed),
        (None, short) => badge(Tone::Warning, format!("{short} under-replicated")),
    }
}

/// Describes what a topic keeps, as `7 days, 1 GiB per partition`.
pub(super) fn retention(retention: Option<Retention>) -> String {
    let Some(Retention { ms, bytes, compacted }) = retention else { return NONE.into() };
    let limits = [
        compacted.then(|| "compacted".to_owned()),
        ms.and_then(|ms| readable("retention.ms", &ms.to_string())),
        bytes.and_then(|bytes| Some(readable("retention.bytes", &bytes.to_string())? + " per partition")),
    ];
    let limits: Vec<String> = limits.into_iter().flatten().collect();
    if limits.is_empty() { "unlimited".into() } else { limits.join(", ") }
}

fn row(caller: &Caller, topic: &TopicSummary, observed: &Availability) -> Html {
    let usage = topic.usage.unwrap_or_default();
    let state = state(topic, observed);
    html! {
        td.wide {
            (topic_link(&topic.name)) @if topic.internal { " " (badge(Tone::Neutral, "internal")) }
            @if caller.backend.link_of(&topic.name).is_some() { " " (badge(Tone::Neutral, "linked")) }
            p.narrow { (state) }
        }
        td.extra { (state) }
        td.number { (measured(usage.size_bytes, bytes)) }
        td.number { (measured(usage.records_per_second, rounded)) }
        td.number.wraps.extra { (retention(usage.retention)) }
        td.number.extra { (number(topic.partitions)) }
        td.number.extra { (topic.replication_factor) }
        td.extra { div.actions { @if caller.may(Need::topic(Operation::Read, &topic.name)) {
            a.button href={ "/console/topics/" (escape(&topic.name)) "/records" } { "Records" }
        } } }
    }
}
