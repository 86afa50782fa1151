//! Pauses and resumes a function, and requests a redrive of its dead letters.

use super::access::Changed;
use crate::{
    caller::{Caller, Requirement},
    editor::{Editor, change_needs},
    methods::SEND,
    problem::{Problem, Result},
};
use axum::{extract::Path, http::StatusCode};
use cairn_access::{Operation, ResourceType};
use cairn_pool::{
    DEFINITIONS_PARTITION, FunctionView, Pool, RedriveRequest, check_pool_name, definitions_topic,
    redrive_group, redrive_id, redrive_request_key,
};
use cairn_proto::v1;

/// The permissions to store a request, and those of `cairn function redrive`. A worker does the work, but only for a user who could do it too.
pub(crate) fn redrive_needs(
    pool: &str,
    name: &str,
    input: &str,
    outputs: &[String],
    dead_letter_topic: &str,
) -> Vec<Requirement> {
    let mut needs = vec![
        (Operation::Write, ResourceType::TransactionalId, redrive_id(pool, name)),
        (Operation::Read, ResourceType::Group, redrive_group(pool, name, input)),
        (Operation::Read, ResourceType::Topic, input.to_owned()),
    ];
    for topic in [definitions_topic(pool), dead_letter_topic.to_owned()] {
        needs.push((Operation::Read, ResourceType::Topic, topic.clone()));
        needs.push((Operation::Write, ResourceType::Topic, topic));
    }
    needs.extend(outputs.iter().map(|topic| (Operation::Write, ResourceType::Topic, topic.clone())));
    needs
}

pub(super) fn unknown(pool: &str, name: &str) -> Problem {
    Problem::not_found(format!("pool {pool} has no function {name:?}"))
}

fn unreadable() -> Problem {
    Problem::conflict("the function's definition is unreadable: deploy it again with cairn function deploy")
}

pub(super) async fn find(caller: &Caller, pool: &str, name: &str) -> Result<FunctionView> {
    check_pool_name(pool).map_err(Problem::invalid)?;
    let now_ms = caller.backend.now_ms();
    let owned = name.to_owned();
    let view = move |state: &Pool| state.function(&owned, now_ms);
    caller.read_pool(pool, None, view).await?.ok_or_else(|| unknown(pool, name))
}

async fn set_paused(caller: &Caller, pool: &str, name: &str, paused: bool) -> Result<Changed> {
    find(caller, pool, name).await?;
    caller.authorize_all(&change_needs(pool))?;
    let (mut editor, mut state) = Box::pin(Editor::open(caller, pool)).await?;
    let current = state.definitions.remove(name).ok_or_else(|| unknown(pool, name))?;
    let current = current.map_err(|_unreadable| unreadable())?;
    let definition = current.clone().with_paused(paused);
    // A resume always restarts the function, and a pause can change a link's hold.
    if paused && current.paused && definition.hold == current.hold {
        return Ok(Changed("nothing changed, because the function was already paused".into()));
    }
    let offset = editor.write(name, &definition).await?;
    editor.commit(offset).await?;
    Ok(Changed(String::new()))
}

/// Pause a function
#[utoipa::path(put, path = "/functions/{pool}/{function}/pause",
    responses((status = 204, description = "The function keeps its position. Its workers leave its group within moments.")))]
pub(super) async fn pause_function(
    caller: Caller,
    Path((pool, name)): Path<(String, String)>,
) -> Result<Changed> {
    Box::pin(set_paused(&caller, &pool, &name, true)).await
}

/// Resume a function
///
/// This also restarts a function that has stopped or is failing.
#[utoipa::path(delete, path = "/functions/{pool}/{function}/pause",
    responses((status = 204, description = "The function continues at its position.")))]
pub(super) async fn resume_function(
    caller: Caller,
    Path((pool, name)): Path<(String, String)>,
) -> Result<Changed> {
    Box::pin(set_paused(&caller, &pool, &name, false)).await
}

/// Redrive a function's dead letters
///
/// One of the pool's workers runs the current version on the letters that no redrive has retried. The caller needs the permissions
/// of `cairn function redrive`, and `write` on the pool's definitions. The worker needs `read` on the dead-letter topic.
#[utoipa::path(post, path = "/functions/{pool}/{function}/redrive",
    responses((status = 202, description = "The request is stored. The function's description has its outcome in `redrive`.")))]
pub(super) async fn redrive_function(
    caller: Caller,
    Path((pool, name)): Path<(String, String)>,
) -> Result<StatusCode> {
    let function = find(&caller, &pool, &name).await?;
    let definition = function.definition.as_ref().ok_or_else(unreadable)?;
    let spec = &definition.spec;
    caller.authorize_all(&redrive_needs(
        &pool,
        &name,
        &spec.input,
        &spec.outputs,
        &spec.dead_letter_topic,
    ))?;
    let worker = function.worker_for_redrive().ok_or_else(|| {
        Problem::conflict(
            "the pool has no worker that can redrive: start or upgrade one, or run cairn function redrive",
        )
    })?;
    let request = RedriveRequest {
        worker: worker.to_owned(),
        incarnation: definition.incarnation,
        requested_ms: caller.backend.now_ms(),
        principal: caller.backend.principal().to_owned(),
    };
    let record = v1::NewRecord {
        key: Some(redrive_request_key(&name).into()),
        value: Some(request.encode().into()),
        partition: Some(DEFINITIONS_PARTITION),
        ..Default::default()
    };
    let send = v1::SendRecordsRequest { topic: definitions_topic(&pool), records: vec![record] };
    let sent = caller.call(SEND, send).await?;
    Problem::check(sent.error, &sent.message)?;
    Ok(StatusCode::ACCEPTED)
}
