//! The list of transactional ids.

use super::{
    View,
    findings::{About, findings},
    format::{NONE, escape, partitions},
    forms::Action,
    layout::{Tone, badge, coordinator_notice, heading, outage_of},
    listing::{
        Column::{Actions, Number, Text},
        Listing,
    },
};
use crate::{
    Need,
    api::transactions::{Transaction, list_transactions},
    caller::Caller,
    problem::Result,
};
use cairn_access::{Operation, ResourceType};
use cairn_values::format::duration;
use maud::{Html, html};

pub(super) async fn page(caller: Caller, listing: Listing) -> Result<View> {
    let (page, observed) =
        tokio::try_join!(list_transactions(caller.clone(), listing.query()), caller.availability())?;
    let has_outage = outage_of(&observed, "__transaction_state").is_some();
    let empty = match has_outage {
        true => "No coordinator has reported a transaction.",
        false => "No producer has used a transactional id yet.",
    };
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
        (findings(&caller, About::Transactions, ""))
        (listing.search("transactions", html! {}))
        (coordinator_notice(has_outage, "transactions"))
        (listing.card("transactions", empty, &page, &columns, |transaction| row(&caller, transaction)))
    };
    Ok(View::new("Transactions", body))
}

fn row(caller: &Caller, transaction: &Transaction) -> Html {
    let id = &transaction.transactional_id;
    let is_open = transaction.open_ms.is_some();
    let abort = Action::new("POST", format!("transactions/{}/abort", escape(id)))
        .needs(caller, Need::Resource(Operation::Write, ResourceType::TransactionalId, id))
        .done("No transaction is open now.");
    html! {
        td.wide { (id) p.muted { "producer " (transaction.producer_id) } }
        td { (badge(if is_open { Tone::Good } else { Tone::Neutral }, &transaction.state)) }
        td.number data-label="Open for" { (transaction.open_ms.map_or_else(|| NONE.into(), duration)) }
        td.number data-label="Timeout" { (duration(transaction.timeout_ms.into())) }
        td data-label="Partitions" { (partitions(&transaction.partitions)) }
        td.number data-label="Coordinator" { (transaction.coordinator) }
        td { div.actions { @if is_open {
            (abort.confirmed("Abort", "Abort this transaction", id, "Its records are discarded, and its producer is fenced."))
        } } }
    }
}
