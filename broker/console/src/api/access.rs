//! Users and ACLs.

use crate::{
    body::JsonBody,
    caller::Caller,
    methods::{CREATE_ACLS, DELETE_ACLS, DELETE_USER, LIST_ACLS, LIST_USERS, SET_ACL_MODE, SET_PASSWORD},
    paging::{ListQuery, Page},
    problem::{Problem, Result},
    safety::NOTE_HEADER,
};
use axum::{
    Json,
    extract::{Path, Query},
    http::StatusCode,
    response::{AppendHeaders, IntoResponse, Response},
};
use cairn_access::{Pattern, ResourceType};
use cairn_proto::v1;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct User {
    pub(crate) name: String,
    /// The SCRAM mechanisms that the user has a password for.
    pub(crate) mechanisms: Vec<String>,
    pub(crate) superuser: bool,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NewUser {
    name: String,
    password: String,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NewPassword {
    password: String,
}

/// docs/reference/permissions.md lists the operations.
#[derive(Debug, Deserialize, Serialize, ToSchema, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct Acl {
    /// `User:NAME`, `User:*` or `Group:NAME`.
    #[schema(example = "User:app")]
    pub(crate) principal: String,
    #[schema(example = "read")]
    pub(crate) operation: String,
    /// `topic`, `group`, `transactional-id` or `cluster`.
    #[schema(example = "topic")]
    pub(crate) resource_type: String,
    /// The resource's name, its prefix, or `*`. The cluster needs none.
    #[serde(default)]
    #[param(required = false)]
    pub(crate) name: String,
    /// `literal` (the default) or `prefixed`.
    #[serde(default = "literal")]
    #[param(required = false)]
    pub(crate) pattern_type: String,
    /// `allow` (the default) or `deny`.
    #[serde(default = "allow")]
    #[param(required = false)]
    pub(crate) permission: String,
    /// An IP address, a subnet such as `10.0.0.0/8`, or `*` (the default).
    #[serde(default = "any_host")]
    #[param(required = false)]
    pub(crate) host: String,
}

#[derive(Debug, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct AclMode {
    /// `off`, `audit` or `enforce`.
    pub(crate) mode: String,
}

/// What a client needs to produce to a topic, or to consume it in a group.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Grant {
    /// `User:NAME`, `User:*` or `Group:NAME`.
    #[schema(example = "User:app")]
    principal: String,
    #[schema(inline)]
    role: Role,
    /// The topic's name, its prefix, or `*`.
    topic: String,
    /// The group or queue. `consume` needs it.
    group: Option<String>,
    /// `literal` (the default) or `prefixed`. It applies to the topic and to the group.
    #[serde(default = "literal")]
    pattern_type: String,
}

#[derive(Clone, Copy, Debug, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum Role {
    Produce,
    Consume,
}

impl Grant {
    fn acls(self) -> Result<Vec<v1::Acl>> {
        let Self { principal, role, topic, group, pattern_type } = self;
        let acl = |operation: &str, resource_type: &str, name: String| v1::Acl {
            principal: principal.clone(),
            host: any_host(),
            resource_type: resource_type.into(),
            name,
            pattern_type: pattern_type.clone(),
            operation: operation.into(),
            permission: allow(),
        };
        match (role, group) {
            (Role::Produce, None) => Ok(vec![acl("write", "topic", topic)]),
            (Role::Consume, Some(group)) => {
                Ok(vec![acl("read", "topic", topic), acl("read", "group", group)])
            }
            _ => Err(Problem::invalid("consume needs a group, and produce takes none")),
        }
    }
}

/// A successful change, with one note on each line. The notes become headers, because status 204 has no body.
pub(super) struct Changed(pub(super) String);

impl IntoResponse for Changed {
    fn into_response(self) -> Response {
        let ascii = |character: char| match character {
            ' '..='~' => character.to_string(),
            _ => character.escape_unicode().to_string(),
        };
        let notes = self.0.lines().map(|note| (NOTE_HEADER, note.chars().map(ascii).collect::<String>()));
        (StatusCode::NO_CONTENT, AppendHeaders(notes)).into_response()
    }
}

impl From<Acl> for v1::Acl {
    fn from(Acl { principal, operation, resource_type, name, pattern_type, permission, host }: Acl) -> Self {
        let is_cluster = name.is_empty() && resource_type.parse() == Ok(ResourceType::Cluster);
        let name = if is_cluster { Pattern::CLUSTER_NAME.into() } else { name };
        Self { principal, host, resource_type, name, pattern_type, operation, permission }
    }
}

impl From<v1::Acl> for Acl {
    fn from(acl: v1::Acl) -> Self {
        let v1::Acl { principal, host, resource_type, name, pattern_type, operation, permission } = acl;
        Self { principal, operation, resource_type, name, pattern_type, permission, host }
    }
}

impl Acl {
    /// The text that a search covers.
    pub(crate) fn search_text(&self) -> String {
        format!("{} {} {} {}", self.principal, self.operation, self.resource_type, self.name)
    }
}

fn literal() -> String {
    "literal".into()
}

fn allow() -> String {
    "allow".into()
}

fn any_host() -> String {
    "*".into()
}

