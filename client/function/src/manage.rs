//! Pauses, resumes and deletes a function.

use crate::{
    PoolError,
    editor::{Editor, retrying},
    module::chunk_records,
    read_definitions,
};
use bytes::Bytes;
use cairn_client::{Client, GroupError};
use cairn_pool::LEAVE_TIMEOUT;
use std::{future::ready, time::Duration};
use tokio::time::{Instant, sleep};

/// Pauses or resumes a function. Resuming also restarts a function that has stopped or is backing off.
///
/// # Errors
/// See [`PoolError`]. The call is safe to repeat.
pub async fn set_paused(client: &Client, pool: &str, name: &str, paused: bool) -> Result<(), PoolError> {
    require_function(client, pool, name).await?;
    retrying(|| async move {
        let (editor, mut state) = Editor::open(client, pool).await?;
        let current = state.definitions.remove(name).ok_or_else(|| unknown(name))??;
        Box::pin(editor.commit(name, Some(current.with_paused(paused)), Vec::new(), ready(Ok(())))).await
    })
    .await
}

/// Deletes a function's definition and its module. [`delete_group`] then deletes its offsets.
///
/// # Errors
/// See [`PoolError`].
pub async fn delete(client: &Client, pool: &str, name: &str) -> Result<(), PoolError> {
    require_function(client, pool, name).await?;
    retrying(|| async move {
        let (editor, state) = Editor::open(client, pool).await?;
        // An earlier attempt may have committed before it was fenced.
        let Some(stored) = state.definitions.get(name) else { return Ok(()) };
        let chunks = chunk_records(pool, name, Some(stored), &Bytes::new());
        Box::pin(editor.commit(name, None, chunks, ready(Ok(())))).await
    })
    .await
}

/// Deletes the group of a deleted function once its workers have left, unless the function has been deployed again.
///
/// # Errors
/// See [`PoolError`]. If the group remains, a new function of the same name continues at its offsets, unless it has a start position.
pub async fn delete_group(client: &Client, pool: &str, name: &str) -> Result<(), PoolError> {
    wait_for_workers_to_leave(client, pool, name).await?;
    retrying(|| async move {
        // This also fences a deployment that has committed its start offsets but not yet its definition.
        let (editor, state) = Editor::open(client, pool).await?;
        if state.definitions.contains_key(name) {
            return Ok(());
        }
        // A deployment may have started during the read, and the transactional id does not fence a group's deletion.
        // Writing the definition's tombstone again detects that deployment before its offsets are deleted.
        Box::pin(editor.commit(name, None, Vec::new(), delete_group_if_present(client, pool, name))).await
    })
    .await
}

async fn delete_group_if_present(client: &Client, pool: &str, name: &str) -> Result<(), PoolError> {
    match client.admin().delete_group(&cairn_pool::group(pool, name)).await {
        Err(GroupError::Unknown { .. }) => Ok(()),
        deleted => Ok(deleted?),
    }
}

/// Waits until the group of a paused or deleted function has no members.
///
/// # Errors
/// Fails with [`GroupError::NotEmpty`] after 30 seconds.
pub async fn wait_for_workers_to_leave(client: &Client, pool: &str, name: &str) -> Result<(), PoolError> {
    wait_until_empty(client, cairn_pool::group(pool, name)).await
}

pub(crate) async fn wait_until_empty(client: &Client, group: String) -> Result<(), PoolError> {
    let admin = client.admin();
    let deadline = Instant::now() + LEAVE_TIMEOUT;
    while Instant::now() < deadline {
        match admin.describe_group(&group).await {
            Ok(description) if !description.members.is_empty() => sleep(Duration::from_millis(100)).await,
            Ok(_) | Err(GroupError::Unknown { .. }) => return Ok(()),
            Err(error) => return Err(error.into()),
        }
    }
    Err(GroupError::NotEmpty { group }.into())
}

/// Fails before a caller would write to a pool that may not exist.
async fn require_function(client: &Client, pool: &str, name: &str) -> Result<(), PoolError> {
    let exists = read_definitions(client, pool).await?.definitions.contains_key(name);
    exists.then_some(()).ok_or_else(|| unknown(name))
}

fn unknown(name: &str) -> PoolError {
    PoolError::UnknownFunction(name.to_owned())
}
