//! Rules for the links that copy topics from other clusters. Each rule gives at most one finding for a link, and its evidence
//! names the topics. `network` has the rules for the connections between brokers.

use crate::{
    finding::{Finding, FindingId, Severity},
    links::LinkReport,
    pools::excerpt,
    snapshot::Snapshot,
};
use cairn_link_state::{LinkHealth, LinkView, Problem, TopicStatus, TopicView, state_topic};
use cairn_values::{
    format::{counted, duration},
    text::{operand, shell_word},
};

/// A copy lags if it lacks a record that the source has had for this long.
const DELAY_MS_MAX: u64 = 300_000;
/// The length at which an error from the source is truncated.
const REASON_CHARACTERS_MAX: usize = 500;

/// A link that has a state.
struct Link<'a> {
    snapshot: &'a Snapshot,
    report: &'a LinkReport,
    view: &'a LinkView,
    now_ms: u64,
}

impl Link<'_> {
    /// Selects among the copies that exist. Only a running link notices that one was deleted.
    fn topics(&self, is_selected: impl Fn(&TopicView) -> bool) -> Vec<&TopicView> {
        let exists = |topic: &TopicView| self.report.copies.contains_key(&topic.topic);
        self.view.topics.iter().filter(|topic| exists(topic) && is_selected(topic)).collect()
    }

    fn is_running(&self) -> bool {
        matches!(self.view.state, LinkHealth::Running | LinkHealth::Failing)
    }

    /// Another rule reports the cause of an outage.
    fn has_outage(&self, topic: &str) -> bool {
        self.snapshot.outages().any(|outage| outage.topic == topic)
    }

    fn age(&self, time_ms: u64) -> String {
        duration(self.now_ms.saturating_sub(time_ms))
    }

    fn problem(&self, problem: &Problem) -> String {
        format!(
            "for {}, {}",
            self.age(problem.since_ms),
            excerpt(&problem.to_string(), REASON_CHARACTERS_MAX)
        )
    }

    fn completeness(&self, topic: &TopicView) -> String {
        match topic.caught_up_ms {
            Some(time_ms) => format!("has what the source had {} ago", self.age(time_ms)),
            None => "has not caught up since it was linked".into(),
        }
    }

    /// Names a subcommand in advice. The operator must add the options of the source.
    fn command(&self, action: &str) -> String {
        format!("cairn link {action} {}", shell_word(&self.view.name))
    }

    fn finding(&self, id: FindingId, predicate: &str, topics: &[&TopicView], advice: String) -> Finding {
        let names: Vec<&str> = topics.iter().map(|topic| topic.topic.as_str()).collect();
        about(Finding::new(id, format!("link {:?} {predicate}", self.view.name)), &names)
            .remedy(advice, format!("cairn link status {}", operand(&self.view.name)))
    }
}

fn about(finding: Finding, topics: &[&str]) -> Finding {
    match topics {
        [only] => finding.topic(only),
        several => finding.affecting_topics(several.iter().copied()),
    }
}

fn count<T>(topics: &[T]) -> String {
    counted(topics.len() as u64, "topic")
}

