//! The links that copy topics into this cluster, with the lag, the losses and the problems of each topic.

use super::{
    View,
    findings::{About, findings},
    format::{NONE, UNKNOWN, escape, number, topic_link},
    layout::{Tone, badge, heading},
    listing::{
        Column::{Extra, Number, Text},
        Listing, table,
    },
    navigation::may_open,
};
use crate::{caller::Caller, problem::Result};
use cairn_doctor::LinkReport;
use cairn_link_state::{LinkHealth, LinkView, TopicStatus, TopicView};
use cairn_values::format::{counted, duration};
use futures_util::future::join_all;
use maud::{Html, html};

/// A link's table has this many topics. Those that need attention come first.
const TOPICS_SHOWN: usize = 100;
/// A topic shows this many of its losses, problems and differences.
const NOTES_SHOWN: usize = 5;

pub(super) async fn page(caller: Caller, listing: Listing) -> Result<View> {
    let (topics, linked) = tokio::try_join!(caller.all_topics(), caller.linked_topics())?;
    let reports = LinkReport::all(topics.iter().map(|topic| topic.name.as_str()), linked);
    let mut page = listing.query.page(Vec::from_iter(reports), |(name, _)| name.clone())?;
    let now_ms = caller.backend.now_ms();
    let reads: Vec<_> = page.items.iter().map(|(name, _)| caller.read_link(name, now_ms)).collect();
    let views = join_all(reads).await;
    let mut cards = Vec::new();
    for ((name, report), view) in page.items.iter_mut().zip(views) {
        cards.push(match view {
            Ok(view) => {
                report.view = view;
                card(name, report, u64::try_from(now_ms).unwrap_or(0))
            }
            Err(reason) => html! {
                section.card.mirror { header {
                    h2 { (name) " " (badge(Tone::Warning, UNKNOWN)) }
                    p { "Its state is unknown: " (reason) }
                } }
            },
        });
    }
    let body = html! {
        (heading("Links", "The links that copy topics into this cluster with equal offsets, as of their last heartbeat.", html! {}))
        (findings(&caller, About::Links, ""))
        div #list data-live {
            @for section in &cards { (section) }
            @if page.total == 0 { p.card.state { "There is no link that you may see. Start one with " code { "cairn link run" } "." } }
            @if page.total > page.items.len() { (listing.pager(&page)) }
        }
    };
    Ok(View::new("Links", body))
}

/// Tells why a topic rejects producers. Empty unless the topic is linked.
pub(super) fn linked_notice(caller: &Caller, topic: &str) -> Html {
    html! {
        @if let Some(link) = caller.backend.link_of(topic) {
            p.notice.neutral {
                "This topic is a read-only copy, which the link "
                @if may_open(caller, "links") { a href={ "/console/links?search=" (escape(&link)) } { (link) } } @else { (link) }
                " fills. It accepts producers after " code { "cairn link promote" } "."
            }
        }
    }
}

fn age(now_ms: u64, time_ms: u64) -> String {
    format!("{} ago", duration(now_ms.saturating_sub(time_ms)))
}

fn card(name: &str, report: &LinkReport, now_ms: u64) -> Html {
    let orphans = report.orphans();
    // The state also names topics that were deleted, or that the caller may not describe.
    let all = report.view.iter().flat_map(|view| &view.topics);
    let mut topics: Vec<&TopicView> = all.filter(|topic| report.copies.contains_key(&topic.topic)).collect();
    topics.sort_by_key(|topic| is_untroubled(topic));
    let columns = [
        Text("Topic"),
        Extra(&Text("State")),
        Number("Lag in offsets"),
        Extra(&Text("Caught up")),
        Extra(&Number("Unverified")),
        Number("Losses"),
    ];
    let rows = html! { @for topic in topics.iter().take(TOPICS_SHOWN) { tr { (row(topic, now_ms)) } } };
    html! {
        section.card.mirror {
            header {
                @if let Some(view) = &report.view { (summary(view, now_ms)) }
                @else { h2 { (name) " " (badge(Tone::Warning, "no state")) } }
                @if !orphans.is_empty() { p {
                    "Nothing copies to " (counted(orphans.len() as u64, "linked topic")) ":"
                    @for topic in orphans.iter().take(TOPICS_SHOWN) { " " (topic_link(topic)) }
                } }
                @if topics.len() > TOPICS_SHOWN { p.muted {
                    "This page shows " (TOPICS_SHOWN) " of " (number(topics.len())) " topics. " code { "cairn link status" } " lists all."
                } }
            }
            @if !topics.is_empty() { (table(name, &columns, rows)) }
        }
    }
}

