//! `cairn verify cluster --transactions`: runs the transactional workload and reports its result. A run without anomalies
//! passes only if transactions were both committed and aborted.

use super::{
    cleanup::{POLL_INTERVAL, clean_up},
    outcome::{EXAMPLES_PER_KIND, errors_text, millis},
};
use crate::{
    commands::verify::args::VerifyClusterArgs,
    support::{
        failure::Failure,
        progress::Progress,
        session::Session,
        table::{self, counted},
    },
};
use cairn_checker::{
    stopwatch::Stopwatch,
    transaction_workload::{
        Anomaly, History, Outcome, TransactionOptions, TransactionRecorder, TransactionWorkload, check,
    },
};
use serde_json::{Value, json};
use std::{collections::BTreeMap, time::Duration};

/// Runs the workload through topics named after `name`, and prints the results. Fails if the check finds a problem.
pub(super) async fn run(args: &VerifyClusterArgs, name: &str, session: &Session) -> Result<(), Failure> {
    if args.members == 0 {
        return Err(Failure::usage("--transactions needs --members 1 or more"));
    }
    let options = TransactionOptions {
        partitions: args.partitions,
        producers: args.producers,
        members: args.members,
        records_per_second: args.rate,
        ..TransactionOptions::named(name)
    };
    let found = session.unless_interrupted(Box::pin(verify(args, options.clone(), session))).await;
    if !args.keep {
        clean_up(&options.input, true, &session.client).await;
        clean_up(&options.output, false, &session.client).await;
    }
    let outcome = found?;
    session.output.print(&outcome.json(), || outcome.text())?;
    outcome.failure().map_or(Ok(()), Err)
}

async fn verify(
    args: &VerifyClusterArgs,
    options: TransactionOptions,
    session: &Session,
) -> Result<RunOutcome, Failure> {
    // Fail early on a cluster without transactions. The first member uses the same id.
    let probe = session.client.producer().transactional(format!("{}-0", options.input)).build().await;
    probe.map_err(|error| Failure::failed(format!("cannot start a transactional producer: {error}")))?;
    for mut topic in options.topics() {
        if let Some(factor) = args.replication_factor {
            topic = topic.replication_factor(factor);
        }
        session.client.admin().create_topic(topic).await?;
    }
    let recorder = TransactionRecorder::default();
    let clock = Stopwatch::start();
    let duration = args.duration.0;
    let workload = TransactionWorkload::start(&session.client, options.clone(), &recorder).await?;
    {
        let progress = Progress::duration(duration);
        while clock.elapsed() < duration {
            tokio::time::sleep(POLL_INTERVAL).await;
            let [committed, aborted] =
                [Outcome::Committed, Outcome::Aborted].map(|outcome| recorder.count(outcome));
            progress.elapsed(
                clock.elapsed(),
                format!("{} committed, {aborted} aborted", counted(committed, "transaction")),
            );
        }
        progress.message("reading everything back");
    }
    workload.finish().await?;
    let history = recorder.take();
    let checked = tokio::task::spawn_blocking(move || (check(&history), history));
    let (anomalies, history) = checked.await.map_err(|error| Failure::failed(error.to_string()))?;
    Ok(RunOutcome { options, duration, history, anomalies })
}

/// The outcome of one run.
struct RunOutcome {
    options: TransactionOptions,
    duration: Duration,
    history: History,
    anomalies: Vec<Anomaly>,
}

