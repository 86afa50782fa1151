//! `cairn topic elect-leaders`: runs a preferred leader election or, with explicit confirmation, an unclean election.

use crate::support::{
    failure::Failure,
    reassignment::{self, list},
    session::Session,
    table,
};
use cairn_client::{LossyElection, PartitionOutcome, TopicDescription};
use clap::Args;
use serde_json::json;

/// Arguments of `topic elect-leaders`.
#[derive(Debug, Args)]
pub(crate) struct ElectArgs {
    /// Topic name [default: all topics]
    #[arg(required_if_eq("unclean", "true"))]
    name: Option<String>,
    /// Elect only for this partition; may be repeated [default: all]
    #[arg(long, value_name = "P", requires = "name")]
    partition: Vec<u32>,
    /// Elect a replica that may lack acknowledged records; use only if no complete replica will ever return
    #[arg(long, requires_all = ["replica", "accept_data_loss", "partition"])]
    unclean: bool,
    /// With --unclean: ID of the broker to elect
    #[arg(long, value_name = "BROKER", requires = "unclean")]
    replica: Option<u32>,
    /// With --unclean: confirm that records missing from the replica are lost permanently; the cluster records the loss
    #[arg(long, requires = "unclean")]
    accept_data_loss: bool,
}

/// Runs the elections and prints the new leaders.
pub(super) async fn run(args: &ElectArgs, session: &Session) -> Result<(), Failure> {
    let admin = session.client.admin();
    let outcomes = match (&args.name, args.replica) {
        (Some(name), Some(replica)) if args.unclean => unclean(args, session, name, replica).await?,
        (Some(name), _) => {
            let description = session.describe(name, args.partition.iter().copied().max()).await?;
            let partitions = chosen(&description, &args.partition);
            let named: Vec<_> = partitions.into_iter().map(|partition| (name.clone(), partition)).collect();
            admin.elect_preferred_leaders(&named).await?
        }
        (None, _) => admin.elect_preferred_leaders(&[]).await?,
    };
    let rejection = reassignment::rejection_failure(&outcomes);
    print(session, &outcomes)?;
    rejection.map_or(Ok(()), Err)
}

fn chosen(description: &TopicDescription, partitions: &[u32]) -> Vec<u32> {
    match partitions {
        [] => (0..description.summary.partitions).collect(),
        chosen => chosen.to_vec(),
    }
}

async fn unclean(
    args: &ElectArgs,
    session: &Session,
    name: &str,
    replica: u32,
) -> Result<Vec<PartitionOutcome>, Failure> {
    let description = session.describe(name, args.partition.iter().copied().max()).await?;
    let mut elections = Vec::new();
    for partition in &args.partition {
        let known = description.partitions.iter().find(|known| known.partition == *partition);
        let partition_epoch = known.map_or(0, |known| known.partition_epoch);
        // A degraded partition's leader may have lost its log, so the broker decides.
        if let Some(leader) = known.filter(|known| known.problems.is_empty()).and_then(|known| known.leader) {
            return Err(Failure::failed(format!(
                "partition {partition} of '{name}' is led by broker {leader}"
            ))
            .advise(
                "an unclean election is only for partitions without a leader; no data loss is necessary",
            ));
        }
        // Repeating this command must not give up the backup too, even on a broker that does not report the blockage.
        if known.is_some_and(|known| known.leader == Some(replica) && known.blocked_by_store != Some(false)) {
            let message =
                format!("broker {replica} already leads {name}/{partition}, and may lack uploaded records");
            return Err(Failure::failed(message).advise("see the next step with: cairn cluster health"));
        }
        if args.partition.len() > 1 && known.is_some_and(|known| !known.replicas.contains(&replica)) {
            let message =
                format!("broker {replica} has no replica of {name}/{partition}; nothing was changed");
            return Err(Failure::failed(message));
        }
        elections.push(LossyElection {
            topic: name.to_owned(),
            partition: *partition,
            replica,
            partition_epoch,
        });
    }
    let mut outcomes = Vec::new();
    for election in elections {
        outcomes.push(session.client.admin().elect_leader_and_accept_loss(&election).await?);
    }
    Ok(outcomes)
}

fn print(session: &Session, outcomes: &[PartitionOutcome]) -> Result<(), Failure> {
    let elected: Vec<&PartitionOutcome> =
        outcomes.iter().filter(|outcome| outcome.refused.is_none() && !outcome.brokers.is_empty()).collect();
    let outcome = |outcome: &&PartitionOutcome| json!({ "topic": outcome.topic, "partition": outcome.partition, "leader": outcome.brokers.first() });
    let value = json!({ "elected": elected.iter().map(outcome).collect::<Vec<_>>() });
    session.output.print(&value, || {
        let mut text: String = elected
            .iter()
            .map(|outcome| {
                format!("{}/{}: led by broker {}\n", outcome.topic, outcome.partition, list(&outcome.brokers))
            })
            .collect();
        let count = u64::try_from(elected.len()).unwrap_or(u64::MAX);
        text.push_str(&match count {
            0 => "no change: every eligible preferred leader is already the leader\n".to_owned(),
            count => format!("{} elected\n", table::counted(count, "leader")),
        });
        text
    })
}
