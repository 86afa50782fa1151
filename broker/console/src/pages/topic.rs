//! One topic: its partitions with a map of their replicas, and its settings.

use super::{
    View,
    format::{escape, known, list, number},
    forms::{Action, Kind, field},
    layout::{Tone, badge, figures, heading, no_known_fault, outage_of},
    listing::{
        Column::{Actions, Number, Text},
        Listing, table,
    },
};
use crate::{
    api::{
        settings::{Setting, Source},
        topics::{Partition, describe_topic},
    },
    caller::Caller,
    methods::DESCRIBE_TOPIC,
    problem::{Problem, Result},
};
use axum::extract::Path;
use cairn_proto::v1;
use cairn_values::format::bytes;
use maud::{Markup, html};
use serde_json::json;

const TABS: [(&str, &str); 3] = [("", "Partitions"), ("/records", "Records"), ("/settings", "Settings")];
/// The class, the mark and the description of a leader, an in-sync replica and any other replica.
const ROLES: [(&str, &str, &str); 3] = [
    ("leader", "L", "leader"),
    ("follower", "F", "in-sync follower"),
    ("behind", "!", "not in sync or unreachable"),
];

/// The heading and the tabs of a topic's pages.
pub(super) fn frame(name: &str, tab: &str, actions: Markup, content: Markup) -> View {
    let body = html! {
        (heading(name, html! { a href="/console/topics" { "All topics" } }, actions))
        nav.tabs aria-label="Topic" {
            @for (suffix, label) in TABS {
                a href={ "/console/topics/" (escape(name)) (suffix) } aria-current=[(label == tab).then_some("page")] { (label) }
            }
        }
        (content)
    };
    View::new(format!("{name} · {tab}"), body)
}

pub(super) async fn partitions(caller: Caller, Path(name): Path<String>, listing: Listing) -> Result<View> {
    let brokers: Vec<u32> = caller.backend.topology()?.brokers.into_keys().collect();
    let (axum::Json(topic), observed) =
        tokio::try_join!(describe_topic(caller.clone(), Path(name.clone())), caller.availability())?;
    let offsets =
        |partition: &Partition| Some(i128::from(partition.high_watermark? - partition.log_start_offset?));
    let size: Option<u64> = topic.partitions.iter().map(|partition| partition.size_bytes).sum();
    let totals = figures(&[
        ("Partitions", number(topic.partitions.len()), Tone::Neutral),
        ("Replication factor", number(topic.replication_factor), Tone::Neutral),
        (
            "Offsets retained",
            known(topic.partitions.iter().map(offsets).sum::<Option<i128>>(), number),
            Tone::Neutral,
        ),
        ("Size of one copy", known(size, bytes), Tone::Neutral),
    ]);
    let text = |partition: &Partition| format!("{} {}", partition.partition, partition.problems.join(" "));
    let page = listing.query.page(topic.partitions, text)?.missing(topic.missing_brokers);
    let path = format!("topics/{}", escape(&name));
    let actions = html! {
        (Action::new("PATCH", &path).done("The partitions were added.").dialog("Add partitions", "Add partitions", html! {
            p { "Keys hash to other partitions afterwards, and the number cannot shrink again." }
            (field("New total", "partitions", Kind::Number, ""))
        }))
        (Action::new("DELETE", &path).next("/console/topics").done("The topic was deleted.").confirmed(
            "Delete topic", "Delete this topic", &name, "All of its records are deleted permanently.",
        ))
    };
    let columns = [
        Text("Partition"),
        Text("Leader"),
        Text("Replicas"),
        Text("In sync"),
        Number("Start"),
        Number("End"),
        Number("Size"),
        Text("State"),
    ];
    let content = html! {
        div #placement data-live { (totals) h2 { "Replicas on brokers" } (replica_map(&brokers, &page.items, &observed)) }
        h2 { "Partitions" }
        (listing.search("partitions", html! {}))
        (listing.card("partitions", "The topic has no partitions.", &page, &columns, |partition| row(&name, partition, &observed)))
    };
    Ok(frame(
        &name,
        "Partitions",
        if topic.internal {
            html! {}
        } else {
            actions
        },
        content,
    ))
}

fn row(topic: &str, partition: &Partition, observed: &v1::Availability) -> Markup {
    let (index, outage) = (partition.partition, outage_of(observed, topic));
    let is_offline =
        partition.leader.is_none() || outage.is_some_and(|outage| outage.unreadable.contains(&index));
    html! {
        td { a href={ "/console/topics/" (escape(topic)) "/records?partitions=" (index) } { (index) } }
        td { (known(partition.leader, number)) }
        td.whole { (list(&partition.replicas)) }
        td.whole { (list(&partition.isr)) }
        td.number { (known(partition.log_start_offset, number)) }
        td.number { (known(partition.high_watermark, number)) }
        td.number { (known(partition.size_bytes, bytes)) }
        td {
            @if is_offline { (badge(Tone::Critical, "offline")) }
            @else if outage.is_some_and(|outage| outage.unwritable.contains(&index)) { (badge(Tone::Critical, "unwritable")) }
            @else if partition.problems.is_empty() { (no_known_fault(observed)) }
            @else { (badge(Tone::Warning, "degraded")) }
            @for problem in &partition.problems { p.muted.wide { (problem) } }
        }
    }
}

fn replica_map(brokers: &[u32], partitions: &[Partition], observed: &v1::Availability) -> Markup {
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
                    th scope="row" { "Broker " (broker) }
                    @for partition in partitions { td {
                        @if let Some((class, mark, text)) = role(*broker, partition) { abbr.replica.(class) title=(text) { (mark) } }
                    } }
                } } }
            } }
            p.legend { @for (class, mark, text) in ROLES { span { span.replica.(class) { (mark) } (text) } } }
        }
    }
}

pub(super) async fn settings(caller: Caller, Path(name): Path<String>) -> Result<View> {
    let described = caller.call(DESCRIBE_TOPIC, v1::DescribeTopicRequest { name: name.clone() }).await?;
    let mut settings: Vec<Setting> = described.configs.into_iter().map(Into::into).collect();
    if settings.is_empty() {
        return Err(Problem::forbidden(
            "you need the operation describe-configs on this topic to see its settings",
        ));
    }
    settings.sort_by_key(|setting| setting.source != Source::Topic);
    let rows = html! { @for setting in &settings { tr { (setting_row(&name, setting)) } } };
    let content = html! { div.card { (table("Settings", &[Text("Setting"), Text("Value"), Text("Source"), Actions], rows)) } };
    Ok(frame(&name, "Settings", html! {}, content))
}

fn setting_row(topic: &str, setting: &Setting) -> Markup {
    let change =
        || Action::new("PATCH", format!("topics/{}", escape(topic))).done("The setting was changed.");
    let fields = html! {
        p { (setting.documentation) }
        label { span { "Value" } input name="set" data-kind="entry" data-key=(setting.name) value=(setting.value); }
    };
    html! {
        td.wide { code { (setting.name) } p.muted { (setting.documentation) } }
        td.whole { code { (setting.value) } }
        td {
            @match setting.source {
                Source::Topic => { (badge(Tone::Good, "topic")) }
                Source::Cluster => { (badge(Tone::Neutral, "cluster")) }
                Source::Default => { span.muted { "default" } }
            }
        }
        td { div.actions {
            @if setting.source == Source::Topic { (change().body(json!({"reset": [setting.name]})).button("Reset")) }
            (change().dialog("Change", &setting.name, fields))
        } }
    }
}
