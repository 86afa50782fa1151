//! The condition of the remote store, and what a restore would lose of each topic.

use super::{
    View,
    findings::{About, findings},
    format::{UNKNOWN, broker_link, known, list, number, topic_link},
    layout::{Tone, badge, figures, heading},
    listing::{
        Column::{Number, Text},
        Listing, table,
    },
};
use crate::{
    caller::{Caller, Gathered, off_thread},
    methods::GET_BACKUP_REPORT,
    problem::Result,
};
use cairn_proto::{
    tiering::{TierBroker, TierStatus, TierTopic},
    v1::{BackupHealthRequest, PendingAdoption, StoreCondition},
};
use cairn_values::format::{bytes, duration};
use maud::{Html, html};

pub(super) async fn page(caller: Caller, listing: Listing) -> Result<View> {
    let Gathered { responses, missing } = caller.call_all(GET_BACKUP_REPORT, BackupHealthRequest {}).await?;
    let status = off_thread(move || TierStatus::merge(responses, Default::default())).await?;
    let summary = summary(&status);
    let page = listing.query.page(status.topics, |topic| topic.name.clone())?.missing(missing);
    let columns =
        [Text("Topic"), Text("Mode"), Number("In the store"), Number("Offsets that a restore would lose")];
    let body = html! {
        (heading("Tiered storage", "A restore recovers only what the brokers have uploaded to the remote store.", html! {}))
        (findings(&caller, About::Tiering, ""))
        div #store data-live { (summary) }
        (listing.search("topics", html! {}))
        (listing.card("topics", "There is no topic that you may see.", &page, &columns, topic_row))
    };
    Ok(View::new("Tiered storage", body))
}

fn summary(status: &TierStatus) -> Html {
    let stored = status.topics.iter().map(TierTopic::remote_bytes).fold(0, u64::saturating_add);
    let columns = [Text("Broker"), Text("Condition"), Text("Store"), Number("Upload lag")];
    let rows = html! { @for broker in &status.brokers { tr { (broker_row(broker)) } } };
    html! {
        @if status.pending_adoption == PendingAdoption::Restoring {
            p.notice.warning { "The restore has not finished. If it was interrupted, repeat " code { "cairn cluster restore" } "." }
        } @else if status.pending_adoption != PendingAdoption::None {
            p.notice.warning {
                "This cluster was " (status.pending_adoption.name()) ". Unless it is a test copy, run " code { "cairn tier adopt" } "."
            }
        }
        @for broker in &status.brokers {
            @if let Some(problem) = &broker.backup_problem {
                p.notice.warning { "The backup is stale on broker " (broker.broker_id) ": " (problem) "." }
            }
        }
        @if status.backup_age_ms.is_some() && !status.backup_is_current {
            p.muted { "The metadata has changed since its last backup." }
        }
        @if !status.unknown_prefixes.is_empty() {
            p.notice.warning { "These prefixes belong to no known topic, and are never deleted: " (list(&status.unknown_prefixes)) }
        }
        @if status.has_store() {
            (figures(&[
                ("In the store", bytes(stored), Tone::Neutral),
                ("Offsets that a restore would lose", loss(status.lost_offsets(), status.is_complete()), Tone::Neutral),
                ("Age of the metadata backup", known(status.backup_age_ms, duration), Tone::Neutral),
            ]))
            section.card { (table("brokers", &columns, rows)) }
        } @else if !status.brokers.is_empty() {
            p.card.state { "There is no remote store. Start the brokers with " code { "--remote-store" } " to use one." }
        }
    }
}

fn broker_row(broker: &TierBroker) -> Html {
    let tone = match broker.condition {
        StoreCondition::Ok => Tone::Good,
        StoreCondition::Unchecked => Tone::Neutral,
        StoreCondition::Slow | StoreCondition::Full | StoreCondition::StaleBackup => Tone::Warning,
        _ => Tone::Critical,
    };
    html! {
        td data-label="Broker" { (broker_link(broker.broker_id, broker.broker_id)) }
        td { (badge(tone, broker.condition.name())) }
        td.wide { (broker.store) @if !broker.error.is_empty() { p.muted { (broker.error) } } }
        td.number data-label="Upload lag" { (duration(broker.upload_lag_ms)) }
    }
}

fn topic_row(topic: &TierTopic) -> Html {
    html! {
        td.wide { (topic_link(&topic.name)) @if let Some(lost) = topic.lost_contents() { p.muted { "A restore would lose " (lost) "." } } }
        td { (badge(Tone::Neutral, topic.mode.name())) }
        td.number data-label="In the store" { (bytes(topic.remote_bytes())) }
        td.number data-label="Offsets that a restore would lose" { (loss(topic.lost_offsets(), topic.is_complete())) }
    }
}

fn loss(offsets: u64, is_complete: bool) -> String {
    match (offsets, is_complete) {
        (_, true) => number(offsets),
        (0, false) => UNKNOWN.into(),
        (_, false) => format!("at least {}", number(offsets)),
    }
}
