//! `cairn group delete`. Deleting an internal group has a cost, so the command asks on a terminal. In a script it deletes the group,
//! and prints the cost and the commands that restore the offsets. A queue with dead jobs always needs a confirmation.

use crate::support::{failure::Failure, prompt, session::Session};
use cairn_client::{ErrorCode, GroupError, GroupOffset};
use cairn_doctor::GroupRole;
use cairn_values::text::{operand_with, printable, shell_word};
use serde_json::json;
use std::collections::BTreeSet;

pub(super) async fn run(name: &str, is_confirmed: bool, session: &Session) -> Result<(), Failure> {
    let admin = session.client.admin();
    let mut notes = BTreeSet::new();
    if let Some(role) = GroupRole::of(name) {
        let offsets = match admin.describe_group(name).await {
            Ok(group) => Some(group.offsets),
            Err(GroupError::Unknown { .. } | GroupError::OtherKind { .. }) => None,
            // The deletion reports an error that also applies to it.
            Err(_) => Some(Vec::new()),
        };
        if let Some(offsets) = offsets {
            let question = format!("{}\nDelete group '{}'? [y/N] ", role.warning(), printable(name));
            if prompt::is_interactive() && !session.output.is_json() && !prompt::confirm(question).await {
                return Err(Failure::failed("the group was not deleted"));
            }
            notes.insert(format!("the group stored {role}: {}", role.deletion_cost()));
            notes.extend(offsets.iter().map(|entry| restore_note(name, entry)));
        }
    }
    if is_confirmed {
        admin.delete_group_with_dead_jobs(name).await?;
    } else {
        Box::pin(delete_or_ask(name, session)).await?;
    }
    session.output.print_with_notes(json!({ "group": name, "deleted": true }), &notes, || {
        format!("deleted group '{}'\n", printable(name))
    })
}

/// Deletes the group. If the broker reports dead jobs, it asks the user first.
async fn delete_or_ask(name: &str, session: &Session) -> Result<(), Failure> {
    let admin = session.client.admin();
    match admin.delete_group(name).await {
        Err(GroupError::Rejected { code: ErrorCode::QueueHasDeadJobs, .. }) => {}
        result => return Ok(result?),
    }
    let question =
        format!("This will permanently discard its dead jobs. Delete queue '{}'? [y/N] ", printable(name));
    if prompt::is_interactive() && !session.output.is_json() && prompt::confirm(question).await {
        return Ok(admin.delete_group_with_dead_jobs(name).await?);
    }
    Err(Failure::failed("the command would permanently discard dead jobs; nothing was changed")
        .advise("list them with `cairn queue dead-jobs`, or add --yes to confirm"))
}

fn restore_note(group: &str, entry: &GroupOffset) -> String {
    let GroupOffset { topic, partition, offset, .. } = entry;
    let options = format!("--topic={} --partition {partition} --to {offset}", shell_word(topic));
    format!("to restore its offset, run: cairn group reset-offsets {}", operand_with(group, &options))
}
