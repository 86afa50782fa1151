//! `DescribeAcls`, `CreateAcls` and `DeleteAcls`.

use super::Call;
use crate::error_code::{ApiError, api_error};
use cairn_access::{Acl, AclFilter, AclMode, Operation, Pattern, PatternType, Permission, ResourceType};
use cairn_metadata::{SecurityChange, SecurityState};
use cairn_proto::kafka::{
    ErrorCode,
    acls::{
        AclCreation, AclCreationResult, AclDescription, CreateAclsRequest, CreateAclsResponse,
        DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest, DeleteAclsResponse,
        DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse,
    },
};
use cairn_service::admin::security::{ChangeMode, Notes, SecurityError};
use std::{collections::BTreeMap, sync::Arc};

/// The protocol's code for "any value" in a filter.
const ANY: i8 = 1;
/// The pattern type that also selects the prefixes and wildcards that cover a name.
const MATCH: i8 = 2;

/// Returns the current state if the client may perform `operation` on the ACLs.
fn admit(call: &Call, operation: Operation) -> Result<Arc<SecurityState>, ApiError> {
    let state = call.shared.broker.admin().describe_security(&call.context, operation).map_err(api_error)?;
    if state.acl_mode == AclMode::Off { Err(api_error(SecurityError::AclsOff)) } else { Ok(state) }
}

pub(super) async fn describe(call: &Call, request: DescribeAclsRequest) -> DescribeAclsResponse {
    let (state, filter) = match admit(call, Operation::Describe)
        .and_then(|state| Ok((state, parse_filter(request)?)))
    {
        Ok(admitted) => admitted,
        Err((error_code, message)) => {
            return DescribeAclsResponse { error_code, error_message: Some(message), ..Default::default() };
        }
    };
    let mut by_pattern: BTreeMap<&Pattern, Vec<AclDescription>> = BTreeMap::new();
    for acl in state.acls.select(&filter) {
        by_pattern.entry(&acl.pattern).or_default().push(AclDescription {
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation.code(),
            permission_type: acl.permission.code(),
        });
    }
    let resources = by_pattern.into_iter().map(|(pattern, acls)| DescribeAclsResource {
        resource_type: pattern.resource_type.code(),
        resource_name: pattern.name.clone(),
        pattern_type: pattern.pattern_type.code(),
        acls,
    });
    DescribeAclsResponse { resources: resources.collect(), ..Default::default() }
}

pub(super) async fn create(call: &Call, request: CreateAclsRequest) -> CreateAclsResponse {
    let admitted = admit(call, Operation::Alter);
    let parsed: Vec<_> = request
        .creations
        .into_iter()
        .map(|creation| admitted.clone().and_then(|_| parse_acl(creation)))
        .collect();
    let valid: Vec<Acl> = parsed.iter().flatten().cloned().collect();
    let mut stored = match valid.is_empty() {
        true => Ok(Notes::new()),
        false => call
            .shared
            .broker
            .admin()
            .alter_security(&call.context, SecurityChange::CreateAcls(valid), ChangeMode::Guarded)
            .await
            .map_err(api_error),
    };
    let results = parsed.into_iter().map(|acl| {
        // Only the first result has the notes, which bounds the response.
        let outcome = acl.and_then(|_| stored.as_mut().map(std::mem::take).map_err(|error| error.clone()));
        let (error_code, error_message) = outcome_fields(outcome);
        AclCreationResult { error_code, error_message }
    });
    CreateAclsResponse { results: results.collect(), ..Default::default() }
}

pub(super) async fn delete(call: &Call, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let admitted = admit(call, Operation::Alter);
    let parsed: Vec<_> = request
        .filters
        .into_iter()
        .map(|filter| admitted.clone().and_then(|_| parse_filter(filter)))
        .collect();
    let valid: Vec<AclFilter> = parsed.iter().flatten().cloned().collect();
    let deleted = match valid.is_empty() {
        true => Ok((Vec::new(), Notes::new())),
        false => call
            .shared
            .broker
            .admin()
            .delete_acls(&call.context, &valid, ChangeMode::Guarded)
            .await
            .map_err(api_error),
    };
    let mut notes = deleted.as_ref().ok().and_then(|(_, notes)| message_of(notes));
    let mut deleted = deleted.map(|(lists, _)| lists.into_iter());
    let results = parsed.into_iter().map(|filter| {
        match filter.and_then(|_| {
            deleted.as_mut().map(|lists| lists.next().unwrap_or_default()).map_err(|error| error.clone())
        }) {
            Ok(acls) => DeleteAclsFilterResult {
                matching_acls: acls.into_iter().map(encode_deleted).collect(),
                error_message: notes.take(),
                ..Default::default()
            },
            Err((error_code, message)) => {
                DeleteAclsFilterResult { error_code, error_message: Some(message), ..Default::default() }
            }
        }
    });
    DeleteAclsResponse { filter_results: results.collect(), ..Default::default() }
}

/// The error code and message of a change. After a success, the message has the notes.
pub(super) fn outcome_fields(outcome: Result<Notes, ApiError>) -> (ErrorCode, Option<String>) {
    outcome
        .map_or_else(|(code, message)| (code, Some(message)), |notes| (ErrorCode::NONE, message_of(&notes)))
}

fn message_of(notes: &[String]) -> Option<String> {
    (!notes.is_empty()).then(|| notes.join("\n"))
}

fn known<T>(value: Option<T>, subject: &str) -> Result<T, ApiError> {
    value.ok_or_else(|| (ErrorCode::INVALID_REQUEST, format!("the {subject} is invalid")))
}

/// Makes the checks that would otherwise fail the whole command, and with it the request's other ACLs.
fn parse_acl(creation: AclCreation) -> Result<Acl, ApiError> {
    let resource_type = known(ResourceType::from_code(creation.resource_type), "resource type")?;
    let pattern_type = known(PatternType::from_code(creation.pattern_type), "pattern type")?;
    let operation = known(Operation::from_code(creation.operation), "operation")?;
    let permission = known(Permission::from_code(creation.permission_type), "permission type")?;
    let pattern = Pattern::new(resource_type, creation.resource_name, pattern_type);
    let acl = Acl::new(permission, creation.principal, operation, pattern).host(creation.host);
    acl.check_storable().map_err(|problem| (ErrorCode::INVALID_REQUEST, problem))?;
    Ok(acl)
}

fn parse_filter(request: DescribeAclsRequest) -> Result<AclFilter, ApiError> {
    fn unless_any<T>(code: i8, parse: fn(i8) -> Option<T>, subject: &str) -> Result<Option<T>, ApiError> {
        (code != ANY).then(|| known(parse(code), subject)).transpose()
    }
    let mut filter = AclFilter::default();
    filter.principal = request.principal;
    filter.host = request.host;
    filter.name = request.resource_name;
    filter.resource_type = unless_any(request.resource_type, ResourceType::from_code, "resource type")?;
    filter.operation = unless_any(request.operation, Operation::from_code, "operation")?;
    filter.permission = unless_any(request.permission_type, Permission::from_code, "permission type")?;
    match request.pattern_type {
        MATCH => filter.includes_covering = true,
        code => filter.pattern_type = unless_any(code, PatternType::from_code, "pattern type")?,
    }
    Ok(filter)
}

fn encode_deleted(acl: Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        resource_type: acl.pattern.resource_type.code(),
        resource_name: acl.pattern.name,
        pattern_type: acl.pattern.pattern_type.code(),
        principal: acl.principal,
        host: acl.host,
        operation: acl.operation.code(),
        permission_type: acl.permission.code(),
        ..Default::default()
    }
}
