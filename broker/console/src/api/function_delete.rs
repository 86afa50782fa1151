//! Deletes a function and then its group, in the same steps as `cairn function delete`.

use super::{
    access::Changed,
    function_actions::{find, unknown},
    functions::check_version,
};
use crate::{
    caller::Caller,
    editor::{Editor, change_needs},
    methods::DELETE_GROUP,
    problem::{Problem, Result},
};
use axum::extract::{Path, Query};
use cairn_pool::{LEAVE_TIMEOUT, stored_chunks};
use cairn_proto::v1::{self, ErrorCode};
use serde::Deserialize;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use utoipa::IntoParams;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct DeleteFunctionQuery {
    /// The request fails with 409 unless the function has this `version_id`.
    expected_version_id: Option<String>,
}

async fn delete_definition(caller: &Caller, pool: &str, name: &str, expected: Option<&str>) -> Result<()> {
    let (mut editor, state) = Box::pin(Editor::open(caller, pool)).await?;
    let stored = state.definitions.get(name).ok_or_else(|| unknown(pool, name))?;
    check_version(expected, stored.as_ref().ok())?;
    let offset = editor.delete(name, stored_chunks(stored)).await?;
    editor.commit(offset).await
}

async fn wait_until_empty(caller: &Caller, group: &str) -> Result<()> {
    while !caller.describe_group(group).await?.members.is_empty() {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Deletes the group once its workers have left, unless the function has been deployed again.
async fn delete_group(caller: &Caller, pool: &str, name: &str, group: &str) -> Result<()> {
    let has_members = |_elapsed| Problem::new(ErrorCode::GroupNotEmpty, "a worker has not left it");
    timeout(LEAVE_TIMEOUT, wait_until_empty(caller, group)).await.map_err(has_members)??;
    // This fences a deployment that has committed its start offsets but not yet its definition.
    let (mut editor, state) = Box::pin(Editor::open(caller, pool)).await?;
    if state.definitions.contains_key(name) {
        return Ok(());
    }
    // The transactional id does not fence a group's deletion. This write fails if a deployment has started during the read.
    editor.delete(name, 0).await?;
    let request = v1::DeleteGroupRequest { group: group.into(), allow_data_loss: false };
    let deleted = caller.call_coordinator(group, DELETE_GROUP, request).await;
    // The first tombstone is committed, so this one is not needed.
    editor.abort().await;
    deleted.map(drop)
}

/// Delete a function
///
/// Deletes its code, and then its group once the workers have left, which can take 30 s. Its topics and dead letters remain.
#[utoipa::path(delete, path = "/functions/{pool}/{function}", params(DeleteFunctionQuery),
    responses((status = 204, description = "The function was deleted. The header `cairn-note` reports a group that may remain.")))]
pub(super) async fn delete_function(
    caller: Caller,
    Path((pool, name)): Path<(String, String)>,
    Query(query): Query<DeleteFunctionQuery>,
) -> Result<Changed> {
    find(&caller, &pool, &name).await?;
    caller.authorize_all(&change_needs(&pool))?;
    Box::pin(delete_definition(&caller, &pool, &name, query.expected_version_id.as_deref())).await?;
    let group = cairn_pool::group(&pool, &name);
    let failure = Box::pin(delete_group(&caller, &pool, &name, &group)).await.err();
    let note = failure.filter(|problem| !problem.is(ErrorCode::UnknownGroup)).map(|problem| {
        format!(
            "the function's group may remain ({}); unless the function is deployed again, delete it with: cairn group delete {group}",
            problem.detail
        )
    });
    Ok(Changed(note.unwrap_or_default()))
}
