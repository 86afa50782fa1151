//! The consumer groups of the cluster or of one topic.

use super::{
    View,
    findings::{About, Stalls, findings},
    format::{group_link, measured, number},
    layout::{Tone, badge, coordinator_notice, heading, outage_of},
    listing::{
        Column::{Extra, Number, Sorted, Text},
        Listing,
    },
    navigation::broker_ref,
    topic::frame,
};
use crate::{
    api::groups::{GroupSummary, GroupsQuery, page_of_groups},
    caller::Caller,
    problem::Result,
};
use axum::extract::Path;
use cairn_values::format::duration;
use maud::{Html, html};

pub(super) const OFFSETS_TOPIC: &str = "__consumer_offsets";

fn state(state: &str) -> Html {
    let tone = match state {
        "Stable" => Tone::Good,
        "Empty" => Tone::Neutral,
        _ => Tone::Warning,
    };
    badge(tone, state)
}

pub(super) async fn list(caller: Caller, listing: Listing) -> Result<View> {
    let content = content(&caller, listing, None).await?;
    Ok(View::new(
        "Groups",
        html! { (heading("Groups", "Consumer groups, and how far they are behind.", html! {})) (findings(&caller, About::Groups, "")) (content) },
    ))
}

pub(super) async fn of_topic(caller: Caller, Path(topic): Path<String>, listing: Listing) -> Result<View> {
    let content = content(&caller, listing, Some(topic.clone())).await?;
    Ok(frame(&caller, &topic, "Groups", html! {}, content))
}

async fn content(caller: &Caller, listing: Listing, topic: Option<String>) -> Result<Html> {
    let query = GroupsQuery { topic: topic.clone(), sort: listing.sort.clone() };
    let (page, observed) =
        tokio::try_join!(page_of_groups(caller, listing.query().0, query, true), caller.availability())?;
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
    let stalls = Stalls::of(caller);
    Ok(html! {
        (listing.search("groups", html! {}))
        (coordinator_notice(has_outage, "groups"))
        (listing.card("groups", empty, &page, &columns, |group| row(caller, group, &stalls)))
    })
}

fn row(caller: &Caller, group: &GroupSummary, stalls: &Stalls) -> Html {
    html! {
        td.wide {
            (group_link(&group.name)) @if stalls.has_group(&group.name) { " " (badge(Tone::Warning, "stuck")) }
            @if group.internal { " " (badge(Tone::Neutral, "internal")) }
            p.narrow { (state(&group.state)) }
        }
        td.extra { (state(&group.state)) }
        td.number.extra { (number(group.members)) }
        td.number { (measured(group.lag, number)) }
        td.number { (measured(group.lag_ms, duration)) }
        td.number.extra { (broker_ref(caller, group.coordinator, &group.coordinator.to_string())) }
    }
}
