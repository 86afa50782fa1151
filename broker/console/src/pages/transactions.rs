//! The list of transactional ids.

use super::{
    View,
    format::{escape, known, partitions},
    forms::Action,
    layout::{Tone, badge, heading},
    listing::{
        Column::{Actions, Number, Text},
        Listing,
    },
};
use crate::{
    api::transactions::{Transaction, list_transactions},
    caller::Caller,
    problem::Result,
};
use cairn_values::format::duration;
use maud::{Markup, html};

pub(super) async fn page(caller: Caller, listing: Listing) -> Result<View> {
    let page = list_transactions(caller, listing.query()).await?;
    let columns = [
        Text("Transactional id"),
        Text("State"),
        Number("Open for"),
        Number("Timeout"),
        Text("Partitions"),
        Number("Coordinator"),
        Actions,
    ];
    let body = html! {
        (heading("Transactions", "An open transaction holds back consumers that read only committed records.", html! {}))
        (listing.search("transactions", html! {}))
        (listing.card("transactions", "No producer has used a transactional id yet.", &page, &columns, row))
    };
    Ok(View::new("Transactions", body))
}

fn row(transaction: &Transaction) -> Markup {
    let (id, is_open) = (&transaction.transactional_id, transaction.open_ms.is_some());
    let abort =
        Action::new("POST", format!("transactions/{}/abort", escape(id))).done("No transaction is open now.");
    html! {
        td.wide { (id) p.muted { "producer " (transaction.producer_id) } }
        td { (badge(if is_open { Tone::Good } else { Tone::Neutral }, &transaction.state)) }
        td.number { (known(transaction.open_ms, duration)) }
        td.number { (duration(transaction.timeout_ms.into())) }
        td { (partitions(&transaction.partitions)) }
        td.number { (transaction.coordinator) }
        td { div.actions { @if is_open {
            (abort.confirmed("Abort", "Abort this transaction", id, "Its records are discarded, and its producer is fenced."))
        } } }
    }
}
