//! One consumer group: its lag by topic and by partition, its members, and a reset with a preview.

use super::{
    View, chart,
    findings::{About, Stalls, findings},
    format::{NONE, escape, known, measured, number, partitions, topic_link},
    forms::Action,
    groups::OFFSETS_TOPIC,
    layout::{Tone, badge, figures, heading, outage_of, unavailable},
    listing::{
        Column::{Extra, Number, Text},
        Listing, table,
    },
    navigation::record_ref,
};
use crate::{
    Need,
    api::{
        groups::{Group, Member, describe_group},
        history::{LagPoint, get_group_history},
        offsets::{ChangedOffset, CommittedOffset, OffsetsChange, Reset, list_offsets},
    },
    caller::Caller,
    problem::Result,
};
use axum::extract::{Path, Query};
use cairn_access::Operation;
use cairn_doctor::GroupRole;
use cairn_values::format::duration;
use maud::{Html, html};
use serde::Deserialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// The lag by topic lists this many topics, the largest lag first.
const TOPICS_SHOWN_MAX: usize = 50;

#[derive(Deserialize)]
pub(super) struct GroupQuery {
    name: String,
    /// The position of a reset to preview, and its topic. Without a topic it covers all.
    to: Option<String>,
    topic: Option<String>,
}

/// A partition that has a committed offset, an owner, or both.
struct Row<'a> {
    topic: &'a str,
    partition: u32,
    offset: Option<&'a CommittedOffset>,
    owner: Option<&'a Member>,
}

/// Joins the offsets with the assignments, in the order of topics and partitions.
fn join<'a>(group: &'a Group, offsets: &'a [CommittedOffset]) -> Vec<Row<'a>> {
    let mut joined: BTreeMap<(&str, u32), (Option<_>, Option<_>)> = BTreeMap::new();
    for offset in offsets {
        joined.entry((&offset.topic, offset.partition)).or_default().0 = Some(offset);
    }
    for member in &group.members {
        for (topic, partitions) in &member.assignment {
            for partition in partitions {
                joined.entry((topic, *partition)).or_default().1 = Some(member);
            }
        }
    }
    joined
        .into_iter()
        .map(|((topic, partition), (offset, owner))| Row { topic, partition, offset, owner })
        .collect()
}

