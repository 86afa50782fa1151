//! `cairn cluster health`: reduces the cluster status to an exit code and a list of problems, optionally waiting until there are none.

use super::degraded::{causes, partition_names};
use crate::support::{
    exit::Exit,
    failure::Failure,
    global_args::GlobalArgs,
    output::Output,
    progress::Progress,
    session,
    table::{self, printable},
    values::DurationArg,
};
use cairn_checker::stopwatch::Stopwatch;
use cairn_client::{BrokerStatus, ClusterStatus, Demotion};
use clap::Args;
use serde_json::{Value, json};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A check may take this long even if less of `--wait` remains, so that its result is about the cluster and not about the deadline.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// Options of the health check.
#[derive(Debug, Args)]
pub(crate) struct HealthArgs {
    /// Keep checking for this long (90s, 5m, 2h) until the cluster is healthy, also while no broker can be reached
    #[arg(long, value_name = "DURATION")]
    wait: Option<DurationArg>,
    /// Also require this many registered brokers, because a broker that has not joined yet is not reported as down
    #[arg(long, value_name = "N")]
    min_brokers: Option<usize>,
}

impl HealthArgs {
    fn problems(&self, status: &ClusterStatus) -> Vec<Problem> {
        let mut found = problems(status);
        let joined = status.brokers.len();
        if let Some(expected) = self.min_brokers.filter(|expected| joined < *expected) {
            let message =
                format!("only {joined} of {expected} brokers joined: start the others, and check their logs");
            found.push(Problem { kind: "broker", message });
        }
        found
    }
}

/// One reason why the cluster is not healthy.
#[derive(Debug, PartialEq, Eq)]
struct Problem {
    /// `quorum`, `broker`, `partitions` or `reported`.
    kind: &'static str,
    message: String,
}

