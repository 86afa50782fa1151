//! `cairn group`: lists, describes and deletes consumer groups and queues, and resets or deletes their offsets.

mod delete;
mod delete_offsets;
mod describe;
pub(crate) mod describe_queue;
mod reset;
mod summary;

use crate::support::{
    exit::Exit,
    failure::Failure,
    session::Session,
    table::{Align, Table},
};
use cairn_client::{GroupError, GroupLag};
use clap::Subcommand;
use reset::ResetArgs;
use summary::Row;

/// Subcommands of `group`.
#[derive(Debug, Subcommand)]
pub(crate) enum GroupCommand {
    /// List all consumer groups and queues
    #[command(visible_alias = "ls")]
    List {
        /// Also show each group's total lag in records, which takes several requests per group
        #[arg(short, long)]
        lag: bool,
    },
    /// Show a group's members and its lag in each partition, in records and in time, or a queue's waiting, unfinished and dead records
    Describe {
        /// Group name
        name: String,
    },
    /// Delete a group and its committed offsets; the group must have no active members
    #[command(visible_alias = "rm")]
    Delete {
        /// Group name
        name: String,
        /// Discard a queue's dead jobs without a confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Set a group's committed offsets, or a queue's start offsets; the group must have no active members
    ResetOffsets(ResetArgs),
    /// Delete a group's committed offsets for topics that its members do not subscribe to
    DeleteOffsets(delete_offsets::DeleteOffsetsArgs),
}

/// Runs the subcommand.
pub(crate) async fn run(command: &GroupCommand, session: &Session) -> Result<(), Failure> {
    match command {
        GroupCommand::List { lag } => list(*lag, session).await,
        GroupCommand::Describe { name } => match session.client.admin().describe_group(name).await {
            Err(GroupError::OtherKind { .. }) => describe_queue::run(name, session).await,
            group => describe::run(&group?, session).await,
        },
        GroupCommand::Delete { name, yes } => delete::run(name, *yes, session).await,
        GroupCommand::ResetOffsets(args) => reset::run(args, session).await,
        GroupCommand::DeleteOffsets(args) => delete_offsets::run(args, session).await,
    }
}

async fn list(with_lag: bool, session: &Session) -> Result<(), Failure> {
    let admin = session.client.admin();
    let (consumers, queues) = tokio::try_join!(Box::pin(admin.list_groups()), Box::pin(admin.list_queues()))?;
    let mut groups = Vec::new();
    for group in consumers.iter().map(Row::from).chain(queues.iter().map(Row::from)) {
        let lag = if with_lag { Box::pin(lag_of(&group.name, session)).await } else { Ok(None) };
        match lag {
            Ok(lag) => groups.push((group, lag)),
            // The group was deleted after it was listed.
            Err(failure) if failure.details.contains_key("group") && failure.exit == Exit::NotFound => {}
            Err(failure) => return Err(failure),
        }
    }
    groups.sort_by(|(left, _), (right, _)| left.name.cmp(&right.name));
    if session.output.is_json() {
        for (group, lag) in &groups {
            let mut value = group.json();
            if let Some(fields) = value.as_object_mut().filter(|_| with_lag) {
                fields.insert("lag_records".into(), (*lag).into());
            }
            session.output.print(&value, String::new)?;
        }
        return Ok(());
    }
    session.output.print(&(), || list_text(&groups, with_lag))
}

async fn lag_of(name: &str, session: &Session) -> Result<Option<u64>, Failure> {
    let admin = session.client.admin();
    match admin.describe_group(name).await {
        Err(GroupError::OtherKind { .. }) => Ok(describe_queue::lag(&admin.describe_queue(name).await?)),
        group => Ok(total_lag(&admin.group_lag(&group?).await?)),
    }
}

/// The lag in all partitions with a committed offset. `None` if there is no such partition, or the lag of one is unknown.
fn total_lag(lags: &[GroupLag]) -> Option<u64> {
    let mut committed = lags.iter().filter(|lag| lag.committed.is_some()).peekable();
    committed.peek()?;
    committed.map(|lag| lag.records).sum()
}

fn list_text(groups: &[(Row, Option<u64>)], with_lag: bool) -> String {
    if groups.is_empty() {
        return "no groups yet; create one with: cairn consume TOPIC --group NAME\n".into();
    }
    let mut columns = vec![
        ("GROUP", Align::Left),
        ("KIND", Align::Left),
        ("STATE", Align::Left),
        ("MEMBERS", Align::Right),
    ];
    columns.extend(with_lag.then_some(("LAG", Align::Right)));
    columns.push(("", Align::Left));
    let mut table = Table::new(&columns);
    for (group, lag) in groups {
        let cells = [group.name.clone(), group.kind.into(), group.state.clone(), group.members.to_string()];
        let lag = with_lag.then(|| lag.map_or_else(|| "-".to_owned(), |lag| lag.to_string()));
        let note = group.role.map(|role| format!("internal: {role}")).unwrap_or_default();
        table.row(cells.into_iter().chain(lag).chain([note]));
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_client::{GroupKind, GroupSummary};

    #[test]
    fn list_is_a_table_and_empty_list_shows_a_hint() {
        let group = GroupSummary {
            name: "billing".into(),
            kind: GroupKind::Native,
            state: "Stable".into(),
            epoch: 3,
            protocol: "cairn-balanced".into(),
            members: 2,
        };
        let expected = "GROUP    KIND    STATE   MEMBERS\nbilling  native  Stable        2\n";
        assert_eq!(list_text(&[(Row::from(&group), None)], false), expected);
        assert!(list_text(&[], false).contains("cairn consume TOPIC --group NAME"));
    }
}
