//! The frame of every page, and the parts that pages share.

use super::{
    View, assets,
    format::UNKNOWN,
    forms::Action,
    navigation::{navigation, without_denied_links},
};
use crate::{
    caller::{Absence, Caller, MissingBroker},
    methods::STATUS,
    problem::{Problem, Result},
};
use cairn_doctor::broker_list;
use cairn_proto::v1::{Availability, StatusRequest, TopicOutage};
use maud::{DOCTYPE, Html, ToHtml, html};

/// The sidebar names this many of the groups in the user's token.
const GROUPS_SHOWN: usize = 3;

/// The meaning of a colour. Text always says the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tone {
    Neutral,
    Good,
    Warning,
    Critical,
}

impl Tone {
    pub(super) fn class(self) -> &'static str {
        match self {
            Self::Neutral => "neutral",
            Self::Good => "good",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

pub(super) fn page(view: View, path: &str, caller: Option<&Caller>) -> Html {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (view.title) " · Cairn" }
                link rel="icon" href=(assets::url("logo.svg"));
                link rel="stylesheet" href=(assets::url("console.css"));
                @for script in assets::scripts() { link rel="modulepreload" href=(script); }
                script type="module" src=(assets::url("console.js")) {}
            }
            body.bare[caller.is_none()] {
                a.skip href="#main" { "Skip to content" }
                header.sidebar {
                    a.brand href="/console/" { img src=(assets::url("logo.svg")) alt="" width="26" height="26"; "Cairn" }
                    @if let Some(caller) = caller { (navigation(caller, path)) (account(caller)) }
                }
                main #main {
                    @if let Some(caller) = caller { (connection_notice(caller)) }
                    p.notice.warning #note role="alert" hidden {}
                    @if let Some(caller) = caller {
                        div #stale data-source="/console/contact" { @if caller.backend.is_stale() { (stale_notice()) } }
                    }
                    @if let Some(caller) = caller { (without_denied_links(caller, view.body)) } @else { (view.body) }
                    p.toast #toast role="status" {}
                }
            }
        }
    }
}

/// The script fills and shows this notice when a refresh fails. It loads the other consoles beforehand.
fn connection_notice(caller: &Caller) -> Html {
    let broker = caller.backend.topology().ok().map(|topology| topology.local);
    html! {
        div.notice.critical #connection role="alert" data-broker=[broker] hidden {
            p #problem {}
            p #consoles data-source="/console/consoles" {}
        }
    }
}

/// Links to the consoles of the other brokers that respond.
pub(super) async fn consoles(caller: Caller) -> Result<View> {
    let topology = caller.backend.topology()?;
    let others = topology.brokers.into_iter().filter(|(id, is_up)| *is_up && *id != topology.local);
    let gathered = caller.gather(STATUS, others.map(|(id, _)| (id, StatusRequest {})).collect()).await?;
    let reported = gathered.responses.iter().flat_map(|(_, status)| &status.brokers);
    let brokers = Vec::from_iter(reported.filter(|broker| !broker.console_url.is_empty()));
    let body = html! {
        p #others { @for (index, broker) in brokers.iter().enumerate() {
            (if index == 0 { "Other consoles: " } else { ", " })
            a href=(broker.console_url) { "broker " (broker.broker_id) }
        } }
    };
    Ok(View::new("Other consoles", body))
}

/// While this notice is shown, the style sheet turns everything green to grey.
fn stale_notice() -> Html {
    html! {
        p.notice.critical {
            strong { "This page may be out of date. " }
            "The console's broker cannot reach the quorum. It shows the last known state, and changes fail."
        }
    }
}

fn account(caller: &Caller) -> Html {
    let principal = caller.backend.principal();
    let groups: Vec<_> =
        caller.backend.token_groups().iter().filter_map(|group| group.strip_prefix("Group:")).collect();
    let named: Vec<_> = groups.iter().take(GROUPS_SHOWN).copied().collect();
    html! {
        div.account {
            p {
                strong { (if principal == "User:ANONYMOUS" { "Not logged in" } else { principal.trim_start_matches("User:") }) }
                @if !named.is_empty() { span {
                    "member of " (named.join(", "))
                    @if groups.len() > GROUPS_SHOWN { " and " (groups.len() - GROUPS_SHOWN) " more" }
                } }
                @if let Ok(topology) = caller.backend.topology() { span { "through broker " (topology.local) } }
            }
            @if caller.backend.has_ticket() { (Action::new("DELETE", "session").next("/console/login").button("Log out")) }
        }
    }
}