/// Checks the cluster that `global` names, prints the result, and fails unless the cluster is healthy.
pub(crate) async fn run(args: &HealthArgs, global: &GlobalArgs, output: Output) -> Result<(), Failure> {
    let clock = Stopwatch::start();
    let wait = args.wait.map_or(Duration::ZERO, |span| span.0);
    let progress = args.wait.map(|span| Progress::duration(span.0));
    let mut last_summary = String::new();
    let result = loop {
        let result = check(global).await;
        let summary = match &result {
            Ok(status) => args.problems(status).into_iter().next().map(|problem| problem.message),
            Err(failure) if failure.exit == Exit::Usage => None,
            Err(failure) => Some(failure.message.clone()),
        };
        let (Some(summary), Some(progress)) = (summary, &progress) else { break result };
        if clock.elapsed() >= wait {
            break result;
        }
        let summary = printable(&summary);
        progress.elapsed(clock.elapsed(), summary.clone());
        if summary != last_summary {
            output.print_progress(&format!("waiting: {summary}"));
            last_summary = summary;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    drop(progress);
    report(&result?, args, output)
}

/// Uses a new client each time, so that no reconnect backoff delays the result after a broker has started.
pub(crate) async fn check(global: &GlobalArgs) -> Result<ClusterStatus, Failure> {
    let status = async {
        let client = session::connect(global).await?;
        let status = client.admin().cluster_status().await;
        client.close().await;
        Ok(status?)
    };
    tokio::time::timeout(CHECK_TIMEOUT, status).await.unwrap_or_else(|_elapsed| {
        let addresses = global.broker.join(", ");
        let seconds = CHECK_TIMEOUT.as_secs();
        let message = format!("no broker responded within {seconds} s at {addresses}");
        Err(cairn_client::AdminError::Unreachable(message).into())
    })
}

/// The most serious reason why the cluster is not healthy, if there is one.
pub(crate) fn first_problem(status: &ClusterStatus) -> Option<String> {
    problems(status).into_iter().next().map(|problem| problem.message)
}

fn report(status: &ClusterStatus, args: &HealthArgs, output: Output) -> Result<(), Failure> {
    let problems = args.problems(status);
    output.print(&report_json(status, &problems), || report_text(status, &problems))?;
    if problems.is_empty() {
        return Ok(());
    }
    let waited = args.wait.map(|span| format!(" after {} s", span.0.as_secs())).unwrap_or_default();
    Err(Failure::failed(format!("the cluster is not healthy{waited}"))
        .advise("see the details with: cairn cluster status"))
}

fn report_json(status: &ClusterStatus, problems: &[Problem]) -> Value {
    let listed = problems.iter().map(|problem| json!({ "kind": problem.kind, "message": problem.message }));
    json!({
        "healthy": problems.is_empty(),
        "controller": status.controller,
        "brokers": status.brokers.len(),
        "partitions": status.partitions,
        "degraded_partitions": status.degraded_partitions,
        "problems": listed.collect::<Vec<_>>(),
    })
}

fn report_text(status: &ClusterStatus, problems: &[Problem]) -> String {
    if problems.is_empty() {
        let brokers = table::counted(status.brokers.len() as u64, "broker");
        return format!(
            "healthy: {brokers} up, {} in sync\n",
            table::counted(status.partitions, "partition")
        );
    }
    let lines = problems.iter().map(|problem| ["problem: ", &printable(&problem.message), "\n"].concat());
    lines.collect()
}

/// Everything that keeps the cluster from being healthy, the most serious first. A reassignment in progress is not a problem.
fn problems(status: &ClusterStatus) -> Vec<Problem> {
    let of_kind = |kind| move |message| Problem { kind, message };
    let loss = status.quorum_loss.as_ref().map(|loss| format!("{}. {}", loss.reason, loss.advice));
    let mut problems: Vec<Problem> = loss.into_iter().map(of_kind("quorum")).collect();
    problems.extend(missing_leader(status).map(of_kind("quorum")));
    problems.extend(status.brokers.iter().filter_map(broker_problem).map(of_kind("broker")));
    problems.extend(partition_problems(status).into_iter().map(of_kind("partitions")));
    problems.extend(status.problems.iter().cloned().map(of_kind("reported")));
    problems
}

/// The problem of a quorum that has no leader but has not been reported as lost yet.
pub(super) fn missing_leader(status: &ClusterStatus) -> Option<String> {
    (status.controller.is_none() && status.quorum_loss.is_none()).then(|| {
        "the metadata quorum has no leader. If no election succeeds within a few seconds, check that a majority of voters are running and can reach each other.".into()
    })
}

fn broker_problem(broker: &BrokerStatus) -> Option<String> {
    let id = broker.broker_id;
    if broker.fenced && broker.draining && broker.replicas == 0 {
        Some(format!(
            "broker {id} is drained and not running. Remove it with: cairn cluster decommission {id}"
        ))
    } else if broker.fenced {
        Some(format!(
            "broker {id} is not running, or cannot reach the controller. Start it, or check its log."
        ))
    } else if broker.shutting_down {
        Some(format!("broker {id} is shutting down. Start it again once it has stopped."))
    } else {
        broker.demotion.map(|demotion| match demotion {
            Demotion::Slow => format!(
                "broker {id} is demoted because it was slower than its peers. It returns after a probation. Look for the cause with: cairn doctor"
            ),
            Demotion::Operator => format!(
                "broker {id} was demoted by an operator. End that with: cairn cluster demote {id} --cancel"
            ),
        })
    }
}

fn partition_problems(status: &ClusterStatus) -> Vec<String> {
    let describe = |(reason, advice, names): (&str, &str, Vec<String>)| {
        format!("{reason} ({}). {advice}", partition_names(&names))
    };
    let mut problems: Vec<String> = causes(status).into_iter().map(describe).collect();
    // A broker names only the worst partitions.
    if status.degraded_partitions > status.degraded.len() as u64 {
        problems.insert(
            0,
            format!("{} of {} partitions are degraded", status.degraded_partitions, status.partitions),
        );
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::{super::tests::sample, *};

    fn healthy() -> ClusterStatus {
        let mut status =
            ClusterStatus { problems: vec![], degraded: vec![], degraded_partitions: 0, ..sample() };
        status.brokers[0].shutting_down = false;
        status
    }

    fn kinds(status: &ClusterStatus) -> Vec<&'static str> {
        problems(status).iter().map(|problem| problem.kind).collect()
    }

    #[test]
    fn broker_that_has_not_joined_is_a_problem_only_if_it_is_expected() {
        let status = healthy();
        let count = |min_brokers| HealthArgs { wait: None, min_brokers }.problems(&status).len();
        let joined = status.brokers.len();
        assert_eq!([None, Some(joined), Some(joined + 1)].map(count), [0, 0, 1]);
    }

    #[test]
    fn each_kind_of_problem_makes_the_cluster_unhealthy() {
        assert_eq!(problems(&ClusterStatus { moving_partitions: 3, ..healthy() }), []);
        assert_eq!(kinds(&ClusterStatus { controller: None, ..healthy() }), ["quorum"]);
        assert_eq!(kinds(&ClusterStatus { degraded_partitions: 101, ..healthy() }), ["partitions"]);
        assert_eq!(kinds(&sample()), ["broker", "partitions", "reported"]);
        let mut fenced = healthy();
        fenced.brokers[0].fenced = true;
        assert_eq!(kinds(&fenced), ["broker"]);
        let mut demoted = healthy();
        demoted.brokers[0].demotion = Some(Demotion::Slow);
        assert_eq!(kinds(&demoted), ["broker"]);
    }

    #[test]
    fn status_without_a_controller_never_says_no_problems() {
        let text = super::super::status_text(&ClusterStatus { controller: None, ..healthy() }, "", &[]);
        assert!(text.contains("problem: the metadata quorum has no leader"), "{text}");
        assert!(!text.contains("no problems"), "{text}");
    }
}
