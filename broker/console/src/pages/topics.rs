//! The list of topics.

use super::{
    View,
    format::{escape, number, topic_link},
    forms::{Action, Kind, field},
    layout::{Tone, badge, heading, no_known_fault, outage_of},
    listing::{
        Column::{Actions, Number, Text},
        Listing,
    },
};
use crate::{
    api::topics::{TopicSummary, list_topics},
    caller::Caller,
    problem::Result,
};
use cairn_proto::v1::Availability;
use maud::{Markup, html};

pub(super) async fn page(caller: Caller, listing: Listing) -> Result<View> {
    let (page, observed) =
        tokio::try_join!(list_topics(caller.clone(), listing.query()), caller.availability())?;
    let fields = html! {
        (field("Name", "name", Kind::Required, ""))
        div.pair {
            (field("Partitions", "partitions", Kind::Number, "default"))
            (field("Replication factor", "replication_factor", Kind::Number, "default"))
        }
        (field("Settings, one on each line", "settings", Kind::Pairs, "cleanup.policy=compact"))
    };
    let create = Action::new("POST", "topics").next("/console/topics/{name}").done("The topic was created.");
    let columns = [Text("Name"), Text("State"), Number("Partitions"), Number("Replication factor"), Actions];
    let body = html! {
        (heading("Topics", "The topics that you may see.", create.dialog("Create topic", "Create a topic", fields)))
        (listing.search("topics", html! {}))
        (listing.card("topics", "There are no topics yet. Create one to start producing.", &page, &columns, |topic| row(topic, &observed)))
    };
    Ok(View::new("Topics", body))
}

fn state(topic: &TopicSummary, observed: &Availability) -> Markup {
    match (outage_of(observed, &topic.name), topic.under_replicated_partitions) {
        (Some(outage), _) => html! {
            (badge(Tone::Critical, format!("{} unwritable", outage.unwritable.len())))
            @if !outage.unreadable.is_empty() { " " (badge(Tone::Critical, format!("{} offline", outage.unreadable.len()))) }
        },
        (None, 0) => no_known_fault(observed),
        (None, short) => badge(Tone::Warning, format!("{short} under-replicated")),
    }
}

fn row(topic: &TopicSummary, observed: &Availability) -> Markup {
    html! {
        td.wide { (topic_link(&topic.name)) @if topic.internal { " " (badge(Tone::Neutral, "internal")) } }
        td { (state(topic, observed)) }
        td.number { (number(topic.partitions)) }
        td.number { (topic.replication_factor) }
        td { div.actions { a.button href={ "/console/topics/" (escape(&topic.name)) "/records" } { "Records" } } }
    }
}
