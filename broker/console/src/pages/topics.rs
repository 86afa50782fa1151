//! The list of topics.

use super::{
    View,
    format::{escape, number, topic_link},
    forms::{Action, Kind, field},
    layout::{Tone, badge, heading},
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
use maud::{Markup, html};

pub(super) async fn page(caller: Caller, listing: Listing) -> Result<View> {
    let page = list_topics(caller, listing.query()).await?;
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
        (listing.card("topics", "There are no topics yet. Create one to start producing.", &page, &columns, row))
    };
    Ok(View::new("Topics", body))
}

fn row(topic: &TopicSummary) -> Markup {
    html! {
        td.wide { (topic_link(&topic.name)) @if topic.internal { " " (badge(Tone::Neutral, "internal")) } }
        td {
            @match (topic.offline_partitions, topic.under_replicated_partitions) {
                (0, 0) => { (badge(Tone::Good, "healthy")) }
                (0, short) => { (badge(Tone::Warning, format!("{short} under-replicated"))) }
                (offline, _) => { (badge(Tone::Critical, format!("{offline} offline"))) }
            }
        }
        td.number { (number(topic.partitions)) }
        td.number { (topic.replication_factor) }
        td { div.actions { a.button href={ "/console/topics/" (escape(&topic.name)) "/records" } { "Records" } } }
    }
}
