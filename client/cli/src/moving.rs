//! Waits for partition reassignments to finish, with a progress bar on a terminal.

use crate::{failure::Failure, progress::Progress, session::Session};
use cairn_client::{AdminError, OngoingReassignment, PartitionDescription, PartitionOutcome};
use serde_json::json;
use std::time::Duration;

/// How often the command polls for progress.
const LOOK_EVERY: Duration = Duration::from_millis(300);

/// How many times the replicas are checked before a partition counts as placed elsewhere. A broker's metadata may lag
/// briefly.
const LOOKS: usize = 4;

/// Waits until none of these partitions is being reassigned. Returns the partitions that did not end up on the requested
/// brokers, with their actual replicas: their reassignments were cancelled or replaced. Fails if only leaderless
/// partitions remain, because they may never finish.
pub(crate) async fn wait_until_moved(
    session: &Session,
    topic: &str,
    begun: &[PartitionOutcome],
) -> Result<Vec<(u32, Vec<u32>)>, Failure> {
    let wanted: Vec<u32> =
        begun.iter().filter(|one| one.refused.is_none()).map(|one| one.partition).collect();
    let total = u64::try_from(wanted.len()).unwrap_or(u64::MAX);
    let bar = Progress::partitions(total);
    let mut looks = 0;
    loop {
        let moving = until_answered(session, async |admin| admin.reassignments(Some(topic)).await).await?;
        let left: Vec<&OngoingReassignment> =
            moving.iter().filter(|one| wanted.contains(&one.partition)).collect();
        let count = u64::try_from(left.len()).unwrap_or(u64::MAX);
        bar.set(total.saturating_sub(count), total);
        if left.is_empty() {
            let now = until_answered(session, async |admin| admin.describe_topic(topic).await).await?;
            let elsewhere = elsewhere(begun, &now.partitions);
            looks += 1;
            if elsewhere.is_empty() || looks == LOOKS {
                return Ok(elsewhere);
            }
        } else if left.iter().all(|one| one.isr.is_empty()) {
            // A leader is always in the ISR, so there is no replica to copy from.
            let now = until_answered(session, async |admin| admin.describe_topic(topic).await).await?;
            if let Some(failure) = standstill(topic, &left, &now.partitions) {
                return Err(failure);
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Returns a failure if any remaining reassignment is stalled because its partition has no leader.
fn standstill(topic: &str, left: &[&OngoingReassignment], now: &[PartitionDescription]) -> Option<Failure> {
    let is_left = |one: &PartitionDescription| left.iter().any(|left| left.partition == one.partition);
    let waiting: Vec<_> = now.iter().filter(|one| one.leader.is_none() && is_left(one)).collect();
    let first = waiting.first()?;
    let more = match waiting.len() {
        1 => String::new(),
        count => format!(" ({count} partitions in total)"),
    };
    let text = format!(
        "{topic}/{} has no leader; its reassignment will resume automatically once it has one{more}",
        first.partition
    );
    let why = first.problems.first().cloned().unwrap_or_default();
    Some(Failure::failed(text).advise(why))
}

fn elsewhere(begun: &[PartitionOutcome], now: &[PartitionDescription]) -> Vec<(u32, Vec<u32>)> {
    let accepted = begun.iter().filter(|one| one.refused.is_none());
    let strayed = accepted.filter_map(|one| {
        let found = now.iter().find(|found| found.partition == one.partition)?;
        (found.replicas != one.brokers).then(|| (one.partition, found.replicas.clone()))
    });
    strayed.collect()
}

/// Returns a failure for partitions whose reassignment was cancelled or replaced by another client.
pub(crate) fn not_moved(topic: &str, elsewhere: &[(u32, Vec<u32>)]) -> Option<Failure> {
    let (partition, brokers) = elsewhere.first()?;
    let more = match elsewhere.len() {
        1 => String::new(),
        count => format!(" ({count} partitions in total)"),
    };
    let text = format!(
        "{topic}/{partition} was not moved: its reassignment was cancelled or replaced; it is on brokers {}{more}",
        list(brokers)
    );
    let all: Vec<_> = elsewhere
        .iter()
        .map(|(partition, brokers)| json!({ "partition": partition, "replicas": brokers }))
        .collect();
    Some(Failure::failed(text).detail("not_moved", all))
}

/// Retries a request on retryable errors, so that a wait survives a failover.
pub(crate) async fn until_answered<T>(
    session: &Session,
    ask: impl AsyncFn(&cairn_client::Admin) -> Result<T, AdminError>,
) -> Result<T, Failure> {
    const ATTEMPTS: usize = 20;
    let admin = session.client.admin();
    for _ in 1..ATTEMPTS {
        match ask(&admin).await {
            Err(error) if error.retryable() => tokio::time::sleep(LOOK_EVERY).await,
            decided => return Ok(decided?),
        }
    }
    Ok(ask(&admin).await?)
}

/// Combines all rejected partitions into one failure. The accepted partitions are not affected.
pub(crate) fn refusal(outcomes: &[PartitionOutcome]) -> Option<Failure> {
    let refused: Vec<(&PartitionOutcome, &AdminError)> =
        outcomes.iter().filter_map(|one| Some((one, one.refused.as_ref()?))).collect();
    let (first, error) = refused.first()?;
    let text = match refused.len() {
        1 => format!("{}/{}: {error}", first.topic, first.partition),
        count => format!(
            "{count} partitions were rejected; first error: {}/{}: {error}",
            first.topic, first.partition
        ),
    };
    let one = |(one, error): &(&PartitionOutcome, &AdminError)| json!({ "topic": one.topic, "partition": one.partition, "message": error.to_string() });
    let all: Vec<_> = refused.iter().map(one).collect();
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
        }
    }

    #[test]
    fn reassignment_without_a_leader_is_reported_as_stalled() {
        let moving = |partition| OngoingReassignment {
            topic: "t".into(),
            partition,
            replicas: vec![3, 1],
            adding: vec![1],
            removing: vec![3],
            isr: vec![],
        };
        let (first, second) = (moving(0), moving(1));
        let led = PartitionDescription { leader: Some(3), ..found(0, &[3, 1]) };
        let unled = PartitionDescription { problems: vec!["no leader".into()], ..found(1, &[3, 1]) };
        let now = [led, unled];
        assert!(standstill("t", &[&first], &now).is_none(), "the partition has a leader again");
        let failure = standstill("t", &[&first, &second], &now).unwrap();
        assert!(failure.message.starts_with("t/1 has no leader"), "{}", failure.message);
        assert_eq!(failure.advice.as_deref(), Some("no leader"));
    }

    #[test]
    fn partition_on_other_brokers_is_reported_as_not_moved() {
        let outcome = |partition, refused| PartitionOutcome {
            topic: "t".into(),
            partition,
            brokers: vec![3, 4, 2],
            refused,
        };
        let begun =
            [outcome(0, None), outcome(1, None), outcome(2, Some(AdminError::Unreachable("nobody".into())))];
        let now = [found(0, &[3, 4, 2]), found(1, &[3, 5, 1]), found(2, &[1])];
        let elsewhere = elsewhere(&begun, &now);
        assert_eq!(elsewhere, [(1, vec![3, 5, 1])]);
        let failure = not_moved("t", &elsewhere).unwrap();
        assert!(failure.message.ends_with("it is on brokers 3,5,1"), "{}", failure.message);
        assert!(not_moved("t", &[]).is_none());
    }

    #[test]
    fn rejections_are_combined_into_one_failure() {
        let outcome = |partition, refused| PartitionOutcome {
            topic: "t".into(),
            partition,
            brokers: vec![1, 2],
            refused,
        };
        let no = || Some(AdminError::Unreachable("nobody".into()));
        assert!(refusal(&[outcome(0, None)]).is_none());
        let failure = refusal(&[outcome(0, None), outcome(1, no()), outcome(2, no())]).unwrap();
        assert!(
            failure.message.starts_with("2 partitions were rejected; first error: t/1"),
            "{}",
            failure.message
        );
        assert_eq!(failure.details["refused"].as_array().map(Vec::len), Some(2));
        assert_eq!(list(&[3, 1]), "3,1");
    }
}
