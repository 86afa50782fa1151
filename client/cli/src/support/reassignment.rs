//! Waits for partition reassignments to finish, with a progress bar on a terminal.

use crate::support::{failure::Failure, progress::Progress, session::Session};
use cairn_client::{AdminError, OngoingReassignment, PartitionDescription, PartitionOutcome};
use serde_json::json;
use std::time::Duration;

/// How often the command polls for progress.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// How many times the replicas are checked before a partition counts as placed elsewhere. A broker's metadata may lag
/// briefly.
const PLACEMENT_CHECKS: usize = 4;

/// Waits until none of these partitions is being reassigned. Returns the partitions that did not end up on the requested
/// brokers, with their actual replicas: their reassignments were cancelled or replaced. Fails if only leaderless
/// partitions remain, because they may never finish.
pub(crate) async fn wait_until_reassigned(
    session: &Session,
    topic: &str,
    started: &[PartitionOutcome],
) -> Result<Vec<(u32, Vec<u32>)>, Failure> {
    let accepted: Vec<u32> =
        started.iter().filter(|entry| entry.refused.is_none()).map(|entry| entry.partition).collect();
    let total = u64::try_from(accepted.len()).unwrap_or(u64::MAX);
    let bar = Progress::partitions(total);
    let mut checks = 0;
    loop {
        let ongoing = with_retries(session, async |admin| admin.reassignments(Some(topic)).await).await?;
        let left: Vec<&OngoingReassignment> =
            ongoing.iter().filter(|entry| accepted.contains(&entry.partition)).collect();
        let count = u64::try_from(left.len()).unwrap_or(u64::MAX);
        bar.set(total.saturating_sub(count), total);
        if left.is_empty() {
            let current = with_retries(session, async |admin| admin.describe_topic(topic).await).await?;
            let misplaced = misplaced(started, &current.partitions);
            checks += 1;
            if misplaced.is_empty() || checks == PLACEMENT_CHECKS {
                return Ok(misplaced);
            }
        } else if left.iter().all(|entry| entry.isr.is_empty()) {
            // A leader is always in the ISR, so there is no replica to copy from.
            let current = with_retries(session, async |admin| admin.describe_topic(topic).await).await?;
            if let Some(failure) = stall_failure(topic, &left, &current.partitions) {
                return Err(failure);
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns a failure if any remaining reassignment is stalled because its partition has no leader.
fn stall_failure(
    topic: &str,
    left: &[&OngoingReassignment],
    current: &[PartitionDescription],
) -> Option<Failure> {
    let is_left = |entry: &PartitionDescription| left.iter().any(|left| left.partition == entry.partition);
    let waiting: Vec<_> = current.iter().filter(|entry| entry.leader.is_none() && is_left(entry)).collect();
    let first = waiting.first()?;
    let more = match waiting.len() {
        1 => String::new(),
        count => format!(" ({count} partitions in total)"),
    };
    let text = format!(
        "{topic}/{} has no leader; its reassignment will resume automatically once it has one{more}",
        first.partition
    );
    let advice = first.problems.first().cloned().unwrap_or_default();
    Some(Failure::failed(text).advise(advice))
}

fn misplaced(started: &[PartitionOutcome], current: &[PartitionDescription]) -> Vec<(u32, Vec<u32>)> {
    let accepted = started.iter().filter(|entry| entry.refused.is_none());
    let mismatched = accepted.filter_map(|entry| {
        let found = current.iter().find(|found| found.partition == entry.partition)?;
        (found.replicas != entry.brokers).then(|| (entry.partition, found.replicas.clone()))
    });
    mismatched.collect()
}

/// Returns a failure for partitions whose reassignment was cancelled or replaced by another client.
pub(crate) fn misplaced_failure(topic: &str, misplaced: &[(u32, Vec<u32>)]) -> Option<Failure> {
    let (partition, brokers) = misplaced.first()?;
    let more = match misplaced.len() {
        1 => String::new(),
        count => format!(" ({count} partitions in total)"),
    };
    let text = format!(
        "{topic}/{partition} was not moved: its reassignment was cancelled or replaced; it is on brokers {}{more}",
        list(brokers)
    );
    let all: Vec<_> = misplaced
        .iter()
        .map(|(partition, brokers)| json!({ "partition": partition, "replicas": brokers }))
        .collect();
    Some(Failure::failed(text).detail("not_moved", all))
}

/// Retries a request on retryable errors, so that a wait survives a failover.
pub(crate) async fn with_retries<T>(
    session: &Session,
    request: impl AsyncFn(&cairn_client::Admin) -> Result<T, AdminError>,
) -> Result<T, Failure> {
    const ATTEMPTS: usize = 20;
    let admin = session.client.admin();
    for _ in 1..ATTEMPTS {
        match request(&admin).await {
            Err(error) if error.retryable() => tokio::time::sleep(POLL_INTERVAL).await,
            result => return Ok(result?),
        }
    }
    Ok(request(&admin).await?)
}

/// Combines all rejected partitions into one failure. The accepted partitions are not affected.
pub(crate) fn rejection_failure(outcomes: &[PartitionOutcome]) -> Option<Failure> {
    let rejected: Vec<(&PartitionOutcome, &AdminError)> =
        outcomes.iter().filter_map(|entry| Some((entry, entry.refused.as_ref()?))).collect();
    let (first, error) = rejected.first()?;
    let text = match rejected.len() {
        1 => format!("{}/{}: {error}", first.topic, first.partition),
        count => format!(
            "{count} partitions were rejected; first error: {}/{}: {error}",
            first.topic, first.partition
        ),
    };
    let entry = |(entry, error): &(&PartitionOutcome, &AdminError)| json!({ "topic": entry.topic, "partition": entry.partition, "message": error.to_string() });
    let all: Vec<_> = rejected.iter().map(entry).collect();
    Some(Failure::failed(text).detail("refused", all))
}

/// Formats broker IDs as a comma-separated list.
pub(crate) fn list(brokers: &[u32]) -> String {
    brokers.iter().map(u32::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(partition: u32, replicas: &[u32]) -> PartitionDescription {
        PartitionDescription {
            partition,
            leader: None,
            leader_epoch: 0,
            partition_epoch: 0,
            replicas: replicas.to_vec(),
            isr: vec![],
            elr: vec![],
            log_start_offset: None,
            high_watermark: None,
            log_end_offset: None,
            size_bytes: 0,
            adding: vec![],
            removing: vec![],
            loss_events: vec![],
            problems: vec![],
            blocked_by_store: Some(false),
        }
    }

    #[test]
    fn reassignment_without_a_leader_is_reported_as_stalled() {
        let ongoing = |partition| OngoingReassignment {
            topic: "t".into(),
            partition,
            replicas: vec![3, 1],
            adding: vec![1],
            removing: vec![3],
            isr: vec![],
        };
        let first = ongoing(0);
        let second = ongoing(1);
        let led = PartitionDescription { leader: Some(3), ..found(0, &[3, 1]) };
        let leaderless = PartitionDescription { problems: vec!["no leader".into()], ..found(1, &[3, 1]) };
        let current = [led, leaderless];
        assert!(stall_failure("t", &[&first], &current).is_none(), "the partition has a leader again");
        let failure = stall_failure("t", &[&first, &second], &current).unwrap();
        assert!(failure.message.starts_with("t/1 has no leader"), "{}", failure.message);
        assert_eq!(failure.advice.as_deref(), Some("no leader"));
    }

    #[test]
    fn partition_on_other_brokers_is_reported_as_not_moved() {
        let outcome = |partition, rejected| PartitionOutcome {
            topic: "t".into(),
            partition,
            brokers: vec![3, 4, 2],
            refused: rejected,
        };
        let started =
            [outcome(0, None), outcome(1, None), outcome(2, Some(AdminError::Unreachable("nobody".into())))];
        let current = [found(0, &[3, 4, 2]), found(1, &[3, 5, 1]), found(2, &[1])];
        let misplaced = misplaced(&started, &current);
        assert_eq!(misplaced, [(1, vec![3, 5, 1])]);
        let failure = misplaced_failure("t", &misplaced).unwrap();
        assert!(failure.message.ends_with("it is on brokers 3,5,1"), "{}", failure.message);
        assert!(misplaced_failure("t", &[]).is_none());
    }

    #[test]
    fn rejections_are_combined_into_one_failure() {
        let outcome = |partition, rejected| PartitionOutcome {
            topic: "t".into(),
            partition,
            brokers: vec![1, 2],
            refused: rejected,
        };
        let error = || Some(AdminError::Unreachable("nobody".into()));
        assert!(rejection_failure(&[outcome(0, None)]).is_none());
        let failure =
            rejection_failure(&[outcome(0, None), outcome(1, error()), outcome(2, error())]).unwrap();
        assert!(
            failure.message.starts_with("2 partitions were rejected; first error: t/1"),
            "{}",
            failure.message
        );
        assert_eq!(failure.details["refused"].as_array().map(Vec::len), Some(2));
        assert_eq!(list(&[3, 1]), "3,1");
    }
}