impl RunOutcome {
    /// The descriptions of the anomalies, by kind.
    fn by_name(&self) -> BTreeMap<&'static str, Vec<&str>> {
        let mut kinds: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for anomaly in &self.anomalies {
            kinds.entry(anomaly.kind.name()).or_default().push(anomaly.description.as_str());
        }
        kinds
    }

    fn read(&self) -> u64 {
        self.history.readings.values().map(|reading| reading.reads.len() as u64).sum()
    }

    fn failure(&self) -> Option<Failure> {
        let check_cluster = "check the cluster with: cairn doctor";
        if !self.anomalies.is_empty() {
            let count = self.anomalies.len();
            let advice =
                "this indicates a bug in Cairn: keep the brokers' logs and data directories, and report it";
            return Some(
                Failure::failed(format!("{count} anomalies")).advise(advice).detail("anomalies", count),
            );
        }
        if let Some(first) = self.history.failures.keys().next() {
            return Some(Failure::failed(format!("the workload failed: {first}")).advise(check_cluster));
        }
        (self.history.count(Outcome::Committed) == 0 || self.history.count(Outcome::Aborted) == 0).then(
            || {
                Failure::failed(
                    "the run needs a committed and an aborted transaction, so too little was checked",
                )
                .advise(format!("raise --duration or --rate, or {check_cluster}"))
            },
        )
    }

    fn json(&self) -> Value {
        let kinds = self.by_name().into_iter().map(|(name, found)| {
            json!({ "name": name, "count": found.len(), "first": found.iter().take(EXAMPLES_PER_KIND).collect::<Vec<_>>() })
        });
        json!({
            "verdict": if self.failure().is_none() { "clean" } else { "failed" },
            "topic": &*self.options.input,
            "output_topic": &*self.options.output,
            "partitions": self.options.partitions,
            "duration_ms": millis(self.duration),
            "producers": self.options.producers,
            "members": self.options.members,
            "inputs": self.history.inputs.len(),
            "committed": self.history.count(Outcome::Committed),
            "aborted": self.history.count(Outcome::Aborted),
            "unknown": self.history.count(Outcome::Unknown),
            "read": self.read(),
            "errors": self.history.errors,
            "failures": self.history.failures,
            "anomalies": kinds.collect::<Vec<_>>(),
        })
    }

    fn text(&self) -> String {
        let options = &self.options;
        let history = &self.history;
        let [committed, aborted, unknown] =
            [Outcome::Committed, Outcome::Aborted, Outcome::Unknown].map(|outcome| history.count(outcome));
        let mut text = format!(
            "ran for {} with {} and {}\n{} in {}: {committed} committed, {aborted} aborted, {unknown} with unknown outcome\n\
             read {} by two read_committed consumers\n",
            table::duration(millis(self.duration)),
            counted(options.members.into(), "transactional producer"),
            counted(options.partitions.into(), "partition"),
            counted(history.inputs.len() as u64, "input"),
            counted(history.transactions.len() as u64, "transaction"),
            counted(self.read(), "record"),
        );
        text += &errors_text("clients", &history.errors);
        text += &errors_text("the workload", &history.failures);
        for (name, found) in self.by_name() {
            text += &format!("\n{name}: {}\n", found.len());
            text.extend(found.iter().take(EXAMPLES_PER_KIND).map(|description| format!("  {description}\n")));
        }
        if self.failure().is_none() {
            text += "ok: every input was processed exactly once, every transaction was atomic, and no aborted record was read\n";
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_checker::transaction_workload::{AnomalyKind, TransactionRecord};

    fn run_with(outcomes: &[Outcome]) -> RunOutcome {
        let transactions =
            outcomes.iter().map(|&outcome| TransactionRecord { inputs: vec![1], outcome }).collect();
        let history = History { transactions, ..History::default() };
        RunOutcome {
            options: TransactionOptions::named("t"),
            duration: Duration::ZERO,
            history,
            anomalies: vec![],
        }
    }

    #[test]
    fn run_is_clean_only_with_commits_aborts_and_no_findings() {
        let both = [Outcome::Committed, Outcome::Aborted];
        assert!(run_with(&both).text().contains("\nok: "));
        assert_eq!(run_with(&both[..1]).json()["verdict"], "failed");
        let mut stalled = run_with(&both);
        stalled.history.failures.insert("stalled".into(), 1);
        assert!(stalled.failure().is_some());
        let mut torn = run_with(&both);
        torn.anomalies.push(Anomaly { kind: AnomalyKind::TornTransaction, description: "half".into() });
        assert!(torn.text().ends_with("torn-transaction: 1\n  half\n"), "{}", torn.text());
        assert_eq!(torn.json()["anomalies"][0]["name"], "torn-transaction");
    }
}
