//! One broker: its findings, activity, disks and topics.

use super::{
    View, brokers, chart, disk_load,
    findings::{About, findings},
    format::{NONE, known, measured, number, rounded, topic_link},
    layout::{Tone, badge, figures, heading},
    listing::{
        Column::{Extra, Number, Sorted, Text},
        Listing, table,
    },
};
use crate::{
    api::{
        brokers::{Broker, describe_broker},
        history::get_broker_history,
        usage::{BrokerTopic, BrokerTopicsQuery, list_broker_topics},
    },
    caller::Caller,
    problem::Result,
};
use axum::extract::{Path, Query};
use cairn_values::format::{bytes, duration};
use maud::{Html, html};

pub(super) async fn page(caller: Caller, Path(id): Path<u32>, listing: Listing) -> Result<View> {
    let order = Query(BrokerTopicsQuery { sort: listing.sort.clone() });
    let (mut broker, history, disks, topics) = tokio::try_join!(
        describe_broker(caller.clone(), Path(id)),
        get_broker_history(caller.clone(), Path(id)),
        Box::pin(disk_load::fetch(&caller, id)),
        list_broker_topics(caller.clone(), Path(id), listing.query(), order)
    )?;
    brokers::mark_if_silent(&mut broker);
    let title = format!("Broker {id}");
    let columns = [
        Sorted(&Text("Topic"), "name"),
        Sorted(&Number("Leaders"), "-leaders"),
        Extra(&Sorted(&Number("Replicas"), "-replicas")),
        Sorted(&Number("Size"), "-size"),
        Extra(&Sorted(&Number("Records/s"), "-rate")),
    ];
    let body = html! {
        div #summary data-live {
            (heading(&title, html! { a href="/console/brokers" { "All brokers" } }, brokers::drain_button(&caller, &broker)))
            (facts(&broker))
        }
        (findings(&caller, About::Broker, &id.to_string()))
        div #activity data-live {
            (figures(&[
                ("Leaders", number(broker.leaders), Tone::Neutral),
                ("Replicas", number(broker.replicas), Tone::Neutral),
                ("Uptime", known(broker.uptime_ms, duration), Tone::Neutral),
                ("Version", known(broker.version.as_deref(), String::from), Tone::Neutral),
            ]))
            h2 { "Activity " span.muted { "up to one hour, UTC" } }
            div.charts { (chart::activity(&history.points, history.missing_brokers.is_empty())) }
            h2 { "Data directories" }
            div.card { (directories(&broker)) }
            (disk_load::section(disks.as_ref()))
        }
        h2 { "Topics" }
        (listing.search("topics", html! {}))
        (listing.card("topics", "The broker hosts no topic that you may see.", &topics, &columns, row))
    };
    Ok(View::new(title, body))
}

fn facts(broker: &Broker) -> Html {
    html! {
        dl.card.facts {
            div { dt { "State" } dd { (brokers::state(broker)) } }
            div { dt { "Role" } dd { (broker.role) } }
            @for (label, value) in [("Rack", &broker.rack), ("Kafka", &broker.kafka_address), ("gRPC", &broker.grpc_address)] {
                div { dt { (label) } dd { (value.as_deref().unwrap_or(NONE)) } }
            }
        }
    }
}

fn directories(broker: &Broker) -> Html {
    let rows = html! {
        @for disk in &broker.directories { tr {
            td.wide {
                code { (disk.path) }
                @if let Some(problem) = &disk.problem { p { (badge(Tone::Critical, "failed")) " " (problem) } }
            }
            @for size in [disk.log_bytes, disk.free_bytes] { td.number { (measured(disk.problem.is_none().then_some(size), bytes)) } }
        } }
    };
    match broker.directories.is_empty() {
        true => html! { p.state { "Unknown: the broker did not report its directories." } },
        false => table("Data directories", &[Text("Path"), Number("Logs"), Number("Free")], rows),
    }
}

fn row(topic: &BrokerTopic) -> Html {
    html! {
        td.wide {
            (topic_link(&topic.name))
            @if topic.out_of_sync_replicas > 0 { " " (badge(Tone::Warning, format!("{} out of sync", topic.out_of_sync_replicas))) }
        }
        td.number { (number(topic.leaders)) }
        td.number.extra { (number(topic.replicas)) }
        td.number { (measured(topic.size_bytes, bytes)) }
        td.number.extra { (measured(topic.records_per_second, rounded)) }
    }
}