/// List users
#[utoipa::path(get, path = "/users", params(ListQuery),
    responses((status = 200, description = "The users that have a password.", body = Page<User>)))]
pub(crate) async fn list_users(caller: Caller, Query(query): Query<ListQuery>) -> Result<Json<Page<User>>> {
    let page = query
        .page(caller.call(LIST_USERS, v1::ListUsersRequest {}).await?.users, |user| user.name.clone())?;
    Ok(Json(page.map(|user| User {
        name: user.name,
        mechanisms: user.mechanisms,
        superuser: user.is_super_user,
    })))
}

/// Create a user
#[utoipa::path(post, path = "/users", request_body = NewUser, responses((status = 204, description = "The user was created.")))]
pub(super) async fn create_user(
    caller: Caller,
    JsonBody(NewUser { name, password }, _memory): JsonBody<NewUser>,
) -> Result<Changed> {
    Ok(Changed(
        caller.call(SET_PASSWORD, v1::SetPasswordRequest { name, password, is_new: true }).await?.message,
    ))
}

/// Change a user's password
#[utoipa::path(patch, path = "/users/{user}", request_body = NewPassword,
    responses((status = 204, description = "The password was set. If it differs, the user's sessions have ended.")))]
pub(super) async fn set_password(
    caller: Caller,
    Path(name): Path<String>,
    JsonBody(NewPassword { password }, _memory): JsonBody<NewPassword>,
) -> Result<Changed> {
    Ok(Changed(
        caller.call(SET_PASSWORD, v1::SetPasswordRequest { name, password, is_new: false }).await?.message,
    ))
}

/// Delete a user
#[utoipa::path(delete, path = "/users/{user}",
    responses((status = 204, description = "The user's sessions have ended. Its ACLs and quotas stay.")))]
pub(super) async fn delete_user(caller: Caller, Path(name): Path<String>) -> Result<Changed> {
    Ok(Changed(caller.call(DELETE_USER, v1::DeleteUserRequest { name }).await?.message))
}

/// List ACLs
#[utoipa::path(get, path = "/acls", params(ListQuery), responses((status = 200, description = "The ACLs.", body = Page<Acl>)))]
pub(crate) async fn list_acls(caller: Caller, Query(query): Query<ListQuery>) -> Result<Json<Page<Acl>>> {
    let acls = caller.call(LIST_ACLS, v1::AclFilter::default()).await?.acls;
    Ok(Json(query.page(acls.into_iter().map(Acl::from).collect(), Acl::search_text)?))
}

/// Allow producing or consuming
///
/// Creates all ACLs of the role in one change: `write` on the topic, or `read` on the topic and on the group.
#[utoipa::path(post, path = "/acls/grants", request_body = Grant, responses((status = 204, description = "The ACLs exist.")))]
pub(super) async fn grant_role(caller: Caller, JsonBody(grant, _memory): JsonBody<Grant>) -> Result<Changed> {
    let request = v1::CreateAclsRequest { acls: grant.acls()? };
    Ok(Changed(caller.call(CREATE_ACLS, request).await?.message))
}

/// Create an ACL
#[utoipa::path(post, path = "/acls", request_body = Acl, responses((status = 204, description = "The ACL exists.")))]
pub(super) async fn create_acl(caller: Caller, JsonBody(acl, _memory): JsonBody<Acl>) -> Result<Changed> {
    Ok(Changed(caller.call(CREATE_ACLS, v1::CreateAclsRequest { acls: vec![acl.into()] }).await?.message))
}

/// Delete one ACL
#[utoipa::path(delete, path = "/acls", params(Acl), responses((status = 204, description = "The ACL was deleted.")))]
pub(super) async fn delete_acl(caller: Caller, Query(acl): Query<Acl>) -> Result<Changed> {
    let acl = v1::Acl::from(acl);
    let filter = v1::AclFilter {
        principal: Some(acl.principal),
        host: Some(acl.host),
        resource_type: Some(acl.resource_type),
        name: Some(acl.name),
        pattern_type: Some(acl.pattern_type),
        operation: Some(acl.operation),
        permission: Some(acl.permission),
        includes_covering: false,
    };
    let deleted = caller.call(DELETE_ACLS, filter).await?;
    match deleted.acls.is_empty() {
        true => Err(Problem::not_found("there is no such ACL")),
        false => Ok(Changed(deleted.message)),
    }
}

/// Get the ACL mode
#[utoipa::path(get, path = "/acls/mode", responses((status = 200, description = "The mode.", body = AclMode)))]
pub(crate) async fn get_acl_mode(caller: Caller) -> Result<Json<AclMode>> {
    let nobody = v1::AclFilter { principal: Some(String::new()), ..Default::default() };
    Ok(Json(AclMode { mode: caller.call(LIST_ACLS, nobody).await?.mode }))
}

/// Change the ACL mode
#[utoipa::path(put, path = "/acls/mode", request_body = AclMode, responses((status = 204, description = "The mode is in force.")))]
pub(super) async fn set_acl_mode(
    caller: Caller,
    JsonBody(AclMode { mode }, _memory): JsonBody<AclMode>,
) -> Result<Changed> {
    Ok(Changed(caller.call(SET_ACL_MODE, v1::SetAclModeRequest { mode }).await?.message))
}
