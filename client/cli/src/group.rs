//! `cairn group`: lists, describes and deletes consumer groups, and resets their offsets.

mod describe;
mod reset;

use crate::{
    failure::Failure,
    session::Session,
    table::{Align, Table},
};
use cairn_client::{GroupKind, GroupSummary};
use clap::Subcommand;
use reset::ResetArgs;
use serde_json::{Value, json};

/// Subcommands of `group`.
#[derive(Debug, Subcommand)]
pub(crate) enum GroupCommand {
    /// List all consumer groups
    List,
    /// Show a group's members and its lag in each partition, in records and in time
    Describe {
        /// Group name
        name: String,
    },
    /// Delete a group and its committed offsets; the group must have no active members
    Delete {
        /// Group name
        name: String,
    },
    /// Set a group's committed offsets; the group must have no active members
    ResetOffsets(ResetArgs),
}

/// Runs the subcommand.
pub(crate) async fn run(command: &GroupCommand, session: &Session) -> Result<(), Failure> {
    match command {
        GroupCommand::List => list(session).await,
        GroupCommand::Describe { name } => describe::run(name, session).await,
        GroupCommand::Delete { name } => {
            session.client.admin().delete_group(name).await?;
            session
                .output
                .print(&json!({ "group": name, "deleted": true }), || format!("deleted group '{name}'\n"))
        }
        GroupCommand::ResetOffsets(args) => reset::run(args, session).await,
    }
}

async fn list(session: &Session) -> Result<(), Failure> {
    let groups = session.client.admin().list_groups().await?;
    if session.output.is_json() {
        for group in &groups {
            session.output.print(&summary_json(group), String::new)?;
        }
        return Ok(());
    }
    session.output.print(&(), || list_text(&groups))
}

fn list_text(groups: &[GroupSummary]) -> String {
    if groups.is_empty() {
        return "no groups yet; create one with: cairn consume TOPIC --group NAME\n".into();
    }
    let columns =
        [("GROUP", Align::Left), ("KIND", Align::Left), ("STATE", Align::Left), ("MEMBERS", Align::Right)];
    let mut table = Table::new(&columns);
    for group in groups {
        table.row([group.name.clone(), kind(group).into(), group.state.clone(), group.members.to_string()]);
    }
    table.render()
}

/// The group's kind, which determines where partitions are assigned. `classic` is the term that Kafka's tools use.
fn kind(group: &GroupSummary) -> &'static str {
    match group.kind {
        GroupKind::Classic => "classic",
        GroupKind::Native => "native",
    }
}

fn summary_json(group: &GroupSummary) -> Value {
    json!({
        "group": group.name,
        "kind": kind(group),
        "state": group.state,
        "epoch": group.epoch,
        "protocol": group.protocol,
        "members": group.members,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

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
        assert_eq!(list_text(&[group]), expected);
        assert!(list_text(&[]).contains("cairn consume TOPIC --group NAME"));
    }
}
