//! `cairn cluster drain`: reassigns all replicas away from a broker so that it can be removed. The cluster does the work,
//! so interrupting the command does not stop the drain.

use crate::support::{
    exit::Exit,
    failure::Failure,
    progress::Progress,
    reassignment::{rejection_failure, with_retries},
    session::Session,
    table,
};
use cairn_client::{BrokerStatus, DrainProgress};
use clap::Args;
use serde_json::json;
use std::time::Duration;

/// How often the command polls the drain's progress.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Arguments of `cluster drain`.
#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    /// ID of the broker to drain
    #[arg(value_name = "BROKER")]
    number: u32,
    /// Cancel the drain: replicas that have not moved yet stay, and the broker is assigned new partitions again
    #[arg(long)]
    cancel: bool,
    /// Return once the drain has started instead of waiting for it to finish
    #[arg(long, conflicts_with = "cancel")]
    no_wait: bool,
}

/// Starts or cancels the drain and, unless `--no-wait` is set, waits for it to finish.
pub(super) async fn run(args: &DrainArgs, session: &Session) -> Result<(), Failure> {
    let broker = args.number;
    let before = require_known(broker, session).await?;
    // Not retried: without a quorum, a single attempt already takes a long time to fail.
    let progress = session.client.admin().drain_broker(broker, !args.cancel).await?;
    let first = progress.held;
    if args.cancel {
        let value = json!({ "broker": broker, "state": "in use", "partitions": first });
        let outcome = if before.draining { "cancelled the drain" } else { "no drain to cancel" };
        return session
            .output
            .print(&value, || format!("{outcome}: broker {broker} keeps {}\n", partitions(first)));
    }
    if !before.draining
        && let Some(failure) = cancel_if_stuck(broker, &progress, session).await?
    {
        if !args.no_wait {
            return Err(failure);
        }
        // The exit code of --no-wait does not depend on whether the replicas can move.
        let message = table::printable(&failure.message);
        let value = json!({ "broker": broker, "state": "in use", "partitions": first, "message": message });
        return session.output.print(&value, || format!("broker {broker} stays in use: {message}\n"));
    }
    let left = if args.no_wait { first } else { wait(broker, progress, session).await.map(|()| 0)? };
    let state = if left == 0 { "drained" } else { "draining" };
    session.output.print(&json!({ "broker": broker, "state": state, "partitions": left }), || match left {
        0 => format!(
            "broker {broker} is drained: to remove it, and to move its vote if it has one, run: cairn cluster decommission {broker}\n"
        ),
        left => format!(
            "broker {broker} is draining, {} left; check progress with: cairn cluster status\n",
            partitions(left)
        ),
    })
}

/// Returns the reason if a drain that was just requested cannot finish, and ensures that it is not in effect. The broker
/// rejects such a drain, but one that it has accepted can be stuck by the time it responds.
pub(super) async fn cancel_if_stuck(
    broker: u32,
    progress: &DrainProgress,
    session: &Session,
) -> Result<Option<Failure>, Failure> {
    if progress.stuck == 0 {
        return Ok(None);
    }
    with_retries(session, async |admin| admin.drain_broker(broker, false).await).await?;
    Ok(Some(stuck_partitions(progress).advise(format!("broker {broker} stays in use"))))
}

/// Waits until the draining broker holds no replicas, with a progress bar. Fails if the drain is stuck.
pub(super) async fn wait(broker: u32, mut progress: DrainProgress, session: &Session) -> Result<(), Failure> {
    let first = progress.held;
    let bar = Progress::partitions(first);
    while progress.held > 0 {
        if let Some(failure) = stall_failure(broker, &progress) {
            return Err(failure);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        progress = with_retries(session, async |admin| admin.drain_broker(broker, true).await).await?;
        bar.set(first.saturating_sub(progress.held), first);
    }
    Ok(())
}

/// Returns a failure if all partitions that remain on the broker are stuck.
fn stall_failure(broker: u32, progress: &DrainProgress) -> Option<Failure> {
    if progress.held == 0 || progress.held > progress.stuck {
        return None;
    }
    Some(stuck_partitions(progress).advise(format!(
        "{} cannot be moved at present\nthe drain stays in effect; to end it, run: cairn cluster drain {broker} --cancel",
        partitions(progress.held)
    )))
}

fn stuck_partitions(progress: &DrainProgress) -> Failure {
    rejection_failure(&progress.refused)
        .unwrap_or_else(|| Failure::failed("some partitions cannot be moved"))
        .detail("partitions", progress.held)
}

/// Returns the status of the broker with this ID, or fails if the cluster has none.
pub(super) async fn require_known(broker: u32, session: &Session) -> Result<BrokerStatus, Failure> {
    let status = session.client.admin().cluster_status().await?;
    if let Some(found) = status.brokers.into_iter().find(|known| known.broker_id == broker) {
        return Ok(found);
    }
    let message = format!("broker {broker} does not exist");
    Err(Failure::new(Exit::NotFound, message).advise("list brokers with: cairn cluster status"))
}

fn partitions(count: u64) -> String {
    table::counted(count, "partition")
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_client::{AdminError, PartitionOutcome};

    #[test]
    fn drain_fails_when_only_stuck_partitions_remain() {
        let rejected = Some(AdminError::Unreachable("no leader".into()));
        let outcome =
            PartitionOutcome { topic: "t".into(), partition: 0, brokers: vec![], refused: rejected };
        let progress = |held, stuck| DrainProgress { held, stuck, refused: vec![outcome.clone(); 100] };
        assert!(stall_failure(3, &DrainProgress::default()).is_none(), "the drain is complete");
        assert!(stall_failure(3, &progress(151, 150)).is_none(), "one partition can still move");
        let failure = stall_failure(3, &progress(150, 150)).unwrap();
        assert!(failure.text().contains("\n  150 partitions cannot be moved"), "{}", failure.text());
        assert_eq!(failure.details["partitions"], 150);
    }
}
