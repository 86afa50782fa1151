//! `cairn cluster decommission`: drains a broker, transfers its vote and removes it. Each step is derived from the cluster's
//! status, so running the command again resumes it.

use super::{drain, voters};
use crate::support::{exit::Exit, failure::Failure, reassignment::with_retries, session::Session, table};
use cairn_client::{AdminError, BrokerStatus, ClusterStatus, ErrorCode};
use serde_json::json;
use std::time::Duration;

/// The number of failed requests after which the command gives up. A request can fail because the status was stale, or during
/// the election that follows the removal of the controller.
const FAILURES_MAX: u32 = 10;
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The next thing to do for the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Drain,
    /// Give this other broker a vote.
    AddVoter(u32),
    RemoveVoter,
    Remove,
}

fn next_step(status: &ClusterStatus, broker: &BrokerStatus) -> Step {
    if !broker.draining || broker.replicas > 0 {
        return Step::Drain;
    }
    let is_voter =
        |other: &BrokerStatus| status.quorum.voters.iter().any(|voter| voter.broker_id == other.broker_id);
    if !is_voter(broker) {
        return Step::Remove;
    }
    let shares_rack_with_voter = |candidate: &BrokerStatus| {
        let mut staying =
            status.brokers.iter().filter(|other| is_voter(other) && other.broker_id != broker.broker_id);
        !candidate.rack.is_empty() && staying.any(|voter| voter.rack == candidate.rack)
    };
    // The lowest id, because orchestrators remove the highest first.
    let replacement = status
        .brokers
        .iter()
        .filter(|other| !is_voter(other) && !other.fenced && !other.shutting_down && !other.draining)
        .min_by_key(|candidate| (shares_rack_with_voter(candidate), candidate.broker_id));
    match replacement {
        // With an even number of voters, the replacement has its vote already or none is needed.
        Some(replacement) if status.quorum.voters.len() % 2 == 1 => Step::AddVoter(replacement.broker_id),
        _ => Step::RemoveVoter,
    }
}