/// States what an outage means for a page, because the brokers' messages are written for client libraries.
pub(super) fn unavailable(problem: Problem, effect: &str) -> Problem {
    match problem.status {
        503 => Problem { detail: format!("{effect} ({}).", problem.error), ..problem },
        _ => problem,
    }
}

pub(super) fn error(problem: &Problem, caller: Option<&Caller>) -> View {
    let has_findings = problem.retryable && caller.is_some_and(Caller::may_describe_cluster);
    let (title, advice) = match problem.status {
        403 => ("Access denied", ""),
        404 => ("Not found", ""),
        _ if problem.retryable => ("Not available right now", "Reload the page in a moment."),
        _ => ("The request failed", ""),
    };
    let body = html! {
        div.card.state {
            h1 { (title) }
            p role="alert" { (problem.detail) }
            p {
                (advice) " "
                a href="/console/" { @if has_findings { "See the findings" } @else { "Go to the start page" } }
            }
        }
    };
    View::new(title, body)
}

/// A page's title, its description, and its buttons.
pub(super) fn heading(title: &str, description: impl ToHtml, actions: Html) -> Html {
    html! { div.heading { div #title { h1 { (title) } p { (description) } } div.actions { (actions) } } }
}

pub(super) fn badge(tone: Tone, text: impl ToHtml) -> Html {
    html! { span.badge.(tone.class()) { (text) } }
}

/// The state of a topic or partition in which nothing is known to be wrong.
pub(super) fn no_known_fault(observed: &Availability) -> Html {
    if observed.is_stale { badge(Tone::Warning, "no failover") } else { badge(Tone::Good, "healthy") }
}

/// The partitions of a topic that fail, if any do.
pub(super) fn outage_of<'a>(observed: &'a Availability, topic: &str) -> Option<&'a TopicOutage> {
    observed.outages.iter().find(|outage| outage.topic == topic)
}

/// Warns that a page lacks the part of some brokers. Those that respond with an error are usually not the cause, so the first
/// line names them only if no broker is silent.
pub(super) fn missing(brokers: &[MissingBroker]) -> Html {
    let ids = |is_silent: bool| {
        let chosen = brokers.iter().filter(|missing| (missing.cause == Absence::Silent) == is_silent);
        let mut ids: Vec<u32> = chosen.map(|missing| missing.broker).collect();
        ids.sort_unstable();
        ids.dedup();
        ids
    };
    let silent = ids(true);
    html! {
        @if !brokers.is_empty() {
            details.notice.warning data-key="missing" {
                summary {
                    "This page may be incomplete: "
                    @if silent.is_empty() { (broker_list(&ids(false))) " cannot report right now." }
                    @else { "no report from " (broker_list(&silent)) "." }
                }
                @for missing in brokers { p {
                    "Broker " (missing.broker) @if missing.cause != Absence::Silent { " is running, but cannot report" } ": " (missing.reason)
                } }
            }
        }
    }
}

/// Warns that some coordinators of groups or transactions fail.
pub(super) fn coordinator_notice(has_outage: bool, noun: &str) -> Html {
    html! {
        div #coordinators data-live { @if has_outage {
            p.notice.warning { "Some coordinators are not available. Their " (noun) " cannot commit, and may not be listed here." }
        } }
    }
}

/// A row of key figures.
pub(super) fn figures(figures: &[(&str, String, Tone)]) -> Html {
    html! {
        dl.figures {
            @for (label, value, tone) in figures { div.card.(tone.class()) { dt { (label) } dd.unknown[value == UNKNOWN].long[value.len() > 16] { (value) } } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notice_blames_the_silent_brokers_and_not_one_that_waits_for_them() {
        let broker = |broker, cause| MissingBroker { broker, reason: "a reason".into(), cause };
        let brokers = [broker(1, Absence::Failed), broker(3, Absence::Silent), broker(2, Absence::Silent)];
        let notice = missing(&brokers).into_string();
        assert!(
            notice.contains("no report from brokers 2, 3.") && notice.contains("Broker 1 is running"),
            "{notice}"
        );
        assert!(missing(&brokers[..1]).into_string().contains("broker 1 cannot report right now."));
        assert!(missing(&[]).into_string().is_empty());
    }
}
