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
    api::reassignments::{Reassignment, list_reassignments},
    caller::Caller,
    problem::Result,
};
use maud::{Markup, html};

pub(super) async fn page(caller: Caller, listing: Listing) -> Result<View> {
    let page = list_reassignments(caller, listing.query()).await?;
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
        (heading("Reassignments", "Replicas that are moving between brokers.", start.dialog(("Move partition", "Move a partition"), fields)))
        (listing.search("topics", html! {}))
        (listing.card(("reassignments", "No replica is moving."), &page, &columns, row))
    };
    Ok(View::new("Reassignments", body))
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
