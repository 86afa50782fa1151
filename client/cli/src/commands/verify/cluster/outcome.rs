//! The result of `verify cluster` as text, JSON and an exit code. A run without anomalies passes only if records were
//! acknowledged and read.

use crate::support::{failure::Failure, table};
use cairn_checker::{
    history::Anomaly,
    workload::{ErrorCounts, Report, WorkloadOptions},
};
use serde_json::{Value, json};
use std::{collections::BTreeMap, fmt::Write as _, time::Duration};

/// The number of anomalies printed per kind.
pub(super) const EXAMPLES_PER_KIND: usize = 3;

/// The outcome of one run.
#[derive(Debug)]
pub(crate) struct RunOutcome {
    pub(crate) options: WorkloadOptions,
    pub(crate) replicas: u32,
    pub(crate) duration: Duration,
    pub(crate) report: Report,
    /// The total number of records that all consumers received.
    pub(crate) read: u64,
    pub(crate) anomalies: Vec<Anomaly>,
}

impl RunOutcome {
    fn by_name(&self) -> BTreeMap<&'static str, Vec<&Anomaly>> {
        let mut kinds: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for anomaly in &self.anomalies {
            kinds.entry(anomaly.name()).or_default().push(anomaly);
        }
        kinds
    }

    /// Returns a failure if the run did not pass.
    pub(crate) fn failure(&self) -> Option<Failure> {
        let errors: u64 = self.report.consume_errors.values().sum();
        if !self.anomalies.is_empty() {
            let count = self.anomalies.len();
            let advice =
                "this indicates a bug in Cairn: keep the brokers' logs and data directories, and report it";
            return Some(
                Failure::failed(format!("{count} anomalies")).advise(advice).detail("anomalies", count),
            );
        }
        if errors > 0 {
            let message = format!("consumers got an error or stalled {}", table::counted(errors, "time"));
            let advice = "check the cluster with: cairn cluster status";
            return Some(Failure::failed(message).advise(advice).detail("refused", errors));
        }
        (self.report.acknowledged == 0).then(|| {
            Failure::failed("nothing was acknowledged, so nothing was checked")
                .advise("check the cluster with: cairn cluster status")
        })
    }

    pub(crate) fn json(&self) -> Value {
        let options = &self.options;
        let report = &self.report;
        let kinds = self.by_name().into_iter().map(|(name, found)| {
            let first: Vec<_> = found.iter().take(EXAMPLES_PER_KIND).map(ToString::to_string).collect();
            json!({ "name": name, "count": found.len(), "first": first })
        });
        json!({
            "verdict": if self.failure().is_none() { "clean" } else { "failed" },
            "topic": &*options.topic,
            "partitions": options.partitions,
            "replication_factor": self.replicas,
            "duration_ms": millis(self.duration),
            "producers": options.producers,
            "members": options.members,
            "sent": report.sent,
            "acknowledged": report.acknowledged,
            "failed": report.failed,
            "unknown": report.unknown,
            "read": self.read,
            "slowest_answer_ms": millis(report.max_ack_latency),
            "longest_silence_ms": millis(report.longest_silence),
            "produce_errors": report.produce_errors,
            "consume_errors": report.consume_errors,
            "group_errors": report.group_errors,
            "anomalies": kinds.collect::<Vec<_>>(),
        })
    }

    pub(crate) fn text(&self) -> String {
        let options = &self.options;
        let report = &self.report;
        let mut text = format!(
            "ran for {} with {}, {} and {}\n",
            table::duration(millis(self.duration)),
            table::counted(options.producers.into(), "producer"),
            table::counted(options.partitions.into(), "partition"),
            table::counted(self.replicas.into(), "replica"),
        );
        // Writing into a String cannot fail.
        let _ = writeln!(
            text,
            "sent {}: {} acknowledged, {} failed, {} with unknown outcome",
            table::counted(report.sent, "record"),
            report.acknowledged,
            report.failed,
            report.unknown
        );
        let _ = writeln!(
            text,
            "read {} by two consumers and a group of {}",
            table::counted(self.read, "record"),
            options.members
        );
        let _ = writeln!(
            text,
            "longest time without an acknowledgement {:.2} s, slowest response {:.2} s",
            report.longest_silence.as_secs_f64(),
            report.max_ack_latency.as_secs_f64()
        );
        for (role, errors) in [
            ("producers", &report.produce_errors),
            ("consumers", &report.consume_errors),
            ("group members", &report.group_errors),
        ] {
            text.push_str(&errors_text(role, errors));
        }
        text.push_str(&self.findings());
        text
    }

    fn findings(&self) -> String {
        if self.failure().is_none() {
            return "ok: every acknowledged record was stored exactly once, in order and intact, and all consumers read the same data\n"
                .into();
        }
        let mut text = String::new();
        for (name, found) in self.by_name() {
            let _ = writeln!(text, "\n{name}: {}", found.len());
            for anomaly in found.iter().take(EXAMPLES_PER_KIND) {
                let _ = writeln!(text, "  {anomaly}");
            }
        }
        text
    }
}

pub(super) fn errors_text(role: &str, errors: &ErrorCounts) -> String {
    let mut text = String::new();
    for (reason, count) in errors {
        let _ = writeln!(
            text,
            "{role} got an error {}: {}",
            table::counted(*count, "time"),
            table::printable(reason)
        );
    }
    text
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_checker::history::RecordId;

    fn outcome(acknowledged: u64, anomalies: Vec<Anomaly>) -> RunOutcome {
        RunOutcome {
            options: WorkloadOptions::to("t"),
            replicas: 3,
            duration: Duration::from_secs(60),
            report: Report { sent: 9, acknowledged, ..Report::default() },
            read: 30,
            anomalies,
        }
    }

    #[test]
    fn run_is_clean_only_with_acknowledged_records_and_no_findings() {
        assert!(outcome(9, vec![]).failure().is_none());
        assert_eq!(outcome(9, vec![]).json()["verdict"], "clean");
        assert!(outcome(9, vec![]).text().contains("\nok: "));
        assert!(outcome(0, vec![]).failure().is_some());
        let mut failed = outcome(9, vec![]);
        failed.report.consume_errors.insert("nothing more".into(), 1);
        assert!(failed.failure().is_some() && !failed.text().contains("ok:"));
        assert!(failed.text().contains("consumers got an error 1 time: nothing more"), "{}", failed.text());
    }

    #[test]
    fn anomalies_are_counted_by_kind_with_examples() {
        let lost = |number| Anomaly::LostWrite { id: RecordId { producer: 1, number }, acknowledged: (0, 7) };
        let outcome = outcome(9, (0..5).map(lost).collect());
        let text = outcome.text();
        assert!(text.contains("lost-write: 5\n  record 0 of producer 1 was acknowledged at 0/7"), "{text}");
        assert_eq!(text.matches("was acknowledged at").count(), EXAMPLES_PER_KIND);
        assert_eq!(outcome.json()["anomalies"][0]["count"], 5);
        assert_eq!(outcome.failure().map(|failure| failure.exit), Some(crate::support::exit::Exit::Failed));
    }
}
