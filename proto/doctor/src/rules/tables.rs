//! Rules for tables: one that no worker writes, that fails, has stopped, has lost input, lags, or gets many records that do not fit.
//! A paused table is no fault until retention nears the records that it lacks.

use super::{groups::RETENTION_SHARE, traffic::recent_traffic};
use crate::{
    finding::{Finding, FindingId},
    pools::TableReport,
    series::float,
    snapshot::Snapshot,
};
use cairn_pool::{Fault, FunctionState, RECENT_PERIOD, TableLoss, status_topic, table_group};
use cairn_proto::v1::TopicReport;
use cairn_values::{
    format::{bytes, counted, duration},
    text::shell_word,
};

/// Each rule reports this many tables, and counts the rest.
const TABLES_MAX: usize = 20;
/// A table is reported once this many recent records did not fit.
const RECENT_FAILURES_MIN: u64 = 10;

struct Table<'a> {
    pool: &'a str,
    report: &'a TableReport,
}

impl Table<'_> {
    /// Always names the pool, because `CAIRN_POOL` may select another.
    fn command(&self, action: &str) -> String {
        format!("cairn table {action} {} --pool {}", shell_word(&self.report.name), shell_word(self.pool))
    }

    fn finding(&self, id: FindingId, predicate: &str) -> Finding {
        let summary = format!("table {:?} in pool {:?} {predicate}", self.report.name, self.pool);
        let finding = Finding::new(id, summary).group(&table_group(self.pool, &self.report.name));
        Finding { topic: self.report.input.clone(), ..finding }
    }

    /// A finding for a table that keeps its positions. `otherwise` is the evidence if no worker has reported an error.
    fn blocked(&self, id: FindingId, predicate: &str, otherwise: &str) -> Finding {
        self.finding(id, predicate)
            .evidence([self.report.error.as_ref().map_or_else(|| otherwise.to_owned(), Fault::to_string)])
            .impact("queries lack its new records, which are lost if retention deletes them first")
    }
}

fn each(snapshot: &Snapshot, rule: impl Fn(&Table<'_>) -> Option<Finding>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (pool, reports) in &snapshot.tables {
        findings.extend(reports.iter().filter_map(|report| rule(&Table { pool, report })));
    }
    let omitted = findings.len().saturating_sub(TABLES_MAX);
    findings.truncate(TABLES_MAX);
    if let Some(last) = findings.last_mut().filter(|_| omitted > 0) {
        last.evidence
            .push(format!("the doctor omits similar findings for {}", counted(omitted as u64, "more table")));
    }
    findings
}

/// Whether `group` elects the writer of a table that the doctor has read.
pub(super) fn has_group(snapshot: &Snapshot, group: &str) -> bool {
    let mut pools = snapshot.tables.iter();
    pools.any(|(pool, reports)| reports.iter().any(|report| table_group(pool, &report.name) == group))
}

pub(super) fn blocked(snapshot: &Snapshot) -> Vec<Finding> {
    const NO_ERROR: &str = "its worker reported no error";
    // Another rule reports the cause of an outage.
    let has_outage = |topic: &str| snapshot.outages().any(|outage| outage.topic == topic);
    each(snapshot, |table| {
        let describe = table.command("describe");
        Some(match table.report.state {
            // A worker may be running and unable to write its heartbeat.
            FunctionState::NoWorker if !has_outage(&status_topic(table.pool)) => table
                .blocked(FindingId::TableNoWorker, "has no worker", "no running worker of the pool has a warehouse")
                .remedy(
                    format!(
                        "Start `cairn function worker --pool {} --warehouse URL`, with --catalog if the table has one. The table continues at its positions.",
                        shell_word(table.pool)
                    ),
                    describe,
                ),
            FunctionState::Failing if table.report.has_failed_audit => table
                .finding(FindingId::TableFailing, "has failed the audit of its files")
                .evidence(table.report.error.as_ref().map(Fault::to_string))
                .impact("the worker still appends, but expires no snapshot, so the table's metadata grows; queries that need a lost file fail")
                .remedy(
                    "Remove the cause of the error. The next audit clears this finding; to run it at once, pause and resume the table.",
                    describe,
                ),
            FunctionState::Failing if !table.report.input.as_deref().is_some_and(has_outage) => table
                .blocked(FindingId::TableFailing, "keeps failing", NO_ERROR)
                .remedy("Remove the cause of the error. The worker retries, and skips no record.", table.command("logs")),
            FunctionState::Stopped => table
                .blocked(FindingId::TableStopped, "has stopped", NO_ERROR)
                .remedy("Follow the error, which names the command that continues the table.", describe),
            FunctionState::Unreadable => table.blocked(FindingId::TableStopped, "cannot be read", NO_ERROR).remedy(
                "If a newer release wrote the record, upgrade the workers and this program. Otherwise create the table again, or delete it.",
                describe,
            ),
            _ => return None,
        })
    })
}

