//! `cairn group delete`. Deleting an internal group has a cost, so the command asks on a terminal. In a script it deletes the group,
//! and prints the cost and the commands that restore the offsets. A queue with dead jobs always needs a confirmation.

use crate::support::{failure::Failure, prompt, session::Session, table::counted};
use cairn_client::{GroupError, GroupOffset};
use cairn_doctor::GroupRole;
use cairn_values::text::{operand_with, printable, shell_word};
use serde_json::json;
use std::collections::BTreeSet;

pub(super) async fn run(name: &str, is_confirmed: bool, session: &Session) -> Result<(), Failure> {
    if !is_confirmed {
        Box::pin(confirm_dead_jobs(name, session)).await?;
    }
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
    admin.delete_group(name).await?;
    session.output.print_with_notes(json!({ "group": name, "deleted": true }), &notes, || {
        format!("deleted group '{}'\n", printable(name))
    })
}

/// Succeeds if the deletion discards no dead jobs, or the user confirms it.
async fn confirm_dead_jobs(name: &str, session: &Session) -> Result<(), Failure> {
    let queue = match session.client.admin().describe_queue(name).await {
        // The deletion reports an error that also applies to it.
        Err(GroupError::Unknown { .. } | GroupError::OtherKind { .. } | GroupError::Refused { .. }) => {
            return Ok(());
        }
        described => described?,
    };
    let total: u64 = queue.partitions.iter().map(|state| state.dead_jobs).sum();
    if total == 0 {
        return Ok(());
    }
    let jobs = counted(total, "dead job");
    let question =
        format!("This will permanently discard {jobs}. Delete queue '{}'? [y/N] ", printable(name));
    if prompt::is_interactive() && !session.output.is_json() && prompt::confirm(question).await {
        return Ok(());
    }
    Err(Failure::failed(format!("the command would permanently discard {jobs}; nothing was changed"))
        .advise("list them with `cairn queue dead-jobs`, or add --yes to confirm")
        .detail("jobs", total))
}

fn restore_note(group: &str, entry: &GroupOffset) -> String {
    let GroupOffset { topic, partition, offset, .. } = entry;
    let options = format!("--topic={} --partition {partition} --to {offset}", shell_word(topic));
    format!("to restore its offset, run: cairn group reset-offsets {}", operand_with(group, &options))
}
