//! `cairn link status` and `cairn link list`: print what the state topics say, whether or not the links run.

use crate::support::{
    failure::Failure,
    output::Output,
    table::{
        Align::{Left, Right},
        Table, duration, printable,
    },
    values::{format_timestamp, now_ms},
};
use cairn_client::Client;
use cairn_link::{Link, LinkError};
use cairn_link_state::{LinkView, Problem, TopicStatus};

/// The text shows this many of a topic's latest losses.
const LOSSES_SHOWN: usize = 5;

pub(super) async fn describe(name: &str, target: &Client, output: Output) -> Result<(), Failure> {
    let view = Link::view(name, target).await?;
    output.print(&view, || render(&view, u64::try_from(now_ms()).unwrap_or(0)))
}

pub(super) async fn list(target: &Client, output: Output) -> Result<(), Failure> {
    let mut table = Table::new(&[
        ("LINK", Left),
        ("SOURCE", Left),
        ("TOPICS", Right),
        ("PROMOTED", Right),
        ("LAG", Right),
        ("STATE", Left),
    ]);
    let mut views = Vec::new();
    for name in Box::pin(Link::names(target)).await? {
        let view = match Link::view(&name, target).await {
            // The link has created its state topic, and nothing else yet.
            Err(LinkError::UnknownLink(_)) => continue,
            view => view?,
        };
        let is_promoted = |state| matches!(state, TopicStatus::Promoted | TopicStatus::SourceWritten);
        table.row([
            name,
            format!("{} {}", view.source_kind, view.source_cluster),
            view.topics.len().to_string(),
            view.topics.iter().filter(|topic| is_promoted(topic.state)).count().to_string(),
            or_dash(view.topics.iter().filter_map(|topic| topic.lag).reduce(u64::saturating_add)),
            view.state.name().to_owned(),
        ]);
        views.push(view);
    }
    output.print_list(&views, &table, "no links; start one with: cairn link run NAME")
}

fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

fn render(view: &LinkView, now_ms: u64) -> String {
    let time = |time_ms: u64| format_timestamp(i64::try_from(time_ms).unwrap_or(0));
    let age = |time_ms: u64| format!("{} ago", duration(now_ms.saturating_sub(time_ms)));
    let problem = |problem: &Problem| format!("problem since {}: {problem}", time(problem.since_ms));
    let mut table = Table::new(&[
        ("TOPIC", Left),
        ("LAG", Right),
        ("CAUGHT UP", Left),
        ("UNVERIFIED", Right),
        ("LOSSES", Right),
        ("STATE", Left),
    ]);
    let mut notes: Vec<String> = view.problems.iter().map(problem).collect();
    for topic in &view.topics {
        let fence = if topic.fenced { ", source fenced" } else { "" };
        table.row([
            topic.topic.clone(),
            or_dash(topic.lag),
            or_dash(topic.caught_up_ms.map(age)),
            topic.unverified.to_string(),
            topic.losses.len().to_string(),
            format!("{}{fence}", topic.state.name()),
        ]);
        let latest = topic.losses.iter().skip(topic.losses.len().saturating_sub(LOSSES_SHOWN));
        notes.extend(latest.map(|loss| {
            let kind = if loss.acknowledged { "acknowledged loss" } else { "loss" };
            format!("{kind} at {}: {loss}", time(loss.time_ms))
        }));
        notes.extend(
            topic
                .stop
                .iter()
                .map(|stop| format!("{} stopped at {}: {}", topic.topic, time(stop.time_ms), stop.reason)),
        );
        notes.extend(topic.mismatches.iter().map(|mismatch| format!("mismatch: {mismatch}")));
        notes.extend(topic.problems.iter().map(problem));
    }
    notes.extend(view.acl_differences.iter().map(|difference| format!("ACL difference: {difference}")));
    if view.omitted_problems > 0 {
        notes
            .push(format!("further problems, which only the link's output shows: {}", view.omitted_problems));
    }
    let heading = format!(
        "link {} from {} cluster {}: {}, last heartbeat {}",
        view.name,
        view.source_kind,
        view.source_cluster,
        view.state.name(),
        view.heartbeat_ms.map_or_else(|| "never".to_owned(), age)
    );
    let notes: String = notes.iter().map(|note| printable(note) + "\n").collect();
    format!("{}\n{}{notes}", printable(&heading), table.render())
}