fn summary(view: &LinkView, now_ms: u64) -> Html {
    let tone = match view.state {
        LinkHealth::Running => Tone::Good,
        LinkHealth::Finished => Tone::Neutral,
        LinkHealth::Failing | LinkHealth::Stale => Tone::Critical,
    };
    let further = view.problems.len().saturating_sub(NOTES_SHOWN).saturating_add(view.omitted_problems);
    html! {
        h2 { (view.name) " " (badge(tone, view.state.name())) }
        p.muted {
            "From " (view.source_kind.to_string()) " cluster " code { (view.source_cluster) }
            @if let Some(time_ms) = view.heartbeat_ms { ", last heartbeat " (age(now_ms, time_ms)) }
        }
        @if view.state == LinkHealth::Stale { p { "The link has stopped, or cannot write to this cluster." } }
        @for problem in view.problems.iter().take(NOTES_SHOWN) { p { "Problem with " (problem.to_string()) } }
        @if further > 0 { p { "The link's output shows " (counted(further as u64, "more problem")) "." } }
        @for difference in &view.acl_differences { p { "ACL difference: " (difference) } }
    }
}

fn topic_tone(state: TopicStatus) -> Tone {
    match state {
        TopicStatus::Copying => Tone::Good,
        TopicStatus::Promoted | TopicStatus::Reverted => Tone::Neutral,
        TopicStatus::Stale | TopicStatus::Promoting | TopicStatus::Reverting => Tone::Warning,
        TopicStatus::Failing | TopicStatus::Mismatch | TopicStatus::Stopped | TopicStatus::SourceWritten => {
            Tone::Critical
        }
    }
}

fn is_untroubled(topic: &TopicView) -> bool {
    matches!(topic_tone(topic.state), Tone::Good | Tone::Neutral)
        && topic.losses.iter().all(|loss| loss.acknowledged)
        && topic.problems.is_empty()
}

fn row(topic: &TopicView, now_ms: u64) -> Html {
    let notes = (topic.stop.iter().map(|stop| stop.reason.clone()))
        .chain(topic.problems.iter().map(|problem| problem.reason.clone()))
        .chain(topic.mismatches.iter().cloned())
        .chain(topic.losses.iter().rev().map(ToString::to_string));
    let is_cut_over = matches!(
        topic.state,
        TopicStatus::Promoted | TopicStatus::SourceWritten | TopicStatus::Reverting | TopicStatus::Reverted
    );
    let cell = |value: Option<String>| match value {
        _ if is_cut_over => html! { (NONE) },
        Some(value) => html! { (value) },
        None => html! { span.unknown { (UNKNOWN) } },
    };
    let caught_up = topic.caught_up_ms.map_or_else(|| "not yet".to_owned(), |time_ms| age(now_ms, time_ms));
    let loss_tone =
        if topic.losses.iter().all(|loss| loss.acknowledged) { Tone::Neutral } else { Tone::Critical };
    let state = html! {
        (badge(topic_tone(topic.state), topic.state.name().replace('_', " ")))
        @if topic.fenced { " " (badge(Tone::Neutral, "source fenced")) }
    };
    html! {
        td.wide {
            (topic_link(&topic.topic))
            p.narrow { (state) }
            @for note in notes.take(NOTES_SHOWN) { p.muted { (note) } }
        }
        td.extra { (state) }
        td.number { (cell(topic.lag.map(number))) }
        td.extra { (cell(Some(caught_up))) }
        td.number.extra { (cell(Some(number(topic.unverified)))) }
        td.number { @if topic.losses.is_empty() { "0" } @else { (badge(loss_tone, number(topic.losses.len()))) } }
    }
}
