//! Checks that a command runs before its first change, so that it neither stops halfway nor waits for a broker that is down.

use crate::support::{failure::Failure, session::Session};
use std::time::Duration;

/// A check runs this often before its failure counts, because a broker's metadata may lag and an election may be in progress.
const ATTEMPTS: usize = 8;
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Fails if `find` keeps returning an obstacle.
pub(crate) async fn check(find: impl AsyncFn() -> Result<Option<Failure>, Failure>) -> Result<(), Failure> {
    for _ in 1..ATTEMPTS {
        if find().await?.is_none() {
            return Ok(());
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    let Some(obstacle) = find().await? else { return Ok(()) };
    Err(Failure { message: format!("{}; nothing was changed", obstacle.message), ..obstacle })
}

/// Fails if one of these partitions has no leader. An empty list selects all partitions.
pub(crate) async fn require_leaders(
    session: &Session,
    topic: &str,
    partitions: &[u32],
) -> Result<(), Failure> {
    check(async || {
        let described = session.describe(topic, None).await?;
        let leaderless = described.partitions.iter().find(|found| {
            found.leader.is_none() && (partitions.is_empty() || partitions.contains(&found.partition))
        });
        Ok(leaderless.map(|found| {
            Failure::failed(format!("{topic}/{} has no leader", found.partition))
                .advise(found.problems.first().map_or("find the cause with: cairn doctor", String::as_str))
                .detail("partition", found.partition)
        }))
    })
    .await
}
