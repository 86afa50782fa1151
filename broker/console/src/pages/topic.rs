//! One topic: its partitions with a map of their replicas.

use super::{
    View,
    findings::{About, findings},
    format::{NONE, escape, known, list, measured, number, rounded},
    forms::{Action, Kind, details, field},
    layout::{Tone, badge, figures, heading, no_known_fault, outage_of},
    links::linked_notice,
    listing::{
        Column::{Extra, Number, Text},
        Listing,
    },
    navigation::{broker_ref, may_open},
    topics::retention,
};
use crate::{
    Need,
    api::topics::{Partition, TopicSummary, describe_topic},
    caller::Caller,
    problem::Result,
};
use axum::extract::Path;
use cairn_access::Operation;
use cairn_proto::v1;
use cairn_values::format::bytes;
use maud::{Html, html};

const TABS: [(&str, &str); 6] = [
    ("", "Partitions"),
    ("/records", "Records"),
    ("/groups", "Groups"),
    ("/queues", "Queues"),
    ("/clients", "Clients"),
    ("/settings", "Settings"),
];
/// The class, the mark and the description of a leader, an in-sync replica and any other replica.
const ROLES: [(&str, &str, &str); 3] = [
    ("leader", "L", "leader"),
    ("follower", "F", "in-sync follower"),
    ("behind", "!", "not in sync or unreachable"),
];

/// The heading and the tabs of a topic's pages.
pub(super) fn frame(caller: &Caller, name: &str, tab: &str, actions: Html, content: Html) -> View {
    let is_allowed = |suffix: &str| match suffix {
        "" => true,
        "/records" => caller.may(Need::topic(Operation::Read, name)),
        "/settings" => caller.may(Need::topic(Operation::DescribeConfigs, name)),
        _ => may_open(caller, suffix.trim_start_matches('/')),
    };
    let body = html! {
        (heading(name, html! { a href="/console/topics" { "All topics" } }, actions))
        (findings(caller, About::Topic, name))
        (linked_notice(caller, name))
        nav.tabs aria-label="Topic" {
            @for (suffix, label) in TABS { @if label == tab || is_allowed(suffix) {
                a href={ "/console/topics/" (escape(name)) (suffix) } aria-current=[(label == tab).then_some("page")] { (label) }
            } }
        }
        (content)
    };
    View::new(format!("{name} · {tab}"), body)
}

pub(super) async fn partitions(caller: Caller, Path(name): Path<String>, listing: Listing) -> Result<View> {
    let brokers: Vec<u32> = caller.backend.topology()?.brokers.into_keys().collect();
    let partitions = u32::try_from(caller.routing(&name).await?.partitions.len()).unwrap_or(u32::MAX);
    let mut summary = TopicSummary { name: name.clone(), partitions, ..TopicSummary::default() };
    let (axum::Json(topic), observed, _) = tokio::try_join!(
        describe_topic(caller.clone(), Path(name.clone())),
        caller.availability(),
        caller.measure_topics(std::slice::from_mut(&mut summary))
    )?;
    let usage = summary.usage.unwrap_or_default();
    let size: Option<u64> = topic.partitions.iter().map(|partition| partition.size_bytes).sum();
    let totals = figures(&[
        ("Partitions", number(topic.partitions.len()), Tone::Neutral),
        ("Replication factor", number(topic.replication_factor), Tone::Neutral),
        ("Offsets retained", known(topic.retained_offsets(), number), Tone::Neutral),
        ("Size of one replica", known(size, bytes), Tone::Neutral),
        ("Records/s", known(usage.records_per_second, rounded), Tone::Neutral),
        ("Retention", retention(usage.retention), Tone::Neutral),
    ]);
    let text = |partition: &Partition| format!("{} {}", partition.partition, partition.problems.join(" "));
    let page = listing.query.page(topic.partitions, text)?.missing(topic.missing_brokers);
    let path = format!("topics/{}", escape(&name));
    let add = Action::new("PATCH", &path)
        .needs(&caller, Need::topic(Operation::Alter, &name))
        .compare(format!("/api/v1/{path}"))
        .done("The partitions were added.");
    let actions = html! {
        (add.dialog("Add partitions", "Add partitions", html! {
            p { "Keys hash to other partitions afterwards, and the number cannot shrink again." }
            (field("New total", "partitions", Kind::RequiredNumber, ""))
        }))
        (Action::new("DELETE", &path).needs(&caller, Need::DeleteTopic(&name)).next("/console/topics").done("The topic was deleted.").confirmed_with(
            "Delete topic", "Delete this topic", &name,
            html! { p { "All of its records are deleted permanently." } (details(&format!("/console/{path}/users"))) },
        ))
    };
    let columns = [
        Text("Partition"),
        Text("Leader"),
        Extra(&Text("Replicas")),
        Extra(&Text("In sync")),
        Extra(&Number("Start")),
        Extra(&Number("End")),
        Number("Size"),
        Text("State"),
    ];
    let content = html! {
        div #placement data-live { (totals) h2 { "Replicas on brokers" } (replica_map(&caller, &brokers, &page.items, &observed)) }
        h2 { "Partitions" }
        (listing.search("partitions", html! {}))
        (listing.card("partitions", "The topic has no partitions.", &page, &columns, |partition| row(&caller, &name, partition, &observed)))
    };
    let actions = if topic.internal { Html::default() } else { actions };
    Ok(frame(&caller, &name, "Partitions", actions, content))
}

