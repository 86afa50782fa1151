//! `DescribeGroups`: returns groups and their members. A group that does not exist is reported as `Dead`, and
//! from version 6 on as an error too.

use super::Call;
use crate::error_code::ToErrorCode as _;
use cairn_access::{Operation, ResourceType};
use cairn_coordinator::group::{DescribedMember, Description};
use cairn_proto::kafka::{
    ErrorCode,
    describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup, DescribedGroupMember},
};
use std::collections::BTreeSet;

const GROUP_OPERATIONS: &[Operation] = &[
    Operation::Read,
    Operation::Delete,
    Operation::Describe,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
];
/// The only state in which an assignor is reported. Assignments keep their old values until new ones replace them.
const STABLE: &str = "Stable";
const DEAD: &str = "Dead";
/// The first version in which a group that does not exist is an error.
const NOT_FOUND_SINCE: i16 = 6;

pub(super) async fn handle(call: &Call, request: DescribeGroupsRequest) -> DescribeGroupsResponse {
    DescribeGroupsResponse { groups: describe_all(call, request), ..Default::default() }
}

/// Returns the operations that the client may perform on a group, as Kafka's bit field.
pub(super) fn authorized_operations(call: &Call, group: &str) -> i32 {
    let permissions = call.shared.broker.security().permissions(&call.context.principal);
    permissions.operation_bits(GROUP_OPERATIONS, ResourceType::Group, group)
}

fn describe_all(call: &Call, request: DescribeGroupsRequest) -> Vec<DescribedGroup> {
    let describe = |group_id: String| {
        let mut result = match call.shared.broker.groups().describe_group(&call.context, &group_id) {
            Ok(Some(group)) => encode_group(group),
            Ok(None) => DescribedGroup { group_state: DEAD.into(), ..Default::default() },
            Err(error) => DescribedGroup { error_code: error.code(), ..Default::default() },
        };
        if result.group_state == DEAD && call.version >= NOT_FOUND_SINCE {
            result.error_code = ErrorCode::GROUP_ID_NOT_FOUND;
            result.error_message = Some("the group does not exist".to_owned());
        }
        if request.include_authorized_operations && result.error_code.is_none() {
            result.authorized_operations = authorized_operations(call, &group_id);
        }
        DescribedGroup { group_id, ..result }
    };
    // Skip duplicates, because each result contains all members of a group.
    let mut seen = BTreeSet::new();
    let names = request.groups.into_iter().filter(|name| seen.insert(name.clone()));
    names.map(describe).collect()
}

fn encode_group(group: Description) -> DescribedGroup {
    let protocol = group.protocol.filter(|_| group.state == STABLE);
    let member = |DescribedMember { id, member }: DescribedMember| DescribedGroupMember {
        member_id: id,
        member_metadata: protocol.as_deref().map(|name| member.metadata(name)).unwrap_or_default(),
        member_assignment: member.assignment,
        group_instance_id: member.instance_id,
        client_id: member.client_id,
        client_host: member.client_host,
    };
    let members = group.members.into_iter().map(member).collect();
    DescribedGroup {
        group_state: group.state.to_owned(),
        protocol_type: group.protocol_type.unwrap_or_default(),
        protocol_data: protocol.unwrap_or_default(),
        members,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_mask_matches_the_operation_codes() {
        let read = 3;
        let delete = 6;
        let describe = 8;
        let describe_configs = 10;
        let alter_configs = 11;
        let operations = [read, delete, describe, describe_configs, alter_configs];
        assert_eq!(GROUP_OPERATIONS.iter().map(|operation| operation.code()).collect::<Vec<_>>(), operations);
    }
}
