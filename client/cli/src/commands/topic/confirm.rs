//! Asks a user at a terminal for confirmation before a command deletes a topic that is in use.
//!
//! Brokers do not report who is connected to a topic, so this module infers it: producers from the log, and consumers from group
//! membership. It does not see an idle producer, or a consumer outside a group.

use crate::support::{exit::Exit, failure::Failure, prompt, session::Session, table, values};
use cairn_client::{Admin, GroupError, GroupMember, OffsetAt};
use std::time::Duration;

/// A record whose timestamp is this close to the current time indicates an active producer.
const RECENT_MS: u64 = 60_000;
/// How long to watch the end offsets. This finds producers that set other timestamps, such as a mirror that is catching up.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);
/// The time limit for each check. A check that does not finish leads to a prompt.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// Succeeds if none of the topics is in use, or if the user confirms.
pub(crate) async fn deletion(names: &[String], session: &Session) -> Result<(), Failure> {
    let admin = session.client.admin();
    let producers = names.iter().map(|name| with_timeout(has_producers(name, session)));
    let (producers, groups) =
        tokio::join!(futures_util::future::join_all(producers), with_timeout(active_groups(&admin)));
    let mut warnings = Vec::new();
    for (name, producers) in names.iter().zip(producers) {
        warnings.extend(warnings_for(name, &producers, &groups));
    }
    if warnings.is_empty() {
        return Ok(());
    }
    let lines: String =
        warnings.iter().map(|line| format!("warning: {}\n", table::printable(line))).collect();
    let names = table::printable(&names.join("', '"));
    match prompt::confirm(format!("{lines}Permanently delete '{names}' and all records? [y/N] ")).await {
        true => Ok(()),
        false => Err(Failure::failed("not confirmed; no topic was deleted")
            .advise("add --yes to skip the confirmation")),
    }
}

fn warnings_for(
    topic: &str,
    producers: &Result<bool, Failure>,
    groups: &Result<Vec<(String, Vec<GroupMember>)>, Failure>,
) -> Vec<String> {
    let unknown = |users: &str, failure: &Failure| {
        format!("cannot check whether topic '{topic}' has {users}: {}", failure.message)
    };
    let mut warnings = match producers {
        Ok(true) => vec![format!("topic '{topic}' has received records in the last minute")],
        Ok(false) => Vec::new(),
        // The deletion reports a missing topic.
        Err(failure) if failure.exit == Exit::NotFound => return Vec::new(),
        Err(failure) => vec![unknown("producers", failure)],
    };
    warnings.extend(groups.as_ref().err().map(|failure| unknown("consumers", failure)));
    for (group, members) in groups.iter().flatten() {
        let readers = members.iter().filter(|member| {
            member
                .topics
                .iter()
                .chain(member.partitions.iter().map(|(name, _)| name))
                .any(|name| name == topic)
        });
        let count = readers.count() as u64;
        if count > 0 {
            let consumers = table::counted(count, "active consumer");
            warnings.push(format!("topic '{topic}' has {consumers} in group '{group}'"));
        }
    }
    warnings
}

async fn with_timeout<T>(check: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let result = tokio::time::timeout(CHECK_TIMEOUT, check).await;
    result.unwrap_or_else(|_| Err(Failure::failed(format!("no response within {CHECK_TIMEOUT:?}"))))
}

async fn has_producers(topic: &str, session: &Session) -> Result<bool, Failure> {
    let partitions: Vec<u32> = (0..session.describe(topic, None).await?.summary.partitions).collect();
    let admin = session.client.admin();
    let newest = admin.list_offsets(topic, &partitions, OffsetAt::MaxTimestamp).await?;
    let now_ms = values::now_ms();
    if newest.iter().filter_map(|entry| entry.timestamp_ms).any(|ms| ms.abs_diff(now_ms) <= RECENT_MS) {
        return Ok(true);
    }
    let before = admin.list_offsets(topic, &partitions, OffsetAt::Latest).await?;
    tokio::time::sleep(WATCH_INTERVAL).await;
    let after = admin.list_offsets(topic, &partitions, OffsetAt::Latest).await?;
    Ok(before.iter().zip(&after).any(|(before, after)| before.offset != after.offset))
}

/// Returns the name and the members of each consumer group or queue that has some.
async fn active_groups(admin: &Admin) -> Result<Vec<(String, Vec<GroupMember>)>, Failure> {
    let consumers = admin.list_groups().await?.into_iter().map(|group| (group.name, group.members));
    let queues = admin.list_queues().await?.into_iter().map(|queue| (queue.name, queue.members));
    let mut groups = Vec::new();
    for (name, _) in consumers.chain(queues).filter(|(_, members)| *members > 0) {
        let members = match admin.describe_group(&name).await {
            Err(GroupError::OtherKind { .. }) => admin.describe_queue(&name).await.map(|queue| queue.members),
            group => group.map(|group| group.members),
        };
        match members {
            Ok(members) => groups.push((name, members)),
            // The group was deleted after it was listed.
            Err(GroupError::Unknown { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(groups)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_check_causes_a_warning_unless_the_topic_is_missing() {
        let timed_out = || Failure::failed("no response");
        let warnings = warnings_for("t", &Err(timed_out()), &Err(timed_out()));
        let expected = ["producers", "consumers"]
            .map(|users| format!("cannot check whether topic 't' has {users}: no response"));
        assert_eq!(warnings, expected);
        assert!(
            warnings_for("t", &Err(Failure::new(Exit::NotFound, "missing")), &Err(timed_out())).is_empty()
        );
    }
}