/// The lag of the committed offsets, in records and in time. It is unknown if there is no offset or one has no measurement.
fn total_lag(rows: &[Row<'_>]) -> (Option<u64>, Option<u64>) {
    let combine = |field: fn(&CommittedOffset) -> Option<u64>, add: fn(u64, u64) -> u64| {
        rows.iter().filter_map(|row| row.offset).map(field).reduce(|left, right| Some(add(left?, right?)))?
    };
    (combine(|offset| offset.lag, u64::saturating_add), combine(|offset| offset.lag_ms, u64::max))
}

pub(super) async fn page(caller: Caller, listing: Listing, Query(query): Query<GroupQuery>) -> Result<View> {
    let name = &query.name;
    let (group, offsets, observed) = tokio::try_join!(
        describe_group(caller.clone(), Path(name.clone())),
        list_offsets(caller.clone(), Path(name.clone())),
        caller.availability()
    )
    .map_err(|problem| {
        unavailable(
            problem,
            &format!("The coordinator of {name} is not available, so its lag and members are unknown"),
        )
    })?;
    // The page is useful without the history.
    let mut history = get_group_history(caller.clone(), Path(name.clone())).await.unwrap_or_default();
    let reset = reset_section(&caller, &query, &offsets).await;
    let stalls = Stalls::of(&caller);
    let rows = join(&group, &offsets);
    let (lag, lag_ms) = total_lag(&rows);
    let topics = lag_by_topic(&rows);
    history.push(LagPoint { time_ms: caller.backend.now_ms(), lag });
    let totals = figures(&[
        ("Lag in records", known(lag, number), Tone::Neutral),
        ("Lag in time", known(lag_ms, duration), Tone::Neutral),
        ("State", group.state.clone(), Tone::Neutral),
        ("Members", number(group.members.len()), Tone::Neutral),
    ]);
    let page = listing
        .query
        .page(rows, |row| format!("{} {}", row.topic, row.owner.map_or("", |owner| &owner.client_id)))?;
    let delete = Action::new("DELETE", format!("groups/{}", escape(name)))
        .needs(&caller, Need::group(Operation::Delete, name))
        .next("/console/groups")
        .done("The group was deleted.");
    let warning = GroupRole::of(name).map(GroupRole::warning);
    let cost = warning.as_deref().unwrap_or("Its committed offsets are deleted permanently.");
    let delete = delete.confirmed("Delete group", "Delete this group", name, cost);
    let columns = [
        Text("Partition"),
        Extra(&Text("Owner")),
        Extra(&Number("Committed")),
        Extra(&Number("End")),
        Number("Lag in records"),
        Number("Lag in time"),
    ];
    let body = html! {
        (heading(name, html! { a href="/console/groups" { "All groups" } " · coordinated by broker " (group.coordinator) }, delete))
        @if let Some(warning) = &warning { p.notice.neutral { (warning) } }
        (findings(&caller, About::Group, name))
        div #totals data-live {
            @if outage_of(&observed, OFFSETS_TOPIC).is_some() {
                p.notice.warning { "Some coordinators are not available, so this group may be unable to commit." }
            }
            (totals)
            @if !offsets.is_empty() { div.charts { (chart::lag(&history)) div.card #topics { (topics) } } }
        }
        h2 { "Partitions" }
        (listing.search("topics and owners", html! { input type="hidden" name="name" value=(name); }))
        (listing.card("partitions", "The group has not committed an offset.", &page, &columns, |row| partition_row(&caller, name, row, &stalls)))
        div #members data-live { h2 { "Members" } div.card { (members(&group.members)) } }
        (reset)
    };
    Ok(View::new(name, body))
}

fn lag_cells(lag: Option<u64>, lag_ms: Option<u64>) -> Html {
    html! { td.number { (measured(lag, number)) } td.number { (measured(lag_ms, duration)) } }
}

fn lag_by_topic(rows: &[Row<'_>]) -> Html {
    let topics = rows.chunk_by(|left, right| left.topic == right.topic);
    let mut topics: Vec<_> = topics.filter_map(|rows| Some((rows.first()?.topic, total_lag(rows)))).collect();
    topics.sort_by_key(|(_, (lag, _))| lag.map(std::cmp::Reverse));
    let rows = html! {
        @for (topic, (lag, lag_ms)) in topics.iter().take(TOPICS_SHOWN_MAX) {
            tr { td.wide { (topic_link(topic)) } (lag_cells(*lag, *lag_ms)) }
        }
        @if topics.len() > TOPICS_SHOWN_MAX { tr { td.muted colspan="3" { "and " (topics.len() - TOPICS_SHOWN_MAX) " more" } } }
    };
    table("Lag by topic", &[Text("Topic"), Number("Lag in records"), Number("Lag in time")], rows)
}

/// Links to the record that the group reads next, and says so if the group is stuck there or beyond the log's end.
fn next_record(caller: &Caller, group: &str, offset: &CommittedOffset, stalls: &Stalls) -> Html {
    let CommittedOffset { topic, partition, committed, .. } = offset;
    let next = (*committed).max(offset.log_start_offset.unwrap_or(0));
    let link = record_ref(caller, topic, *partition, next, &format!("offset {}", number(next)));
    html! {
        @if offset.is_beyond_end() { p { (badge(Tone::Warning, "beyond the end")) " at offset " (number(*committed)) } }
        @else if stalls.has_offset(group, topic, *partition, *committed) { p { (badge(Tone::Warning, "stuck")) " at " (link) } }
        @else if offset.lag.is_some_and(|lag| lag > 0) { p.muted { "next: " (link) } }
        @else { p.narrow.muted { "at offset " (number(*committed)) } }
    }
}

fn partition_row(caller: &Caller, group: &str, row: &Row<'_>, stalls: &Stalls) -> Html {
    let owner = html! {
        @if let Some(owner) = row.owner {
            // Members often share a client id and a host.
            @let id = &owner.member_id;
            @let suffix = id.get(id.len().saturating_sub(6)..).unwrap_or(id);
            (owner.instance_id.as_ref().unwrap_or(&owner.client_id)) " "
            span.muted title=(id) { (owner.client_host.trim_start_matches('/')) " …" (suffix) }
        } @else { span.muted { "no owner" } }
    };
    html! {
        td.wide {
            (topic_link(row.topic)) " " span.muted { "/" } " " (row.partition)
            @if let Some(offset) = row.offset { (next_record(caller, group, offset, stalls)) }
            p.narrow { (owner) }
        }
        td.wide.extra { (owner) }
        @if let Some(offset) = row.offset {
            td.number.extra { (number(offset.committed)) }
            td.number.extra { (measured(offset.high_watermark, number)) }
            (lag_cells(offset.lag, offset.lag_ms))
        } @else {
            td.number.extra { (NONE) }
            td.number.extra { (NONE) }
            td.number.muted colspan="2" { "no commit yet" }
        }
    }
}

pub(super) fn members(members: &[Member]) -> Html {
    let rows = html! {
        @for member in members { tr {
            td.wide { (member.client_id) p.muted { (member.instance_id.as_ref().unwrap_or(&member.member_id)) } }
            td.whole.extra { (member.client_host.trim_start_matches('/')) }
            td { (partitions(&member.assignment)) }
        } }
    };
    match members.is_empty() {
        true => html! { p.state { "The group has no members." } },
        false => table("Members", &[Text("Client"), Extra(&Text("Host")), Text("Assigned partitions")], rows),
    }
}

/// Offers the topics in which the caller may commit for the group.
async fn reset_section(caller: &Caller, query: &GroupQuery, offsets: &[CommittedOffset]) -> Html {
    let all: BTreeSet<&String> = offsets.iter().map(|offset| &offset.topic).collect();
    let topics = Vec::from_iter(all.iter().filter(|topic| caller.may(Need::topic(Operation::Read, topic))));
    if topics.is_empty() || !caller.may(Need::group(Operation::Read, &query.name)) {
        return Html::default();
    }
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
    html! {
        h2 #reset { "Reset offsets" }
        form.toolbar action="#reset" {
            input type="hidden" name="name" value=(query.name);
            label { span { "Topic" } select name="topic" {
                @if topics.len() == all.len() { option value="" { "All topics" } }
                @for topic in &topics { option selected[query.topic.as_ref() == Some(**topic)] { (topic) } }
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

/// The button commits exactly the offsets that are shown, and only while the group is still where the preview shows it.
fn preview_card(group: &str, changes: &[ChangedOffset]) -> Html {
    let offset = |change: &ChangedOffset| {
        let expected = change.previous.unwrap_or(-1);
        json!({"topic": change.topic, "partition": change.partition, "offset": change.offset, "expected": expected})
    };
    let apply = Action::new("PUT", format!("groups/{}/offsets", escape(group)))
        .body(json!({"offsets": changes.iter().map(offset).collect::<Vec<_>>()}))
        .next(format!("/console/group?name={}", escape(group)))
        .done("The offsets were reset.");
    let rows = html! {
        @for change in changes { tr {
            td.wide { (change.topic) }
            td.number data-label="Partition" { (change.partition) }
            td.number data-label="Now" { (change.previous.map_or_else(|| NONE.into(), number)) }
            td.number data-label="After" { (number(change.offset)) }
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
