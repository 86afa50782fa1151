//! `cairn verify cluster --queues`: runs the queue workload and reports its result. A run without anomalies passes only if records
//! were accepted, released and dead-lettered.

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
    queue_workload::{Action, History, QueueOptions, QueueWorkload},
    stopwatch::Stopwatch,
};
use serde_json::json;
use std::{collections::BTreeMap, time::Duration};

type Anomalies = BTreeMap<&'static str, Vec<String>>;

/// Runs the workload through a topic and a queue called `name`, and prints the results. Fails if the check finds a problem.
pub(super) async fn run(args: &VerifyClusterArgs, name: &str, session: &Session) -> Result<(), Failure> {
    if args.members == 0 {
        return Err(Failure::usage("--queues needs --members 1 or more"));
    }
    let options = QueueOptions {
        name: name.to_owned(),
        partitions: args.partitions,
        replication_factor: args.replication_factor,
        producers: args.producers,
        records_per_second: args.rate,
        members: args.members,
    };
    let history = session.unless_interrupted(Box::pin(record(&options, args.duration.0, session))).await;
    if !args.keep {
        clean_up(name, true, &session.client).await;
        clean_up(&options.dead_letter_topic(), false, &session.client).await;
        // Settings outlast their group. As for the topics, a failed cleanup does not fail the run.
        let names = options.settings().map(|(name, _)| name);
        let _ = session.client.admin().alter_queue_settings(name, &[], &names).await;
    }
    report(&options, args.duration.0, &history?, session)
}

async fn record(options: &QueueOptions, duration: Duration, session: &Session) -> Result<History, Failure> {
    options.create(&session.client).await.map_err(|error| match error {
        cairn_client::Error::Admin(error) => error.into(),
        error => Failure::failed(format!("cannot create the queue: {error}")),
    })?;
    let workload = QueueWorkload::start(&session.client, options.clone()).await?;
    let clock = Stopwatch::start();
    let progress = Progress::duration(duration);
    while clock.elapsed() < duration {
        tokio::time::sleep(POLL_INTERVAL).await;
        progress.elapsed(clock.elapsed(), counted(workload.confirmed(), "acknowledgement"));
    }
    progress.message("waiting for the queue to drain");
    Ok(workload.finish().await?)
}

fn failure(history: &History, anomalies: &Anomalies) -> Option<Failure> {
    let count: usize = anomalies.values().map(Vec::len).sum();
    let check_cluster = "check the cluster with: cairn doctor";
    if count > 0 {
        let advice =
            "this indicates a bug in Cairn: keep the brokers' logs and data directories, and report it";
        return Some(Failure::failed(format!("{count} anomalies")).advise(advice).detail("anomalies", count));
    }
    if let Some(first) = history.failures.keys().next() {
        return Some(Failure::failed(format!("the workload failed: {first}")).advise(check_cluster));
    }
    [history.confirmed(Action::Accept), history.confirmed(Action::Release), history.dead_letters()]
        .contains(&0)
        .then(|| {
            Failure::failed(
                "the run needs an accepted, a released and a dead record, so too little was checked",
            )
            .advise(format!("raise --duration or --rate, or {check_cluster}"))
        })
}

fn report(
    options: &QueueOptions,
    duration: Duration,
    history: &History,
    session: &Session,
) -> Result<(), Failure> {
    let anomalies = history.anomalies();
    let failure = failure(history, &anomalies);
    let [accepted, released, rejected] =
        [Action::Accept, Action::Release, Action::Reject].map(|action| history.confirmed(action));
    let kinds = anomalies.iter().map(|(name, found)| {
        json!({ "name": name, "count": found.len(), "first": found.iter().take(EXAMPLES_PER_KIND).collect::<Vec<_>>() })
    });
    let value = json!({
        "verdict": if failure.is_none() { "clean" } else { "failed" },
        "topic": options.name,
        "dead_letter_topic": options.dead_letter_topic(),
        "partitions": options.partitions,
        "duration_ms": millis(duration),
        "producers": options.producers,
        "members": options.members,
        "inputs": history.inputs.len(),
        "accepted": accepted,
        "released": released,
        "rejected": rejected,
        "dead_letters": history.dead_letters(),
        "errors": history.errors,
        "failures": history.failures,
        "anomalies": kinds.collect::<Vec<_>>(),
    });
    session.output.print(&value, || {
        let mut text = format!(
            "ran for {} with {} and {}\n{}: {accepted} accepted, {rejected} rejected, {}, {}\n",
            table::duration(millis(duration)),
            counted(options.members.into(), "member"),
            counted(options.partitions.into(), "partition"),
            counted(history.inputs.len() as u64, "input"),
            counted(released, "release"),
            counted(history.dead_letters(), "dead letter"),
        );
        text += &errors_text("clients", &history.errors);
        text += &errors_text("the workload", &history.failures);
        for (name, found) in &anomalies {
            text += &format!("\n{name}: {}\n", found.len());
            text.extend(found.iter().take(EXAMPLES_PER_KIND).map(|description| format!("  {description}\n")));
        }
        if failure.is_none() {
            text += "ok: every input was accepted or became a dead letter, and no confirmed acknowledgement was forgotten\n";
        }
        text
    })?;
    failure.map_or(Ok(()), Err)
}
