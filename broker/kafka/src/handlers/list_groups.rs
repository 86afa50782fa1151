//! `ListGroups`: lists the groups that this broker coordinates, optionally filtered by state and type.

use super::Call;
use crate::error_code::ToErrorCode as _;
use cairn_coordinator::{blocking::run_long, group::GroupKind};
use cairn_proto::kafka::list_groups::{ListGroupsRequest, ListGroupsResponse, ListedGroup};
use cairn_service::AdmissionError;

/// Kafka's name for the group type, which indicates whether a member or the coordinator assigns partitions.
fn group_type(kind: GroupKind) -> &'static str {
    match kind {
        GroupKind::Classic => "classic",
        GroupKind::Native => "consumer",
        GroupKind::Share => "share",
    }
}

pub(super) async fn handle(
    call: &Call,
    request: ListGroupsRequest,
) -> Result<ListGroupsResponse, AdmissionError> {
    let all = match call.shared.broker.groups().list_groups(&call.context) {
        Ok(all) => all,
        Err(error) => return Ok(ListGroupsResponse { error_code: error.code(), ..Default::default() }),
    };
    let passes = |filter: &[String], given: &str| {
        filter.is_empty() || filter.iter().any(|allowed| allowed.eq_ignore_ascii_case(given))
    };
    let matching = all.into_iter().filter(|(_, group)| {
        passes(&request.states_filter, group.state) && passes(&request.types_filter, group_type(group.kind))
    });
    let groups = matching.map(|(group_id, group)| ListedGroup {
        group_id,
        protocol_type: group.protocol_type.unwrap_or_default(),
        group_state: group.state.to_owned(),
        group_type: group_type(group.kind).to_owned(),
    });
    Ok(ListGroupsResponse { groups: run_long(|| groups.collect()), ..Default::default() })
}