/// Decommissions the broker and prints the result.
pub(super) async fn run(broker: u32, if_exists: bool, session: &Session) -> Result<(), Failure> {
    let admin = session.client.admin();
    let mut failures = 0;
    let mut is_known = false;
    let report = |line: String| session.output.print_note(&line);
    loop {
        let status = with_retries(session, async |admin| admin.cluster_status().await).await?;
        if let Some(loss) = &status.quorum_loss {
            return Err(
                Failure::failed(table::printable(&loss.reason)).advise(table::printable(&loss.advice))
            );
        }
        let found = status.brokers.iter().find(|known| known.broker_id == broker);
        is_known |= found.is_some();
        let result = match found.map_or(Step::Remove, |found| next_step(&status, found)) {
            Step::Drain => {
                check_enough_brokers(broker, &status, session).await?;
                found.map_or(Ok(()), |found| check_enough_voters(&status, found))?;
                report(format!("moving all replicas off broker {broker}"));
                let progress =
                    with_retries(session, async |admin| admin.drain_broker(broker, true).await).await?;
                if found.is_some_and(|found| !found.draining) {
                    drain::cancel_if_stuck(broker, &progress, session).await?.map_or(Ok(()), Err)?;
                }
                drain::wait(broker, progress, session).await?;
                Ok(())
            }
            Step::AddVoter(replacement) => {
                report(format!("adding broker {replacement} to the voters"));
                admin.add_voter(replacement).await.map(drop)
            }
            Step::RemoveVoter => {
                report(format!("removing broker {broker} from the voters"));
                admin.remove_voter(broker).await.map(drop)
            }
            Step::Remove => match admin.decommission_broker(broker).await {
                Ok(()) => return print_result(broker, &status, session),
                Err(AdminError::Rejected { code: ErrorCode::InvalidRequest, .. }) if !is_known => {
                    return report_unknown(broker, if_exists, session);
                }
                Err(error) => Err(error),
            },
        };
        if let Err(error) = result {
            failures += 1;
            if failures == FAILURES_MAX
                || matches!(error, AdminError::Rejected { code: ErrorCode::NotAuthorized, .. })
            {
                let mut failure = Failure::from(error);
                failure
                    .advice
                    .get_or_insert_with(|| format!("to resume, run: cairn cluster decommission {broker}"));
                return Err(failure);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Fails, before anything is changed, if the other brokers cannot hold all replicas of one of the broker's partitions.
async fn check_enough_brokers(broker: u32, status: &ClusterStatus, session: &Session) -> Result<(), Failure> {
    let others = status.brokers.iter().filter(|other| other.broker_id != broker && !other.draining).count();
    if others == 0 {
        return Err(
            Failure::failed(format!("broker {broker} is the last broker")).advise("add another broker first")
        );
    }
    let admin = session.client.admin();
    for topic in admin.list_topics().await?.iter().filter(|topic| topic.replication_factor as usize > others)
    {
        let partitions = admin.describe_topic(&topic.name).await?.partitions;
        let held = partitions.iter().filter(|partition| partition.replicas.contains(&broker));
        let needed =
            held.map(|partition| partition.replicas.len().saturating_sub(partition.removing.len())).max();
        if let Some(needed) = needed.filter(|needed| *needed > others) {
            let name = &topic.name;
            let remain = table::counted(others as u64, "broker");
            let failure = Failure::failed(format!(
                "topic {name} has {needed} replicas, but only {remain} would remain"
            ));
            return Err(failure.advise("add another broker first"));
        }
    }
    Ok(())
}

/// Fails, before anything is changed, if the quorum would have no running majority without the broker.
fn check_enough_voters(status: &ClusterStatus, broker: &BrokerStatus) -> Result<(), Failure> {
    let remaining = match next_step(status, &BrokerStatus { draining: true, replicas: 0, ..broker.clone() }) {
        Step::AddVoter(_) => status.quorum.voters.len(),
        Step::RemoveVoter => status.quorum.voters.len().saturating_sub(1),
        Step::Drain | Step::Remove => return Ok(()),
    };
    let id = broker.broker_id;
    let fenced = voters::fenced(&status.brokers);
    let down = status
        .quorum
        .voters
        .iter()
        .filter(|voter| voter.broker_id != id && fenced.contains(&voter.broker_id));
    if down.count() * 2 < remaining {
        return Ok(());
    }
    Err(Failure::failed(format!("too few running voters would remain without broker {id}"))
        .advise("first start or decommission the brokers that are down"))
}

fn report_unknown(broker: u32, if_exists: bool, session: &Session) -> Result<(), Failure> {
    if !if_exists {
        let failure = Failure::new(Exit::NotFound, format!("broker {broker} does not exist"));
        return Err(failure.advise("list brokers with: cairn cluster status"));
    }
    let value = json!({ "broker": broker, "state": "absent" });
    session.output.print(&value, || format!("broker {broker} is not in the cluster; nothing was changed\n"))
}

fn print_result(broker: u32, status: &ClusterStatus, session: &Session) -> Result<(), Failure> {
    let value = json!({ "broker": broker, "state": "removed", "quorum": voters::json(&status.quorum) });
    session.output.print(&value, || {
        let quorum = voters::text(&status.quorum, &voters::fenced(&status.brokers));
        format!("broker {broker} is decommissioned; its data directory can be deleted\n{quorum}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_client::Voter;

    /// Five brokers in racks a, b, c, a, c. Broker 3 is drained.
    fn cluster(voters: &[u32]) -> ClusterStatus {
        let mut status = crate::commands::cluster::tests::sample();
        let running = BrokerStatus { shutting_down: false, replicas: 0, ..status.brokers.remove(0) };
        let broker = |(broker_id, rack): (u32, &str)| BrokerStatus {
            broker_id,
            rack: rack.into(),
            draining: broker_id == 3,
            ..running.clone()
        };
        status.brokers = (1..).zip(["a", "b", "c", "a", "c"]).map(broker).collect();
        status.quorum.voters =
            voters.iter().map(|voter| Voter { broker_id: *voter, internal_address: String::new() }).collect();
        status
    }

    fn step(status: &ClusterStatus) -> Step {
        next_step(status, &status.brokers[2])
    }

    #[test]
    fn each_intermediate_state_resumes_at_its_next_step() {
        let mut status = cluster(&[1, 2, 3]);
        assert_eq!(next_step(&status, &status.brokers[0]), Step::Drain);
        assert_eq!(step(&status), Step::AddVoter(5), "rack c keeps a voter");
        assert_eq!(step(&cluster(&[1, 2, 3, 5])), Step::RemoveVoter);
        assert_eq!(step(&cluster(&[1, 2, 5])), Step::Remove);
        status.brokers[2].replicas = 1;
        assert_eq!(step(&status), Step::Drain);
    }

    #[test]
    fn only_a_running_broker_that_stays_gets_the_vote() {
        let mut status = cluster(&[1, 2, 3]);
        status.brokers[4].fenced = true;
        assert_eq!(step(&status), Step::AddVoter(4));
        status.brokers[3].draining = true;
        assert_eq!(step(&status), Step::RemoveVoter);
    }
}
