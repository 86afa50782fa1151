//! Asks a user at a terminal for confirmation before a command deletes a topic that has records or consumers.
//!
//! Brokers do not report who reads a topic, so this module sees only the members of groups.

use crate::support::{deletions::Deletion, failure::Failure, prompt, session::Session, table};
use cairn_client::{Admin, GroupError, GroupMember};
use std::time::Duration;

/// The time limit for finding the consumers. A search that does not finish leads to a prompt.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// Succeeds if all the topics are empty and unread, or if the user confirms.
pub(crate) async fn deletion(names: &[String], session: &Session) -> Result<(), Failure> {
    let groups = tokio::time::timeout(CHECK_TIMEOUT, active_groups(&session.client.admin()))
        .await
        .unwrap_or_else(|_| Err(Failure::failed(format!("no response within {CHECK_TIMEOUT:?}"))));
    let mut warnings = Vec::new();
    for (name, deletion) in names.iter().zip(Deletion::of_topics(names, session).await) {
        warnings.extend(deletion.map(|deletion| format!("this permanently deletes {}", deletion.describe())));
        warnings.extend(consumer_warnings(name, &groups));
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

fn consumer_warnings(topic: &str, groups: &Result<Vec<(String, Vec<GroupMember>)>, Failure>) -> Vec<String> {
    let unknown = |failure: &Failure| {
        format!("cannot check whether topic '{topic}' has consumers: {}", failure.message)
    };
    let mut warnings = Vec::from_iter(groups.as_ref().err().map(unknown));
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
    fn failed_search_for_consumers_causes_a_warning() {
        let warnings = consumer_warnings("t", &Err(Failure::failed("no response")));
        assert_eq!(warnings, ["cannot check whether topic 't' has consumers: no response"]);
    }
}
