//! `cairn topic reassign`: starts or cancels partition reassignments. The cluster does the work, so interrupting the
//! command does not stop a reassignment.

use crate::support::{
    failure::Failure,
    reassignment::{self, wait_until_reassigned},
    session::Session,
    table,
};
use cairn_client::{PartitionDescription, PartitionOutcome, Placement, PlacementLimits, Reassignment};
use clap::{Args, value_parser};
use serde_json::json;

/// Arguments of `topic reassign`.
#[derive(Debug, Args)]
pub(crate) struct ReassignArgs {
    /// Topic name
    name: String,
    /// Reassign only this partition; may be repeated [default: all]
    #[arg(long, value_name = "P")]
    partition: Vec<u32>,
    /// Exact list of broker IDs, preferred leader first, such as 1,2,3 [default: chosen by the cluster]
    #[arg(long, value_name = "BROKERS", value_delimiter = ',', conflicts_with_all = ["among", "replication_factor"])]
    replicas: Vec<u32>,
    /// Let the cluster choose replicas only from these broker IDs
    #[arg(long, value_name = "BROKERS", value_delimiter = ',')]
    among: Vec<u32>,
    /// Number of replicas for the cluster to choose [default: unchanged]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    replication_factor: Option<u32>,
    /// Cancel reassignments in progress and restore the previous replicas
    #[arg(long, conflicts_with_all = ["replicas", "among", "replication_factor"])]
    cancel: bool,
    /// Return once the reassignments have started instead of waiting for them to finish
    #[arg(long)]
    no_wait: bool,
}

/// Starts or cancels the reassignments and, by default, waits for them to finish.
pub(super) async fn run(args: &ReassignArgs, session: &Session) -> Result<(), Failure> {
    let admin = session.client.admin();
    let description = session.describe(&args.name, args.partition.iter().copied().max()).await?;
    let selected: Vec<u32> = match (args.partition.is_empty(), args.cancel) {
        (false, _) => args.partition.clone(),
        (true, false) => (0..description.summary.partitions).collect(),
        // Only partitions that are being reassigned have anything to cancel.
        (true, true) => admin
            .reassignments(Some(&args.name))
            .await?
            .into_iter()
            .map(|outcome| outcome.partition)
            .collect(),
    };
    let to = match (args.cancel, args.replicas.is_empty()) {
        (true, _) => Placement::AsBefore,
        (false, true) => Placement::Automatic,
        (false, false) => Placement::On(args.replicas.clone()),
    };
    let outcome = |partition| Reassignment { topic: args.name.clone(), partition, to: to.clone() };
    let requests: Vec<Reassignment> = selected.into_iter().map(outcome).collect();
    let limits = PlacementLimits { brokers: args.among.clone(), replication_factor: args.replication_factor };
    let mut outcomes =
        if requests.is_empty() { Vec::new() } else { admin.reassign(&requests, &limits).await? };
    let rejection = reassignment::rejection_failure(&outcomes);
    let is_done = args.no_wait || args.cancel;
    let mut not_moved = None;
    if !is_done {
        Box::pin(warn_of_stopped_targets(&description.partitions, &outcomes, session)).await;
        let misplaced = wait_until_reassigned(session, &args.name, &outcomes).await?;
        outcomes.retain(|outcome| !misplaced.iter().any(|(partition, _)| *partition == outcome.partition));
        not_moved = reassignment::misplaced_failure(&args.name, &misplaced);
    }
    print(args, session, &outcomes)?;
    rejection.or(not_moved).map_or(Ok(()), Err)
}

/// Names the brokers that are down and get a new replica, because the reassignment waits for them.
async fn warn_of_stopped_targets(
    before: &[PartitionDescription],
    outcomes: &[PartitionOutcome],
    session: &Session,
) {
    let Ok(status) = session.client.admin().cluster_status().await else { return };
    for id in status.brokers.iter().filter(|broker| broker.fenced).map(|broker| broker.broker_id) {
        let adds_broker = |outcome: &PartitionOutcome| {
            outcome.brokers.contains(&id)
                && before.get(outcome.partition as usize).is_some_and(|found| !found.replicas.contains(&id))
        };
        if outcomes.iter().any(adds_broker) {
            session.output.print_note(&format!(
                "warning: broker {id} is down, and the reassignment waits for it; --cancel restores the previous replicas"
            ));
        }
    }
}

fn print(args: &ReassignArgs, session: &Session, outcomes: &[PartitionOutcome]) -> Result<(), Failure> {
    let accepted: Vec<&PartitionOutcome> =
        outcomes.iter().filter(|outcome| outcome.refused.is_none()).collect();
    let state = match (args.cancel, args.no_wait) {
        (true, _) => "cancelled",
        (false, true) => "moving",
        (false, false) => "moved",
    };
    let partitions: Vec<_> = accepted
        .iter()
        .map(|outcome| json!({ "partition": outcome.partition, "replicas": outcome.brokers }))
        .collect();
    session.output.print(&json!({ "topic": args.name, "state": state, "partitions": partitions }), || {
        let mut text = String::new();
        for outcome in &accepted {
            text.push_str(&format!(
                "partition {}: {state}, on brokers {}\n",
                outcome.partition,
                reassignment::list(&outcome.brokers)
            ));
        }
        if accepted.is_empty() && outcomes.is_empty() && args.cancel {
            text.push_str("no reassignments in progress\n");
        } else {
            text.push_str(&format!(
                "{} {state}\n",
                table::counted(u64::try_from(accepted.len()).unwrap_or(u64::MAX), "partition")
            ));
        }
        text
    })
}
