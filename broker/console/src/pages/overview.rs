//! The overview: whether the cluster is healthy, and if not, why.

use super::{
    View, brokers,
    chart::chart,
    format::{group_link, list, number, time, topic_link},
    layout::{Tone, badge, figures, heading, missing},
};
use crate::{
    api::{
        brokers::Broker,
        history::{History, float, get_history},
    },
    caller::Caller,
    diagnosis::Diagnosis,
    problem::Result,
};
use axum::extract::Query;
use cairn_doctor::{Finding, Severity, worst};
use cairn_proto::v1::StatusResponse;
use cairn_values::format::counted;
use maud::{Markup, html};
use serde::Deserialize;
use std::collections::BTreeMap;

#[derive(Deserialize)]
pub(super) struct OverviewQuery {
    /// Waits for a current diagnosis, which takes seconds if a broker is silent. The script requests this after loading.
    #[serde(default)]
    diagnose: bool,
}

pub(super) async fn page(caller: Caller, Query(query): Query<OverviewQuery>) -> Result<View> {
    let (status, history) = tokio::try_join!(caller.status(), get_history(caller.clone()))?;
    let diagnosis = if query.diagnose { Some(caller.diagnose().await?) } else { caller.recent_diagnosis() };
    let body = html! {
        (heading("Overview", html! { "Cluster " code { (status.cluster_id) } }, html! {}))
        section #health data-live="?diagnose=true" data-pending[diagnosis.is_none()] aria-label="Health" {
            @if let Some(diagnosis) = &diagnosis { (health(diagnosis)) } @else {
                div.card.banner.neutral {
                    h2 { "Examining the brokers…" }
                    p { a href="?diagnose=true" { "Wait for the findings" } }
                }
            }
        }
        div #activity data-live { (key_figures(&status)) (charts(&history)) }
        section #racks data-live { h2 { "Brokers" } (racks(&status)) }
    };
    Ok(View::new("Overview", body))
}

fn tone(severity: Severity) -> Tone {
    match severity {
        Severity::Info => Tone::Neutral,
        Severity::Warning => Tone::Warning,
        Severity::Critical => Tone::Critical,
    }
}

fn health(diagnosis: &Diagnosis) -> Markup {
    let (tone, title) = match worst(&diagnosis.findings) {
        Some(Severity::Critical) => (Tone::Critical, "Availability or redundancy is reduced"),
        Some(_) => (Tone::Warning, "The cluster needs attention"),
        None if diagnosis.unexamined.is_empty() => (Tone::Good, "The cluster is healthy"),
        None => (Tone::Warning, "The examination is incomplete"),
    };
    html! {
        div.card.banner.(tone.class()) {
            h2 { (title) }
            p {
                (counted(diagnosis.findings.len() as u64, "finding")) " at " (time(diagnosis.time_ms, "%H:%M:%S UTC")) "."
                @if !diagnosis.unexamined.is_empty() { " No report from broker " (list(&diagnosis.unexamined)) "." }
            }
        }
        @for (index, found) in diagnosis.findings.iter().enumerate() { (finding(found, index == 0)) }
    }
}

/// Renders text in which backticks enclose code.
fn with_code(text: &str) -> Markup {
    html! {
        @for (index, part) in text.split('`').enumerate() {
            @if index % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}

fn finding(finding: &Finding, is_first: bool) -> Markup {
    html! {
        details.card.finding data-key={ (finding.id.name()) (list(&finding.brokers)) } open[is_first] {
            summary {
                (badge(tone(finding.severity), finding.severity.name()))
                strong { (finding.summary) }
                code { (finding.id.name()) }
            }
            dl {
                dt { "Impact" } dd { (finding.impact) }
                dt { "Evidence" } dd { @for line in &finding.evidence { div { (line) } } }
                dt { "Advice" } dd { (with_code(&finding.advice)) }
                dt { "Command" } dd { code { (finding.command) } }
                @if let Some(topic) = &finding.topic { dt { "Topic" } dd { (topic_link(topic)) } }
                @if let Some(group) = &finding.group { dt { "Group" } dd { (group_link(group)) } }
                dt { "Runbook" } dd {
                    @for paragraph in cairn_doctor::explain(finding.id.name()).unwrap_or_default() {
                        p { (with_code(&paragraph)) }
                    }
                    code { (finding.runbook) }
                }
            }
        }
    }
}

fn key_figures(status: &StatusResponse) -> Markup {
    let (all, running) =
        (status.brokers.len(), status.brokers.iter().filter(|broker| !broker.fenced).count());
    let alarm = |is_raised, tone| if is_raised { tone } else { Tone::Neutral };
    let (offline, degraded) = (status.partitions_without_leader, status.degraded_partitions);
    figures(&[
        ("Brokers running", format!("{running} of {all}"), alarm(running < all, Tone::Critical)),
        ("Topics", number(status.topics), Tone::Neutral),
        ("Partitions", number(status.partitions), Tone::Neutral),
        ("Offline", number(offline), alarm(offline > 0, Tone::Critical)),
        ("Degraded", number(degraded), alarm(degraded > 0, Tone::Warning)),
        ("Moving", number(status.moving_partitions), Tone::Neutral),
    ])
}

fn charts(history: &History) -> Markup {
    let points = &history.points;
    html! {
        h2 { "Activity " span.muted { "up to one hour, UTC" } }
        (missing(&history.missing_brokers))
        div.charts {
            (chart("Throughput", "records/s", &[("", |point| Some(point.records_per_second))], points))
            (chart(
                "Mean latency", "ms",
                &[("produce", |point| point.produce_latency_ms), ("sync", |point| point.sync_latency_ms)],
                points,
            ))
            (chart("Consumer lag", "records", &[("", |point| Some(float(point.lag)))], points))
        }
    }
}

fn racks(status: &StatusResponse) -> Markup {
    let mut racks: BTreeMap<&str, Vec<Broker>> = BTreeMap::new();
    for broker in &status.brokers {
        racks.entry(&broker.rack).or_default().push(Broker::new(broker.clone(), status));
    }
    html! {
        div.racks {
            @for (rack, members) in &racks {
                div.card {
                    h3 { @if rack.is_empty() { "No rack" } @else { "Rack " (rack) } }
                    ul { @for broker in members { li {
                        div {
                            a href="/console/brokers" { "Broker " (broker.id) } " " span.muted { (broker.role) }
                            p.muted { "leads " (number(broker.leaders)) " of " (number(broker.replicas)) " replicas" }
                        }
                        (brokers::state(broker))
                    } } }
                }
            }
        }
    }
}
