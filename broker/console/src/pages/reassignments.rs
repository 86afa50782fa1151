//! The reassignments in progress.

use super::{
    View,
    format::{NONE, escape, list, topic_link},
    forms::{Action, Kind, field},
    layout::heading,
    listing::{
        Column::{Actions, Number, Text},
        Listing,
    },
};
use crate::{
    api::{
        balancer::{Balancer, describe_balancer},
        reassignments::{Reassignment, list_reassignments},
    },
    caller::Caller,
    problem::Result,
};
use maud::{Markup, html};

pub(super) async fn page(caller: Caller, listing: Listing) -> Result<View> {
    let (page, balancer) =
        tokio::try_join!(list_reassignments(caller.clone(), listing.query()), describe_balancer(caller))?;
    let fields = html! {
        div.pair { (field("Topic", "topic", Kind::Required, "")) (field("Partition", "partition", Kind::Number, "")) }
        (field("Target brokers, the preferred leader first", "replicas", Kind::Numbers, "chosen by the controller"))
    };
    let start = Action::new("POST", "reassignments").done("The reassignment has started.");
    let columns = [
        Text("Topic"),
        Number("Partition"),
        Text("Replicas"),
        Text("Adding"),
        Text("Removing"),
        Text("Progress"),
        Actions,
    ];
    let body = html! {
        (heading("Reassignments", "Replicas that are moving between brokers.", start.dialog("Move partition", "Move a partition", fields)))
        div #balancer data-live { (balancer_card(&balancer)) }
        (listing.search("topics", html! {}))
        (listing.card("reassignments", "No replica is moving.", &page, &columns, row))
    };
    Ok(View::new("Reassignments", body))
}

fn balancer_card(balancer: &Balancer) -> Markup {
    html! {
        div.card.strip {
            p {
                "Continuous balancing is " strong { (if balancer.continuous { "on" } else { "off" }) } "."
                @if balancer.rebalancing { " A rebalance has made " (balancer.moves_done) " of " (balancer.moves_planned) " moves." }
                @if let Some(reason) = &balancer.paused { " The balancer is paused: " (reason) "." }
            }
            @if balancer.rebalancing {
                (Action::new("DELETE", "cluster/rebalance").done("The rebalance was cancelled.").button("Stop rebalancing"))
            } @else {
                (Action::new("PUT", "cluster/rebalance").done("The rebalance has started.").dialog(
                    "Rebalance", "Rebalance the cluster",
                    html! { p { "The controller moves replicas and leadership until disk use and traffic are even." } },
                ))
            }
        }
    }
}

fn row(ongoing: &Reassignment) -> Markup {
    let cancel =
        Action::new("DELETE", format!("reassignments/{}/{}", escape(&ongoing.topic), ongoing.partition));
    html! {
        td.wide { (topic_link(&ongoing.topic)) }
        td.number { (ongoing.partition) }
        @for brokers in [&ongoing.replicas, &ongoing.adding, &ongoing.removing] { td.whole { (list(brokers)) } }
        td.whole {
            @if let Some(progress) = ongoing.progress {
                progress value=(format!("{progress:.3}")) aria-label="Copied" {} " " ((progress * 100.0).floor()) " %"
            } @else { (NONE) }
        }
        td { div.actions { (cancel.done("The reassignment was cancelled.").button("Cancel")) } }
    }
}
