//! The reassignments in progress.

use super::{
    View,
    format::{NONE, escape, list, topic_link},
    forms::{Action, Kind, details, field},
    layout::heading,
    listing::{
        Column::{Actions, Number, Text},
        Listing,
    },
};
use crate::{
    Need,
    api::{
        balancer::{Balancer, describe_balancer},
        reassignments::{Reassignment, list_reassignments},
    },
    caller::Caller,
    problem::Result,
};
use axum::extract::Query;
use cairn_access::Operation;
use maud::{Html, html};
use serde::Deserialize;

#[derive(Deserialize)]
pub(super) struct PartitionQuery {
    topic: String,
    partition: u32,
}

/// The details of the dialog that moves a partition.
pub(super) async fn replicas(caller: Caller, Query(query): Query<PartitionQuery>) -> Result<View> {
    let current = caller.describe_partition(&query.topic, query.partition).await?;
    let body = html! {
        p #details {
            "Current replicas: " strong { (list(&current.replicas)) } ". In sync: " (list(&current.isr)) "."
            @if !current.adding.is_empty() { " Being added: " (list(&current.adding)) "." }
            @if !current.removing.is_empty() { " Being removed: " (list(&current.removing)) "." }
        }
    };
    Ok(View::new("Replicas", body))
}

pub(super) async fn page(caller: Caller, listing: Listing) -> Result<View> {
    let (page, balancer) = tokio::try_join!(
        list_reassignments(caller.clone(), listing.query()),
        describe_balancer(caller.clone())
    )?;
    let may_alter = caller.may(Need::cluster(Operation::Alter));
    let fields = html! {
        div.pair { (field("Topic", "topic", Kind::Required, "")) (field("Partition", "partition", Kind::RequiredNumber, "")) }
        (details("/console/reassignments/replicas?topic={topic}&partition={partition}"))
        (field("Target brokers, the preferred leader first", "replicas", Kind::Numbers, "chosen by the controller"))
    };
    let start = Action::new("POST", "reassignments")
        .only_if(may_alter)
        .builder("reassignment")
        .done("The reassignment has started.");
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
        div #balancer data-live { (balancer_card(&balancer, may_alter)) }
        (listing.search("topics", html! {}))
        (listing.card("reassignments", "No replica is moving.", &page, &columns, |ongoing| row(ongoing, may_alter)))
    };
    Ok(View::new("Reassignments", body))
}

fn balancer_card(balancer: &Balancer, may_alter: bool) -> Html {
    html! {
        div.card.strip {
            p {
                "Continuous balancing is " strong { (if balancer.continuous { "on" } else { "off" }) } "."
                @if balancer.rebalancing { " A rebalance has made " (balancer.moves_done) " of " (balancer.moves_planned) " moves." }
                @if let Some(reason) = &balancer.paused { " The balancer is paused: " (reason) "." }
            }
            @if balancer.rebalancing {
                (Action::new("DELETE", "cluster/rebalance").only_if(may_alter).done("The rebalance was cancelled.").button("Stop rebalancing"))
            } @else {
                (Action::new("PUT", "cluster/rebalance").only_if(may_alter).done("The rebalance has started.").dialog(
                    "Rebalance", "Rebalance the cluster",
                    html! { p { "The controller moves replicas and leadership until disk use and traffic are even." } },
                ))
            }
        }
    }
}

fn row(ongoing: &Reassignment, may_alter: bool) -> Html {
    let cancel =
        Action::new("DELETE", format!("reassignments/{}/{}", escape(&ongoing.topic), ongoing.partition));
    html! {
        td.wide { (topic_link(&ongoing.topic)) }
        td.number data-label="Partition" { (ongoing.partition) }
        td.whole data-label="Replicas" { (list(&ongoing.replicas)) }
        td.whole data-label="Adding" { (list(&ongoing.adding)) }
        td.whole data-label="Removing" { (list(&ongoing.removing)) }
        td.whole {
            @if let Some(progress) = ongoing.progress {
                progress value=(format!("{progress:.3}")) aria-label="Copied" {} " " ((progress * 100.0).floor()) " %"
            } @else { (NONE) }
        }
        td { div.actions { (cancel.only_if(may_alter).done("The reassignment was cancelled.").button("Cancel")) } }
    }
}
