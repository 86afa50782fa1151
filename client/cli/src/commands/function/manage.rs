//! `cairn function pause`, `resume` and `delete`.

use super::target::Named;
use crate::support::{failure::Failure, prompt, session::Session};
use serde_json::json;
use std::collections::BTreeSet;

/// Returns once the workers have left the group, so that the user can reset its offsets next.
pub(super) async fn pause(Named { name, pool }: &Named, session: &Session) -> Result<(), Failure> {
    cairn_function::set_paused(&session.client, &pool.pool, name, true).await?;
    let left = cairn_function::wait_for_workers_to_leave(&session.client, &pool.pool, name).await;
    let note = left.err().map(|error| {
        format!("cannot confirm that every worker has paused: {}", Failure::from(error).message)
    });
    let value = json!({ "function": name, "pool": pool.pool, "paused": true });
    session
        .output
        .print_with_notes(value, &BTreeSet::from_iter(note), || format!("paused function '{name}'\n"))
}

pub(super) async fn resume(Named { name, pool }: &Named, session: &Session) -> Result<(), Failure> {
    cairn_function::set_paused(&session.client, &pool.pool, name, false).await?;
    let notes = BTreeSet::from_iter(pool.no_worker_note(pool.count_workers(session).await));
    let value = json!({ "function": name, "pool": pool.pool, "paused": false });
    session.output.print_with_notes(value, &notes, || format!("resumed function '{name}'\n"))
}

pub(super) async fn delete(
    Named { name, pool }: &Named,
    yes: bool,
    session: &Session,
) -> Result<(), Failure> {
    let question = format!("Delete function '{name}' and its position in the input? [y/N] ");
    if !yes && prompt::is_interactive() && !prompt::confirm(question).await {
        return Err(Failure::failed("not confirmed; the function was not deleted")
            .advise("add --yes to skip the confirmation"));
    }
    let notes = BTreeSet::from_iter(delete_with_group(&pool.pool, name, session).await?);
    let value = json!({ "function": name, "pool": pool.pool, "deleted": true });
    session.output.print_with_notes(value, &notes, || format!("deleted function '{name}'\n"))
}

/// Deletes a function. Returns a note if its group remains.
pub(crate) async fn delete_with_group(
    pool: &str,
    name: &str,
    session: &Session,
) -> Result<Option<String>, Failure> {
    Box::pin(cairn_function::delete(&session.client, pool, name)).await?;
    let deleted = Box::pin(cairn_function::delete_group(&session.client, pool, name)).await;
    Ok(deleted.err().map(|error| {
        let reason = Failure::from(error).message;
        let group = cairn_pool::group(pool, name);
        format!("the function's group remains ({reason}); delete it with: cairn group delete {group}")
    }))
}