fn row(caller: &Caller, topic: &str, partition: &Partition, observed: &v1::Availability) -> Html {
    let index = partition.partition;
    let outage = outage_of(observed, topic);
    let is_offline =
        partition.leader.is_none() || outage.is_some_and(|outage| outage.unreadable.contains(&index));
    html! {
        td {
            @if caller.may(Need::topic(Operation::Read, topic)) {
                a href={ "/console/topics/" (escape(topic)) "/records?partitions=" (index) } { (index) }
            } @else { (index) }
        }
        td { @if let Some(leader) = partition.leader { (broker_ref(caller, leader, &leader.to_string())) } @else { (NONE) } }
        td.whole.extra { (list(&partition.replicas)) }
        td.whole.extra { (list(&partition.isr)) }
        td.number.extra { (measured(partition.log_start_offset, number)) }
        td.number.extra { (measured(partition.high_watermark, number)) }
        td.number { (measured(partition.size_bytes, bytes)) }
        td {
            @if is_offline { (badge(Tone::Critical, "offline")) }
            @else if outage.is_some_and(|outage| outage.unwritable.contains(&index)) { (badge(Tone::Critical, "unwritable")) }
            @else if partition.problems.is_empty() { (no_known_fault(observed)) }
            @else { (badge(Tone::Warning, "degraded")) }
            @for problem in &partition.problems { p.muted.wide.extra { (problem) } }
        }
    }
}

fn replica_map(
    caller: &Caller,
    brokers: &[u32],
    partitions: &[Partition],
    observed: &v1::Availability,
) -> Html {
    let [leader, follower, behind] = ROLES;
    let role = |broker: u32, partition: &Partition| match partition {
        _ if observed.unreachable_brokers.contains(&broker) => {
            partition.replicas.contains(&broker).then_some(behind)
        }
        _ if partition.leader == Some(broker) => Some(leader),
        _ if partition.isr.contains(&broker) => Some(follower),
        _ => partition.replicas.contains(&broker).then_some(behind),
    };
    html! {
        div.card.map {
            div.scroll tabindex="0" role="group" aria-label="Replicas on brokers" { table {
                thead { tr {
                    th scope="col" { "Partition" }
                    @for partition in partitions { th scope="col" { (partition.partition) } }
                } }
                tbody { @for broker in brokers { tr {
                    th scope="row" { (broker_ref(caller, *broker, &format!("Broker {broker}"))) }
                    @for partition in partitions { td {
                        @if let Some((class, mark, text)) = role(*broker, partition) { abbr.replica.(class) title=(text) { (mark) } }
                    } }
                } } }
            } }
            p.legend { @for (class, mark, text) in ROLES { span { span.replica.(class) { (mark) } (text) } } }
        }
    }
}
