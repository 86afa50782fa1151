//! The list of brokers.

use super::{
    View,
    format::{NONE, number},
    forms::Action,
    layout::{Tone, badge, heading},
    listing::{
        Column::{Actions, Number, Text},
        Listing,
    },
};
use crate::{
    api::brokers::{Broker, list_brokers},
    caller::Caller,
    problem::Result,
};
use cairn_values::format::{bytes, duration};
use maud::{Markup, html};

pub(super) async fn page(caller: Caller, listing: Listing) -> Result<View> {
    let page = list_brokers(caller, listing.query()).await?;
    let elect = Action::new("POST", "cluster/elections").done("Requested the preferred leaders.");
    let columns = [
        Text("Broker"),
        Text("State"),
        Text("Rack"),
        Text("Addresses"),
        Number("Leaders"),
        Number("Replicas"),
        Text("Disk"),
        Text("Version"),
        Actions,
    ];
    let body = html! {
        (heading("Brokers", "The members of the cluster, and what they host.", elect.button("Elect preferred leaders")))
        (listing.search("brokers", html! {}))
        (listing.card("brokers", "No broker is registered.", &page, &columns, row))
    };
    Ok(View::new("Brokers", body))
}

pub(super) fn state(broker: &Broker) -> Markup {
    let tone = match broker.state {
        "running" => Tone::Good,
        "fenced" | "unreachable" => Tone::Critical,
        _ => Tone::Warning,
    };
    badge(tone, broker.state)
}

fn row(broker: &Broker) -> Markup {
    let (id, drain) = (broker.id.to_string(), format!("brokers/{}/drain", broker.id));
    html! {
        td { strong { (id) } p.muted { (broker.role) } }
        td { (state(broker)) }
        td.whole { (broker.rack.as_deref().unwrap_or(NONE)) }
        td.whole {
            @for (protocol, address) in [("Kafka", &broker.kafka_address), ("gRPC", &broker.grpc_address)] {
                @if let Some(address) = address { div { code { (address) } " " span.muted { (protocol) } } }
            }
        }
        td.number { (number(broker.leaders)) }
        td.number { (number(broker.replicas)) }
        td {
            @for disk in &broker.directories {
                div.whole title=(disk.path) { (bytes(disk.log_bytes)) p.muted { (bytes(disk.free_bytes)) " free" } }
                @if let Some(problem) = &disk.problem { (badge(Tone::Critical, "failed")) " " (problem) }
            }
            @if broker.directories.is_empty() { (NONE) }
        }
        td.whole { (broker.version.as_deref().unwrap_or(NONE)) @if let Some(uptime_ms) = broker.uptime_ms { p.muted { "up " (duration(uptime_ms)) } } }
        td { div.actions {
            @if broker.state == "draining" {
                (Action::new("DELETE", drain).done("The drain has stopped.").button("Stop draining"))
            } @else {
                (Action::new("PUT", drain).done("The broker is draining.").confirmed(
                    "Drain", &format!("Drain broker {id}"),
                    &id,
                    "All of its replicas move to other brokers, and it gets no new ones.",
                ))
            }
        } }
    }
}
