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
use cairn_client::DrainProgress;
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
    require_known(broker, session).await?;
    // Not retried: without a quorum, a single attempt already takes a long time to fail.
    let progress = session.client.admin().drain_broker(broker, !args.cancel).await?;
    let first = progress.held;
    if args.cancel {
        let value = json!({ "broker": broker, "state": "in use", "partitions": first });
        return session
            .output
            .print(&value, || format!("cancelled the drain: broker {broker} keeps {}\n", partitions(first)));
    }
    let left = if args.no_wait { first } else { wait(broker, progress, session).await.map(|()| 0)? };
    let state = if left == 0 { "drained" } else { "draining" };
    session.output.print(&json!({ "broker": broker, "state": state, "partitions": left }), || match left {
        0 => format!(
            "broker {broker} is drained: stop it permanently, then run: cairn cluster remove-broker {broker}\n"
        ),
        left => format!(
            "broker {broker} is draining, {} left; check progress with: cairn cluster status\n",
            partitions(left)
        ),
    })
}

/// Waits until the draining broker holds no replicas, with a progress bar. Fails if the drain is stuck.
pub(super) async fn wait(broker: u32, mut progress: DrainProgress, session: &Session) -> Result<(), Failure> {
    let first = progress.held;
    let bar = Progress::partitions(first);
    while progress.held > 0 {
        if let Some(failure) = stall_failure(&progress) {
            return Err(failure);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        progress = with_retries(session, async |admin| admin.drain_broker(broker, true).await).await?;
        bar.set(first.saturating_sub(progress.held), first);
    }
    Ok(())
}

/// Returns a failure if all partitions that remain on the broker are stuck.
fn stall_failure(progress: &DrainProgress) -> Option<Failure> {
    if progress.held == 0 || progress.held > progress.stuck {
        return None;
    }
    let failure = rejection_failure(&progress.refused)
        .unwrap_or_else(|| Failure::failed("some partitions cannot be moved"));
    let advice = format!("{} cannot be moved at present", partitions(progress.held));
    Some(failure.advise(advice).detail("partitions", progress.held))
}

/// Fails unless the cluster has a broker with this ID.
pub(super) async fn require_known(broker: u32, session: &Session) -> Result<(), Failure> {
    let status = session.client.admin().cluster_status().await?;
    if status.brokers.iter().any(|known| known.broker_id == broker) {
        return Ok(());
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
        assert!(stall_failure(&DrainProgress::default()).is_none(), "the drain is complete");
        assert!(stall_failure(&progress(151, 150)).is_none(), "one partition can still move");
        let failure = stall_failure(&progress(150, 150)).unwrap();
        assert!(failure.text().contains("\n  150 partitions cannot be moved"), "{}", failure.text());
        assert_eq!(failure.details["partitions"], 150);
    }
}
