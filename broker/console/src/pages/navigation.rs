//! The list of pages, and which of them a user may open.

use super::format::escape;
use crate::{Need, api::mirrors::STATE_TOPIC_PREFIX, caller::Caller};
use cairn_access::{Operation, ResourceType};
use cairn_link_state::LINK_TOPIC_PREFIX;
use cairn_pool::definitions_topic;
use maud::{Html, html};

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
