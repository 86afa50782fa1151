//! `DeleteGroups`: deletes groups and their committed offsets, one group at a time.

use super::Call;
use crate::error_code::ToErrorCode as _;
use cairn_proto::kafka::{
    ErrorCode,
    delete_groups::{DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse},
};
use std::collections::BTreeSet;

pub(super) async fn handle(call: &Call, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    let mut results = Vec::with_capacity(request.groups_names.len());
    // A group that is named twice is deleted and reported once.
    let mut seen = BTreeSet::new();
    for group_id in request.groups_names.into_iter().filter(|group_id| seen.insert(group_id.clone())) {
        let deleted = call.shared.broker.groups().delete_group(&call.context, &group_id).await;
        let error_message = deleted.as_ref().err().map(ToString::to_string);
        let error_code = deleted.map_or_else(|error| error.code(), |()| ErrorCode::NONE);
        results.push(DeletableGroupResult { group_id, error_code, error_message });
    }
    DeleteGroupsResponse { results, ..Default::default() }
}
