//! Rules for functions: one that fails, has stopped, has lost input or gives up on many records, and a pool without workers. A
//! paused function is no fault.

use crate::{
    finding::{Finding, FindingId},
    pools::FunctionReport,
    snapshot::Snapshot,
};
use cairn_pool::{
    Fault, FunctionState, Loss, RECENT_PERIOD, WORKER_TIMEOUT, group, is_function_group, is_redrive_group,
    status_topic,
};
use cairn_proto::v1::GroupReport;
use cairn_values::{format::counted, text::shell_word};
use std::collections::BTreeMap;

/// Each rule reports this many functions, and counts the rest.
const FUNCTIONS_MAX: usize = 20;
/// A function is reported once this many of its records have failed recently.
const RECENT_FAILURES_MIN: u64 = 10;
const INTERNAL_TOPICS: [&str; 3] = ["__consumer_offsets", "__transaction_state", cairn_proto::schemas::TOPIC];
/// Replaces the generic advice, which includes deleting the group.
const UNEXAMINED_ADVICE: &str = "The group belongs to a function, which may be paused. Its pool could not be read: check it with `cairn function list`.";

/// A function with what the brokers report about its group.
struct Function<'a> {
    pool: &'a str,
    report: &'a FunctionReport,
    group_name: String,
    group: Option<&'a GroupReport>,
}

fn functions(snapshot: &Snapshot) -> Vec<Function<'_>> {
    let groups = snapshot.reports().flat_map(|report| &report.groups);
    let groups: BTreeMap<&String, _> = groups.map(|group| (&group.name, group)).collect();
    let mut all = Vec::new();
    for (pool, reports) in &snapshot.pools {
        for report in reports {
            let group_name = group(pool, &report.name);
            all.push(Function { pool, report, group: groups.get(&group_name).copied(), group_name });
        }
    }
    all
}

impl Function<'_> {
    /// Always names the pool, because `CAIRN_POOL` may select another.
    fn command(&self, action: &str) -> String {
        format!("cairn function {action} {} --pool {}", shell_word(&self.report.name), shell_word(self.pool))
    }

    fn finding(&self, id: FindingId, predicate: &str) -> Finding {
        let summary = format!("function {:?} in pool {:?} {predicate}", self.report.name, self.pool);
        Finding { topic: self.report.input.clone(), ..Finding::new(id, summary).group(&self.group_name) }
    }

    fn waiting(&self) -> u64 {
        self.group.iter().flat_map(|group| &group.lagging).map(super::groups::unread).sum()
    }

    fn has_members(&self) -> bool {
        self.group.is_some_and(|group| group.members > 0)
    }

    /// The topic, partition and offset of the record that caused the error.
    fn failed_record(&self) -> Option<(String, u32, i64)> {
        let error = self.report.error.as_ref()?;
        Some((shell_word(self.report.input.as_ref()?), error.partition?, error.offset?))
    }

    /// Whether an outage of a topic that the function needs explains its error. Another rule reports the outage's cause.
    fn waits_for_outage(&self, snapshot: &Snapshot) -> bool {
        let FunctionReport { input, written, .. } = self.report;
        let is_needed = |topic: &String| {
            INTERNAL_TOPICS.contains(&topic.as_str()) || input.iter().chain(written).any(|own| own == topic)
        };
        self.failed_record().is_none() && snapshot.outages().any(|outage| is_needed(&outage.topic))
    }

    /// A finding for a function that keeps its position because of its error.
    fn blocked(&self, id: FindingId, predicate: &str) -> Finding {
        let error = self.report.error.as_ref();
        let waiting = match self.waiting() {
            0 => "new records will wait".into(),
            count => format!("{} waiting", counted(count, "record")),
        };
        self.finding(id, predicate)
            .evidence([error.map_or_else(|| "its worker reported no error".into(), Fault::to_string)])
            .impact(format!("it keeps its position; {waiting}"))
    }
}

