//! The overview: whether the cluster is healthy, and if not, why.

use super::{
    View, brokers, chart,
    findings::finding,
    format::{UNKNOWN, broker_link, number, time},
    layout::{Tone, figures, heading, missing},
    navigation::landing_url,
};
use crate::{
    api::{
        brokers::Broker,
        history::{History, LagPoint, get_history},
    },
    caller::Caller,
    diagnosis::Diagnosis,
    problem::Result,
};
use axum::{
    extract::Query,
    response::{IntoResponse as _, Redirect, Response},
};
use cairn_doctor::{Effect, Severity, broker_list, summarize, worst};
use cairn_proto::v1::{Availability, StatusResponse};
use cairn_values::format::counted;
use maud::{Html, html};
use serde::Deserialize;
use std::collections::BTreeMap;

#[derive(Deserialize)]
pub(super) struct DiagnosisQuery {
    /// Waits for a current diagnosis, which takes seconds if a broker is silent. The script requests this after loading.
    #[serde(default)]
    diagnose: bool,
}

pub(super) async fn page(caller: Caller, Query(query): Query<DiagnosisQuery>) -> Result<Response> {
    if !caller.may_describe_cluster() {
        return Ok(Redirect::to(&landing_url(&caller)).into_response());
    }
    let (status, observed, history) =
        tokio::try_join!(caller.status(), caller.availability(), get_history(caller.clone()))?;
    let diagnosis = if query.diagnose { Some(caller.diagnose().await?) } else { caller.recent_diagnosis() };
    let effect = Effect::of(&observed);
    // A diagnosis from before a fault must not call the cluster healthy.
    let is_outage = effect.stale || effect.summary.is_some();
    let diagnosis = diagnosis.filter(|diagnosis| !is_outage || worst(&diagnosis.findings).is_some());
    let body = html! {
        (heading("Overview", html! { "Cluster " code { (status.cluster_id) } }, html! {}))
        section #health data-live="?diagnose=true" data-pending[diagnosis.is_none()] aria-label="Health" {
            @if let Some(diagnosis) = &diagnosis { (health(diagnosis, &effect)) } @else {
                div.card.banner.(if is_outage { "critical" } else { "neutral" }) {
                    h2 { "Examining the brokers…" }
                    @if let Some(summary) = &effect.summary { p { strong { "Now " (summary) "." } } }
                    p { a href="?diagnose=true" { "Wait for the findings" } }
                }
            }
        }
        div #activity data-live { (key_figures(&status, &observed, &effect)) (charts(&history, &effect)) }
        section #racks data-live { h2 { "Brokers" } (racks(&status, &observed)) }
    };
    Ok(View::new("Overview", body).into_response())
}

fn health(diagnosis: &Diagnosis, current: &Effect) -> Html {
    let outage = diagnosis.effect.as_ref().and_then(|effect| effect.summary.as_ref());
    let outage = outage.or(current.summary.as_ref().filter(|_| !current.stale));
    let (tone, title) = match worst(&diagnosis.findings) {
        _ if outage.is_some() => (Tone::Critical, "The cluster has an outage"),
        Some(Severity::Critical) => (Tone::Critical, "Availability or redundancy is reduced"),
        Some(_) => (Tone::Warning, "The cluster needs attention"),
        None if diagnosis.unexamined.is_empty() => (Tone::Good, "The cluster is healthy"),
        None => (Tone::Warning, "The examination is incomplete"),
    };
    html! {
        // The style sheet shows this banner in place of a good one while the page is out of date.
        @if tone == Tone::Good { div.card.banner.neutral.outdated { h2 { "The cluster's health is unknown" } } }
        div.card.banner.(tone.class()) {
            h2 { (title) }
            @if let Some(summary) = outage { p { strong { "Now " (summary) "." } } }
            p {
                (counted(diagnosis.findings.len() as u64, "finding")) " at " (time(diagnosis.time_ms, "%H:%M:%S UTC")) "."
                @if !diagnosis.unexamined.is_empty() { " No report from " (broker_list(&diagnosis.unexamined)) "." }
            }
            @for unexamined in &diagnosis.unexamined_pools {
                p { "The functions of pool " (unexamined.pool) " were not examined: " (unexamined.reason) }
            }
            @for (link, reason) in &diagnosis.unexamined_links { p { "Link " (link) " was not examined: " (reason) } }
        }
        @for (index, found) in summarize(&diagnosis.findings).iter().enumerate() { (finding(found, index == 0)) }
    }
}

fn key_figures(status: &StatusResponse, observed: &Availability, effect: &Effect) -> Html {
    let unfenced = status.brokers.iter().filter(|broker| !broker.fenced);
    let running = unfenced.filter(|broker| !observed.unreachable_brokers.contains(&broker.broker_id)).count();
    let alarm = |is_raised, tone| if is_raised { tone } else { Tone::Neutral };
    let from_metadata = |count: u64| if effect.stale { UNKNOWN.into() } else { number(count) };
    let all = status.brokers.len();
    let degraded = status.degraded_partitions;
    let unwritable = effect.unwritable_partitions;
    let offline = effect.unreadable_partitions;
    figures(&[
        ("Brokers running", format!("{running} of {all}"), alarm(running < all, Tone::Critical)),
        ("Topics", number(status.topics), Tone::Neutral),
        ("Partitions", number(status.partitions), Tone::Neutral),
        ("Unwritable", number(unwritable), alarm(unwritable > 0, Tone::Critical)),
        ("Offline", number(offline), alarm(offline > 0, Tone::Critical)),
        ("Degraded", from_metadata(degraded), alarm(degraded > 0, Tone::Warning)),
        ("Moving", from_metadata(status.moving_partitions), Tone::Neutral),
    ])
}

fn charts(history: &History, effect: &Effect) -> Html {
    let points = &history.points;
    let lags: Vec<_> =
        points.iter().map(|point| LagPoint { time_ms: point.time_ms, lag: Some(point.lag) }).collect();
    html! {
        h2 { "Activity " span.muted { "up to one hour, UTC" } }
        (missing(&history.missing_brokers))
        div.charts {
            (chart::activity(points, !effect.stale))
            // The brokers' sums omit the partitions and coordinators that do not respond.
            @if effect.stale || effect.unreadable_partitions > 0 {
                figure.card.chart { figcaption { h3 { "Consumer lag" } } p.state { "Unknown during the outage." } }
            } @else {
                (chart::lag(&lags))
            }
        }
    }
}

fn racks(status: &StatusResponse, observed: &Availability) -> Html {
    let mut racks: BTreeMap<&str, Vec<Broker>> = BTreeMap::new();
    for broker in &status.brokers {
        racks.entry(&broker.rack).or_default().push(Broker::new(broker.clone(), status, observed));
    }
    html! {
        div.racks {
            @for (rack, members) in &racks {
                div.card {
                    h3 { @if rack.is_empty() { "No rack" } @else { "Rack " (rack) } }
                    ul { @for broker in members { li {
                        div {
                            (broker_link(broker.id, format!("Broker {}", broker.id))) " " span.muted { (broker.role) }
                            p.muted { "leads " (number(broker.leaders)) " of " (number(broker.replicas)) " replicas" }
                        }
                        (brokers::state(broker))
                    } } }
                }
            }
        }
    }
}
