//! The consumer groups of the cluster or of one topic.

use super::{
    View,
    format::{broker_link, group_link, measured, number},
    layout::{Tone, badge, coordinator_notice, heading, outage_of},
    listing::{
        Column::{Extra, Number, Sorted, Text},
        Listing,
    },
    topic::frame,
};
use crate::{
    api::groups::{GroupSummary, GroupsQuery, list_groups},
    caller::Caller,
    problem::Result,
};
use axum::extract::{Path, Query};
use cairn_values::format::duration;
use maud::{Markup, html};

pub(super) const OFFSETS_TOPIC: &str = "__consumer_offsets";

fn state(state: &str) -> Markup {
    let tone = match state {
        "Stable" => Tone::Good,
        "Empty" => Tone::Neutral,
        _ => Tone::Warning,
    };
    badge(tone, state)
}

pub(super) async fn list(caller: Caller, listing: Listing) -> Result<View> {
    let content = content(caller, listing, None).await?;
    Ok(View::new(
        "Groups",
        html! { (heading("Groups", "Consumer groups, and how far they are behind.", html! {})) (content) },
    ))
}

pub(super) async fn of_topic(caller: Caller, Path(topic): Path<String>, listing: Listing) -> Result<View> {
    let content = content(caller, listing, Some(topic.clone())).await?;
    Ok(frame(&topic, "Groups", html! {}, content))
}

async fn content(caller: Caller, listing: Listing, topic: Option<String>) -> Result<Markup> {
    let query = Query(GroupsQuery { topic: topic.clone(), sort: listing.sort.clone() });
    let (page, observed) =
        tokio::try_join!(list_groups(caller.clone(), listing.query(), query), caller.availability())?;
    let has_outage = outage_of(&observed, OFFSETS_TOPIC).is_some();
    let empty = match topic {
        _ if has_outage => "No coordinator has reported a group.",
        Some(_) => "No group has committed an offset in this topic.",
        None => "There are no groups yet. One appears when a consumer joins it.",
    };
    let columns = [
        Sorted(&Text("Name"), "name"),
        Extra(&Text("State")),
        Extra(&Sorted(&Number("Members"), "-members")),
        Sorted(&Number("Lag in records"), "-lag"),
        Sorted(&Number("Lag in time"), "-lag_ms"),
        Extra(&Number("Coordinator")),
    ];
    Ok(html! {
        (listing.search("groups", html! {}))
        (coordinator_notice(has_outage, "groups"))
        (listing.card("groups", empty, &page, &columns, row))
    })
}

fn row(group: &GroupSummary) -> Markup {
    html! {
        td.wide { (group_link(&group.name)) p.narrow { (state(&group.state)) } }
        td.extra { (state(&group.state)) }
        td.number.extra { (number(group.members)) }
        td.number { (measured(group.lag, number)) }
        td.number { (measured(group.lag_ms, duration)) }
        td.number.extra { (broker_link(group.coordinator, group.coordinator)) }
    }
}