fn each(snapshot: &Snapshot, rule: impl Fn(&Function<'_>) -> Option<Finding>) -> Vec<Finding> {
    let mut findings: Vec<Finding> = functions(snapshot).iter().filter_map(rule).collect();
    let omitted = findings.len().saturating_sub(FUNCTIONS_MAX);
    findings.truncate(FUNCTIONS_MAX);
    if let Some(last) = findings.last_mut().filter(|_| omitted > 0) {
        last.evidence
            .push(format!("this finding also applies to {}", counted(omitted as u64, "more function")));
    }
    findings
}

pub(super) fn failing(snapshot: &Snapshot) -> Vec<Finding> {
    each(snapshot, |function| {
        (function.report.state == FunctionState::Failing && !function.waits_for_outage(snapshot)).then(|| {
            function.blocked(FindingId::FunctionFailing, "keeps failing").remedy(
                "Remove the cause of the error, or deploy corrected code. The function retries within a minute, and skips no record.",
                function.command("logs"),
            )
        })
    })
}

pub(super) fn stopped(snapshot: &Snapshot) -> Vec<Finding> {
    each(snapshot, |function| {
        let id = FindingId::FunctionStopped;
        let describe = function.command("describe");
        let reset = || format!("cairn group reset-offsets {}", shell_word(&function.group_name));
        Some(match (function.report.state, function.failed_record()) {
            (FunctionState::Unreadable, _) => function.blocked(id, "cannot be read").remedy(
                "If a newer release wrote the record, upgrade the workers and this program. Otherwise deploy the function again, or delete it.",
                format!("cairn function list --pool {}", shell_word(function.pool)),
            ),
            (FunctionState::Stopped, Some((topic, partition, offset))) => {
                let next = offset.saturating_add(1);
                function.blocked(id, "has stopped at a record").remedy(
                    format!(
                        "Deploy code that handles the record, or skip it with `{} --topic={topic} --partition {partition} --to {next}`.",
                        reset()
                    ),
                    format!("cairn consume --partition {partition} --from {offset} --count 1 -- {topic}"),
                )
            }
            (FunctionState::Stopped, None) => function.blocked(id, "has stopped").remedy(
                format!(
                    "If its offsets are gone, choose where it continues with `{} --topic={} --to POSITION`. Otherwise follow the error.",
                    reset(),
                    shell_word(function.report.input.as_ref()?)
                ),
                describe,
            ),
            _ => return None,
        })
    })
}

pub(super) fn lost_input(snapshot: &Snapshot) -> Vec<Finding> {
    each(snapshot, |function| {
        let FunctionReport { losses, counters, .. } = function.report;
        let line = |loss: &Loss| {
            let partition = loss.partition;
            let from = loss.from;
            let last = loss.to.saturating_sub(1);
            format!("partition {partition}: offsets {from} to {last} were gone before the function read them")
        };
        (!losses.is_empty()).then(|| {
            function
                .finding(FindingId::FunctionInputLost, "has lost input")
                .evidence(losses.iter().map(line))
                .impact(format!("its output lacks the results of {} in all", counted(counters.lost, "input offset")))
                .remedy(
                    format!(
                        "Raise the input topic's retention or add workers, and produce the records again if you can. Then clear this finding with `{}`.",
                        function.command("resume")
                    ),
                    function.command("describe"),
                )
        })
    })
}

pub(super) fn failing_records(snapshot: &Snapshot) -> Vec<Finding> {
    each(snapshot, |function| {
        let FunctionReport { state, recent_failures, dead_letter_topic, error, .. } = function.report;
        // A blocked function has its own finding.
        if *recent_failures < RECENT_FAILURES_MIN
            || !matches!(state, FunctionState::Running | FunctionState::Idle)
        {
            return None;
        }
        let records = counted(*recent_failures, "record");
        let predicate = format!("failed on {records} in the last {} minutes", RECENT_PERIOD.as_secs() / 60);
        let last = error
            .as_ref()
            .map_or_else(|| "its status has no error".to_owned(), |error| format!("the last was {error}"));
        let finding = function.finding(FindingId::FunctionRecordsFailing, &predicate).evidence([last]);
        Some(match dead_letter_topic {
            Some(topic) => finding.impact(format!("the records wait in {topic}, and have no outputs")).remedy(
                format!("Read the errors, and deploy code that handles these records. Then run `{}`.", function.command("redrive")),
                function.command("logs"),
            ),
            None => finding.impact("the function skips these records, and keeps no copy").remedy(
                "Read the errors, and deploy code that handles these records. To keep such records, deploy with --on-error dead-letter.",
                function.command("logs"),
            ),
        })
    })
}

pub(super) fn without_workers(snapshot: &Snapshot) -> Vec<Finding> {
    let all = functions(snapshot);
    let finding = |pool: &String| {
        let in_pool = || all.iter().filter(|function| function.pool == pool);
        let idle: Vec<_> =
            in_pool().filter(|function| function.report.state == FunctionState::NoWorker).collect();
        // A worker may be running and unable to write its heartbeat.
        let status = status_topic(pool);
        if idle.is_empty()
            || in_pool().any(Function::has_members)
            || snapshot.outages().any(|outage| outage.topic == status)
        {
            return None;
        }
        let line = |function: &&Function<'_>| {
            format!(
                "function {:?} has {}",
                function.report.name,
                counted(function.waiting(), "waiting record")
            )
        };
        let option = format!("--pool {}", shell_word(pool));
        let finding = Finding::new(FindingId::FunctionNoWorker, format!("pool {pool:?} has functions and no worker"))
            .evidence([format!("every worker has exited, or has sent no heartbeat for {} s", WORKER_TIMEOUT.as_secs())])
            .evidence(idle.iter().map(line))
            .impact(format!("{} not running", counted(idle.len() as u64, "function")))
            .remedy(
                format!("Start `cairn function worker {option}`; the functions continue at their committed offsets. If a worker is running, read its output."),
                format!("cairn function list {option}"),
            );
        Some(finding)
    };
    snapshot.pools.keys().filter_map(finding).collect()
}