fn each(snapshot: &Snapshot, rule: impl Fn(&Link<'_>) -> Option<Finding>) -> Vec<Finding> {
    let now_ms = u64::try_from(snapshot.broker_time_ms()).unwrap_or(0);
    let examine = |report: &LinkReport| rule(&Link { snapshot, report, view: report.view.as_ref()?, now_ms });
    snapshot.links.values().filter_map(examine).collect()
}

pub(super) fn not_running(snapshot: &Snapshot) -> Vec<Finding> {
    each(snapshot, |link| {
        let topics = link.topics(|topic| topic.state == TopicStatus::Stale);
        // The link may be running and unable to write its heartbeat.
        if topics.is_empty() || link.has_outage(&state_topic(&link.view.name)) {
            return None;
        }
        let heartbeat = match link.view.heartbeat_ms {
            Some(time_ms) => format!("its last heartbeat was {} ago", link.age(time_ms)),
            None => "it has written no heartbeat".into(),
        };
        let advice = format!(
            "Start `{}` with its earlier options; it continues at the end of each copy. If it is running, read its output.",
            link.command("run")
        );
        let finding = link
            .finding(FindingId::LinkNotRunning, "is not running", &topics, advice)
            .evidence([heartbeat])
            .evidence(topics.iter().map(|topic| format!("{} {}", topic.topic, link.completeness(topic))))
            .impact(format!("no new records reach {}, and the source may delete them first", count(&topics)));
        Some(finding)
    })
}

pub(super) fn failing(snapshot: &Snapshot) -> Vec<Finding> {
    each(snapshot, |link| {
        // The other states have their own findings.
        let topics = link.topics(|topic| {
            !matches!(topic.state, TopicStatus::Stopped | TopicStatus::SourceWritten)
                && !topic.problems.is_empty()
                && !link.has_outage(&topic.topic)
        });
        let problems = link.view.problems.iter().chain(topics.iter().flat_map(|topic| &topic.problems));
        let mut lines: Vec<String> = problems.map(|problem| link.problem(problem)).collect();
        if link.view.omitted_problems > 0 {
            lines.insert(
                0,
                format!(
                    "only the link's output shows {}",
                    counted(link.view.omitted_problems as u64, "problem")
                ),
            );
        }
        let advice =
            "Remove the cause of each error. The link keeps retrying, and continues with its other work.";
        (link.is_running() && !lines.is_empty()).then(|| {
            link.finding(FindingId::LinkFailing, "keeps failing", &topics, advice.into())
                .evidence(lines)
                .impact("what the link cannot copy falls behind the source")
        })
    })
}

pub(super) fn lagging(snapshot: &Snapshot) -> Vec<Finding> {
    each(snapshot, |link| {
        // The link's own clock has set both times.
        let heartbeat_ms = link.view.heartbeat_ms?;
        let is_late = |time_ms: u64| heartbeat_ms.saturating_sub(time_ms) > DELAY_MS_MAX;
        let topics = link.topics(|topic| {
            topic.state == TopicStatus::Copying
                && topic.lag > Some(0)
                && topic.caught_up_ms.is_none_or(is_late)
                && !link.has_outage(&topic.topic)
        });
        if topics.is_empty() {
            return None;
        }
        let (severity, predicate) = match topics.iter().any(|topic| topic.caught_up_ms.is_some()) {
            true => (Severity::Warning, format!("is more than {} minutes behind", DELAY_MS_MAX / 60_000)),
            false => (Severity::Info, format!("has not completed its first copy of {}", count(&topics))),
        };
        let line = |topic: &&TopicView| {
            let lag = counted(topic.lag.unwrap_or(0), "offset");
            format!("{} lacks {lag}, and {}", topic.topic, link.completeness(topic))
        };
        let advice = "If the lag shrinks, wait. Otherwise end any open transaction on the source, raise the link's --rate-limit or --buffer-bytes, or give it more bandwidth.";
        let finding = link
            .finding(FindingId::LinkLagging, &predicate, &topics, advice.into())
            .severity(severity)
            .evidence(topics.iter().map(line))
            .impact("a promotion has to wait, and a forced one loses the records that are not copied yet");
        Some(finding)
    })
}

pub(super) fn lost_records(snapshot: &Snapshot) -> Vec<Finding> {
    each(snapshot, |link| {
        let topics = link.topics(|topic| topic.losses.iter().any(|loss| !loss.acknowledged));
        let losses = topics.iter().flat_map(|topic| topic.losses.iter().rev());
        let lines = losses
            .filter(|loss| !loss.acknowledged)
            .map(|loss| format!("{} ago, {loss}", link.age(loss.time_ms)));
        let advice = format!(
            "Raise the source's retention, or keep the link running and faster. For a compacted topic, `{}` finds keys that should be deleted. Then end this finding with `{}`.",
            link.command("verify"),
            link.command("acknowledge")
        );
        (!topics.is_empty()).then(|| {
            link.finding(
                FindingId::LinkRecordsLost,
                &format!("has missed records of {}", count(&topics)),
                &topics,
                advice,
            )
            .evidence(lines)
            .impact("consumers of the copies never get these records")
        })
    })
}

pub(super) fn diverged(snapshot: &Snapshot) -> Vec<Finding> {
    each(snapshot, |link| {
        let topics = link.topics(|topic| matches!(topic.state, TopicStatus::Stopped | TopicStatus::Mismatch));
        let line = |topic: &&TopicView| match &topic.stop {
            Some(stop) => format!("{} stopped {} ago: {}", topic.topic, link.age(stop.time_ms), stop.reason),
            None => {
                format!("{} differs: {}", topic.topic, topic.mismatches.first().map_or("", String::as_str))
            }
        };
        let advice = format!(
            "If the source is right, restart the link with `--replace TOPIC`, which deletes the copy and copies the source again. If the source has lost records, keep the copy with `{} TOPIC --force`.",
            link.command("promote")
        );
        let predicate = format!("no longer has an equal copy of {}", count(&topics));
        (!topics.is_empty()).then(|| {
            link.finding(FindingId::LinkTopicDiverged, &predicate, &topics, advice)
                .evidence(topics.iter().map(line))
                .impact("a stopped copy gets no new records, and a promotion without --force fails")
        })
    })
}

pub(super) fn unfinished_cutovers(snapshot: &Snapshot) -> Vec<Finding> {
    each(snapshot, |link| {
        let is_promoted = |topic: &TopicView| link.report.copies.get(&topic.topic).copied();
        let is_unfinished = |topic: &&TopicView| match topic.state {
            _ if topic.command_running => false,
            // A fence outlasts a deleted copy.
            TopicStatus::Promoting => topic.fenced || is_promoted(topic).is_some(),
            TopicStatus::Reverting => is_promoted(topic).is_some(),
            // A restore can bring back metadata from before the promotion.
            TopicStatus::Promoted | TopicStatus::SourceWritten => is_promoted(topic) == Some(false),
            _ => false,
        };
        let topics: Vec<&TopicView> = link.view.topics.iter().filter(is_unfinished).collect();
        let line = |topic: &&TopicView| {
            let state = match topic.state {
                TopicStatus::Promoting | TopicStatus::Reverting => topic.state.name(),
                _ => "still linked after its promotion",
            };
            let fence = if topic.fenced { ", and its source is fenced" } else { "" };
            format!("{} is {state}{fence}", topic.topic)
        };
        let advice = format!(
            "Repeat `{} TOPIC` or `{} TOPIC`. A revert also abandons a promotion, and lifts its fence. A promotion with --force abandons a revert.",
            link.command("promote"),
            link.command("revert")
        );
        let predicate = format!("has not finished promoting or reverting {}", count(&topics));
        (!topics.is_empty()).then(|| {
            link.finding(FindingId::LinkCutoverUnfinished, &predicate, &topics, advice)
                .evidence(topics.iter().map(line))
                .impact("both clusters may reject the producers of these topics")
        })
    })
}

pub(super) fn source_written(snapshot: &Snapshot) -> Vec<Finding> {
    each(snapshot, |link| {
        let topics = link.topics(|topic| topic.state == TopicStatus::SourceWritten);
        let problems = topics.iter().flat_map(|topic| &topic.problems);
        let advice = "Move the source's remaining producers to this cluster, and produce their records here again. Then delete the topic on the source.";
        let predicate =
            format!("has found new records on the source of {} after the promotion", count(&topics));
        (!topics.is_empty()).then(|| {
            link.finding(FindingId::LinkSourceWritten, &predicate, &topics, advice.into())
                .evidence(problems.map(|problem| link.problem(problem)))
                .impact("consumers of this cluster never get these records")
        })
    })
}

pub(super) fn orphans(snapshot: &Snapshot) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (name, report) in &snapshot.links {
        let topics = report.orphans();
        let Some(first) = topics.first() else { continue };
        let summary = format!("link {name:?} has no state for {} linked to it", count(&topics));
        let advice = format!(
            "Run `cairn link run {} TOPIC` with the original source, which adopts the copy so that you can promote it. Or delete the topic.",
            shell_word(name)
        );
        let finding = about(Finding::new(FindingId::LinkMissing, summary), &topics)
            .evidence(
                topics
                    .iter()
                    .map(|topic| format!("{topic} is linked, and {} has no entry for it", state_topic(name))),
            )
            .impact("these topics reject producers, and nothing copies records to them")
            .remedy(advice, format!("cairn topic describe {}", operand(first)));
        findings.push(finding);
    }
    findings
}