pub(super) fn lost_input(snapshot: &Snapshot) -> Vec<Finding> {
    each(snapshot, |table| {
        let losses = &table.report.losses;
        (!losses.is_empty()).then(|| {
            let advice = format!(
                "If records were deleted, raise the topic's retention. Check the table's rows at these offsets, and clear this finding with `{}`.",
                table.command("resume")
            );
            table
                .finding(FindingId::TableInputLost, "differs from its topic")
                .evidence(losses.iter().map(TableLoss::to_string))
                .impact("queries return other records than a consumer of the topic has read")
                .remedy(advice, table.command("describe"))
        })
    })
}

pub(super) fn failing_records(snapshot: &Snapshot) -> Vec<Finding> {
    each(snapshot, |table| {
        let TableReport { state, recent_failures, error, .. } = table.report;
        (*state == FunctionState::Running && *recent_failures >= RECENT_FAILURES_MIN).then(|| {
            let minutes = RECENT_PERIOD.as_secs() / 60;
            let predicate =
                format!("got {recent_failures} records that do not fit in the last {minutes} minutes");
            let last = error.as_ref().map_or_else(
                || "its status has no error".to_owned(),
                |error| format!("the last was {error}"),
            );
            table
                .finding(FindingId::TableRecordsFailing, &predicate)
                .evidence([last])
                .impact("each field that does not fit is null; the row has the record's bytes in _value, and the reason in _error")
                .remedy(
                    "Query the column _error. Then correct the producer or the table's format, or declare the field's type with \
                     --column NAME:TYPE, which adds a column if needed. Keep the old column, because it has the earlier values.",
                    table.command("describe"),
                )
        })
    })
}

pub(super) fn lagging(snapshot: &Snapshot) -> Vec<Finding> {
    let now_ms = snapshot.broker_time_ms();
    each(snapshot, |table| {
        let progress =
            table.report.progress.as_ref().filter(|_| table.report.state == FunctionState::Running)?;
        let delay_ms = progress.delay_ms(now_ms);
        (delay_ms > progress.delay_limit_ms()).then(|| {
            table
                .finding(FindingId::TableLagging, "lags behind its topic")
                .evidence([format!("it lacks records that have been readable for {}", duration(delay_ms))])
                .impact(format!("{} waiting", counted(progress.lag.unwrap_or(0), "offset")))
                .remedy(
                    "If the lag shrinks, wait. Otherwise give the worker more CPU, or move tables to other pools.",
                    table.command("describe"),
                )
        })
    })
}

/// Uses times, because the brokers do not know a table's offsets.
pub(super) fn retention_risks(snapshot: &Snapshot) -> Vec<Finding> {
    let now_ms = snapshot.broker_time_ms();
    let traffic = recent_traffic(snapshot);
    let window_ms = snapshot.reports().map(|report| report.traffic_window_ms).max().unwrap_or(0);
    each(snapshot, |table| {
        let age_ms = u64::try_from(now_ms.saturating_sub(table.report.incomplete_since_ms?)).ok()?;
        let input = table.report.input.as_deref()?;
        let topic = snapshot.reports().flat_map(|report| &report.topics).find(|topic| topic.name == input)?;
        let busiest =
            traffic.get(input).and_then(|found| found.values().map(|partition| partition.bytes).max());
        let missing_bytes = float(busiest.unwrap_or(0)) * float(age_ms) / float(window_ms.max(1));
        let limit = retention_limit(topic, age_ms, missing_bytes)?;
        let advice = match table.report.state {
            FunctionState::Paused => {
                format!("Raise the topic's retention, or run `{}`.", table.command("resume"))
            }
            FunctionState::Running => {
                "Raise the topic's retention. Then shorten the table's commit interval, or give its worker more CPU.".to_owned()
            }
            _ => "Raise the topic's retention, then repair the table.".to_owned(),
        };
        let finding = table
            .finding(FindingId::TableRetentionRisk, "may lose records to retention")
            .evidence([format!("it may lack the records of the last {}", duration(age_ms)), limit])
            .impact("records that retention deletes first never become rows")
            .remedy(advice, table.command("describe"));
        Some(finding)
    })
}

/// Describes the limit that the missing records approach. `missing_bytes` is their estimated size in the busiest partition.
fn retention_limit(topic: &TopicReport, age_ms: u64, missing_bytes: f64) -> Option<String> {
    if let Some(limit) = topic.retention_ms.filter(|limit| float(age_ms) >= float(*limit) * RETENTION_SHARE) {
        return Some(format!("retention.ms is {}", duration(limit)));
    }
    let limit = topic.retention_bytes?;
    let share = missing_bytes / float(limit.max(1));
    (share >= RETENTION_SHARE).then(|| {
        format!("at the recent rate, they take {:.0}% of retention.bytes ({})", share * 100.0, bytes(limit))
    })
}
