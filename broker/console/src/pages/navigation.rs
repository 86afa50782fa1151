//! The list of pages, and which of them a user may open.

use super::format::escape;
use crate::{Need, api::mirrors::STATE_TOPIC_PREFIX, caller::Caller};
use cairn_access::{Operation, ResourceType};
use cairn_link_state::LINK_TOPIC_PREFIX;
use cairn_pool::{definitions_topic, status_topic};
use maud::{Html, html};
use percent_encoding::percent_decode_str;

/// Each section's heading, with the path and label of its pages.
const SECTIONS: &[(&str, &[(&str, &str)])] = &[
    (
        "Cluster",
        &[
            ("", "Overview"),
            ("events", "Events"),
            ("brokers", "Brokers"),
            ("clients", "Clients"),
            ("reassignments", "Reassignments"),
        ],
    ),
    (
        "Data",
        &[
            ("topics", "Topics"),
            ("schemas", "Schemas"),
            ("groups", "Groups"),
            ("queues", "Queues"),
            ("functions", "Functions"),
            ("tables", "Tables"),
            ("transactions", "Transactions"),
            ("mirrors", "Mirrors"),
            ("links", "Links"),
            ("tiering", "Tiered storage"),
        ],
    ),
    ("Access", &[("users", "Users"), ("acls", "ACLs"), ("quotas", "Quotas")]),
];

/// Whether the page at `path` can show the caller anything.
pub(super) fn may_open(caller: &Caller, path: &str) -> bool {
    let describes_any = |kind| caller.may(Need::Any(Operation::Describe, kind, ""));
    let reads_any = |prefix: &str| caller.may(Need::Any(Operation::Read, ResourceType::Topic, prefix));
    match path {
        "topics" => describes_any(ResourceType::Topic) || may_create_topics(caller),
        "schemas" => describes_any(ResourceType::Topic),
        "groups" | "queues" => describes_any(ResourceType::Group) || caller.may_describe_cluster(),
        "functions" | "tables" => reads_any(&definitions_topic("")),
        "transactions" => describes_any(ResourceType::TransactionalId),
        "mirrors" => reads_any(STATE_TOPIC_PREFIX),
        "links" => reads_any(LINK_TOPIC_PREFIX),
        "quotas" => caller.may(Need::cluster(Operation::DescribeConfigs)),
        _ => caller.may_describe_cluster(),
    }
}

/// Whether the caller has the permissions for the page at `url`, which is relative to `/console/`.
fn may_follow(caller: &Caller, url: &str) -> bool {
    let decode = |text| percent_decode_str(text).decode_utf8_lossy();
    let (path, query) = url.split_once('?').unwrap_or((url, ""));
    let name =
        || decode(query.split('&').next().and_then(|first| first.strip_prefix("name=")).unwrap_or_default());
    let may_use = |operation, topic: &str| caller.may(Need::topic(operation, topic));
    match Vec::from_iter(path.split('/')).as_slice() {
        // The start page leads to one that the caller may open.
        [""] | ["topics"] | ["schemas", _] => true,
        ["topics", topic, "records", ..] => may_use(Operation::Read, &decode(topic)),
        ["topics", topic, "settings"] => may_use(Operation::DescribeConfigs, &decode(topic)),
        ["topics", topic, tab] => may_use(Operation::Describe, &decode(topic)) && may_open(caller, tab),
        ["topics", topic] => may_use(Operation::Describe, &decode(topic)),
        ["group" | "queue", ..] => caller.may(Need::group(Operation::Describe, &name())),
        ["subject"] => caller.may(Need::Subject(Operation::Describe, &name())),
        ["functions" | "tables", pool, ..] => {
            [definitions_topic(pool), status_topic(pool)].iter().all(|topic| may_use(Operation::Read, topic))
        }
        segments => may_open(caller, segments.first().copied().unwrap_or_default()),
    }
}

/// Removes the target of each link to a page that the caller may not open, so that only its text remains.
///
/// The templates escape every quotation mark in text and values, so a record or a name never matches.
pub(super) fn without_denied_links(caller: &Caller, body: Html) -> Html {
    const LINK: &str = " href=\"/console/";
    let body = body.into_string();
    let mut parts = body.split(LINK);
    let mut kept = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_once('"') {
            Some((url, rest)) if !may_follow(caller, url) => kept.push_str(rest),
            _ => kept.extend([LINK, part]),
        }
    }
    Html::from_already_escaped(kept)
}

pub(super) fn may_create_topics(caller: &Caller) -> bool {
    caller.may(Need::cluster(Operation::Create))
        || caller.may(Need::Any(Operation::Create, ResourceType::Topic, ""))
}

/// The URL of the first page that the caller may open. The list of topics needs only a login.
pub(super) fn landing_url(caller: &Caller) -> String {
    let mut paths = SECTIONS.iter().flat_map(|section| section.1).map(|page| page.0);
    format!("/console/{}", paths.find(|path| may_open(caller, path)).unwrap_or("topics"))
}

/// The links to the pages that the caller may open. `path` is that of the current page.
pub(super) fn navigation(caller: &Caller, path: &str) -> Html {
    let current = match path.split('/').nth(2).unwrap_or_default() {
        "group" => "groups",
        "queue" => "queues",
        "subject" => "schemas",
        "user" => "users",
        other => other,
    };
    html! {
        nav aria-label="Console" {
            @for (heading, pages) in SECTIONS {
                @let allowed = Vec::from_iter(pages.iter().filter(|page| may_open(caller, page.0)));
                @if !allowed.is_empty() { p { (heading) } }
                @for (path, label) in allowed {
                    a href={ "/console/" (path) } aria-current=[(*path == current).then_some("page")] { (label) }
                }
            }
        }
    }
}

/// Links to a broker's page, if the caller may open it.
pub(super) fn broker_ref(caller: &Caller, id: u32, label: &str) -> Html {
    html! { @if caller.may_describe_cluster() { a href={ "/console/brokers/" (id) } { (label) } } @else { (label) } }
}

/// Links to the records of a partition from an offset on, if the caller may read them.
pub(super) fn record_ref(caller: &Caller, topic: &str, partition: u32, offset: i64, label: &str) -> Html {
    html! {
        @if caller.may(Need::topic(Operation::Read, topic)) {
            a href={ "/console/topics/" (escape(topic)) "/records?partitions=" (partition) "&from=" (offset) } { (label) }
        } @else { (label) }
    }
}
