//! The list of brokers.

use super::{
    View,
    findings::{About, findings},
    format::{NONE, broker_link, measured, number},
    forms::Action,
    layout::{Tone, badge, heading},
    listing::{
        Column::{Actions, Extra, Number, Text},
        Listing,
    },
};
use crate::{
    Need,
    api::brokers::{Broker, list_brokers},
    caller::Caller,
    problem::Result,
};
use cairn_access::Operation;
use cairn_values::format::{bytes, duration};
use maud::{Html, html};

pub(super) async fn page(caller: Caller, listing: Listing) -> Result<View> {
    let mut page = list_brokers(caller.clone(), listing.query()).await?;
    page.items.iter_mut().for_each(mark_if_silent);
    let elect = Action::new("POST", "cluster/elections")
        .needs(&caller, Need::cluster(Operation::Alter))
        .done("Requested the preferred leaders.");
    let columns = [
        Text("Broker"),
        Text("State"),
        Extra(&Text("Rack")),
        Extra(&Text("Addresses")),
        Number("Leaders"),
        Extra(&Number("Replicas")),
        Text("Disk"),
        Extra(&Text("Version")),
        Extra(&Actions),
    ];
    let body = html! {
        (heading("Brokers", "The members of the cluster, and what they host.", elect.button("Elect preferred leaders")))
        (findings(&caller, About::Brokers, ""))
        (listing.search("brokers", html! {}))
        (listing.card("brokers", "No broker is registered.", &page, &columns, |broker| row(&caller, broker)))
    };
    Ok(View::new("Brokers", body))
}

/// Marks a broker that did not respond to this request, although the controller has not fenced it yet.
pub(super) fn mark_if_silent(broker: &mut Broker) {
    if broker.version.is_none() && matches!(broker.state, "running" | "demoted") {
        broker.state = "no report";
    }
}

pub(super) fn state(broker: &Broker) -> Html {
    let state = if broker.unreachable { "unreachable" } else { broker.state };
    let tone = match state {
        "running" => Tone::Good,
        "fenced" | "unreachable" => Tone::Critical,
        _ => Tone::Warning,
    };
    badge(tone, state)
}

fn row(caller: &Caller, broker: &Broker) -> Html {
    html! {
        td.whole { (broker_link(broker.id, format!("Broker {}", broker.id))) p.muted { (broker.role) } }
        td { (state(broker)) }
        td.whole.extra { (broker.rack.as_deref().unwrap_or(NONE)) }
        td.whole.extra {
            @for (protocol, address) in [("Kafka", &broker.kafka_address), ("gRPC", &broker.grpc_address)] {
                @if let Some(address) = address { div { code { (address) } " " span.muted { (protocol) } } }
            }
        }
        td.number { (number(broker.leaders)) }
        td.number.extra { (number(broker.replicas)) }
        td {
            @for disk in &broker.directories {
                @if let Some(problem) = &disk.problem { div { (badge(Tone::Critical, "failed")) " " (problem) } }
                @else { div.whole { (bytes(disk.log_bytes)) p.muted { (bytes(disk.free_bytes)) " free" } } }
            }
            @if broker.directories.is_empty() { (measured(None, bytes)) }
        }
        td.whole.extra { (measured(broker.version.as_deref(), String::from)) @if let Some(uptime_ms) = broker.uptime_ms { p.muted { "up " (duration(uptime_ms)) } } }
        td.extra { div.actions { (drain_button(caller, broker)) } }
    }
}

pub(super) fn drain_button(caller: &Caller, broker: &Broker) -> Html {
    let id = broker.id.to_string();
    let drain = |method| {
        Action::new(method, format!("brokers/{id}/drain")).needs(caller, Need::cluster(Operation::Alter))
    };
    html! {
        @if broker.state == "draining" {
            (drain("DELETE").done("The drain has stopped.").button("Stop draining"))
        } @else {
            (drain("PUT").done("The broker is draining.").confirmed(
                "Drain", &format!("Drain broker {id}"),
                &id,
                "All of its replicas move to other brokers, and it gets no new ones.",
            ))
        }
    }
}
