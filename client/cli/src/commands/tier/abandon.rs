//! `cairn tier abandon`: gives up the uploaded records that block a topic's leaders. A broker takes the forced election of such a
//! leader as the consent.

use crate::support::{failure::Failure, reassignment, session::Session, table::counted};
use cairn_client::LossyElection;
use serde_json::json;

/// Arguments of `tier abandon`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Topic name
    name: String,
    /// Only this partition; may be repeated [default: all that wait for the store or have a diverged backup]
    #[arg(long, value_name = "P")]
    partition: Vec<u32>,
    /// Confirm that backed-up records which the leader lacks and cannot take now are lost permanently
    #[arg(long, required = true)]
    accept_data_loss: bool,
}

/// Records the consent for each blocked partition, and prints those partitions.
pub(super) async fn run(args: &Args, session: &Session) -> Result<(), Failure> {
    let description = session.describe(&args.name, args.partition.iter().copied().max()).await?;
    if description.partitions.iter().any(|known| known.blocked_by_store.is_none()) {
        return Err(Failure::failed("a broker's version does not report which partitions are blocked")
            .advise("upgrade the cluster"));
    }
    let mut outcomes = Vec::new();
    for known in description
        .partitions
        .iter()
        .filter(|known| args.accept_data_loss && known.blocked_by_store == Some(true))
    {
        let is_chosen = args.partition.is_empty() || args.partition.contains(&known.partition);
        let Some(replica) = known.leader.filter(|_| is_chosen) else { continue };
        let election = LossyElection {
            topic: args.name.clone(),
            partition: known.partition,
            replica,
            partition_epoch: known.partition_epoch,
        };
        outcomes.push(session.client.admin().elect_leader_and_accept_loss(&election).await?);
    }
    let accepted = outcomes.iter().filter(|outcome| outcome.refused.is_none());
    let partitions: Vec<_> = accepted.map(|outcome| outcome.partition).collect();
    session.output.print(&json!({ "topic": args.name, "partitions": partitions }), || {
        match outcomes.len() {
            0 => "no change: no leader has reported that it waits for the store or has a diverged backup\n"
                .to_owned(),
            _ => format!("accepted the loss in {}\n", counted(partitions.len() as u64, "partition")),
        }
    })?;
    reassignment::rejection_failure(&outcomes).map_or(Ok(()), Err)
}