/// Removes the findings about a function's group that the function's state explains, and adapts the advice of the others.
pub(super) fn adapt_group_findings(snapshot: &Snapshot, findings: &mut Vec<Finding>) {
    use FindingId as Id;
    let all = functions(snapshot);
    let by_group: BTreeMap<&String, _> =
        all.iter().map(|function| (&function.group_name, function)).collect();
    findings.retain_mut(|finding| {
        let Some(name) = &finding.group else { return true };
        let Some(function) = by_group.get(name) else {
            if is_function_group(name) && !is_redrive_group(name) && !snapshot.unexamined_pools.is_empty() && !super::tables::has_group(snapshot, name) {
                finding.advice = UNEXAMINED_ADVICE.into();
            }
            return true;
        };
        let is_expected_to_run = match function.report.state {
            FunctionState::Starting | FunctionState::Idle | FunctionState::Running => true,
            FunctionState::NoWorker => function.has_members(),
            FunctionState::Failing | FunctionState::Stopped | FunctionState::Paused | FunctionState::Unreadable => false,
        };
        let advice = match finding.id {
            Id::ConsumerSlow | Id::ConsumerStalled | Id::ConsumerGone | Id::RebalanceStorm if !is_expected_to_run => return false,
            Id::ConsumerSlow => "The group belongs to a function. Add workers, up to one per partition, or make its code faster.",
            Id::ConsumerStalled | Id::ConsumerGone | Id::RebalanceStorm => {
                "The group belongs to a function. Read the output of its workers: one may be restarting, or lack a permission."
            }
            // Even a paused function must not lose its input unnoticed.
            Id::RetentionRisk if function.report.state == FunctionState::Paused => {
                "The group belongs to a paused function. Raise the topic's retention, or resume the function."
            }
            Id::RetentionRisk => "The group belongs to a function. Raise the topic's retention, then fix the function or add workers.",
            _ => return true,
        };
        finding.advice = advice.into();
        finding.command = function.command("describe");
        true
    });
}
