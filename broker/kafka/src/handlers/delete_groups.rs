//! `DeleteGroups`: deletes groups and their committed offsets, one group at a time.

use super::Call;
use crate::error_code::ToErrorCode as _;
use cairn_proto::{
    kafka::{
        ErrorCode,
        delete_groups::{DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse},
        later_versions,
    },
    kafka_message,
};
use cairn_service::AdmissionError;
use std::collections::BTreeSet;

pub(super) async fn handle(
    call: &Call,
    request: DeleteGroupsRequest,
) -> Result<DeleteGroupsResponse, AdmissionError> {
    let results = handle_later(call, request).await.results.into_iter();
    let results = results
        .map(|result| DeletableGroupResult { group_id: result.group_id, error_code: result.error_code });
    Ok(DeleteGroupsResponse { results: results.collect(), ..Default::default() })
}

/// Handles version 3, which adds error messages.
pub(super) async fn handle_later(
    call: &Call,
    request: DeleteGroupsRequest,
) -> later_versions::DeleteGroupsResponse {
    let mut results = Vec::with_capacity(request.groups_names.len());
    // A group that is named twice is deleted and reported once.
    let mut seen = BTreeSet::new();
    for group_id in request.groups_names.into_iter().filter(|group_id| seen.insert(group_id.clone())) {
        let deleted = call.shared.broker.groups().delete_group(&call.context, &group_id).await;
        let error_message = deleted.as_ref().err().map(ToString::to_string);
        let error_code = deleted.map_or_else(|error| error.code(), |()| ErrorCode::NONE);
        results.push(kafka_message!(later_versions::DeletableGroupResult {
            group_id,
            error_code,
            error_message
        }));
    }
    kafka_message!(later_versions::DeleteGroupsResponse { results })
}
