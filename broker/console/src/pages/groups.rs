//! Consumer groups: the list, and one group with its lag, its members and a reset with a preview.

use super::{
    View,
    format::{NONE, escape, group_link, known, lag_time, number, partitions, topic_link},
    forms::Action,
    layout::{Tone, badge, figures, heading, outage_of},
    listing::{
        Column::{Number, Text},
        Listing, table,
    },
};
use crate::{
    api::{
        groups::{Group, GroupSummary, describe_group, list_groups},
        offsets::{ChangedOffset, CommittedOffset, OffsetsChange, Reset, list_offsets},
    },
    caller::Caller,
    problem::Result,
};
use axum::extract::{Path, Query};
use maud::{Markup, html};
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeSet;

#[derive(Deserialize)]
pub(super) struct GroupQuery {
    name: String,
    /// The position of a reset to preview, and its topic. Without a topic it covers all.
    to: Option<String>,
    topic: Option<String>,
}

fn state(state: &str) -> Markup {
    let tone = match state {
        "Stable" => Tone::Good,
        "Empty" => Tone::Neutral,
        _ => Tone::Warning,
    };
    badge(tone, state)
}

pub(super) async fn list(caller: Caller, listing: Listing) -> Result<View> {
    let (page, observed) =
        tokio::try_join!(list_groups(caller.clone(), listing.query()), caller.availability())?;
    let lacks_coordinators = outage_of(&observed, "__consumer_offsets").is_some();
    let empty = match lacks_coordinators {
        true => "No coordinator has reported a group.",
        false => "There are no groups yet. One appears when a consumer joins it.",
    };
    let columns = [
        Text("Name"),
        Text("State"),
        Number("Members"),
        Number("Lag in records"),
        Number("Lag in time"),
        Number("Coordinator"),
    ];
    let row = |group: &GroupSummary| {
        html! {
            td.wide { (group_link(&group.name)) }
            td { (state(&group.state)) }
            td.number { (number(group.members)) }
            td.number { (known(group.lag, number)) }
            td.number { (lag_time(group.lag_ms)) }
            td.number { (group.coordinator) }
        }
    };
    let body = html! {
        (heading("Groups", "Consumer groups, and how far they are behind.", html! {}))
        (listing.search("groups", html! {}))
        div #coordinators data-live { @if lacks_coordinators {
            p.notice.warning { "Some coordinators are not available. Their groups cannot commit, and may be missing here." }
        } }
        (listing.card("groups", empty, &page, &columns, row))
    };
    Ok(View::new("Groups", body))
}

pub(super) async fn page(caller: Caller, listing: Listing, Query(query): Query<GroupQuery>) -> Result<View> {
    let name = &query.name;
    let (group, offsets) = tokio::try_join!(
        describe_group(caller.clone(), Path(name.clone())),
        list_offsets(caller.clone(), Path(name.clone()))
    )?;
    let lag: Option<u128> = offsets.iter().map(|offset| offset.lag.map(u128::from)).sum();
    let ages: Option<Vec<u64>> = offsets.iter().map(|offset| offset.lag_ms).collect();
    let totals = figures(&[
        ("State", group.state.clone(), Tone::Neutral),
        ("Members", number(group.members.len()), Tone::Neutral),
        ("Lag in records", known(lag, number), Tone::Neutral),
        ("Lag in time", lag_time(ages.and_then(|ages| ages.into_iter().max())), Tone::Neutral),
    ]);
    let reset = reset_section(&caller, &query, &offsets).await;
    let page = listing.query.page(offsets.0, |offset| offset.topic.clone())?;
    let delete = Action::new("DELETE", format!("groups/{}", escape(name)))
        .next("/console/groups")
        .done("The group was deleted.");
    let delete = delete.confirmed(
        "Delete group",
        "Delete this group",
        name,
        "Its committed offsets are deleted permanently.",
    );
    let columns = [
        Text("Topic"),
        Number("Partition"),
        Number("Committed"),
        Number("End"),
        Number("Lag in records"),
        Number("Lag in time"),
    ];
    let row = |offset: &CommittedOffset| {
        html! {
            td.wide { (topic_link(&offset.topic)) }
            td.number { (offset.partition) }
            td.number { (number(offset.committed)) }
            td.number { (known(offset.high_watermark, number)) }
            td.number { (known(offset.lag, number)) }
            td.number { (lag_time(offset.lag_ms)) }
        }
    };
    let body = html! {
        (heading(name, html! { a href="/console/groups" { "All groups" } " · coordinated by broker " (group.coordinator) }, delete))
        div #totals data-live { (totals) }
        h2 { "Offsets" }
        (listing.search("topics", html! { input type="hidden" name="name" value=(name); }))
        (listing.card("offsets", "The group has not committed an offset.", &page, &columns, row))
        (reset)
        div #members data-live { h2 { "Members" } div.card { (members(&group)) } }
    };
    Ok(View::new(name, body))
}

