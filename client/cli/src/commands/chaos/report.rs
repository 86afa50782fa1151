//! The result of a chaos run as a table, as JSON and as an exit code.

use super::{losses::Losses, measurement::Measurement, schedule::Step};
use crate::{
    commands::verify::cluster::outcome::{RunOutcome, millis},
    support::{
        failure::Failure,
        output::Output,
        table::{Align, Table},
    },
};
use serde_json::{Value, json};
use std::time::Duration;

/// The result of a run.
#[derive(Debug)]
pub(super) struct Report {
    pub(super) seed: u64,
    pub(super) measurements: Vec<Measurement>,
    /// Why the run ended early, if it did.
    pub(super) stopped: Option<Failure>,
    /// The checker's result and the losses of each measurement. `None` if the records could not be read back.
    pub(super) checked: Option<(RunOutcome, Vec<Losses>)>,
}

impl Report {
    /// Prints the report, and fails unless the run passed.
    pub(super) fn print(self, output: Output) -> Result<(), Failure> {
        output.print(&self.json(), || self.text())?;
        let found = self.check_failure();
        self.stopped.or(found).map_or(Ok(()), Err)
    }

    fn check_failure(&self) -> Option<Failure> {
        let (outcome, losses) = self.checked.as_ref()?;
        let has_losses = losses.iter().any(|losses| *losses != Losses::default());
        outcome.failure().or_else(|| has_losses.then(|| Failure::failed("records were lost or repeated")))
    }

    fn rows(&self) -> impl Iterator<Item = (&Measurement, Option<&Losses>)> {
        let losses = |index| self.checked.as_ref().and_then(|(_, losses)| losses.get::<usize>(index));
        self.measurements.iter().enumerate().map(move |(index, measurement)| (measurement, losses(index)))
    }

    fn json(&self) -> Value {
        let faults = self.rows().map(|(measurement, losses)| {
            let findings = measurement.findings.iter().map(|(after, finding)| {
                json!({
                    "id": finding.id.name(),
                    "after_ms": millis(*after),
                    "brokers": finding.brokers,
                    "summary": finding.summary,
                })
            });
            let first = measurement.findings.first();
            json!({
                "fault": measurement.step.fault.name(),
                "brokers": measurement.step.brokers,
                "controller": measurement.controller,
                "hold_ms": millis(measurement.step.hold),
                "detect_ms": first.map(|(after, _)| millis(*after)),
                "finding": first.map(|(_, finding)| finding.id.name()),
                "findings": findings.collect::<Vec<_>>(),
                "recover_ms": measurement.recovery.map(millis),
                "longest_pause_ms": millis(measurement.longest_pause),
                "lost": losses.map(|losses| losses.lost),
                "repeated": losses.map(|losses| losses.repeated),
            })
        });
        json!({
            "passed": self.stopped.is_none() && self.check_failure().is_none(),
            "seed": self.seed,
            "stopped": self.stopped.as_ref().map(|failure| &failure.message),
            "faults": faults.collect::<Vec<_>>(),
            "check": self.checked.as_ref().map(|(outcome, _)| outcome.json()),
        })
    }

    fn text(&self) -> String {
        let mut table = Table::new(&[
            ("FAULT", Align::Left),
            ("TARGET", Align::Left),
            ("DETECT", Align::Right),
            ("FINDING", Align::Left),
            ("RECOVER", Align::Right),
            ("LONGEST PAUSE", Align::Right),
            ("LOST", Align::Right),
            ("REPEATED", Align::Right),
        ]);
        for (measurement, losses) in self.rows() {
            let first = measurement.findings.first();
            table.row([
                measurement.step.fault.name(),
                target(&measurement.step, measurement.controller),
                seconds(first.map(|(after, _)| *after)),
                first.map_or("-", |(_, finding)| finding.id.name()).into(),
                seconds(measurement.recovery),
                seconds(Some(measurement.longest_pause)),
                losses.map_or_else(|| "-".into(), |losses| losses.lost.to_string()),
                losses.map_or_else(|| "-".into(), |losses| losses.repeated.to_string()),
            ]);
        }
        let checked = self.checked.as_ref().map(|(outcome, _)| outcome.text());
        let checked = checked.unwrap_or_else(|| "the records could not be read back\n".into());
        format!("{}\nseed {}\n{checked}", table.render(), self.seed)
    }
}

/// Names the brokers of a step, such as `brokers 1 (controller), 3`.
pub(super) fn target(step: &Step, controller: Option<u32>) -> String {
    if step.fault.of_store().is_some() {
        return "object store".into();
    }
    let name = |id: &u32| if controller == Some(*id) { format!("{id} (controller)") } else { id.to_string() };
    let names: Vec<_> = step.brokers.iter().map(name).collect();
    format!("{} {}", if names.len() == 1 { "broker" } else { "brokers" }, names.join(", "))
}

/// One line about a finished experiment.
pub(super) fn progress(measurement: &Measurement) -> String {
    let finding = measurement.findings.first().map_or_else(
        || "no new finding".into(),
        |(after, finding)| format!("{} after {}", finding.id.name(), seconds(Some(*after))),
    );
    let recovery = match measurement.recovery {
        Some(_) => format!("recovered in {}", seconds(measurement.recovery)),
        None => "stopped".into(),
    };
    format!("  {finding}; {recovery}")
}

fn seconds(duration: Option<Duration>) -> String {
    duration.map_or_else(|| "-".into(), |duration| format!("{:.2} s", duration.as_secs_f64()))
}

#[cfg(test)]
mod tests {
    use super::{super::fault::Fault, *};
    use cairn_checker::workload::{self, WorkloadOptions};

    fn report(losses: Losses) -> Report {
        let measurement = Measurement {
            step: Step { fault: Fault::CutLink, brokers: vec![1, 3], hold: Duration::from_secs(5) },
            controller: Some(1),
            first_record: 0,
            findings: Vec::new(),
            recovery: Some(Duration::from_millis(1500)),
            longest_pause: Duration::from_millis(20),
        };
        let outcome = RunOutcome {
            options: WorkloadOptions::to("t"),
            replicas: 3,
            duration: Duration::from_secs(9),
            report: workload::Report { sent: 9, acknowledged: 9, ..workload::Report::default() },
            read: 27,
            anomalies: Vec::new(),
        };
        Report {
            seed: 7,
            measurements: vec![measurement],
            stopped: None,
            checked: Some((outcome, vec![losses])),
        }
    }

    #[test]
    fn lost_records_or_an_early_stop_fail_the_run() {
        assert_eq!(report(Losses::default()).json()["passed"], true);
        let lossy = report(Losses { lost: 2, repeated: 1 });
        assert_eq!(lossy.json()["passed"], false);
        let row: Vec<_> = lossy.text().lines().nth(1).unwrap().split_whitespace().map(String::from).collect();
        assert_eq!(row.join(" "), "cut-link brokers 1 (controller), 3 - - 1.50 s 0.02 s 2 1");
        let stopped = Report { stopped: Some(Failure::failed("no")), checked: None, ..lossy }.json();
        assert_eq!((&stopped["passed"], &stopped["faults"][0]["lost"]), (&json!(false), &Value::Null));
    }
}