fn members(group: &Group) -> Markup {
    let rows = html! {
        @for member in &group.members { tr {
            td.wide { (member.client_id) p.muted { (member.instance_id.as_ref().unwrap_or(&member.member_id)) } }
            td.whole { (member.client_host.trim_start_matches('/')) }
            td { (partitions(&member.assignment)) }
        } }
    };
    match group.members.is_empty() {
        true => html! { p.state { "The group has no members." } },
        false => table("Members", &[Text("Client"), Text("Host"), Text("Assigned partitions")], rows),
    }
}

async fn reset_section(caller: &Caller, query: &GroupQuery, offsets: &[CommittedOffset]) -> Markup {
    let mut preview = None;
    if let Some(to) = query.to.clone() {
        let reset = Some(Reset {
            to,
            topics: query.topic.iter().filter(|topic| !topic.is_empty()).cloned().collect(),
        });
        preview = Some(
            caller.change_offsets(&query.name, OffsetsChange { offsets: None, reset, dry_run: true }).await,
        );
    }
    let topics: BTreeSet<&String> = offsets.iter().map(|offset| &offset.topic).collect();
    html! {
        h2 #reset { "Reset offsets" }
        form.toolbar action="#reset" {
            input type="hidden" name="name" value=(query.name);
            label { span { "Topic" } select name="topic" {
                option value="" { "All topics" }
                @for topic in topics { option selected[query.topic.as_ref() == Some(topic)] { (topic) } }
            } }
            label { span { "Reset to" } input name="to" value=[&query.to] required placeholder="beginning" aria-describedby="targets"; }
            button { "Preview" }
        }
        p.hint #targets { "beginning, end, an offset, +N or -N from the committed offset, a UTC time, or an age such as 2h. The group must have no members." }
        @match preview {
            Some(Ok(changes)) => { (preview_card(&query.name, &changes)) }
            Some(Err(problem)) => { p.notice.critical role="alert" { (problem.detail) } }
            None => {}
        }
    }
}

/// The button commits exactly the offsets that are shown.
fn preview_card(group: &str, changes: &[ChangedOffset]) -> Markup {
    let offset = |change: &ChangedOffset| json!({"topic": change.topic, "partition": change.partition, "offset": change.offset});
    let apply = Action::new("PUT", format!("groups/{}/offsets", escape(group)))
        .body(json!({"offsets": changes.iter().map(offset).collect::<Vec<_>>()}))
        .next(format!("/console/group?name={}", escape(group)))
        .done("The offsets were reset.");
    let rows = html! {
        @for change in changes { tr {
            td.wide { (change.topic) }
            td.number { (change.partition) }
            td.number { (known(change.previous, number)) }
            td.number { (number(change.offset)) }
            td {
                @match change.previous.map(|previous| change.offset.saturating_sub(previous)) {
                    None => { (NONE) }
                    Some(0) => { span.muted { "unchanged" } }
                    Some(skipped @ 1..) => { (badge(Tone::Warning, format!("skips {}", number(skipped)))) }
                    Some(repeated) => { (badge(Tone::Neutral, format!("reads {} again", number(repeated.unsigned_abs())))) }
                }
            }
        } }
    };
    html! {
        div.card #preview {
            (table("Preview", &[Text("Topic"), Number("Partition"), Number("Now"), Number("After"), Text("Effect")], rows))
            div.pager { span { "Nothing has changed yet." } (apply.form(html! { button.primary { "Apply reset" } })) }
        }
    }
}
